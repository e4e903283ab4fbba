//! Records the requests that fail only because the simulator lacks a feature of Linux. Most programs
//! fall back to something else, but a failure lists them in case one does not.

use super::task::Task;
use super::{Result, fail};
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of different requests that are kept for each program.
const REQUESTS_MAX: usize = 64;

/// The request of a program that uses a broadcast address or a multicast group.
pub const BROADCAST: &str = "UDP broadcast or multicast";

/// The rejected requests of each program, the latest first.
#[derive(Default, Serialize, Deserialize)]
pub struct Unimplemented(BTreeMap<String, VecDeque<String>>);

impl Unimplemented {
    fn add(&mut self, program: String, request: String) {
        let requests = self.0.entry(program).or_default();
        requests.retain(|known| *known != request);
        requests.push_front(request);
        if requests.len() > REQUESTS_MAX {
            // A verdict depends on a broadcast, so that request is never dropped.
            let oldest = requests.iter().rposition(|known| known != BROADCAST);
            requests.remove(oldest.expect("the requests are distinct"));
        }
    }

    pub fn add_all(&mut self, other: &Unimplemented) {
        for (program, requests) in &other.0 {
            for request in requests.iter().rev() {
                self.add(program.clone(), request.clone());
            }
        }
    }

    /// Returns one line for each program.
    pub fn describe(self) -> Vec<String> {
        let line = |(program, requests)| {
            format!("{program}: {}", Vec::<String>::from(requests).join(", "))
        };
        self.0.into_iter().map(line).collect()
    }
}

impl Task {
    pub(super) fn note_unimplemented(&self, request: impl ToString) {
        self.kernel
            .machine
            .activity
            .borrow_mut()
            .has_rejected_request = true;
        self.kernel
            .machine
            .unimplemented()
            .add(self.process.name(), request.to_string());
    }

    /// Fails as a kernel without the feature would.
    pub(super) fn reject<T>(&self, request: impl ToString, errno: Errno) -> Result<T> {
        self.note_unimplemented(request);
        fail(errno)
    }
}

/// Returns the name of the first of the listed constants of libc that equals a value, or else the
/// value as a number.
macro_rules! name_of {
    ($value:expr; $($name:ident)*) => {
        [$((libc::$name, stringify!($name))),*]
            .into_iter()
            .find(|(value, _)| *value == $value)
            .map_or_else(|| format!("{:#x}", $value), |(_, name)| name.into())
    };
}

pub(super) fn socket_option(level: i32, name: i32) -> String {
    let name = match level {
        libc::SOL_SOCKET => name_of!(name; SO_DEBUG SO_DONTROUTE SO_PASSCRED SO_PASSSEC SO_PEERSEC
            SO_RCVLOWAT SO_BINDTODEVICE SO_ATTACH_FILTER SO_TIMESTAMPING SO_RXQ_OVFL SO_PEEK_OFF
            SO_ATTACH_REUSEPORT_CBPF SO_MEMINFO SO_COOKIE SO_PEERGROUPS SO_ZEROCOPY),
        libc::IPPROTO_IP => name_of!(name; IP_OPTIONS IP_MULTICAST_IF IP_ADD_MEMBERSHIP
            IP_DROP_MEMBERSHIP MCAST_JOIN_GROUP IP_MINTTL IP_UNICAST_IF SO_ORIGINAL_DST),
        libc::IPPROTO_IPV6 => name_of!(name; IPV6_MULTICAST_IF IPV6_ADD_MEMBERSHIP
            IPV6_DROP_MEMBERSHIP MCAST_JOIN_GROUP IPV6_PKTINFO IPV6_MTU IPV6_FREEBIND),
        libc::IPPROTO_TCP => name_of!(name; TCP_SYNCNT TCP_LINGER2 TCP_WINDOW_CLAMP TCP_MD5SIG
            TCP_REPAIR TCP_SAVE_SYN TCP_ULP TCP_INQ),
        libc::IPPROTO_UDP => name_of!(name; UDP_CORK UDP_SEGMENT),
        _ => format!("{name:#x}"),
    };
    let level =
        name_of!(level; SOL_SOCKET IPPROTO_IP IPPROTO_IPV6 IPPROTO_TCP IPPROTO_UDP SOL_NETLINK);
    format!("{level}, {name}")
}

pub(super) fn socket(family: i32, kind: i32, protocol: i32) -> String {
    let family = name_of!(family; AF_INET AF_UNIX AF_NETLINK AF_PACKET AF_ALG AF_VSOCK);
    let kind = name_of!(kind; SOCK_STREAM SOCK_DGRAM SOCK_SEQPACKET SOCK_RAW);
    format!("socket({family}, {kind}, {protocol})")
}

pub(super) fn ioctl(request: u64) -> String {
    let name = name_of!(request; FICLONE FICLONERANGE FS_IOC_GETFLAGS FS_IOC_SETFLAGS
        FS_IOC_GETVERSION BLKSSZGET SIOCETHTOOL SIOCGIFMAP SIOCGIFDSTADDR SIOCGARP);
    format!("ioctl({name})")
}

pub(super) fn fcntl(command: i32) -> String {
    let name = name_of!(command; F_SETLEASE F_NOTIFY F_ADD_SEALS F_GET_SEALS);
    format!("fcntl({name})")
}

pub(super) fn prctl(option: i32) -> String {
    let name = name_of!(option; PR_SET_SECCOMP PR_GET_SECCOMP PR_SET_VMA PR_SET_MM PR_CAP_AMBIENT
        PR_GET_SECUREBITS PR_GET_TID_ADDRESS PR_MCE_KILL);
    format!("prctl({name})")
}

/// Returns a missing path without the ids of processes and threads, if Linux may have that file.
pub(super) fn system_file(
    path: &[u8],
    own_id: i32,
    is_alive: impl Fn(i32) -> bool,
) -> Option<String> {
    let mut names: Vec<&str> = str::from_utf8(path)
        .ok()?
        .strip_prefix('/')?
        .split('/')
        .filter(|name| !name.is_empty())
        .collect();
    let ids: &[usize] = match names[..] {
        ["proc", _, "fd" | "cwd" | "root" | "exe", ..] | ["proc", _, "task", _, "fd", ..] => {
            return None;
        }
        ["proc", _, "task", _, ..] => &[1, 3],
        ["proc", _, ..] => &[1],
        ["sys", ..] => &[],
        _ => return None,
    };
    for index in ids {
        if let Ok(id) = names[*index].parse() {
            names[*index] = if *index == 1 && id == own_id {
                "self"
            } else {
                is_alive(id).then_some("PID")?
            };
        }
    }
    Some(format!("/{}", names.join("/")))
}
