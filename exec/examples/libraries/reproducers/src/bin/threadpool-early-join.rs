//! threadpool 1.8.1: if several threads call `join`, it can return before the caller's job has run.

use std::{process, sync::mpsc, thread, time::Duration};

fn main() {
    let pool = threadpool::ThreadPool::new(1);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for round in 1..=1_000_000 {
                    // A thread that wakes up preempts another at an arbitrary point.
                    thread::sleep(Duration::from_micros(round % 20));
                    let (sender, receiver) = mpsc::channel();
                    pool.execute(move || sender.send(()).unwrap());
                    pool.join();
                    if receiver.try_recv().is_err() {
                        eprintln!("round {round}: join returned before the job had run");
                        process::exit(1);
                    }
                }
            });
        }
    });
}
