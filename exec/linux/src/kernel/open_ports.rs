//! The ports on which a machine serves other machines.

use super::Kernel;
use super::socket::Endpoint;
use std::collections::BTreeSet;
use std::fmt;

/// A transport protocol. Each has its own port numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// A port is open while a socket listens on it.
    Tcp,
    /// A port is open while a socket is bound to it.
    Udp,
}

/// A port, which is displayed as in Docker: `53/udp`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    /// The number, in host byte order.
    pub number: u16,
    /// The protocol to which the number belongs.
    pub protocol: Protocol,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.protocol {
            Protocol::Tcp => write!(f, "{}/tcp", self.number),
            Protocol::Udp => write!(f, "{}/udp", self.number),
        }
    }
}

impl Kernel {
    /// The open ports that another machine can reach, which excludes those on a loopback address.
    pub fn open_ports(&self) -> BTreeSet<Port> {
        let bindings = self.bindings.borrow();
        let ports = bindings.iter().filter_map(|(endpoint, socket)| {
            let socket = socket.upgrade()?;
            let (protocol, address) = match endpoint {
                Endpoint::Inet(libc::SOCK_DGRAM, address) => (Protocol::Udp, address),
                Endpoint::Inet(_, address) if socket.is_listening() => (Protocol::Tcp, address),
                _ => return None,
            };
            let number = address.port();
            (!address.ip().is_loopback()).then_some(Port { number, protocol })
        });
        ports.collect()
    }
}
