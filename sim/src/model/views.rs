//! Read-only views of a process's disk and memory pool, through which a check cannot change the run.

use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::{Account, MemoryPool, Usage};
use gamekeeper_core::server::ServerConfig;
use gamekeeper_server::HostConfig;
use gamekeeper_world::DiskControl;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// The files of one server.
pub trait DiskView: Send + Sync {
    /// The visible names and lengths, sorted.
    fn files(&self) -> Vec<(String, u64)>;

    /// Passes the visible content of a file to `visit`, if the file exists.
    fn visit(&self, file: &str, visit: &mut dyn FnMut(&[u8]));

    /// The content that would survive a power failure.
    fn durable_bytes(&self, file: &str) -> Option<Vec<u8>>;

    fn is_durable(&self, file: &str, range: Range<u64>) -> bool;
}

impl dyn DiskView + '_ {
    /// Computes a value from the visible content of a file, without copying the content.
    pub fn inspect_visible<T>(&self, file: &str, inspect: impl Fn(&[u8]) -> T) -> Option<T> {
        let mut value = None;
        self.visit(file, &mut |bytes| value = Some(inspect(bytes)));
        value
    }
}

impl DiskView for DiskControl {
    fn files(&self) -> Vec<(String, u64)> {
        DiskControl::files(self)
    }

    fn visit(&self, file: &str, visit: &mut dyn FnMut(&[u8])) {
        self.inspect_visible(file, visit);
    }

    fn durable_bytes(&self, file: &str) -> Option<Vec<u8>> {
        DiskControl::durable_bytes(self, file)
    }

    fn is_durable(&self, file: &str, range: Range<u64>) -> bool {
        DiskControl::is_durable(self, file, range)
    }
}

/// The charges of one process.
pub struct PoolView(MemoryPool);

impl PoolView {
    pub fn new(pool: MemoryPool) -> PoolView {
        PoolView(pool)
    }

    pub fn usage(&self) -> Usage {
        self.0.usage()
    }

    pub fn account(&self, conn: ConnId, address: IpAddr) -> AccountView {
        AccountView(self.0.account(conn, address))
    }
}

/// The charges of one connection.
pub struct AccountView(Account);

impl AccountView {
    pub fn usage(&self) -> Usage {
        self.0.usage()
    }
}

/// What a process is started with.
pub struct ProcessSetup {
    pub config: ServerConfig,
    pub host: HostConfig,
    pub disk: Arc<dyn DiskView>,
    pub pool: PoolView,
    /// Whether the model describes the stalls of the process. Only a report shows them, and a run
    /// is repeated for its report.
    pub describes_stalls: bool,
}
