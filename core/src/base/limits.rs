//! The adjustable limits of the core, and shared constants. Every queue, loop and buffer is
//! bounded, but other fixed limits are defined beside the code that enforces them.

/// Limits on the memory and the work of a server. The simulator samples small values, so that its
/// runs reach them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The size of the [memory pool](super::memory), in bytes.
    pub budget_bytes: usize,
    /// Maximum number of outstanding proposals on a leader. Further requests wait.
    pub proposals: u32,
    /// Total size of outstanding proposals at which further requests wait, in bytes.
    pub proposal_bytes: usize,
    /// Maximum number, and total size in bytes, of one server's requests that may queue at a
    /// saturated leader. Further requests wait on that server, in a fair queue.
    pub backlog: usize,
    pub backlog_bytes: usize,
    /// Maximum number of pending requests per client connection. At this limit the server pauses
    /// the connection.
    pub conn_requests: usize,
    /// Total size of one connection's pending requests at which the server pauses the
    /// connection, in bytes.
    pub conn_bytes: usize,
    /// Maximum size of the responses that may be queued for a slow client, in bytes. Beyond it the
    /// connection is closed. See [`unread_bytes`] and [`immediate_response_bytes`].
    pub client_backlog_bytes: usize,
    /// Maximum size of the response to a read, in bytes. A read that exceeds it fails with an
    /// error. A server scales the value with `jute.maxbuffer`.
    pub response_bytes_max: usize,
    /// The budget of a step, in [units of work](super::work). Once it is spent, everything that can
    /// wait is deferred to a later step.
    pub step_work: usize,
    /// Maximum work of a write or a multiRead. These requests are atomic, so their work cannot be
    /// split across steps. A more expensive request fails. The value is for the default frame size,
    /// and a server scales it with `jute.maxbuffer`.
    pub request_work: usize,
    /// The replication window: total size of unacknowledged entries at which the leader stops
    /// sending to a learner, in bytes.
    pub window_bytes: usize,
    /// If above 1, a chunk that is sent to a learner holds at most this fraction of the snapshot's
    /// estimated size. The simulator raises it, so that even a small snapshot exceeds the window of
    /// [`SNAPSHOT_CHUNKS_MAX`].
    pub transfer_chunks: usize,
    /// Maximum size of the committed entries kept in memory for a learner that is slow or is
    /// receiving a snapshot, in bytes. Beyond it, and beyond what the history can
    /// [borrow](Limits::borrowed_backlog_bytes), the learner's synchronisation restarts.
    pub sync_backlog_bytes: usize,
    /// Maximum memory of the entries that a leader has proposed but not made durable, in bytes. It
    /// does not depend on the free memory, so that memory pressure cannot cause an election.
    pub leader_lag_bytes: usize,
    /// Memory limits for clients' watches.
    pub watches: WatchLimits,
    /// Maximum number of transactions in an epoch. At this limit the leader forces a new epoch
    /// (ZOOKEEPER-1277).
    pub epoch_txns: u32,
    /// Maximum size of the node changes in one transaction that closes a session, in bytes. Deleting
    /// a node also changes its parent, and each change counts as the length of the node's path plus
    /// [`CHANGE_BYTES`].
    pub close_bytes: usize,
    /// Maximum number of sessions that the leader starts to expire in one step.
    pub expiries_per_step: usize,
    /// Maximum number of container and TTL nodes that a server checks in one step.
    pub expiry_checks_per_step: usize,
    /// The size of the token bucket that limits the creation of quotas, in nodes. Creating a quota
    /// is expensive because the servers must count the nodes in its subtree. If the bucket is full,
    /// a quota can be created on a subtree of any size.
    pub countable_nodes: usize,
    /// The time in which that bucket regains one node, in ns.
    pub countable_node_ns: u64,
}

/// The last counter that a zxid can have.
const EPOCH_TXNS_MAX: u32 = u32::MAX - 1;

/// The smallest memory budget, and the default on a host with plenty of memory, in bytes.
pub const BUDGET_BYTES_MIN: usize = 32 << 20;
pub const BUDGET_BYTES_DEFAULT: usize = 2 << 30;

impl Default for Limits {
    fn default() -> Limits {
        Limits::within(BUDGET_BYTES_DEFAULT)
    }
}

