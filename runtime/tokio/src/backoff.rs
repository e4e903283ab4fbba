//! Caps the back-off of TCP's retransmissions on a link between servers.
//!
//! Linux doubles its wait with each lost retransmission, so a partition of 3.8 s would silence a link
//! for 7 s, and disconnect the clients of its follower.

use nix::errno::Errno;
use nix::libc::{IPPROTO_TCP, c_int, setsockopt, socklen_t};
use socket2::SockRef;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::net::TcpStream;

/// From `linux/tcp.h` of Linux 6.15. Neither libc nor socket2 has it yet.
const TCP_RTO_MAX_MS: c_int = 44;
/// The lowest cap that Linux accepts.
const CAP_MS: c_int = 1_000;
/// About the time for which Linux retransmits without a cap.
const USER_TIMEOUT_MIN: Duration = Duration::from_secs(15 * 60);
const USER_TIMEOUT_MAX: Duration = Duration::from_millis(c_int::MAX as u64);

/// Caps the back-off if the kernel can, and lets the connection outlast `silence_max`. The stream must
/// be connected, because the cap would also shorten the timeout of `connect`.
pub(crate) fn cap(stream: &TcpStream, silence_max: Duration) -> io::Result<()> {
    let value = CAP_MS;
    let pointer = (&raw const value).cast();
    let size = size_of_val(&value) as socklen_t;
    // SAFETY: the stream keeps its descriptor open, and the kernel only reads the bytes of `value`.
    #[expect(unsafe_code)]
    let result = unsafe {
        setsockopt(
            stream.as_raw_fd(),
            IPPROTO_TCP,
            TCP_RTO_MAX_MS,
            pointer,
            size,
        )
    };
    if Errno::result(result).is_err() {
        return Ok(());
    }
    // With the cap alone, Linux ends a silent connection after 15 s, whatever `initLimit` allows.
    let timeout = silence_max
        .saturating_mul(2)
        .clamp(USER_TIMEOUT_MIN, USER_TIMEOUT_MAX);
    SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}
