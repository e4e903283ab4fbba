//! The network interfaces of a machine, and the routing sockets (`NETLINK_ROUTE`) that list them.
//! The interfaces never change, so a multicast group has no messages.

use super::abi::{self, Ifaddrmsg, Ifinfomsg, Nlattr, Nlmsgerr, Nlmsghdr, Rtmsg};
use super::messages::Envelope;
use super::socket::{Address, Endpoint, Socket};
use super::task::Task;
use super::{Failure, Kernel, Result, fail, unsupported};
use bytemuck::Pod;
use libc::*;
use nix::errno::Errno;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

pub(super) const MTU: u32 = 1_500;
const PREFIX_BITS: u8 = 8;
pub(super) const NETMASK: Ipv4Addr = Ipv4Addr::from_bits(!(u32::MAX >> PREFIX_BITS));
const HEADER_BYTES: usize = size_of::<Nlmsghdr>();

pub(super) struct Interface {
    pub(super) index: u32,
    pub(super) name: &'static [u8],
    pub(super) ip: Ipv4Addr,
}

/// The type of a message, and what follows its header.
struct Message(u16, Vec<u8>);

impl Message {
    fn new(kind: u16, fixed: impl Pod, attributes: &[(u16, &[u8])]) -> Message {
        let mut body = abi::encode(fixed);
        for &(name, value) in attributes {
            let len = (size_of::<Nlattr>() + value.len()) as u16;
            body.extend(abi::encode(Nlattr { len, name }));
            body.extend(value);
            body.resize(body.len().next_multiple_of(4), 0);
        }
        Message(kind, body)
    }
}

impl Interface {
    pub(super) fn flags(&self) -> u32 {
        let loopback = if self.ip.is_loopback() {
            IFF_LOOPBACK
        } else {
            0
        };
        (IFF_UP | IFF_RUNNING | loopback) as u32
    }

    /// The type and the address of the hardware.
    pub(super) fn hardware(&self) -> (u16, [u8; 6]) {
        match self.ip.octets() {
            _ if self.ip.is_loopback() => (ARPHRD_LOOPBACK, [0; 6]),
            [a, b, c, d] => (ARPHRD_ETHER, [2, 0, a, b, c, d]),
        }
    }

    fn terminated_name(&self) -> Vec<u8> {
        [self.name, &[0]].concat()
    }

    fn link(&self) -> Message {
        let (hardware, address) = self.hardware();
        Message::new(
            RTM_NEWLINK,
            Ifinfomsg {
                hardware,
                index: self.index,
                flags: self.flags() | IFF_LOWER_UP as u32,
                ..Default::default()
            },
            &[
                (IFLA_IFNAME, &self.terminated_name()),
                (IFLA_MTU, &MTU.to_le_bytes()),
                (IFLA_TXQLEN, &1_000u32.to_le_bytes()),
                (IFLA_ADDRESS, &address),
            ],
        )
    }

    fn address(&self) -> Message {
        let scope = if self.ip.is_loopback() {
            RT_SCOPE_HOST
        } else {
            RT_SCOPE_UNIVERSE
        };
        Message::new(
            RTM_NEWADDR,
            Ifaddrmsg {
                family: AF_INET as u8,
                prefix_bits: PREFIX_BITS,
                flags: IFA_F_PERMANENT as u8,
                scope,
                index: self.index,
            },
            &[
                (IFA_ADDRESS, &self.ip.octets()),
                (IFA_LOCAL, &self.ip.octets()),
                (IFA_LABEL, &self.terminated_name()),
            ],
        )
    }

    fn ipv6_address(&self) -> Option<Message> {
        let header = Ifaddrmsg {
            family: AF_INET6 as u8,
            prefix_bits: Ipv6Addr::BITS as u8,
            flags: IFA_F_PERMANENT as u8,
            scope: RT_SCOPE_HOST,
            index: self.index,
        };
        let ip = self.ip.is_loopback().then_some(Ipv6Addr::LOCALHOST)?;
        Some(Message::new(
            RTM_NEWADDR,
            header,
            &[(IFA_ADDRESS, &ip.octets())],
        ))
    }

    fn route(&self) -> Message {
        Message::new(
            RTM_NEWROUTE,
            Rtmsg {
                family: AF_INET as u8,
                destination_bits: PREFIX_BITS,
                table: RT_TABLE_MAIN,
                protocol: RTPROT_KERNEL,
                scope: RT_SCOPE_LINK,
                kind: RTN_UNICAST,
                ..Default::default()
            },
            &[
                (RTA_DST, &(self.ip & NETMASK).octets()),
                (RTA_PREFSRC, &self.ip.octets()),
                (RTA_OIF, &self.index.to_le_bytes()),
            ],
        )
    }
}

/// Finds an attribute in a list of them.
fn attribute(mut list: &[u8], name: u16) -> Option<&[u8]> {
    loop {
        let header: Nlattr = abi::decode(list)?;
        let len = usize::from(header.len);
        let value = list.get(size_of::<Nlattr>()..len)?;
        if header.name == name {
            return Some(value);
        }
        list = list.get(len.next_multiple_of(4)..)?;
    }
}

impl Kernel {
    pub(super) fn interfaces(&self) -> [Interface; 2] {
        [
            (1, &b"lo"[..], Ipv4Addr::LOCALHOST),
            (2, b"eth0", self.machine.ip),
        ]
        .map(|(index, name, ip)| Interface { index, name, ip })
    }

