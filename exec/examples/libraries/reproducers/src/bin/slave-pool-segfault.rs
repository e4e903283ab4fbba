//! slave-pool 0.4.0: `wait_timeout` can crash the process if it times out just as the job ends.

#![forbid(unsafe_code)]

use std::time::{Duration, Instant};

fn main() {
    let pool = slave_pool::ThreadPool::new();
    pool.set_threads(1).unwrap();
    for round in 0..1_000_000 {
        let job = pool.spawn_handle(move || {
            let end = Instant::now() + Duration::from_nanos(round * 997 % 60_000);
            while Instant::now() < end {}
        });
        while job.wait_timeout(Duration::ZERO).unwrap().is_none() {}
    }
}