impl Limits {
    /// The limits for a [pool](super::memory) of this size. They cap the uses that cannot wait for
    /// memory, and the queues for which more would only add latency.
    ///
    /// Every queue admits one item of any size, so the caps do not depend on the frame size.
    pub fn within(budget_bytes: usize) -> Limits {
        let half = budget_bytes / 2;
        let eighth = budget_bytes / 8;
        Limits {
            budget_bytes,
            proposals: 4096,
            proposal_bytes: (eighth / 2).min(32 << 20),
            backlog: 1024,
            backlog_bytes: 4 << 20,
            conn_requests: 1000,
            conn_bytes: 4 << 20,
            client_backlog_bytes: CLIENT_BACKLOG_BYTES_MAX,
            response_bytes_max: (budget_bytes / 3).min(64 << 20),
            step_work: 4 << 20,
            request_work: 128 << 20,
            window_bytes: (eighth / 2).min(16 << 20),
            transfer_chunks: 1,
            sync_backlog_bytes: (3 * eighth).min(SYNC_BACKLOG_BYTES_MAX),
            leader_lag_bytes: (budget_bytes / 4).min(128 << 20),
            watches: WatchLimits {
                bytes: half,
                log_bytes: (half + eighth / 2) as u64,
                congested_bytes: (eighth as u64 / 2).min(32 << 20),
                unpaced_bytes: 256 << 10,
            },
            epoch_txns: EPOCH_TXNS_MAX,
            close_bytes: 512 << 10,
            expiries_per_step: 1000,
            expiry_checks_per_step: 1000,
            countable_nodes: 2_000_000,
            countable_node_ns: 1000,
        }
    }

    /// Resets the two limits that only a simulator tightens, and that can prevent progress instead of
    /// slowing it: [`Limits::epoch_txns`] and [`Limits::transfer_chunks`].
    pub(crate) fn lift_artificial(&mut self) {
        self.epoch_txns = EPOCH_TXNS_MAX;
        self.transfer_chunks = 1;
    }

    /// The part of [`Limits::leader_lag_bytes`] within which the leader does not slow writes down.
    pub fn unpaced_lag_bytes(&self) -> u64 {
        self.leader_lag_bytes.div_ceil(2) as u64
    }

    /// The size to which [`Limits::sync_backlog_bytes`] grows while memory is free: half of the pool
    /// instead of three eighths.
    pub fn borrowed_backlog_bytes(&self) -> usize {
        (self.sync_backlog_bytes / 3 * 4).min(SYNC_BACKLOG_BYTES_MAX)
    }

    /// Maximum payload size of the history that a leader keeps for a lagging member, in bytes.
    pub fn history_bytes(&self) -> usize {
        self.sync_backlog_bytes.min(64 << 20)
    }

    /// Maximum number of entries in that history.
    pub fn history_entries(&self) -> usize {
        self.history_bytes() / HISTORY_BYTES_PER_ENTRY
    }

    /// The work per step for responses that cannot be deferred, which also bounds their size.
    pub fn urgent_work(&self) -> usize {
        self.request_work.min(self.budget_bytes / 2)
    }
}

/// Memory limits for watches, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WatchLimits {
    /// The cap for all connections together, which is needed because a watch cannot be revoked.
    pub bytes: usize,
    /// The memory that the watches and their unsent events may take together. The events get at least
    /// an eighth of it. Beyond it the connections that are furthest behind are closed.
    pub log_bytes: u64,
    /// The size of the unsent events above which the event log is congested.
    pub congested_bytes: u64,
    /// Maximum size of the events that a session's writes may add to a congested log per second.
    /// Beyond it the session's connection is paced, even if it is on another server.
    pub unpaced_bytes: usize,
}

impl Default for WatchLimits {
    fn default() -> WatchLimits {
        Limits::default().watches
    }
}

pub use gamekeeper_protocol::FRAME_BYTES_MAX;

/// The largest `jute.maxbuffer` that can be configured, in bytes.
pub const FRAME_BYTES_CEILING: usize = 64 << 20;

/// Maximum size of a transaction, in bytes, when clients may send frames of `frame_bytes_max`: one
/// frame plus what the leader adds to it. Larger requests are rejected.
pub const fn txn_bytes_max(frame_bytes_max: usize) -> usize {
    2 * frame_bytes_max
}

/// Delay before the store retries a write on a full disk, in ms.
pub const LOG_RETRY_MS: u64 = 200;

/// The default of `gamekeeper.diskReserveBytes`, the fixed part of the disk reserve's margin. It is
/// large enough to store the outstanding proposals twice: once in the log and once in the next
/// snapshot.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// Interval between two measurements of the free disk space, in ms.
pub const SPACE_CHECK_MS: u64 = 1_000;

/// Maximum number of namespaces that have metrics of their own, and the length to which their names
/// are shortened, in bytes.
pub const NAMESPACES_MAX: usize = 128;
pub const NAMESPACE_BYTES_MAX: usize = 64;

/// Maximum delay from the time a record becomes durable until the store writes a high-water mark
/// that covers it, in ms. The mark costs at most one additional sync per interval.
pub const LOG_MARK_MS: u64 = 100;

