//! A listening TCP socket that treats wildcard addresses as Java does.

use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The default for the maximum number of connections that wait to be accepted.
pub(crate) const BACKLOG: u32 = 128;

/// A listening socket. On `0.0.0.0` and on `::` it accepts both IPv4 and IPv6, or only IPv4 if the
/// host has no IPv6.
#[derive(Debug)]
pub struct ListeningSocket(TcpListener);

impl ListeningSocket {
    /// Opens a socket that listens on `addr`. With `prefers_ipv4`, a wildcard accepts only IPv4.
    ///
    /// # Errors
    /// If the port is in use, or the address does not belong to this host.
    pub async fn bind(addr: SocketAddr, prefers_ipv4: bool) -> io::Result<ListeningSocket> {
        ListeningSocket::with_backlog(addr, prefers_ipv4, BACKLOG)
    }

    /// Like [`ListeningSocket::bind`], with the number of connections that may wait to be accepted.
    pub(crate) fn with_backlog(
        addr: SocketAddr,
        prefers_ipv4: bool,
        backlog: u32,
    ) -> io::Result<ListeningSocket> {
        let ipv4 = (Ipv4Addr::UNSPECIFIED, addr.port()).into();
        let listener = if !addr.ip().to_canonical().is_unspecified() {
            listen(addr, backlog)
        } else if prefers_ipv4 {
            listen(ipv4, backlog)
        } else {
            match listen((Ipv6Addr::UNSPECIFIED, addr.port()).into(), backlog) {
                Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen(ipv4, backlog),
                bound => bound,
            }
        };
        listener.map(ListeningSocket)
    }

    /// Polls for a connection and its peer's address. An IPv4 peer never has an IPv4-mapped
    /// address, so that ACLs, limits and logs do not depend on the socket's address family.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.0.poll_accept(cx).map_ok(|(stream, mut peer)| {
            peer.set_ip(peer.ip().to_canonical());
            (stream, peer)
        })
    }

    /// Returns the address to which the socket is bound.
    ///
    /// # Errors
    /// If the operating system does not report it.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

fn listen(addr: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if addr.ip() == Ipv6Addr::UNSPECIFIED {
        // The default depends on the host (`net.ipv6.bindv6only`).
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(backlog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn a_wildcard_accepts_each_address_family_of_the_host() {
        let mut hosts = vec!["127.0.0.1"];
        if TcpListener::bind("[::1]:0").await.is_ok() {
            hosts.push("::1");
        }
        for wildcard in ["0.0.0.0:0", "[::]:0", "[::ffff:0.0.0.0]:0"] {
            let addr = wildcard.parse().expect("parses");
            let socket = ListeningSocket::bind(addr, false).await.expect("binds");
            let port = socket.local_addr().expect("is bound").port();
            for host in &hosts {
                let client = TcpStream::connect((*host, port)).await.expect(wildcard);
                let (_, peer) = poll_fn(|cx| socket.poll_accept(cx)).await.expect("accepts");
                assert_eq!(peer, client.local_addr().expect("is bound"));
            }
        }
    }
}
