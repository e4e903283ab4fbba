//! How the driver reaches a server.

use gamekeeper_runtime::Runtime;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

/// A connection attempt. The driver drops it if the attempt times out.
pub type Dial<R> =
    Pin<Box<dyn Future<Output = io::Result<(<R as Runtime>::Read, <R as Runtime>::Write)>> + Send>>;

/// An entry of [`ClientConfig::servers`](crate::ClientConfig::servers). An application implements
/// this trait to resolve a host name on every connection attempt.
pub trait Address<R: Runtime>: Debug + Send + 'static {
    /// Starts one connection attempt. It needs no timeout of its own.
    fn dial(&self, rt: &R) -> Dial<R>;
}

impl<R: Runtime> Address<R> for SocketAddr {
    fn dial(&self, rt: &R) -> Dial<R> {
        let rt = rt.clone();
        let addr = *self;
        Box::pin(async move { rt.connect(addr).await })
    }
}
