//! Sockets and interfaces. Ports and IP addresses are bytes in network order.

structures! {
    struct Sockaddr = libc::sockaddr {
        family: u16 = sa_family,
        data: [u8; 14] = sa_data,
    }

    struct SockaddrIn = libc::sockaddr_in {
        family: u16 = sin_family,
        port: [u8; 2] = sin_port,
        ip: [u8; 4] = sin_addr,
        _padding: [u8; 8],
    }

    struct SockaddrIn6 = libc::sockaddr_in6 {
        family: u16 = sin6_family,
        port: [u8; 2] = sin6_port,
        flow: u32 = sin6_flowinfo,
        ip: [u8; 16] = sin6_addr,
        scope: u32 = sin6_scope_id,
    }

    struct SockaddrNl = libc::sockaddr_nl {
        family: u16 = nl_family,
        _padding: u16,
        port: u32 = nl_pid,
        groups: u32 = nl_groups,
    }

    struct Msghdr = libc::msghdr {
        name: u64 = msg_name,
        name_len: u32 = msg_namelen,
        _padding: u32,
        parts: u64 = msg_iov,
        part_count: u64 = msg_iovlen,
        control: u64 = msg_control,
        control_len: u64 = msg_controllen,
        flags: i32 = msg_flags,
        _end_padding: u32,
    }

    struct Mmsghdr = libc::mmsghdr {
        header: Msghdr = msg_hdr,
        len: u32 = msg_len,
        _padding: u32,
    }

    struct Cmsghdr = libc::cmsghdr {
        len: usize = cmsg_len,
        level: i32 = cmsg_level,
        kind: i32 = cmsg_type,
    }

    struct InPktinfo = libc::in_pktinfo {
        interface: u32 = ipi_ifindex,
        local: [u8; 4] = ipi_spec_dst,
        destination: [u8; 4] = ipi_addr,
    }

    struct In6Pktinfo = libc::in6_pktinfo {
        ip: [u8; 16] = ipi6_addr,
        interface: u32 = ipi6_ifindex,
    }

    struct Linger = libc::linger {
        enabled: i32 = l_onoff,
        seconds: i32 = l_linger,
    }

    struct Ucred = libc::ucred {
        process: i32 = pid,
        user: u32 = uid,
        group: u32 = gid,
    }

    /// The `tcp_info` of Linux 6.1. The structure grows with the kernel's version.
    struct TcpInfo = [u8; 232] {
        state: u8,
        _retransmission: [u8; 15],
        send_mss: u32,
        receive_mss: u32,
        /// `tcpi_unacked`: the segments in flight, or the connections that wait for `accept`.
        queued: u32,
        /// The meaning of `tcpi_sacked` for a listener.
        backlog: u32,
        _statistics: [u8; 200],
    }

    struct Ifconf = libc::ifconf {
        len: u32 = ifc_len,
        _padding: u32,
        buffer: u64 = ifc_ifcu,
    }

    struct Ifreq = libc::ifreq {
        name: [u8; 16] = ifr_name,
        value: [u8; 24] = ifr_ifru,
    }

    struct Nlmsghdr = libc::nlmsghdr {
        len: u32 = nlmsg_len,
        kind: u16 = nlmsg_type,
        flags: u16 = nlmsg_flags,
        sequence: u32 = nlmsg_seq,
        port: u32 = nlmsg_pid,
    }

    struct Nlmsgerr = libc::nlmsgerr {
        error: i32 = error,
        request: Nlmsghdr = msg,
    }

    struct Nlattr = libc::nlattr {
        len: u16 = nla_len,
        name: u16 = nla_type,
    }

    struct Ifinfomsg = libc::ifinfomsg {
        family: u8 = ifi_family,
        _padding: u8,
        hardware: u16 = ifi_type,
        index: u32 = ifi_index,
        flags: u32 = ifi_flags,
        changed_flags: u32 = ifi_change,
    }

    struct Ifaddrmsg = [u8; 8] {
        family: u8,
        prefix_bits: u8,
        flags: u8,
        scope: u8,
        index: u32,
    }

    struct Rtmsg = [u8; 12] {
        family: u8,
        destination_bits: u8,
        source_bits: u8,
        tos: u8,
        table: u8,
        protocol: u8,
        scope: u8,
        kind: u8,
        flags: u32,
    }
}