    /// Returns the response messages for a request.
    fn respond_to_netlink(&self, kind: u16, is_dump: bool, body: &[u8]) -> Result<Vec<Message>> {
        let interfaces = self.interfaces();
        let family = body.first().map(|it| i32::from(*it));
        let wants = |wanted| family == Some(AF_UNSPEC) || family == Some(wanted);
        let with_address = interfaces.iter().filter(|_| wants(AF_INET));
        match (kind, is_dump) {
            (RTM_GETLINK, true) => Ok(interfaces.iter().map(Interface::link).collect()),
            (RTM_GETADDR, true) => {
                let mut addresses = Vec::from_iter(with_address.map(Interface::address));
                if wants(AF_INET6) {
                    addresses.extend(interfaces.iter().filter_map(Interface::ipv6_address));
                }
                Ok(addresses)
            }
            (RTM_GETROUTE, true) => {
                let routed = with_address.filter(|it| !it.ip.is_loopback());
                Ok(routed.map(Interface::route).collect())
            }
            (RTM_GETLINK, false) => {
                let link: Ifinfomsg = abi::decode(body).ok_or(Errno::EINVAL)?;
                let name = attribute(&body[size_of::<Ifinfomsg>()..], IFLA_IFNAME);
                let found = interfaces
                    .iter()
                    .find(|it| link.index == it.index || name == Some(&it.terminated_name()));
                Ok(vec![found.ok_or(Errno::ENODEV)?.link()])
            }
            // Each kind of object has four request types, and only the GET request is unprivileged
            // (`rtnetlink_rcv_msg`).
            _ if kind % 4 != RTM_GETLINK % 4 => fail(Errno::EPERM),
            (RTM_GETNEIGH | RTM_GETRULE | RTM_GETQDISC | RTM_GETTCLASS | RTM_GETTFILTER, true) => {
                Ok(Vec::new())
            }
            _ => unsupported(format!("the netlink request {kind} is not simulated")),
        }
    }
}

impl Task {
    /// Binds a socket to a port id, or to a free one for 0. Returns the port id.
    pub(super) fn bind_netlink(&self, socket: &Rc<Socket>, wanted: u32) -> Result<u32> {
        if let Address::Netlink(bound @ 1..) = *socket.local.borrow() {
            let is_same = wanted == 0 || wanted == bound;
            return if is_same {
                Ok(bound)
            } else {
                fail(Errno::EINVAL)
            };
        }
        let is_free = |port: &u32| self.kernel.bound_to(&Endpoint::Netlink(*port)).is_empty();
        let mut automatic = (i32::MIN..-4096).rev().map(|port| port as u32);
        let port = match wanted {
            0 => Some(self.process.id as u32)
                .filter(is_free)
                .or_else(|| automatic.find(is_free)),
            _ => Some(wanted).filter(is_free),
        };
        let port = port.ok_or(Errno::EADDRINUSE)?;
        let binding = (Endpoint::Netlink(port), Rc::downgrade(socket));
        self.kernel.bindings.borrow_mut().push(binding);
        socket.local.replace(Address::Netlink(port));
        Ok(port)
    }

    /// Handles the requests in a datagram for the kernel, and queues the responses.
    pub(super) fn send_netlink(&self, socket: &Rc<Socket>, mut requests: &[u8]) -> Result<()> {
        let port = self.bind_netlink(socket, 0)?;
        while let Some(header) = abi::decode::<Nlmsghdr>(requests)
            && let len = header.len as usize
            && let Some(body) = requests.get(HEADER_BYTES..len)
        {
            let has = |flag: i32| i32::from(header.flags) & flag != 0;
            let respond = |flags: i32, messages: &[Message]| {
                let encode = |Message(kind, body): &Message| {
                    let header = Nlmsghdr {
                        len: (HEADER_BYTES + body.len()) as u32,
                        kind: *kind,
                        flags: flags as u16,
                        sequence: header.sequence,
                        port,
                    };
                    [bytemuck::bytes_of(&header), body].concat()
                };
                if !messages.is_empty() {
                    let data = messages.iter().flat_map(encode).collect();
                    socket
                        .incoming
                        .push(data, Envelope::sent_by(Address::Netlink(0)));
                }
            };
            let acknowledge = |error: i32, quoted: &[u8]| {
                let mut body = abi::encode(Nlmsgerr {
                    error,
                    request: header,
                });
                body.extend(quoted);
                respond(0, &[Message(NLMSG_ERROR as u16, body)]);
            };
            let kind = header.kind;
            let is_dump = has(NLM_F_DUMP);
            let response = if socket.option(SOL_SOCKET, SO_PROTOCOL) == NETLINK_SOCK_DIAG as u64 {
                // A kernel without the modules of `sock_diag(7)` responds like this, and `ss` then
                // silently reads `/proc/net`.
                self.note_unimplemented("NETLINK_SOCK_DIAG");
                fail(Errno::ENOENT)
            } else {
                self.kernel.respond_to_netlink(kind, is_dump, body)
            };
            match response {
                Ok(messages) if is_dump => {
                    respond(NLM_F_MULTI, &messages);
                    respond(NLM_F_MULTI, &[Message(NLMSG_DONE as u16, vec![0; 4])]);
                }
                Ok(messages) => {
                    respond(0, &messages);
                    if has(NLM_F_ACK) {
                        acknowledge(0, &[]);
                    }
                }
                Err(Failure::Errno(errno)) => acknowledge(-(errno as i32), body),
                Err(failure) => return Err(failure),
            }
            requests = requests.get(len.next_multiple_of(4)..).unwrap_or_default();
        }
        Ok(())
    }
}
