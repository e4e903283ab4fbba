//! threadfin 0.1.2: a task does not run if it arrives while the last idle worker exits.

use std::{thread, time::Duration};

fn main() {
    let pool = threadfin::builder()
        .size(0..1)
        .keep_alive(Duration::from_micros(200))
        .build();
    for round in 1..=100_000 {
        if pool
            .execute(|| ())
            .join_timeout(Duration::from_secs(5))
            .is_err()
        {
            panic!(
                "round {round}: the task has not run: threads={} queued={}",
                pool.threads(),
                pool.queued_tasks()
            );
        }
        thread::sleep(Duration::from_micros(round % 400));
    }
}
