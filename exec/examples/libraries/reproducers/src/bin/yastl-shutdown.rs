//! yastl 0.1.2: `shutdown` of an idle pool can wait forever.

use std::{sync::mpsc, thread, time::Duration};

fn main() {
    for round in 1..=100_000 {
        let pool = yastl::Pool::new(2);
        let (finish, finished) = mpsc::channel();
        thread::spawn(move || {
            pool.shutdown();
            finish.send(()).unwrap();
        });
        if finished.recv_timeout(Duration::from_secs(10)).is_err() {
            panic!("round {round}: shutdown has not returned");
        }
    }
}
