//! The table of system calls. A call is simulated, fails as on a kernel without the feature, or ends
//! the run. No call is silently ignored, except for hints that a kernel is free to ignore.

use super::abi::{Seconds, TimeValue, Timespec, Timeval, Timezone};
use super::credentials::IdKind::{Group, User};
use super::descriptors::{Buffers, Object};
use super::paths::At;
use super::scheduling::priorities;
use super::task::{Task, optional};
use super::{Result, fail, unsupported};
use gamekeeper_io::time::NS_PER_S;
use libc::{
    AT_REMOVEDIR, AT_SYMLINK_NOFOLLOW, CLOCK_MONOTONIC, CLONE_VFORK, CLONE_VM, O_CREAT, O_RDWR,
    O_TRUNC, O_WRONLY, SIGCHLD,
};
use nix::errno::Errno;
use syscalls::Sysno::{self, *};

impl Task {
    /// Handles a call that is not in the table.
    pub(super) fn dispatch_unknown(&self, number: u64) -> Result {
        match (number, Sysno::new(number as usize)) {
            // The simulated kernel is Linux 6.1, whose last call has the number 450.
            (451..1024, Some(call)) => self.reject(call, Errno::ENOSYS),
            (_, None) => self.reject(format!("system call {number}"), Errno::ENOSYS),
            _ => unsupported("it is not simulated"),
        }
    }

