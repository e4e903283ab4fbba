//! threadpool 1.8.1: `panic_count` can miss a panic after `join` has returned.

use std::panic::resume_unwind;

fn main() {
    let pool = threadpool::ThreadPool::new(1);
    for panics in 1..=1_000_000 {
        // This is a panic without a message.
        pool.execute(|| resume_unwind(Box::new(())));
        // Polling only makes it likelier that `join` is called just as the job ends.
        while pool.queued_count() > 0 {
            std::thread::yield_now();
        }
        while pool.active_count() > 0 {}
        pool.join();
        assert_eq!(pool.panic_count(), panics, "a panic is not counted");
    }
}
