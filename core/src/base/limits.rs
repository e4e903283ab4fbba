//! Every limit of the core. No queue, loop or buffer is without one.

/// Limits that depend on how much memory a server has. The simulator draws them small, so that its
/// runs reach them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Most outstanding proposals of a leader. Further requests wait.
    pub proposals: u32,
    /// Bytes of outstanding proposals from which on further requests wait.
    pub proposal_bytes: usize,
    /// Requests of one server that wait at the leader because too much is outstanding, and their bytes,
    /// from which on further ones wait at that server, where clients take turns.
    pub backlog: usize,
    pub backlog_bytes: usize,
    /// Most unanswered requests of one client connection. Then its socket is not read.
    pub conn_requests: usize,
    /// Bytes of one connection's unanswered requests from which on its socket is not read.
    pub conn_bytes: usize,
    /// Bytes of all clients' unanswered requests from which on each client gets its answer before
    /// its next request is read.
    pub request_bytes: usize,
    /// Bytes of answers that may wait until a client has read earlier ones. Beyond that its connection is
    /// closed. See [`unread_bytes`] and [`prompt_answer_bytes`].
    pub client_backlog_bytes: usize,
    /// Longest answer to a read, bytes. Clients get an error instead of a longer one.
    pub answer_bytes_max: usize,
    /// Bytes of entries that a learner has not acknowledged from which on it gets no further ones.
    pub window_bytes: usize,
    /// Most bytes of committed entries that are kept in memory for a learner that lacks them, because it
    /// gets a snapshot or is slow. Beyond that it starts over.
    pub sync_backlog_bytes: usize,
    /// What clients' watches may take.
    pub watches: WatchLimits,
    /// Most transactions of an epoch. Then the leader begins a new one (ZOOKEEPER-1277).
    pub epoch_txns: u32,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            proposals: 4096,
            proposal_bytes: 32 << 20,
            backlog: 1024,
            backlog_bytes: 4 << 20,
            conn_requests: 1000,
            conn_bytes: 4 << 20,
            request_bytes: 128 << 20,
            client_backlog_bytes: CLIENT_BACKLOG_BYTES_MAX,
            answer_bytes_max: 256 << 20,
            window_bytes: 16 << 20,
            sync_backlog_bytes: LINK_BACKLOG_BYTES_MAX / 2,
            watches: WatchLimits::default(),
            epoch_txns: u32::MAX - 1,
        }
    }
}

/// Most bytes that watches may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WatchLimits {
    /// Of one connection.
    pub conn_bytes: usize,
    /// Of all connections.
    pub bytes: usize,
}

impl Default for WatchLimits {
    fn default() -> WatchLimits {
        WatchLimits {
            conn_bytes: 64 << 20,
            bytes: 1 << 30,
        }
    }
}

/// Largest client frame and znode, bytes, unless `jute.maxbuffer` says otherwise.
pub const FRAME_BYTES_MAX: usize = 0xf_ffff;

/// The largest `jute.maxbuffer` that can be configured, bytes.
pub const FRAME_BYTES_CEILING: usize = 64 << 20;

/// Largest transaction, bytes, when clients may send frames of `frame_bytes_max`: one frame and
/// what the leader adds to it. Larger requests are refused.
pub const fn txn_bytes_max(frame_bytes_max: usize) -> usize {
    2 * frame_bytes_max
}

/// Wait before the store tries again on a full disk, ms.
pub const LOG_RETRY_MS: u64 = 200;

/// Longest time between a record becoming durable and a high-water mark that covers it, ms. There
/// is at most one additional sync in this time.
pub const LOG_MARK_MS: u64 = 100;

/// Largest frame between servers, bytes, when clients may send frames of `frame_bytes_max`: a
/// transaction, or a client's request with its identities. Malformed text in a request grows
/// threefold when it is replaced.
pub const fn peer_frame_bytes_max(frame_bytes_max: usize) -> usize {
    3 * frame_bytes_max + 2 * IDENTITIES_BYTES_MAX
}

/// Most bytes that a reconfig may have. Anybody can send one, and it is read before his rights are checked.
pub const RECONFIG_BYTES_MAX: usize = 64 << 10;

/// Most members that a `reconfig` may produce.
pub const MEMBERS_MAX: usize = 255;

/// Most epochs whose last zxid a snapshot remembers.
pub const EPOCH_ENDS_MAX: usize = 256;

/// [`peer_frame_bytes_max`] for the default frame size.
pub const PEER_FRAME_BYTES_MAX: usize = peer_frame_bytes_max(FRAME_BYTES_MAX);

/// Most bytes queued for a client that does not read, besides its longest answer. Beyond that its
/// connection is closed.
pub const CLIENT_BACKLOG_BYTES_MAX: usize = 16 << 20;

/// A client's requests wait while more bytes than this wait to be read by it.
pub const fn unread_bytes(client_backlog_bytes: usize) -> usize {
    client_backlog_bytes / 16
}