/// Maximum size of a frame between servers, in bytes, when clients may send frames of
/// `frame_bytes_max`. A frame holds a transaction, or a client's request with its identities. The
/// factor of 3 allows for malformed UTF-8 in a request, which triples in size when it is replaced
/// by U+FFFD.
pub const fn peer_frame_bytes_max(frame_bytes_max: usize) -> usize {
    3 * frame_bytes_max + 2 * IDENTITIES_BYTES_MAX
}

/// Maximum size of a `reconfig` request, in bytes. Any client can send one, and it is parsed before
/// the client's permissions are checked.
pub const RECONFIG_BYTES_MAX: usize = 64 << 10;

/// Maximum number of members that a `reconfig` may produce.
pub const MEMBERS_MAX: usize = 255;

/// Maximum number of epochs whose last zxid a snapshot records.
pub const EPOCH_ENDS_MAX: usize = 256;

/// Maximum number of unanswered pings per learner that confirm the leadership for clients. Further
/// confirmations share the next ping, so that a flood of `sync` cannot fill a slow link.
pub const CONFIRMING_PINGS_MAX: usize = 4;

/// How much data enters a link's output buffer at a time, in bytes. A heartbeat waits behind that much.
/// It is a little less than the capacity that an empty buffer keeps.
pub const LINK_QUANTUM_BYTES: usize = 60 << 10;

/// [`peer_frame_bytes_max`] for the default frame size.
pub const PEER_FRAME_BYTES_MAX: usize = peer_frame_bytes_max(FRAME_BYTES_MAX);

/// Maximum number of bytes queued for a client that does not read its responses, not counting its
/// largest response. Beyond it the connection is closed.
pub const CLIENT_BACKLOG_BYTES_MAX: usize = 16 << 20;

/// The backpressure threshold: a client's requests wait while more than this many bytes of
/// its responses are unread.
pub const fn unread_bytes(client_backlog_bytes: usize) -> usize {
    client_backlog_bytes / 16
}

/// Total size of the read responses that are sent to a connection immediately, in bytes. Further
/// reads wait for buffer capacity. The exception is a read that precedes a write in flight on the
/// same connection: it must be served before that write is applied.
pub const fn immediate_response_bytes(client_backlog_bytes: usize) -> usize {
    client_backlog_bytes / 256
}

/// The history has at most one entry per this many of its bytes, because an entry takes memory in
/// addition to its payload.
pub const HISTORY_BYTES_PER_ENTRY: usize = 640;

/// The memory of a log entry in addition to its payload, in bytes: its slots in the recent log and in
/// the queues for the disk, and its reference count.
pub const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The size beyond which [`Limits::sync_backlog_bytes`] does not grow with the pool.
const SYNC_BACKLOG_BYTES_MAX: usize = 128 << 20;

/// Target size of a batch of entries sent to a learner, in bytes. A single entry may be larger.
pub const PROPOSE_BYTES: usize = 64 << 10;

/// The size beyond which [`Limits::response_bytes_max`] does not grow with the frame size.
pub const RESPONSE_BYTES_CEILING: usize = 256 << 20;

/// Maximum number of bytes queued for a peer that does not read. Beyond it the link is closed.
pub const LINK_BACKLOG_BYTES_MAX: usize = 256 << 20;

/// Responses up to this size, in bytes, never wait for buffer capacity.
pub const SMALL_RESPONSE_BYTES: usize = 256;

/// The interval between the writes of a paced connection, in ms. The responses to these writes keep
/// the client's session alive.
pub const PACED_WRITE_MS: u64 = 250;

/// How long a connection stays paced, in intervals of [`PACED_WRITE_MS`]. The count restarts if the
/// connection's writes exceed [`WatchLimits::unpaced_bytes`] again meanwhile.
pub const PACED_INTERVALS: u8 = 4;

/// Maximum number of client connections per server, unless `maxCnxns` is set.
pub const CLIENTS_MAX: usize = 16 * 1024;

/// Maximum number of accepted links per server whose peer has identified itself.
pub const LINKS_ACCEPTED_MAX: usize = 256;

/// Maximum amount by which a peer's epoch may exceed the greater of two values: the greatest epoch
/// that this server knows, and the epoch that data imported now would get, which is derived from
/// the wall clock. Each epoch takes an election, so a correct peer is never this far ahead. Without
/// the bound, a faulty peer could use up all epochs, because accepting an epoch cannot be undone.
pub const EPOCHS_AHEAD_MAX: u32 = 10_000;

/// The greatest usable epoch, because clients read zxids as signed integers.
pub const EPOCH_MAX: u32 = i32::MAX as u32;

/// How long a server may see neither a leader nor an election with a quorum before it considers
/// itself isolated, in ms. It then rejects handshakes, because another server may have a leader.
pub fn leader_wait_ms(tick_ms: u64) -> u64 {
    (tick_ms / 2).max(1_000)
}

