//! Tells the driver which full sockets accept bytes again, so that a client that does not read costs
//! no CPU time.

use gamekeeper_core::base::ConnId;
use std::collections::BTreeSet;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Wake, Waker};

#[derive(Clone, Default)]
pub(super) struct FullSockets {
    writable: Arc<Mutex<BTreeSet<ConnId>>>,
}

struct SocketWaker {
    conn: ConnId,
    sockets: FullSockets,
    driver: Waker,
}

impl FullSockets {
    /// Returns a waker that marks the connection as writable, and then wakes the driver.
    pub(super) fn waker(&self, conn: ConnId, driver: &Waker) -> Waker {
        Waker::from(Arc::new(SocketWaker {
            conn,
            sockets: self.clone(),
            driver: driver.clone(),
        }))
    }

    pub(super) fn take_writable(&self) -> BTreeSet<ConnId> {
        take(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<ConnId>> {
        self.writable.lock().expect("no holder of the lock panics")
    }
}

impl Wake for SocketWaker {
    fn wake(self: Arc<Self>) {
        self.sockets.lock().insert(self.conn);
        self.driver.wake_by_ref();
    }
}
