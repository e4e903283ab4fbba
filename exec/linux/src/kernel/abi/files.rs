//! Files and descriptors.

use super::Timespec;

structures! {
    struct Iovec = libc::iovec {
        address: u64 = iov_base,
        len: u64 = iov_len,
    }

    struct Iocb = [u8; 64] {
        data: u64,
        key: u32,
        /// `RWF_DSYNC` and so on.
        transfer_flags: i32,
        opcode: u16,
        priority: i16,
        fd: i32,
        /// The address of the data or of an array of `iovec`, or the events of a poll.
        buffer: u64,
        len: u64,
        offset: u64,
        reserved: u64,
        flags: u32,
        eventfd: i32,
    }

    struct IoEvent = [u8; 32] {
        data: u64,
        /// The address of the `iocb`.
        request: u64,
        result: i64,
        _second_result: i64,
    }

    /// The `aio_ring` of `fs/aio.c`, which an array of `io_event` follows.
    struct AioRing = [u8; 32] {
        id: u32,
        slots: u32,
        head: u32,
        tail: u32,
        magic: u32,
        compatible_features: u32,
        incompatible_features: u32,
        header_bytes: u32,
    }

    struct InotifyEvent = libc::inotify_event {
        watch: i32 = wd,
        mask: u32 = mask,
        cookie: u32 = cookie,
        name_len: u32 = len,
    }

    struct Stat = libc::stat {
        volume: u64 = st_dev,
        inode: u64 = st_ino,
        links: u64 = st_nlink,
        mode: u32 = st_mode,
        user: u32 = st_uid,
        group: u32 = st_gid,
        _padding: u32,
        device: u64 = st_rdev,
        size: u64 = st_size,
        block_bytes: u64 = st_blksize,
        sectors: u64 = st_blocks,
        accessed: Timespec,
        modified: Timespec,
        changed: Timespec,
        _reserved: [u8; 24],
    }

    struct Statfs = libc::statfs64 {
        kind: i64 = f_type,
        block_bytes: u64 = f_bsize,
        blocks: u64 = f_blocks,
        free_blocks: u64 = f_bfree,
        available_blocks: u64 = f_bavail,
        inodes: u64 = f_files,
        free_inodes: u64 = f_ffree,
        id: u64 = f_fsid,
        name_bytes_max: u64 = f_namelen,
        fragment_bytes: u64 = f_frsize,
        flags: u64 = f_flags,
        _reserved: [u8; 32],
    }

    /// A record of `getdents64`. It is truncated to `len` bytes.
    struct Dirent = libc::dirent64 {
        inode: u64 = d_ino,
        next_position: u64 = d_off,
        len: u16 = d_reclen,
        kind: u8 = d_type,
        name: [u8; 256] = d_name,
        _padding: [u8; 5],
    }

    struct Flock = libc::flock {
        kind: i16 = l_type,
        whence: i16 = l_whence,
        _padding: u32,
        start: u64 = l_start,
        len: i64 = l_len,
        process: i32 = l_pid,
        _end_padding: u32,
    }

    /// An `f_owner_ex`.
    struct FileOwner = [u8; 8] {
        kind: u32,
        id: i32,
    }

    struct PollFd = libc::pollfd {
        fd: i32 = fd,
        wanted: u16 = events,
        ready: u16 = revents,
    }

    #[repr(packed)]
    struct EpollEvent = libc::epoll_event {
        events: i32 = events,
        data: u64 = u64,
    }
}

// `libc` splits each of these times into two fields.
const _: () = {
    use std::mem::offset_of;
    assert!(offset_of!(Stat, accessed) == offset_of!(libc::stat, st_atime));
    assert!(offset_of!(Stat, modified) == offset_of!(libc::stat, st_mtime));
    assert!(offset_of!(Stat, changed) == offset_of!(libc::stat, st_ctime));
};
