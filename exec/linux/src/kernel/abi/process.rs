//! Signals, resources and shared memory.

use super::Timeval;

structures! {
    /// The fields from `sender` on are a union. For a fault, its address replaces the first two.
    struct Siginfo = libc::siginfo_t {
        signal: i32 = si_signo,
        errno: i32 = si_errno,
        code: i32 = si_code,
        _padding: u32,
        /// The id of a process or of a timer.
        sender: i32,
        user_or_overruns: u32,
        /// The status of a child or a `sigval`.
        value: u64,
        _rest: [u8; 96],
    }

    struct SignalfdSiginfo = libc::signalfd_siginfo {
        signal: i32 = ssi_signo,
        errno: i32 = ssi_errno,
        code: i32 = ssi_code,
        process: i32 = ssi_pid,
        user: u32 = ssi_uid,
        fd: i32 = ssi_fd,
        timer: i32 = ssi_tid,
        band: u32 = ssi_band,
        overruns: u32 = ssi_overrun,
        trap: u32 = ssi_trapno,
        status: u32 = ssi_status,
        integer: u32 = ssi_int,
        pointer: u64 = ssi_ptr,
        _rest: [u8; 72],
    }

    /// The kernel's `sigaction`, which differs from that of the C library.
    struct Sigaction = [u8; 32] {
        handler: u64,
        flags: u64,
        restorer: u64,
        mask: u64,
    }

    struct Sigevent = libc::sigevent {
        value: u64 = sigev_value,
        signal: i32 = sigev_signo,
        notification: i32 = sigev_notify,
        thread: i32 = sigev_notify_thread_id,
        _rest: [u8; 44],
    }

    struct RobustListHead = [u8; 24] {
        first: u64,
        futex_offset: u64,
        in_progress: u64,
    }

    struct Rlimit = libc::rlimit {
        soft: u64 = rlim_cur,
        hard: u64 = rlim_max,
    }

    /// The first version of `sched_attr`.
    struct SchedAttr = [u8; 48] {
        len: u32,
        policy: i32,
        flags: u64,
        nice: i32,
        priority: u32,
        _deadline: [u8; 24],
    }

    struct Rusage = libc::rusage {
        user: Timeval = ru_utime,
        system: Timeval = ru_stime,
        _counters: [u8; 112],
    }

    struct Sysinfo = libc::sysinfo {
        uptime_s: u64 = uptime,
        loads: [u64; 3] = loads,
        total_memory: u64 = totalram,
        free_memory: u64 = freeram,
        _other_memory: [u8; 32],
        processes: u16 = procs,
        _padding: [u8; 6],
        _high_memory: [u8; 16],
        unit_bytes: u32 = mem_unit,
        _end_padding: u32,
    }

    struct Utsname = libc::utsname {
        system: [u8; 65] = sysname,
        host: [u8; 65] = nodename,
        release: [u8; 65] = release,
        version: [u8; 65] = version,
        machine: [u8; 65] = machine,
        domain: [u8; 65] = domainname,
    }

    /// A `__user_cap_data_struct`, which describes 32 capabilities.
    struct Capabilities = [u8; 12] {
        effective: u32,
        permitted: u32,
        inheritable: u32,
    }

    struct IpcPerm = libc::ipc_perm {
        key: i32 = __key,
        user: u32 = uid,
        group: u32 = gid,
        creator_user: u32 = cuid,
        creator_group: u32 = cgid,
        mode: u32,
        _rest: [u8; 24],
    }

    struct ShmidDs = libc::shmid_ds {
        permissions: IpcPerm = shm_perm,
        len: u64 = shm_segsz,
        attached_s: u64 = shm_atime,
        detached_s: u64 = shm_dtime,
        changed_s: u64 = shm_ctime,
        creator: i32 = shm_cpid,
        last_user: i32 = shm_lpid,
        attachments: u64 = shm_nattch,
        _reserved: [u8; 16],
    }
}
