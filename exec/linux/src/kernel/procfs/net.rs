//! The tables of sockets in `/proc/net`, which `ss`, `netstat` and `lsof` read (`proc_net(5)`).

use crate::kernel::Kernel;
use crate::kernel::abi;
use crate::kernel::ipv6::to_ipv6;
use crate::kernel::socket::{Address, Socket, State};
use crate::kernel::tcp_table::ControlBlock;
use crate::tcp::TcpState;
use libc::{AF_INET, AF_INET6, AF_UNIX, SOCK_DGRAM, SOCK_STREAM};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// An unprivileged reader sees this instead of an address in the kernel.
const POINTER: &str = "0000000000000000";

/// A line of a TCP or UDP table.
struct Row {
    local: SocketAddr,
    peer: SocketAddr,
    state: TcpState,
    send_queue: u64,
    /// Bytes, or the connections that wait for `accept`.
    receive_queue: u64,
    user: u32,
    inode: u64,
}

impl Row {
    /// Returns `None` for a socket that cannot receive packets.
    fn of(socket: &Socket) -> Option<Row> {
        let Address::Inet(local) = *socket.local.borrow() else {
            return None;
        };
        let state = socket.tcp_state();
        if local.port() == 0 || (socket.kind, state) == (SOCK_STREAM, TcpState::Close) {
            return None;
        }
        Some(Row {
            local,
            peer: match *socket.peer.borrow() {
                Some(Address::Inet(peer)) => peer,
                _ => socket.unbound_address(),
            },
            state,
            send_queue: socket.queued_bytes(),
            receive_queue: socket.unread_bytes() + socket.pending.borrow().len() as u64,
            user: socket.owner.get().user,
            inode: socket.incoming.number,
        })
    }

    fn without_socket(block: &ControlBlock) -> Row {
        Row {
            local: block.flow.here.address,
            peer: block.flow.there.address,
            state: block.endpoint().state(),
            send_queue: block.endpoint().unacked_bytes(),
            receive_queue: 0,
            user: 0,
            inode: 0,
        }
    }

    /// Formats the columns that TCP and UDP have in common. The timers are zero.
    fn format(&self, is_ipv6: bool) -> String {
        format!(
            "{} {} {:02X} {:08X}:{:08X} 00:00000000 00000000 {:5}        0 {} 1 {POINTER}",
            format_address(self.local, is_ipv6),
            format_address(self.peer, is_ipv6),
            self.state as u8,
            self.send_queue,
            self.receive_queue,
            self.user,
            self.inode
        )
    }
}

impl Kernel {
    /// The sockets of a family that are bound or have a descriptor, oldest first.
    fn sockets(&self, family: i32) -> Vec<Rc<Socket>> {
        let mut all = Vec::from_iter(
            self.bindings
                .borrow()
                .iter()
                .filter_map(|(_, it)| it.upgrade()),
        );
        for process in self.processes.borrow().values() {
            let descriptors = process.descriptors.borrow();
            all.extend(
                descriptors
                    .values()
                    .filter_map(|it| it.file.socket().ok().cloned()),
            );
        }
        all.retain(|it| it.family == family);
        let distinct = BTreeMap::from_iter(all.into_iter().map(|it| (it.incoming.number, it)));
        distinct.into_values().collect()
    }

    /// Formats `tcp`, `tcp6`, `udp` or `udp6`.
    pub(super) fn format_ip_sockets(&self, family: i32, kind: i32) -> String {
        let is_ipv6 = family == AF_INET6;
        let mut sockets = self.sockets(AF_INET);
        sockets.retain(|it| it.kind == kind && it.is_ipv6.get() == is_ipv6);
        // Some readers stop at the first socket that does not listen.
        sockets.sort_by_key(|it| !it.is_listening());
        let mut rows = Vec::from_iter(sockets.iter().filter_map(|it| Row::of(it)));
        if kind == SOCK_STREAM {
            let mut blocks = self.machine.volatile.tcp.all();
            blocks.retain(|it| !it.has_socket() || it.endpoint().has_ended());
            blocks.retain(|it| it.flow.here.address.is_ipv6() == is_ipv6);
            rows.extend(blocks.iter().map(|it| Row::without_socket(it)));
        }
        let addresses = if is_ipv6 {
            "local_address                         remote_address                       "
        } else {
            "local_address rem_address  "
        };
        // TCP's further columns have no titles. They describe retransmission and congestion control.
        let (titles, values) = match kind {
            SOCK_DGRAM => (" ref pointer drops", "0"),
            _ => ("", "100 0 0 10 0"),
        };
        let mut text = format!(
            "  sl  {addresses} st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode{titles}\n"
        );
        for (slot, row) in rows.iter().enumerate() {
            text += &format!("{slot:4}: {} {values}\n", row.format(is_ipv6));
        }
        text
    }

    /// Formats `unix`.
    pub(super) fn format_unix_sockets(&self) -> String {
        const ACCEPTS_CONNECTIONS: u32 = 1 << 16;
        const SS_UNCONNECTED: u8 = 1;
        const SS_CONNECTED: u8 = 3;
        let mut text = String::from("Num       RefCount Protocol Flags    Type St Inode Path\n");
        for socket in self.sockets(AF_UNIX) {
            let flags = if socket.is_listening() {
                ACCEPTS_CONNECTIONS
            } else {
                0
            };
            let state = if socket.state.get() == State::Connected {
                SS_CONNECTED
            } else {
                SS_UNCONNECTED
            };
            text += &format!(
                "{POINTER}: 00000002 00000000 {flags:08X} {:04X} {state:02X} {}",
                socket.kind, socket.incoming.number
            );
            if let Address::Unix(name) = &*socket.local.borrow()
                && !name.is_empty()
            {
                text += &format!(" {}", String::from_utf8_lossy(name).replace('\0', "@"));
            }
            text.push('\n');
        }
        text
    }
}

/// Prints each four bytes of the IP address as a number in the processor's byte order.
fn format_address(address: SocketAddr, is_ipv6: bool) -> String {
    let bytes = match address.ip() {
        IpAddr::V4(ip) if !is_ipv6 => ip.octets().to_vec(),
        ip => to_ipv6(ip).octets().to_vec(),
    };
    let words = abi::decode_array::<u32>(&bytes).map(|word| format!("{word:08X}"));
    format!("{}:{:04X}", String::from_iter(words), address.port())
}
