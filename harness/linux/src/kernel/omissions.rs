//! The facilities that a machine lacks on purpose, as a container usually does.
//!
//! Many programs probe for them and continue, so an attempt to use one merely fails. It is recorded,
//! because a program that then gives up must not be blamed.

use super::abi::SockaddrIn6;
use super::task::Task;
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use syscalls::Sysno;

/// Within this many system calls, a runtime prints a stack trace and exits.
const REPORTING_CALLS_MAX: u64 = 500;
/// A message with one of these says that the program continues.
const FALLBACK_PHRASES: [&str; 5] = [
    "falling back",
    "fallback",
    "instead",
    "continuing",
    "ignoring",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
enum Facility {
    #[strum(to_string = "io_uring")]
    IoUring,
    #[strum(to_string = "IPv6 routing")]
    Ipv6Routing,
    #[strum(to_string = "cgroups")]
    Cgroups,
    #[strum(to_string = "namespaces")]
    Namespaces,
    #[strum(to_string = "a terminal")]
    Terminal,
    #[strum(to_string = "Docker's socket")]
    DockerSocket,
}

impl Facility {
    /// How error messages refer to the facility, in lower case.
    fn phrases(self) -> &'static [&'static str] {
        match self {
            Facility::IoUring => &["io_uring", "io-uring", "iouring", "liburing"],
            Facility::Ipv6Routing => &["ipv6", "inet6", "tcp6", "udp6"],
            Facility::Cgroups => &["cgroup"],
            Facility::Namespaces => &["namespace", "unshare", "setns", "clone_new", "/ns/"],
            // Nearly every process asks for a terminal, so the bare word is no evidence.
            Facility::Terminal => &[
                "a tty",
                "/dev/tty",
                "isatty",
                "not a terminal",
                "requires a terminal",
                "needs a terminal",
                "terminal is required",
                "no job control",
                "inappropriate ioctl",
            ],
            Facility::DockerSocket => &[
                "docker.sock",
                "docker socket",
                "docker daemon",
                "docker environment",
                "docker.errors",
            ],
        }
    }
}

struct Attempt {
    program: String,
    /// The machine's number of system calls at the time.
    calls: u64,
    /// The error, as long as it identifies the attempt because no later call has returned it.
    errno: Option<Errno>,
}

/// The latest attempt of a machine to use each facility.
#[derive(Default)]
pub struct Omissions(BTreeMap<Facility, Attempt>);

impl Omissions {
    /// Says which program has failed without which facility, if the error `message` names one that
    /// was tried, or quotes its error. `calls` is the machine's number of system calls now.
    pub fn explain(&self, message: &str, calls: u64) -> Option<String> {
        let message = message.to_lowercase();
        let mentions = |text: &str| message.contains(&text.to_lowercase());
        if FALLBACK_PHRASES.into_iter().any(mentions) {
            return None;
        }
        let (facility, attempt) = self.0.iter().find(|(facility, attempt)| {
            let errno = attempt
                .errno
                .filter(|_| calls - attempt.calls <= REPORTING_CALLS_MAX);
            facility.phrases().iter().copied().any(mentions)
                || errno.is_some_and(|it| mentions(it.desc()) || mentions(&format!("{it:?}")))
        })?;
        Some(format!("{} has failed without {facility}", attempt.program))
    }
}

impl Task {
    fn note_attempt(&self, facility: Facility, errno: Option<Errno>) {
        let machine = &self.kernel.machine;
        let attempt = Attempt {
            program: self.process.name(),
            calls: machine.activity().calls,
            errno,
        };
        machine
            .diagnostics
            .borrow_mut()
            .omissions
            .0
            .insert(facility, attempt);
    }

    /// Records the lookup of a path, if it belongs to a facility.
    pub(super) fn note_lookup(&self, path: &[u8], exists: bool) {
        // Some files of cgroups exist, but they are constant.
        if path.starts_with(b"/sys/fs/cgroup") {
            self.note_attempt(Facility::Cgroups, None);
        } else if !exists && path.ends_with(b"/docker.sock") {
            self.note_unimplemented("docker.sock");
            self.note_attempt(Facility::DockerSocket, Some(Errno::ENOENT));
        } else if !exists && path == b"/dev/tty" {
            self.note_attempt(Facility::Terminal, None);
        } else if path.starts_with(b"/proc/") && path.windows(4).any(|it| it == b"/ns/") {
            self.note_attempt(Facility::Namespaces, None);
        }
    }

    /// Records the error of the current system call.
    pub(super) fn note_error(&self, call: Sysno, args: [u64; 6], errno: Errno) {
        let machine = &self.kernel.machine;
        for attempt in machine.diagnostics.borrow_mut().omissions.0.values_mut() {
            if attempt.errno == Some(errno) && attempt.calls < machine.activity().calls {
                attempt.errno = None;
            }
        }
        match (call, errno) {
            (Sysno::io_uring_setup, _) => self.note_attempt(Facility::IoUring, Some(errno)),
            (Sysno::clone | Sysno::unshare | Sysno::setns, Errno::EPERM) => {
                self.note_attempt(Facility::Namespaces, Some(errno));
            }
            (Sysno::ioctl, Errno::ENOTTY) => self.note_attempt(Facility::Terminal, None),
            (
                Sysno::bind | Sysno::connect | Sysno::sendto,
                Errno::ENETUNREACH | Errno::EADDRNOTAVAIL,
            ) if self.is_remote_ipv6(if call == Sysno::sendto {
                args[4]
            } else {
                args[1]
            }) =>
            {
                self.note_unimplemented(Facility::Ipv6Routing);
                self.note_attempt(Facility::Ipv6Routing, Some(errno));
            }
            _ => {}
        }
    }

    /// True if the `sockaddr` at this address needs an IPv6 network.
    fn is_remote_ipv6(&self, address: u64) -> bool {
        self.read::<SockaddrIn6>(address).is_ok_and(|it| {
            let ip = Ipv6Addr::from(it.ip);
            i32::from(it.family) == libc::AF_INET6
                && !ip.is_loopback()
                && ip.to_ipv4_mapped().is_none()
        })
    }
}