/// Replaces [`leader_wait_ms`] on a server that lost its leader without waiting for a timeout. The
/// other voters may need the leader timeout (half a tick) and a round trip to join the election.
pub fn early_leader_wait_ms(tick_ms: u64) -> u64 {
    (tick_ms * 3 / 4).max(1_000)
}

/// Lower bound of the leader timeout, in ms. A busy host can stall a healthy leader for this long.
pub const LEADER_TIMEOUT_MS_MIN: u64 = 500;

/// Maximum number of nodes that a snapshot visits in one step.
pub const SNAPSHOT_VISITS_MAX: usize = 4096;

/// Maximum number of distinct ACLs that a snapshot deduplicates. Further ACLs are written with
/// every node that has them.
pub const SNAPSHOT_ACLS_MAX: i32 = 65_536;

/// Maximum size of a snapshot record, in bytes. The path, data and ACL of a node may each have
/// filled a frame.
pub const SNAPSHOT_RECORD_BYTES_MAX: usize = 4 * FRAME_BYTES_CEILING;

/// The memory charged for each watch of a connection, and the overhead charged for each watched
/// path on top of the path's length, in bytes.
pub const WATCH_BYTES: usize = 40;
pub const WATCHED_PATH_BYTES: usize = 170;

/// The additional memory charged for a recursive watch, in bytes.
pub const RECURSIVE_WATCH_BYTES: usize = 64;

/// Maximum number of one client's watches that the server registers in one step, or removes in one
/// step after the client's connection has closed.
pub const WATCHES_PER_STEP: usize = 1000;

/// Overhead charged for each operation of a multi, in bytes, so that a client has at most one large
/// multi in flight.
pub const MULTI_OP_BYTES: usize = 256;

/// The memory that each path of a decoded `setWatches` or `multiRead` takes in addition to its text,
/// in bytes.
pub const DECODED_PATH_BYTES: usize = 40;

/// Maximum number of closed connections per client address whose writes are still pending. For any
/// further connection, the server discards the writes that it has not forwarded yet.
pub const DISCONNECTED_CONNS_MAX: usize = 60;

/// The memory of a pending request in addition to its frame, in bytes.
pub const PENDING_REQUEST_BYTES: usize = 256;

/// Overhead charged for each request in fair queueing, in bytes.
pub const REQUEST_OVERHEAD_BYTES: usize = 1024;

/// Maximum size of an auth packet or a DIGEST-MD5 response, in bytes, as in RFC 2831. Any client can
/// send one, so the size is checked before the content is decoded.
pub const CREDENTIAL_BYTES_MAX: usize = 4095;

/// Maximum number of identities per connection, including its address and `super`. The number is
/// part of the peer protocol: a leader misreads a forwarded write that has more.
pub const IDENTITIES_MAX: usize = 17;

/// Maximum total size of a connection's identities, in bytes. They are forwarded with each of its
/// writes.
pub const IDENTITIES_BYTES_MAX: usize = 64 << 10;

/// Limit on the total work of the outstanding proposals. Further requests wait, because the leader
/// may have to apply all outstanding proposals in one step.
pub const fn outstanding_work(request_work: usize) -> usize {
    request_work / 8
}

/// The size of the entries that a learner applies without checking the budget of its step, in
/// bytes. A byte of a transaction costs less than 256 units of work.
pub const fn delivery_bytes(step_work: usize) -> usize {
    step_work / 256
}

/// Overhead charged for each node change, in bytes; see [`Limits::close_bytes`].
pub const CHANGE_BYTES: usize = 100;

/// The pause between two steps that check container and TTL nodes, in ms.
pub const EXPIRY_PAUSE_MS: u64 = 20;

/// Maximum depth of a path that has its own quota. Every write looks for a quota at each level.
pub const QUOTA_DEPTH_MAX: usize = 32;

/// Maximum number of entries in an ACL.
pub const ACL_ENTRIES_MAX: usize = 1000;

/// Maximum number of entries that a pending request keeps of an ACL. An ACL with this many distinct
/// entries is too long even if each `auth` entry turns out to repeat another entry.
pub const PENDING_ACL_ENTRIES_MAX: usize = 2 * ACL_ENTRIES_MAX + 1;

/// The memory that a decoded ACL entry takes in addition to its text, in bytes.
pub const DECODED_ACL_ENTRY_BYTES: usize = 128;

/// Maximum number of unacknowledged snapshot chunks in flight to a learner.
pub const SNAPSHOT_CHUNKS_MAX: u32 = 8;

/// How long a client connection may stay open without a session, in ms
/// (`zookeeper.nio.sessionlessCnxnTimeout`).
pub const SESSIONLESS_CONN_MS_MAX: u64 = 10_000;

/// How long a graceful shutdown waits for pending client requests to complete, in ms.
pub const STOP_MS_MAX: u64 = 2_000;
