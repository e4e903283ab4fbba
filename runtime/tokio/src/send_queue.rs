//! The bytes that a process has written to a socket, and that its kernel still holds.

use tokio::net::TcpStream;

/// How much unsent data the kernel may hold for a client, and for another server, in bytes. Data in
/// flight does not count, so these do not limit the throughput over long distances. The kernel keeps
/// sending if the server freezes, and a slow reader trusts its session for that long.
pub(crate) const CLIENT_UNSENT_BYTES: u32 = 16 << 10;
pub(crate) const LINK_UNSENT_BYTES: u32 = 64 << 10;

/// Keeps the kernel from queueing megabytes for a slow reader. They would count toward a container's
/// memory, delay heartbeats, and hide the reader's progress until a third of them is sent.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn limit_unsent(stream: &TcpStream, bytes: u32) {
    // A sandbox may lack the option.
    #[cfg(target_os = "linux")]
    let _unsupported = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes);
}

/// Makes the close of this socket discard the queue, and send a reset.
pub(crate) fn discard_on_close(stream: &TcpStream) {
    // Some systems reject the option for a connection that has already ended.
    let _ended = stream.set_zero_linger();
}

/// True if the kernel reports that it may still send data on a stream that has been shut down.
#[cfg(target_os = "linux")]
#[expect(unsafe_code)]
pub(crate) fn has_data(stream: &TcpStream) -> bool {
    use nix::libc::{TIOCOUTQ, c_int, ioctl};
    use std::os::fd::AsRawFd;

    /// The count includes the end of the stream.
    const FIN_BYTES: c_int = 1;
    let mut bytes: c_int = 0;
    // SAFETY: the stream keeps its descriptor open, and the kernel writes only an int.
    let result = unsafe { ioctl(stream.as_raw_fd(), TIOCOUTQ, &raw mut bytes) };
    // A connection that has been reset keeps its count, but has no peer.
    result == 0 && bytes > FIN_BYTES && stream.peer_addr().is_ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn has_data(_: &TcpStream) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::yield_now;

    #[tokio::test]
    async fn the_queue_has_data_until_the_peer_has_received_it_or_is_gone() {
        for reads in [true, false] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let mut stream = TcpStream::connect(addr).await.unwrap();
            let (mut peer, _) = listener.accept().await.unwrap();
            stream.writable().await.unwrap();
            while stream.try_write(&[0; 1 << 16]).is_ok() {}
            stream.shutdown().await.unwrap();
            assert!(has_data(&stream));
            if reads {
                peer.read_to_end(&mut Vec::new()).await.unwrap();
            } else {
                drop(peer);
            }
            while has_data(&stream) {
                yield_now().await;
            }
        }
    }
}
