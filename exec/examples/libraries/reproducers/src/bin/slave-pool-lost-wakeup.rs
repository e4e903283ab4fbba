//! slave-pool 0.4.0: `oneshot::Receiver::recv` can wait forever although its sender was dropped.

use std::{sync::mpsc, thread, time::Duration};

fn main() {
    for round in 1..=1_000 {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..100_000)
            .map(|_| slave_pool::oneshot::oneshot::<()>())
            .unzip();
        let (finish, finished) = mpsc::channel();
        let waiter = thread::spawn(move || {
            for receiver in receivers {
                receiver.recv().unwrap_err();
            }
            finish.send(()).unwrap();
        });
        drop(senders);
        if finished.recv_timeout(Duration::from_secs(10)).is_err() {
            // Supplying the wakeup shows that the waiter lacked nothing else.
            waiter.thread().unpark();
            waiter.join().unwrap();
            panic!("round {round}: recv waited for a dropped sender until it was unparked");
        }
    }
}
