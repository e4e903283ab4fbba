//! Addresses and limits of a server's connections.

use crate::credentials::PeerAuth;
use gamekeeper_core::base::{ServerId, limits};
use std::net::SocketAddr;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostConfig {
    pub me: ServerId,
    pub client_addr: SocketAddr,
    /// The quorum port; `None` on a standalone server.
    pub peer_addr: Option<SocketAddr>,
    /// Password authentication between servers; `None` without `quorum.auth.enableSasl`.
    pub peer_auth: Option<PeerAuth>,
    pub data_dir: String,
    /// `dataLogDir`.
    pub log_dir: Option<String>,
    /// Timeout for acquiring the data directory lock, ms. A killed server holds the lock until the
    /// kernel has freed its memory.
    pub lock_ms_max: u64,
    /// Maximum number of socket events, and of disk completions, that the event loop handles before
    /// yielding to other tasks; at least 1. The simulator varies it, because it injects crashes at
    /// those yield points.
    pub drain_max: usize,
    /// Largest client frame, bytes (`jute.maxbuffer`).
    pub client_frame_bytes_max: usize,
    /// Largest message between servers, bytes.
    pub peer_frame_bytes_max: usize,
    /// Smallest and largest read, bytes. The size doubles while reads fill the buffer.
    pub read_buffer_bytes: (usize, usize),
    /// A connection is at most spilled while this many of its bytes are unhandled; at least 1.
    pub read_ahead_bytes: usize,
    /// A client is disconnected if the responses that it has not read, excluding the largest one,
    /// exceed this many bytes.
    pub client_backlog_bytes_max: usize,
    /// A link is closed if more than this many bytes are waiting to be sent to the peer.
    pub link_backlog_bytes_max: usize,
    /// How much data enters a link's output buffer at a time, bytes; at least 1.
    pub link_quantum_bytes: usize,
    /// The limit of the process on open files.
    pub files_max: usize,
    /// Maximum number of client connections (`maxCnxns`), or `usize::MAX` for the default.
    pub clients_max: usize,
    /// Maximum number of client connections from one address (`maxClientCnxns`).
    pub clients_per_addr_max: usize,
    /// Maximum number of accepted links that have completed the hello. Further links are closed
    /// immediately.
    pub links_accepted_max: usize,
    /// Timeout for connecting to a peer, ms (`cnxTimeout`).
    pub connect_ms_max: u64,
    /// Timeout for looking up a peer's name, ms. The default allows for two unresponsive name
    /// servers, for each of which glibc waits 5 s.
    pub lookup_ms_max: u64,
    /// Timeout for a peer's hello and authentication, ms.
    pub hello_ms_max: u64,
    /// Linger timeout, ms: a closed link or a four-letter command with unsent bytes is dropped once
    /// the other side has read nothing for this long.
    pub linger_ms_max: u64,
    /// How long a client has, after the server has closed its connection, to read the remaining
    /// output and close its side, in ms. The session's lease can shorten this time.
    pub half_closed_ms_max: u64,
}

impl HostConfig {
    /// A configuration with the default limits.
    pub fn new(
        me: ServerId,
        client_addr: SocketAddr,
        peer_addr: Option<SocketAddr>,
        data_dir: impl Into<String>,
    ) -> HostConfig {
        HostConfig {
            me,
            client_addr,
            peer_addr,
            peer_auth: None,
            data_dir: data_dir.into(),
            log_dir: None,
            lock_ms_max: 10_000,
            drain_max: 256,
            client_frame_bytes_max: limits::FRAME_BYTES_MAX,
            peer_frame_bytes_max: limits::PEER_FRAME_BYTES_MAX,
            read_buffer_bytes: (4096, 64 << 10),
            read_ahead_bytes: 128 << 10,
            client_backlog_bytes_max: limits::CLIENT_BACKLOG_BYTES_MAX,
            link_backlog_bytes_max: limits::LINK_BACKLOG_BYTES_MAX,
            link_quantum_bytes: limits::LINK_QUANTUM_BYTES,
            files_max: usize::MAX,
            clients_max: usize::MAX,
            clients_per_addr_max: usize::MAX,
            links_accepted_max: limits::LINKS_ACCEPTED_MAX,
            connect_ms_max: 5_000,
            lookup_ms_max: 15_000,
            hello_ms_max: 5_000,
            linger_ms_max: 10_000,
            half_closed_ms_max: 2_000,
        }
    }
}
