//! The virtual time that a running thread uses.
//!
//! The simulator cannot measure computation deterministically, so it charges for what it sees:
//! each ptrace stop, and each reading of a clock ([`READING_NS`]).
//!
//! A thread reads the vDSO's clock without a stop, while the world's time does not advance. The
//! machine's clock is then ahead of the world's, and the thread sleeps for its readings afterwards.
//! Other threads continue from the latest reading, so that the clock never goes back.

use gamekeeper_tracee::{READING_NS, READINGS_PER_STOP};
use nix::errno::Errno;
use std::cell::Cell;
use syscalls::Sysno;

/// What a thread has done at a stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    Worked,
    /// Both working and polling threads read clocks, so this neither begins nor ends polling.
    ReadClock,
    /// The thread has found nothing to do.
    Polled,
}

impl Progress {
    pub(super) fn of_call(call: Sysno, result: i64) -> Progress {
        use Sysno::*;
        let has_polled = match call {
            _ if is_clock_reading(call) => return Progress::ReadClock,
            sched_yield => true,
            nanosleep | clock_nanosleep | poll | ppoll | select | pselect6 | wait4 => result == 0,
            epoll_wait | epoll_pwait | epoll_pwait2 | io_getevents | io_pgetevents => result == 0,
            _ => result == -(Errno::EAGAIN as i64) || result == -(Errno::ETIMEDOUT as i64),
        };
        if has_polled {
            Progress::Polled
        } else {
            Progress::Worked
        }
    }
}

/// The recent activity of a thread, which determines when it runs next.
#[derive(Default)]
pub(super) struct Pace {
    /// The number of stops since the thread last waited.
    busy_stops: Cell<u64>,
    /// The number of stops at which the thread has polled since it last worked.
    polling_stops: Cell<u64>,
    /// The number of readings since the thread last waited for those of all threads.
    readings: Cell<u64>,
    /// The monotonic time at which the thread has slept for all of its readings.
    ready_ns: Cell<u64>,
}

impl Pace {
    /// Counts a stop, and returns the factor by which it takes longer than an ordinary one. The
    /// factor grows while the thread is busy, and faster while it polls, because simulating a busy
    /// loop at full speed would cost several times its real CPU time.
    pub(super) fn count_stop(&self, progress: Progress) -> u64 {
        self.busy_stops.update(|stops| stops + 1);
        let busy_factor = (1 + self.busy_stops.get() / 1_000).min(200);
        match progress {
            Progress::Worked => self.polling_stops.set(0),
            Progress::ReadClock => return busy_factor,
            Progress::Polled => self.polling_stops.update(|stops| stops + 1),
        }
        let polling_factor = match self.polling_stops.get() {
            stops @ 0..1_000 => 1 << (stops.saturating_sub(32) / 16).min(9),
            _ => 4_096,
        };
        busy_factor.max(polling_factor)
    }

    /// Keeps the current stop from counting towards a busy loop.
    pub(super) fn discount_stop(&self) {
        self.busy_stops.update(|stops| stops.saturating_sub(1));
    }

    pub(super) fn record_wait(&self) {
        self.busy_stops.set(0);
    }

    /// Skips the smallest factors for a thread that is known to poll.
    pub(super) fn record_spinning(&self) {
        self.polling_stops.update(|stops| stops.max(120));
    }

    /// Records `count` readings at the world's time `now_ns`, of which the last returned `last_ns`.
    pub(super) fn record_readings(&self, count: u64, now_ns: u64, last_ns: u64) {
        let own_end_ns = now_ns + count * READING_NS;
        assert!(own_end_ns <= last_ns, "each reading advances the clock");
        self.readings.update(|readings| readings + count);
        // Threads sleep concurrently, whereas their readings add up. Unless each sometimes waited
        // for the readings of the others, the machine's clock would gain without a bound. If each
        // always did, one thread in a busy-wait would delay every system call of its machine.
        if self.readings.get() >= READINGS_PER_STOP {
            self.readings.set(0);
            self.ready_ns.set(last_ns);
        } else {
            self.ready_ns.set(own_end_ns);
        }
    }

    pub(super) fn ready_ns(&self) -> u64 {
        self.ready_ns.get()
    }
}

pub(super) fn is_clock_reading(call: Sysno) -> bool {
    use Sysno::*;
    matches!(
        call,
        clock_gettime | gettimeofday | time | times | getrusage
    )
}

/// True if another machine may notice the call. Such a call waits until the world has reached the
/// machine's clock, because a message could otherwise arrive before the time at which it was sent.
pub(super) fn is_visible_outside(call: Sysno) -> bool {
    use Sysno::*;
    matches!(call, write | writev | pwritev2 | sendfile)
        || matches!(call, sendto | sendmsg | sendmmsg)
        || matches!(call, connect | shutdown | close | exit | exit_group)
}
