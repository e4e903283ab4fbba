//! State shared by the tasks that serve clients, and the events that they send to the driver.

use super::client::Client;
use super::policy::Thresholds;
use crate::config::HostConfig;
use crate::outbound::Slot;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_runtime::Runtime;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(crate) enum ClientEvent<W> {
    Opened(Box<Client<W>>),
    /// The reader has changed the client's input, so the driver must settle the client.
    Readable {
        conn: ConnId,
    },
}

pub(crate) struct Shared<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) config: HostConfig,
    pub(crate) events: mpsc::Sender<ClientEvent<R::Write>>,
    pub(crate) memory: MemoryPool,
    pub(crate) limits: Arc<Thresholds>,
    /// Dropped when the last of these tasks has ended. `serve` waits for that before it returns.
    pub(crate) _alive: mpsc::Sender<Infallible>,
}

impl<R: Runtime> Shared<R> {
    /// `slot` is `None` for a monitoring command that is served beyond the connection limit.
    pub(crate) fn create_client(
        &self,
        conn: ConnId,
        addr: SocketAddr,
        write: R::Write,
        slot: Option<Slot>,
    ) -> Box<Client<R::Write>> {
        let limits = self.limits.clone();
        Box::new(Client::new(conn, addr, write, slot, &self.memory, limits))
    }
}