    /// Handles a system call. In the table, `a` to `f` are its arguments, and `ia` to `ie` the same
    /// arguments as C `int`.
    #[rustfmt::skip]
    pub(super) async fn dispatch(&self, call: Sysno, args: [u64; 6]) -> Result {
        let [a, b, c, d, e, f] = args;
        let [ia, ib, ic, id, ie, _] = args.map(|arg| arg as i32);
        let kernel = &self.kernel;
        let process = &self.process;
        let thread = &self.thread;
        match call {
            // Descriptors.
            read => self.sys_read(ia, &Buffers::one(b, c), None).await,
            pread64 => self.sys_read(ia, &Buffers::one(b, c), Some(d)).await,
            readv => self.sys_read(ia, &self.buffers(b, c)?, None).await,
            write => self.sys_write(ia, &Buffers::one(b, c), None).await,
            pwrite64 => self.sys_write(ia, &Buffers::one(b, c), Some(d)).await,
            writev => self.sys_write(ia, &self.buffers(b, c)?, None).await,
            preadv => self.sys_read(ia, &self.buffers(b, c)?, Some(d)).await,
            pwritev => self.sys_write(ia, &self.buffers(b, c)?, Some(d)).await,
            preadv2 => self.read_file(&*self.file(ia)?, &self.buffers(b, c)?, self.transfer((d != u64::MAX).then_some(d), f as i32)?).await,
            pwritev2 => self.write_file(&*self.file(ia)?, &self.buffers(b, c)?, self.transfer((d != u64::MAX).then_some(d), f as i32)?).await,
            sendfile => self.sys_sendfile(ia, ib, c, d).await,
            close => self.sys_close_lingering(ia).await,
            close_range => self.sys_close_range(a as u32, b as u32, c as u32),
            dup => self.add_file(self.file(ia)?, 0, 0),
            dup2 if ia == ib => self.file(ia).map(|_| ia as u64),
            dup2 => self.sys_dup3(ia, ib, 0),
            dup3 => self.sys_dup3(ia, ib, ic),
            fcntl => self.sys_fcntl(ia, ib, c).await,
            ioctl => self.sys_ioctl(ia, b as u32, c),
            flock => self.sys_flock(ia, ib).await,
            pipe => self.sys_pipe(a, 0),
            pipe2 => self.sys_pipe(a, ib),
            inotify_init => self.sys_inotify_init(0),
            inotify_init1 => self.sys_inotify_init(ia),
            inotify_add_watch => self.sys_inotify_add_watch(ia, At::cwd(b), c as u32),
            inotify_rm_watch => self.sys_inotify_rm_watch(ia, ib),
            eventfd => self.sys_eventfd(a as u32, 0),
            eventfd2 => self.sys_eventfd(a as u32, ib),
            memfd_create => self.sys_memfd_create(a, b as u32),

            // Open files.
            lseek => self.sys_lseek(ia, b as i64, ic),
            fstat => self.sys_fstat(ia, b),
            fsync | fdatasync => self.sys_fsync(ia, call == fdatasync).await,
            sync => self.sync_disk().await,
            syncfs => {
                self.file_for_io(ia)?;
                self.sync_disk().await
            }
            ftruncate => self.sys_ftruncate(ia, b).await,
            fallocate => self.sys_fallocate(ia, ib, c, d).await,
            getdents64 => self.sys_getdents(ia, b, c as u32),
            sync_file_range => self.sys_sync_file_range(ia),
            fadvise64 | readahead => self.file(ia).map(|_| 0),

            // Linux AIO.
            io_setup => self.sys_io_setup(a as u32, b),
            io_destroy => self.sys_io_destroy(a).await,
            io_submit => self.sys_io_submit(a, b as i64, c).await,
            io_cancel => self.sys_io_cancel(a, b),
            io_getevents => {
                self.end_call_at_pause();
                self.sys_io_getevents([a, b, c, d, e, 0]).await
            }
            io_pgetevents => self.sys_io_getevents(args).await,

            // Paths.
            open => self.sys_openat(At::cwd(a), ib, c as u32).await,
            creat => self.sys_openat(At::cwd(a), O_CREAT | O_WRONLY | O_TRUNC, b as u32).await,
            openat => self.sys_openat(At::new(a, b), ic, d as u32).await,
            stat => self.sys_fstatat(At::cwd(a), b, 0),
            lstat => self.sys_fstatat(At::cwd(a), b, AT_SYMLINK_NOFOLLOW),
            newfstatat => self.sys_fstatat(At::new(a, b), c, id),
            statfs => self.write_volume_status(b, &self.locate(At::cwd(a), 0)?),
            fstatfs => self.sys_fstatfs(ia, b),
            access => self.sys_faccessat(At::cwd(a), ib, 0),
            faccessat => self.sys_faccessat(At::new(a, b), ic, 0),
            faccessat2 => self.sys_faccessat(At::new(a, b), ic, id),
            readlink => self.sys_readlinkat(At::cwd(a), b, c),
            readlinkat => self.sys_readlinkat(At::new(a, b), c, d),
            truncate => self.sys_truncate(At::cwd(a), b).await,
            mkdir => self.sys_mkdirat(At::cwd(a), b as u32).await,
            mkdirat => self.sys_mkdirat(At::new(a, b), c as u32).await,
            mknod => self.sys_mknodat(At::cwd(a), b as u32).await,
            mknodat => self.sys_mknodat(At::new(a, b), c as u32).await,
            symlink => self.sys_symlinkat(a, At::cwd(b)).await,
            symlinkat => self.sys_symlinkat(a, At::new(b, c)).await,
            link => self.sys_linkat(At::cwd(a), At::cwd(b), 0).await,
            linkat => self.sys_linkat(At::new(a, b), At::new(c, d), ie).await,
            unlink => self.sys_unlinkat(At::cwd(a), 0).await,
            rmdir => self.sys_unlinkat(At::cwd(a), AT_REMOVEDIR).await,
            unlinkat => self.sys_unlinkat(At::new(a, b), ic).await,
            rename => self.sys_renameat(At::cwd(a), At::cwd(b), 0).await,
            renameat => self.sys_renameat(At::new(a, b), At::new(c, d), 0).await,
            renameat2 => self.sys_renameat(At::new(a, b), At::new(c, d), e as u32).await,
            chmod => self.sys_fchmodat(At::cwd(a), b as u32),
            fchmod => self.sys_fchmod(ia, b as u32),
            fchmodat => self.sys_fchmodat(At::new(a, b), c as u32),
            chown => self.sys_fchownat(At::cwd(a), b as u32, c as u32, 0),
            lchown => self.sys_fchownat(At::cwd(a), b as u32, c as u32, AT_SYMLINK_NOFOLLOW),
            fchown => self.sys_fchownat(At::descriptor(a), b as u32, c as u32, 0),
            fchownat => self.sys_fchownat(At::new(a, b), c as u32, d as u32, ie),
            utime => self.sys_utimensat::<Seconds>(At::cwd(a), b, 0),
            futimesat => self.sys_utimensat::<Timeval>(At::new(a, b), c, 0),
            utimes => self.sys_utimensat::<Timeval>(At::cwd(a), b, 0),
            utimensat => self.sys_utimensat::<Timespec>(At::new(a, b), c, id),
            chdir => self.sys_chdir(At::cwd(a)),
            fchdir => self.sys_chdir(At::descriptor(a)),
            getcwd => self.sys_getcwd(a, b),
            umask => Ok(std::mem::replace(&mut process.state.borrow_mut().umask, a as u32 & 0o777).into()),

            // Waiting for descriptors.
            poll => self.sys_poll(a, b as u32 as u64, self.deadline_after_ms(ic)).await,
            ppoll => {
                self.use_temporary_mask(optional(d))?;
                let deadline = self.deadline_after(c)?;
                let ready = self.sys_poll(a, b as u32 as u64, deadline).await;
                // Ignore a failure to store the remaining time, because the timeout may be in
                // read-only memory.
                let _ = self.write_optional(optional(c), Timespec::from_ns(deadline.remaining_ns(kernel)));
                ready
            }
            select => self.sys_select(ia, [b, c, d], e, Timeval::to_ns_with_carry).await,
            pselect6 => {
                self.use_temporary_mask(if f == 0 { None } else { optional(self.read(f)?) })?;
                self.sys_select(ia, [b, c, d], e, Timespec::to_ns).await
            }
            epoll_create if ia <= 0 => fail(Errno::EINVAL),
            epoll_create1 if ia & !libc::O_CLOEXEC != 0 => fail(Errno::EINVAL),
            epoll_create => self.add_object(Object::Epoll(Default::default()), O_RDWR),
            epoll_create1 => self.add_object(Object::Epoll(Default::default()), O_RDWR | ia),
            epoll_ctl => self.sys_epoll_ctl(ia, ib, ic, d),
            epoll_wait | epoll_pwait | epoll_pwait2 => {
                self.use_temporary_mask(if call == epoll_wait { None } else { optional(e) })?;
                let deadline = if call == epoll_pwait2 { self.deadline_after(d)? } else { self.deadline_after_ms(id) };
                self.sys_epoll_wait(ia, b, ic, deadline).await
            }

            // Sockets.
            socket => self.sys_socket(ia, ib, ic),
            socketpair => self.sys_socketpair(ia, ib, d),
            bind => self.sys_bind(ia, b, c as u32),
            listen => self.sys_listen(ia, b as u32),
            accept => self.sys_accept(ia, b, c, 0).await,
            accept4 => self.sys_accept(ia, b, c, id).await,
            connect => self.sys_connect(ia, b, c as u32).await,
            shutdown => self.sys_shutdown(ia, ib),
            getsockname => self.sys_getsockname(ia, b, c),
            getpeername => self.sys_getpeername(ia, b, c),
            setsockopt => self.sys_setsockopt(ia, ib, ic, d, e as u32),
            getsockopt => self.sys_getsockopt(ia, ib, ic, d, e),
            sendto => self.sys_sendto(ia, &Buffers::one(b, c), id, e, f as u32).await,
            recvfrom => self.sys_recvfrom(ia, &Buffers::one(b, c), id, e, f).await,
            sendmsg => self.sys_sendmsg(ia, b, ic).await,
            recvmsg => self.sys_recvmsg(ia, b, ic).await,
            sendmmsg => self.for_each_message(b, c as u32, id, async |at, flags| self.sys_sendmsg(ia, at, flags).await).await,
            recvmmsg => self.sys_recvmmsg(ia, b, c as u32, id, e).await,

            // Memory. Private anonymous mappings, `mprotect` and `brk` are not intercepted.
            mmap => self.sys_mmap(args),
            munmap => self.sys_munmap(a, b),
            mremap => self.sys_mremap(a, b, c),
            madvise => self.sys_madvise(ic),
            msync => self.sys_msync(a, b, ic).await,
            mincore => self.sys_mincore(a, b, c),
            shmget => self.sys_shmget(ia, b, ic),
            shmat => self.sys_shmat(ia, b, ic),
            shmdt => self.sys_shmdt(a),
            shmctl => self.sys_shmctl(ia, ib, c),
            // A simulated machine never swaps.
            mlock | mlock2 | munlock => self.check_mapped(a & !0xfff, b.saturating_add(a & 0xfff)).map(|()| 0),
            mlockall | munlockall => Ok(0),

            // Processes and threads.
            clone => self.sys_clone(ia, b, c, d, e).await,
            fork => self.sys_clone(SIGCHLD, 0, 0, 0, 0).await,
            vfork => self.sys_clone(CLONE_VM | CLONE_VFORK | SIGCHLD, 0, 0, 0, 0).await,
            execve => self.sys_execveat(At::cwd(a), b, c, 0),
            execveat => self.sys_execveat(At::new(a, b), c, d, ie),
            exit => self.sys_exit(a as u8),
            exit_group => self.sys_exit_group(a as u8),
            wait4 => self.sys_wait4(ia, b, ic, d).await,
            waitid => self.sys_waitid(a as u32, ib, c, id).await,
            futex => self.sys_futex(args).await,
            getpid => Ok(process.id as u64),
            getppid => Ok(process.parent.get() as u64),
            gettid => Ok(thread.id.get() as u64),
            getpgrp => Ok(process.state.borrow().group as u64),
            getpgid => Ok(self.process_or_self(ia)?.state.borrow().group as u64),
            getsid => Ok(self.process_or_self(ia)?.state.borrow().session as u64),
            setpgid => self.sys_setpgid(ia, ib),
            setsid => self.sys_setsid(),
            set_tid_address => {
                thread.clear_on_exit.set(a);
                Ok(thread.id.get() as u64)
            }
            set_robust_list => {
                thread.robust_list.set(a);
                Ok(0)
            }
            // Sanitizers check that address space randomisation is disabled.
            personality if matches!(ia, -1 | 0 | libc::ADDR_NO_RANDOMIZE) => Ok(libc::ADDR_NO_RANDOMIZE as u64),
            personality => self.reject(call, Errno::EPERM),
            prctl => self.sys_prctl(ia, b, c),

            // Signals.
            rt_sigaction => self.sys_rt_sigaction(ia, b, c),
            rt_sigprocmask => self.sys_rt_sigprocmask(ia, b, c),
            rt_sigreturn => self.sys_rt_sigreturn(),
            rt_sigpending => self.sys_rt_sigpending(a, b),
            rt_sigsuspend => self.sys_rt_sigsuspend(Some(a)).await,
            pause => self.sys_rt_sigsuspend(None).await,
            rt_sigtimedwait => self.sys_rt_sigtimedwait(a, b, c).await,
            kill => self.sys_kill(ia, ib, None),
            rt_sigqueueinfo => self.sys_kill(ia, ib, Some(c)),
            tkill => self.sys_tkill(None, ia, ib, None),
            tgkill => self.sys_tkill(Some(ia), ib, ic, None),
            rt_tgsigqueueinfo => self.sys_tkill(Some(ia), ib, ic, Some(d)),
            signalfd => self.sys_signalfd(ia, b, 0),
            signalfd4 => self.sys_signalfd(ia, b, id),

            // Time.
            clock_gettime => self.write(b, Timespec::from_ns(self.clock_ns(ia)?)),
            clock_getres => self.clock_ns(ia).and_then(|_| self.write_optional(optional(b), Timespec::from_ns(1))),
            gettimeofday => {
                self.write_optional(optional(a), Timeval::from_ns(kernel.wall_ns()))?;
                self.write_optional(optional(b), Timezone::default())
            }
            time => {
                let seconds = kernel.wall_ns() / NS_PER_S;
                self.write_optional::<u64>(optional(a), seconds).map(|_| seconds)
            }
            nanosleep => self.sys_clock_nanosleep(CLOCK_MONOTONIC, 0, a, b).await,
            clock_nanosleep => self.sys_clock_nanosleep(ia, ib, c, d).await,
            adjtimex => self.sys_adjtimex(a),
            clock_adjtime if ia == libc::CLOCK_REALTIME => self.sys_adjtimex(b),
            clock_adjtime => fail(Errno::EOPNOTSUPP),
            alarm => self.sys_alarm(a as u32),
            getitimer => self.sys_setitimer(ia, None, Some(b)),
            setitimer => self.sys_setitimer(ia, Some(b), optional(c)),
            timer_create => self.sys_timer_create(ia, b, c),
            // This call tests for a null pointer itself (`kernel/time/posix-timers.c`).
            timer_settime if c == 0 => fail(Errno::EINVAL),
            timer_settime => self.sys_timer_settime(ia, ib, Some(c), optional(d)),
            timer_gettime => self.sys_timer_settime(ia, 0, None, Some(b)),
            timer_getoverrun => self.sys_timer_getoverrun(ia),
            timer_delete => self.sys_timer_delete(ia),
            timerfd_create => self.sys_timerfd_create(ia, ib),
            timerfd_settime => self.sys_timerfd_settime(ia, ib, Some(c), optional(d)),
            timerfd_gettime => self.sys_timerfd_settime(ia, 0, None, Some(b)),

            // The machine and its user.
            uname => self.sys_uname(a),
            sysinfo => self.sys_sysinfo(a),
            getrandom => self.sys_getrandom(a, b),
            getrlimit => self.sys_prlimit(0, a as u32, None, Some(b)),
            setrlimit => self.sys_prlimit(0, a as u32, Some(b), None),
            prlimit64 => self.sys_prlimit(ia, b as u32, optional(c), optional(d)),
            getrusage => self.sys_getrusage(ia, b),
            times => self.sys_times(a),
            getuid => Ok(self.ids(User).real.into()),
            geteuid => Ok(self.ids(User).effective.into()),
            getresuid => self.sys_getresid(User, [a, b, c]),
            setuid => self.sys_setid(User, a as u32),
            setreuid => self.sys_setreid(User, a as u32, b as u32),
            setresuid => self.sys_setresid(User, [a as u32, b as u32, c as u32]),
            setfsuid => self.sys_setfsid(User, a as u32),
            getgid => Ok(self.ids(Group).real.into()),
            getegid => Ok(self.ids(Group).effective.into()),
            getresgid => self.sys_getresid(Group, [a, b, c]),
            setgid => self.sys_setid(Group, a as u32),
            setregid => self.sys_setreid(Group, a as u32, b as u32),
            setresgid => self.sys_setresid(Group, [a as u32, b as u32, c as u32]),
            setfsgid => self.sys_setfsid(Group, a as u32),
            getgroups => self.sys_getgroups(ia, b),
            setgroups => self.sys_setgroups(a as u32, b),
            capget => self.sys_capget(a, b),
            capset => self.sys_capset(a, b),
            chroot => self.sys_chroot(At::cwd(a)),

            // Scheduling. Every call lets other threads run.
            sched_yield => Ok(0),
            getpriority => self.sys_getpriority(a as u32, ib),
            setpriority => self.sys_setpriority(a as u32, ib, ic),
            ioprio_get => self.sys_ioprio_get(ia, ib),
            ioprio_set => self.sys_ioprio_set(ia, ib, ic),
            sched_getscheduler => self.sys_sched_getscheduler(ia),
            // A null pointer is an invalid argument here (`sched_setparam(2)`).
            sched_setscheduler if c == 0 => fail(Errno::EINVAL),
            sched_getparam | sched_setparam | sched_getattr | sched_setattr if b == 0 => fail(Errno::EINVAL),
            sched_setscheduler => self.sys_sched_setscheduler(ia, Some(ib), c),
            sched_getparam => self.sys_sched_getscheduler(ia).and_then(|_| self.write::<u32>(b, 0)),
            sched_setparam => self.sys_sched_setscheduler(ia, None, b),
            sched_getattr => self.sys_sched_getattr(ia, b, c as u32),
            sched_setattr => self.sys_sched_setattr(ia, b),
            sched_rr_get_interval => self.sys_sched_rr_get_interval(ia, b),
            sched_get_priority_min => Ok(*priorities(ia)?.start()),
            sched_get_priority_max => Ok(*priorities(ia)?.end()),
            sched_getaffinity => self.sys_sched_getaffinity(ia, b as u32, c),
            sched_setaffinity => self.sys_sched_setaffinity(ia, b as u32, c),
            getcpu => self.sys_getcpu(a, b),

            // Even root in a container lacks the capabilities for these.
            mount | umount2 | pivot_root | fsopen | fsmount | fspick | move_mount | mount_setattr | sethostname
            | setdomainname | settimeofday | clock_settime | reboot | bpf | swapon | swapoff | acct | syslog | iopl | ioperm
            | init_module | finit_module | delete_module | quotactl | open_by_handle_at | fanotify_init | vhangup => fail(Errno::EPERM),
            // Containers commonly deny these, so programs expect the error.
            ptrace | perf_event_open | unshare | setns | kcmp | add_key | request_key | keyctl => self.reject(call, Errno::EPERM),
            // The file system has no extended attributes.
            getxattr | lgetxattr | fgetxattr | setxattr | lsetxattr | fsetxattr | listxattr | llistxattr
            | flistxattr | removexattr | lremovexattr | fremovexattr => self.reject(call, Errno::EOPNOTSUPP),
            // Linux does not require a file type to support splicing, so report it as unsupported.
            splice | tee | vmsplice => self.reject(call, Errno::EINVAL),
            // The C library probes for these in every process, so reporting them would be noise.
            arch_prctl => fail(Errno::EINVAL),
            clone3 | rseq => fail(Errno::ENOSYS),
            // Features that are optional, or that older kernels lack. Programs fall back to other
            // calls, or report that they need them.
            io_uring_setup | io_uring_enter | io_uring_register
            | statx | openat2 | copy_file_range | pidfd_open | pidfd_send_signal
            | membarrier | get_mempolicy | set_mempolicy | mbind | userfaultfd | seccomp | pkey_alloc
            | landlock_create_ruleset | futex_waitv | move_pages | migrate_pages | set_mempolicy_home_node | pkey_mprotect
            | pkey_free | memfd_secret | pidfd_getfd | process_madvise | process_mrelease | process_vm_readv | process_vm_writev
            | name_to_handle_at | open_tree | get_robust_list | modify_ldt => self.reject(call, Errno::ENOSYS),
            _ => self.dispatch_unknown(call.id() as u64),
        }
    }
}
