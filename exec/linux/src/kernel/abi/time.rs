//! Times and timers.

use bytemuck::{Pod, Zeroable};
use gamekeeper_io::time::{NS_PER_S, NS_PER_US, US_PER_S};
use nix::errno::Errno;

structures! {
    struct Timespec = libc::timespec {
        seconds: u64 = tv_sec,
        nanoseconds: u64 = tv_nsec,
    }

    struct Timeval = libc::timeval {
        seconds: u64 = tv_sec,
        microseconds: u64 = tv_usec,
    }

    /// A `time_t`.
    struct Seconds = [u8; 8] {
        seconds: u64,
    }

    struct Timezone = [u8; 8] {
        minutes_west: i32,
        daylight_saving: i32,
    }

    struct Timex = libc::timex {
        modes: u32 = modes,
        _adjustments: [u8; 20],
        error_us_max: u64 = maxerror,
        estimated_error_us: u64 = esterror,
        status: i32 = status,
        _parameters: [u8; 28],
        time: Timeval = time,
        tick_us: u64 = tick,
        _rest: [u8; 112],
    }

    /// CPU times in clock ticks.
    struct Tms = libc::tms {
        user: u64 = tms_utime,
        system: u64 = tms_stime,
        children_user: u64 = tms_cutime,
        children_system: u64 = tms_cstime,
    }
}

/// An `itimerspec` or an `itimerval`.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C, packed)]
pub struct Itimer<T> {
    pub interval: T,
    pub value: T,
}

const _: () = {
    use std::mem::offset_of;
    assert!(offset_of!(Itimer<Timespec>, value) == offset_of!(libc::itimerspec, it_value));
    assert!(offset_of!(Itimer<Timeval>, value) == offset_of!(libc::itimerval, it_value));
};

/// A [`Timespec`] or a [`Timeval`].
pub trait TimeValue: Pod {
    fn from_ns(ns: u64) -> Self;

    /// Saturates on overflow. Fails if a field is negative, or the fraction is a second or more.
    fn to_ns(self) -> Result<u64, Errno>;
}

impl TimeValue for Timespec {
    fn from_ns(ns: u64) -> Timespec {
        Timespec {
            seconds: ns / NS_PER_S,
            nanoseconds: ns % NS_PER_S,
        }
    }

    fn to_ns(self) -> Result<u64, Errno> {
        if (self.seconds as i64) < 0 || self.nanoseconds >= NS_PER_S {
            return Err(Errno::EINVAL);
        }
        Ok(self
            .seconds
            .saturating_mul(NS_PER_S)
            .saturating_add(self.nanoseconds))
    }
}

impl TimeValue for Timeval {
    fn from_ns(ns: u64) -> Timeval {
        Timeval {
            seconds: ns / NS_PER_S,
            microseconds: ns % NS_PER_S / NS_PER_US,
        }
    }

    fn to_ns(self) -> Result<u64, Errno> {
        Timespec::from(self).to_ns()
    }
}

impl From<Seconds> for Timespec {
    fn from(time: Seconds) -> Timespec {
        Timespec {
            seconds: time.seconds,
            nanoseconds: 0,
        }
    }
}

impl From<Timeval> for Timespec {
    fn from(time: Timeval) -> Timespec {
        Timespec {
            seconds: time.seconds,
            nanoseconds: time.microseconds.saturating_mul(NS_PER_US),
        }
    }
}

impl Timeval {
    /// Like `to_ns`, but accepts a fraction of a second or more, as `select` does.
    pub fn to_ns_with_carry(mut self) -> Result<u64, Errno> {
        if self.microseconds as i64 > 0 {
            self.seconds = self.seconds.saturating_add(self.microseconds / US_PER_S);
            self.microseconds %= US_PER_S;
        }
        self.to_ns()
    }
}
