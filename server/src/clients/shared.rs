//! State shared by the tasks that serve clients, and the events that they send to the driver.

use super::policy::{FrameSize, Thresholds};
use super::read_control::ReadControl;
use super::reader::Frames;
use super::slots::ClientSlot;
use crate::config::HostConfig;
use crate::wire::ReadEnd;
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_runtime::Runtime;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

pub(crate) enum ClientEvent<W> {
    /// A client was accepted.
    Opened {
        conn: ConnId,
        addr: SocketAddr,
        write: W,
        control: ReadControl,
        /// `None` for a monitoring command that is served beyond the connection limit.
        slot: Option<Arc<ClientSlot>>,
    },
    /// A client's next frame waits for memory.
    NeedsMemory { conn: ConnId, size: FrameSize },
    Frames {
        conn: ConnId,
        frames: Frames,
        received: Mono,
        /// False if no bytes have [arrived](crate::clients::arrivals), for example because the frames were spilled.
        has_arrival: bool,
    },
    /// Bytes have arrived that were spilled, or that complete no frame.
    Active { conn: ConnId },
    /// Reading from a client has ended.
    Gone { conn: ConnId, end: ReadEnd },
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
