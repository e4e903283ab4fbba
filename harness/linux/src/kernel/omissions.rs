//! The facilities that a machine lacks on purpose, as a container usually does.
//!
//! Many programs probe for them and continue, so an attempt to use one merely fails. It is recorded,
//! because a program that then gives up must not be blamed.

use super::abi::SockaddrIn6;
use super::task::Task;
use gamekeeper_io::time::NS_PER_S;
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use syscalls::Sysno;

/// Within this many system calls, a runtime prints a stack trace and exits.
const REPORTING_CALLS_MAX: u64 = 500;
/// Within this time, a program reports an attempt that has failed.
const REPORTING_NS: u64 = NS_PER_S;
/// Parts of words that distinguish a complaint from a status line.
const COMPLAINTS: &str = "assert can't cannot couldn't denied disabled doesn't err exception expect fail \
    fatal invalid isn't missing must need panic read-only requir unable unavailable unsupported without";

/// The last output of a command that has failed, in lower case.
struct Message(String);

impl Message {
    fn mentions(&self, text: &str) -> bool {
        self.0.contains(&text.to_lowercase())
    }

    fn mentions_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|it| self.mentions(it))
    }

    fn quotes(&self, errno: Errno) -> bool {
        let text = match errno {
            // `desc` has the historical wording.
            Errno::ENOTTY => "inappropriate ioctl",
            _ => errno.desc(),
        };
        self.mentions_any(&[text, &format!("{errno:?}")])
    }

    fn is_complaint(&self) -> bool {
        let mut words = self.0.split(|it: char| !it.is_alphabetic());
        words.any(|it| matches!(it, "no" | "not"))
            || COMPLAINTS.split(' ').any(|it| self.mentions(it))
    }

    /// True if the program says that it continues. "Use X instead" is advice to its user.
    fn announces_fallback(&self) -> bool {
        let continues = self.mentions_any(&["falling back", "fallback", "continuing", "ignoring"])
            || self.mentions("instead") && self.mentions_any(&["using", "trying", "will "]);
        continues && !self.mentions_any(&["no fallback", "not falling back", "not continuing"])
    }
}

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
    /// True if the message is about the lack of the facility. `is_recent` describes the attempt.
    fn is_blamed_by(self, message: &Message, is_recent: bool) -> bool {
        match self {
            Facility::IoUring => {
                message.mentions_any(&["io_uring", "io-uring", "iouring", "liburing"])
            }
            Facility::Ipv6Routing => message.mentions_any(&["ipv6", "inet6", "tcp6", "udp6"]),
            // Most runtimes read their limits there, and many print them.
            Facility::Cgroups => message.mentions("cgroup") && message.is_complaint(),
            // Many databases have namespaces of their own.
            Facility::Namespaces => {
                message.mentions_any(&["user namespace", "unshare", "setns", "clone_new", "/ns/"])
                    || is_recent && message.mentions("namespace")
            }
            // Nearly every process asks for a terminal, so the bare word is no evidence.
            Facility::Terminal => message.mentions_any(&[
                "a tty",
                "/dev/tty",
                "isatty",
                "not a terminal",
                "requires a terminal",
                "needs a terminal",
                "terminal is required",
                "no job control",
                // Python repeats `ENOTTY` on its source files while it prints these exceptions.
                "termios",
                "] inappropriate ioctl",
            ]),
            Facility::DockerSocket => message.mentions_any(&[
                "docker.sock",
                "docker socket",
                "docker daemon",
                "docker environment",
                "docker.errors",
            ]),
        }
    }
}

struct Attempt {
    program: String,
    at_ns: u64,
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
    /// The command has ended at `ended_ns` or later.
    pub fn explain(&self, message: &str, calls: u64, ended_ns: u64) -> Option<String> {
        let message = Message(message.to_lowercase());
        if message.announces_fallback() {
            return None;
        }
        let (facility, attempt) = self.0.iter().find(|(facility, attempt)| {
            let errno = attempt
                .errno
                .filter(|_| calls - attempt.calls <= REPORTING_CALLS_MAX);
            let is_recent = ended_ns <= attempt.at_ns + REPORTING_NS;
            facility.is_blamed_by(&message, is_recent) || errno.is_some_and(|it| message.quotes(it))
        })?;
        Some(format!("{} has failed without {facility}", attempt.program))
    }
}

impl Task {
    fn note_attempt(&self, facility: Facility, errno: Option<Errno>) {
        let machine = &self.kernel.machine;
        let attempt = Attempt {
            program: self.process.name(),
            at_ns: machine.true_ns(),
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
            (Sysno::ioctl, Errno::ENOTTY) => {
                // Perl asks this of every file that it opens, and `die "$!"` prints the stale error.
                let is_standard_stream = args[0] as i32 <= libc::STDERR_FILENO;
                self.note_attempt(Facility::Terminal, is_standard_stream.then_some(errno));
            }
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
