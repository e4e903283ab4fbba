//! poolite 0.7.1: `join` can return before a task has run.

use std::sync::mpsc;

fn main() {
    let pool = poolite::Pool::new().unwrap();
    for round in 1..=1_000_000 {
        let (sender, receiver) = mpsc::channel();
        pool.push(move || sender.send(()).unwrap_or(()));
        // Polling only makes it likelier that `join` is called just as a worker takes the task.
        while pool.tasks_len() > 0 {}
        pool.join();
        assert!(
            receiver.try_recv().is_ok(),
            "round {round}: join returned before the task had run"
        );
    }
}
