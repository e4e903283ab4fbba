//! The client's limits. Protocol limits are defined in `gamekeeper_protocol`.

/// Maximum number of queued or pending requests per session. Further requests wait in the handle.
pub const OUTSTANDING_MAX: usize = 1000;

/// Maximum number of commands queued between the handles of a session and its driver.
pub const COMMANDS_MAX: usize = 64;

/// Maximum number of watch events queued for the application. When the queue is full, the session
/// applies backpressure instead of dropping events: it stops reading from its connection, and
/// eventually loses the connection.
pub const EVENTS_MAX: usize = 4096;

/// Largest frame accepted from a server, in bytes. It is far above `jute.maxbuffer`, because a
/// list of children may be long, and mainly protects against malformed lengths.
pub const REPLY_BYTES_MAX: usize = 64 << 20;

/// Maximum total size of the paths in one setWatches frame, in bytes. More watches are split across
/// several frames (ZOOKEEPER-706).
pub const SET_WATCHES_BYTES_MAX: usize = 128 << 10;

/// Maximum number of credentials of one session.
pub const CREDENTIALS_MAX: usize = 64;

/// Size of one read, in bytes.
pub const READ_CHUNK_BYTES: usize = 16 << 10;

/// Maximum number of consecutive reads before the driver handles other work.
pub const READS_PER_WAKE_MAX: usize = 16;
