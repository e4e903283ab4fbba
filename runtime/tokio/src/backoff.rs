//! Caps the back-off of TCP's retransmissions on a link between servers.
//!
//! Linux doubles its wait with each lost retransmission, so a partition of 3.8 s would silence a link
//! for 7 s, and disconnect the clients of its follower. The cap also limits the first wait, so it has
//! to follow the round trip: with a shorter one, TCP would retransmit data that is still in flight,
//! and its congestion window would collapse.

use std::io;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// The range that Linux accepts.
const CAP_MIN: Duration = Duration::from_secs(1);
const CAP_MAX: Duration = Duration::from_secs(120);
/// The least time between two refreshes, each of which takes one or two system calls.
const REFRESH_PERIOD: Duration = Duration::from_millis(250);
/// About the time for which Linux retransmits without a cap.
const USER_TIMEOUT_MIN: Duration = Duration::from_secs(15 * 60);
const USER_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The cap of one connection. The default leaves the connection alone.
#[derive(Debug, Default)]
pub struct BackoffCap {
    /// `None` for a client's connection, and once the kernel has rejected the option.
    next_refresh: Option<Instant>,
    value: Duration,
}

/// The kernel's estimates for a connection: SRTT and RTTVAR in RFC 6298.
#[derive(Clone, Copy, Debug)]
struct RoundTrip {
    smoothed: Duration,
    variation: Duration,
}

impl RoundTrip {
    /// Twice the retransmission timeout, which leaves room for a round trip that is still growing.
    fn cap(self) -> Duration {
        let timeout = self.smoothed + 4 * self.variation;
        (2 * timeout).clamp(CAP_MIN, CAP_MAX)
    }
}

impl BackoffCap {
    /// Caps the back-off if the kernel can, and lets the connection outlast `silence_max`. The stream
    /// must be connected, because the cap would also shorten the timeout of `connect`.
    pub(crate) fn new(stream: &TcpStream, silence_max: Duration) -> io::Result<BackoffCap> {
        if kernel::set_cap(stream, CAP_MIN).is_err() {
            return Ok(BackoffCap::default());
        }
        // With the cap alone, Linux ends a silent connection after 15 s, whatever `initLimit` allows.
        let timeout = silence_max
            .saturating_mul(2)
            .clamp(USER_TIMEOUT_MIN, USER_TIMEOUT_MAX);
        kernel::set_user_timeout(stream, timeout)?;
        let mut cap = BackoffCap {
            next_refresh: Some(Instant::now()),
            value: CAP_MIN,
        };
        cap.refresh(stream);
        Ok(cap)
    }

    /// Adapts the cap to the round trip, unless it has just done so. Call it before each write.
    pub(crate) fn refresh(&mut self, stream: &TcpStream) {
        let Some(due) = self.next_refresh else { return };
        let now = Instant::now();
        if now < due {
            return;
        }
        let adapted = self.adapt(stream);
        self.next_refresh = adapted.is_ok().then_some(now + REFRESH_PERIOD);
    }

    fn adapt(&mut self, stream: &TcpStream) -> io::Result<()> {
        let value = kernel::read_round_trip(stream)?.cap();
        if value != self.value {
            kernel::set_cap(stream, value)?;
            self.value = value;
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code)]
mod kernel {
    use super::{Duration, RoundTrip, TcpStream, io};
    use nix::errno::Errno;
    use nix::libc::{IPPROTO_TCP, TCP_INFO, c_int, getsockopt, setsockopt, socklen_t, tcp_info};
    use std::os::fd::AsRawFd;

    /// From `linux/tcp.h` of Linux 6.15. Neither libc nor socket2 has it yet.
    const TCP_RTO_MAX_MS: c_int = 44;

    pub(super) fn set_cap(stream: &TcpStream, cap: Duration) -> io::Result<()> {
        let ms = c_int::try_from(cap.as_millis()).map_err(io::Error::other)?;
        let pointer = (&raw const ms).cast();
        let size = size_of_val(&ms) as socklen_t;
        let socket = stream.as_raw_fd();
        // SAFETY: the stream keeps its descriptor open, and the kernel only reads the bytes of `ms`.
        Errno::result(unsafe { setsockopt(socket, IPPROTO_TCP, TCP_RTO_MAX_MS, pointer, size) })?;
        Ok(())
    }

    pub(super) fn read_round_trip(stream: &TcpStream) -> io::Result<RoundTrip> {
        // SAFETY: the struct consists of integers.
        let mut info: tcp_info = unsafe { std::mem::zeroed() };
        let mut size = size_of_val(&info) as socklen_t;
        let pointer = (&raw mut info).cast();
        let socket = stream.as_raw_fd();
        // SAFETY: the stream keeps its descriptor open, and the kernel writes at most `size` bytes.
        Errno::result(unsafe { getsockopt(socket, IPPROTO_TCP, TCP_INFO, pointer, &mut size) })?;
        Ok(RoundTrip {
            smoothed: Duration::from_micros(info.tcpi_rtt.into()),
            variation: Duration::from_micros(info.tcpi_rttvar.into()),
        })
    }

    pub(super) fn set_user_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
        socket2::SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
    }
}

#[cfg(not(target_os = "linux"))]
mod kernel {
    use super::{Duration, RoundTrip, TcpStream, io};

    pub(super) fn set_cap(_: &TcpStream, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn read_round_trip(_: &TcpStream) -> io::Result<RoundTrip> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn set_user_timeout(_: &TcpStream, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn connect() -> (TcpListener, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
        (listener, stream.unwrap())
    }

    #[test]
    fn cap_follows_the_round_trip_within_the_range_of_linux() {
        let cap_ms = |smoothed_ms, variation_ms| {
            let round_trip = RoundTrip {
                smoothed: Duration::from_millis(smoothed_ms),
                variation: Duration::from_millis(variation_ms),
            };
            round_trip.cap().as_millis()
        };
        assert_eq!(cap_ms(1, 1), 1_000);
        assert_eq!(cap_ms(2_000, 500), 8_000);
        assert_eq!(cap_ms(50_000, 5_000), 120_000);
    }

    #[tokio::test]
    async fn cap_is_refreshed_only_when_due_and_never_after_a_rejection() {
        let can_cap = std::path::Path::new("/proc/sys/net/ipv4/tcp_rto_max_ms").exists();
        let (_listener, stream) = connect().await;
        let mut cap = BackoffCap {
            next_refresh: Some(Instant::now() + Duration::from_secs(3600)),
            value: CAP_MAX,
        };
        cap.refresh(&stream);
        assert_eq!(cap.value, CAP_MAX);

        let due = Instant::now();
        cap.next_refresh = Some(due);
        cap.refresh(&stream);
        if can_cap {
            assert!(cap.value < CAP_MAX);
            assert!(cap.next_refresh >= Some(due + REFRESH_PERIOD));
        } else {
            assert_eq!(cap.next_refresh, None);
        }
    }
}