/// Bytes of answers to reads that a connection gets at once. Further ones wait until there is room for
/// them, unless a later write is under way.
pub const fn prompt_answer_bytes(client_backlog_bytes: usize) -> usize {
    client_backlog_bytes / 256
}

/// Bytes of entries after which a message to a learner ends. One entry may be larger.
pub const PROPOSE_BYTES: usize = 64 << 10;

/// Bytes queued for all clients from which on long answers wait.
pub const CLIENTS_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Most bytes queued for a server that does not read. Beyond that the link is closed.
pub const LINK_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Most data, names and stats in the answer to a multiRead, bytes. All its reads see the same state, so
/// other clients wait for them.
pub const MULTI_READ_BYTES_MAX: usize = 4 << 20;

/// Answers up to this length, bytes, never wait until there is room.
pub const SHORT_ANSWER_BYTES: usize = 256;

/// Bytes of answers after which further long reads wait for the next step. Each node that was visited
/// without being in the answer is worth [`COUNTED_NODE_BYTES`].
pub const READ_BYTES_PER_STEP: usize = 1 << 20;
pub const COUNTED_NODE_BYTES: usize = 16;

/// Most client connections of one server.
pub const CLIENTS_MAX: usize = 16 * 1024;

/// Most accepted links of one server that have introduced themselves.
pub const LINKS_ACCEPTED_MAX: usize = 256;

/// How many epochs another server may be ahead of all that this one knows, and of an import at this time.
/// It takes an election to get one epoch further, and an epoch that was once accepted cannot be taken
/// back.
pub const EPOCHS_AHEAD_MAX: u32 = 10_000;

/// The last epoch: clients read zxids as signed numbers.
pub const EPOCH_MAX: u32 = i32::MAX as u32;

/// How long clients wait at a server that expects no leader, ms. Then they are disconnected, because another server may
/// have one.
pub const LEADER_WAIT_MS_MAX: u64 = 1_000;

/// A busy machine may keep a leader from sending for as long as this, ms.
pub const LEADER_SILENCE_MS_MIN: u64 = 500;

/// Most nodes a snapshot visits in one step.
pub const SNAPSHOT_VISITS_MAX: usize = 4096;

/// Most distinct ACLs that a snapshot numbers. Further ones are written with every node that has
/// them.
pub const SNAPSHOT_ACLS_MAX: i32 = 65_536;

/// Largest record of a snapshot, bytes. Path, data and ACL of a node each came in a frame of their
/// own.
pub const SNAPSHOT_RECORD_BYTES_MAX: usize = 4 * FRAME_BYTES_CEILING;

/// Bytes that a watch of one connection takes, and a watched path besides its text, as they are counted.
pub const WATCH_BYTES: usize = 40;
pub const WATCHED_PATH_BYTES: usize = 140;

/// Most watches of one client that are registered, or removed with its connection, in one step.
pub const WATCHES_PER_STEP: usize = 1000;

/// Bytes that are counted for each operation of a multi besides its own, so that a client has one large
/// multi under way at most.
pub const MULTI_OP_BYTES: usize = 256;

/// Bytes that are counted for each request besides its own when clients take turns.
pub const TURN_BYTES: usize = 1024;

/// Most identities of one connection.
pub const IDENTITIES_MAX: usize = 16;

/// Most bytes of all identities of one connection. They are sent along with each of its writes.
pub const IDENTITIES_BYTES_MAX: usize = 64 << 10;

/// Changes of nodes that are proposed and not applied, from which on further requests wait: bytes of the
/// paths, and for each change [`CHANGE_BYTES`]. A server may have to apply all of them in one step.
pub const CHANGES_BYTES_MAX: usize = 512 << 10;
pub const CHANGE_BYTES: usize = 100;

/// Most sessions that the leader begins to end in one step.
pub const EXPIRED_PER_STEP: usize = 1000;

/// Most containers and nodes with a time to live that the leader looks at in one step, and the pause
/// between two such steps, ms.
pub const EXPIRY_CHECKS_MAX: usize = 1000;
pub const EXPIRY_PAUSE_MS: u64 = 20;

/// Most names in a path that has a quota of its own. Every write looks for one at each level.
pub const QUOTA_DEPTH_MAX: usize = 32;

/// Nodes that may be counted at once when quotas are created, and how many more each ms. One larger
/// tree may be counted after a rest.
pub const COUNTABLE_NODES_MAX: usize = 2_000_000;
pub const COUNTABLE_NODES_PER_MS: usize = 1000;

/// Most entries of an access-control list. Every check compares them.
pub const ACL_ENTRIES_MAX: usize = 200;

/// Most chunks of a snapshot sent to a learner and not acknowledged.
pub const SNAPSHOT_CHUNKS_MAX: u32 = 8;

/// Longest time a client connection may stay without a session, ms
/// (`zookeeper.nio.sessionlessCnxnTimeout`).
pub const FRESH_CONN_MS_MAX: u64 = 10_000;

/// Longest time a server that was asked to stop waits for its clients' answers, ms.
pub const STOP_MS_MAX: u64 = 2_000;
