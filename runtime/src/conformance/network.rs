//! Network conformance tests. `listener` and `dialler` may be the same runtime or two hosts of one
//! simulation. `addr` belongs to the listener and may have port 0.

use super::both;
use crate::{Accepted, Listener, Runtime};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Upper bound on the bytes that a connection may buffer while the receiver does not read. It
/// exceeds the largest socket buffers in use.
const BUFFERED_BYTES_MAX: usize = 256 << 20;

/// Runs all tests of this module, each with its own listener on the same address.
pub async fn all<R: Runtime>(listener: &R, dialler: &R, addr: SocketAddr) {
    echo_round_trips(listener, dialler, addr).await;
    connections_are_independent(listener, dialler, addr).await;
    bytes_written_before_a_close_arrive(listener, dialler, addr).await;
    pending_read_sees_eof_after_a_close(listener, dialler, addr).await;
    write_fails_after_a_close(listener, dialler, addr).await;
    unread_bytes_apply_backpressure(listener, dialler, addr).await;
    reset_fails_the_next_write_of_the_peer(listener, dialler, addr).await;
    connect_without_a_listener_fails(listener, dialler, addr).await;
    address_is_bound_only_once(listener, addr).await;
}

type Halves<R> = (<R as Runtime>::Read, <R as Runtime>::Write);

/// Opens a connection. Returns the halves of the accepting side, then those of the dialling side.
async fn pair<R: Runtime>(listener: &R, dialler: &R, addr: SocketAddr) -> (Halves<R>, Halves<R>) {
    let mut listening = listener.listen(addr).await.expect("listens");
    let addr = listening.local_addr().expect("has an address");
    let (accepted, dialled) = both(listening.accept(), dialler.connect(addr)).await;
    let Accepted { read, write, .. } = accepted.expect("accepts");
    ((read, write), dialled.expect("connects"))
}

/// Returns a byte pattern in which reordering can be detected.
fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|i| (i % 251) as u8).collect()
}

/// Messages of all sizes are echoed complete and in order.
pub async fn echo_round_trips<R: Runtime>(listener: &R, dialler: &R, addr: SocketAddr) {
    let ((mut read, mut write), (mut back, mut out)) = pair(listener, dialler, addr).await;
    let echo = async move {
        let mut buffer = vec![0; 4096];
        loop {
            match read.read(&mut buffer).await.expect("reads") {
                0 => return,
                count => write.write_all(&buffer[..count]).await.expect("echoes"),
            }
        }
    };
    let send = async move {
        for len in [1, 7, 1000, 300_000] {
            let message = pattern(len);
            let mut reply = vec![0; len];
            let (sent, received) = both(out.write_all(&message), back.read_exact(&mut reply)).await;
            sent.expect("sends");
            received.expect("reads");
            assert!(message == reply, "{len} bytes came back changed");
        }
    };
    both(echo, send).await;
}

/// Two connections of one listener are independent.
pub async fn connections_are_independent<R: Runtime>(listener: &R, dialler: &R, addr: SocketAddr) {
    let mut listening = listener.listen(addr).await.expect("listens");
    let addr = listening.local_addr().expect("has an address");
    for message in [*b"one", *b"two"] {
        let (accepted, dialled) = both(listening.accept(), dialler.connect(addr)).await;
        let Accepted {
            mut read,
            write: _write,
            ..
        } = accepted.expect("accepts");
        let (_back, mut out) = dialled.expect("connects");
        let mut arrived = [0; 3];
        let (sent, received) = both(out.write_all(&message), read.read_exact(&mut arrived)).await;
        sent.expect("sends");
        received.expect("reads");
        assert_eq!(arrived, message);
    }
}

/// After both halves are dropped, the peer receives all bytes written so far, and then the end of
/// the stream.
pub async fn bytes_written_before_a_close_arrive<R: Runtime>(
    listener: &R,
    dialler: &R,
    addr: SocketAddr,
) {
    let ((read, mut write), (mut back, _out)) = pair(listener, dialler, addr).await;
    let message = pattern(200_000);
    let send = async {
        write.write_all(&message).await.expect("sends");
        drop((read, write));
    };
    let receive = async {
        let mut arrived = Vec::new();
        back.read_to_end(&mut arrived)
            .await
            .expect("ends with EOF, not an error");
        arrived
    };
    let ((), arrived) = both(send, receive).await;
    assert!(
        arrived == message,
        "{} of {} bytes",
        arrived.len(),
        message.len()
    );
}

/// A pending read returns 0 bytes when the other side drops its halves.
pub async fn pending_read_sees_eof_after_a_close<R: Runtime>(
    listener: &R,
    dialler: &R,
    addr: SocketAddr,
) {
    let (accepted, (mut back, _out)) = pair(listener, dialler, addr).await;
    let close = async {
        listener.sleep_until(listener.now().mono.plus_ms(5)).await;
        drop(accepted);
    };
    let mut buffer = [0; 16];
    let (count, ()) = both(back.read(&mut buffer), close).await;
    assert_eq!(count.expect("ends with EOF, not an error"), 0);
}

/// Writing to a connection that the other side has dropped eventually fails.
pub async fn write_fails_after_a_close<R: Runtime>(listener: &R, dialler: &R, addr: SocketAddr) {
    let (accepted, (_back, mut out)) = pair(listener, dialler, addr).await;
    drop(accepted);
    while out.write_all(b"anybody there?").await.is_ok() {
        dialler.sleep_until(dialler.now().mono.plus_ms(1)).await;
    }
}

/// After a mere close, the peer's first write succeeds, because only that write provokes a reset.
pub async fn reset_fails_the_next_write_of_the_peer<R: Runtime>(
    listener: &R,
    dialler: &R,
    addr: SocketAddr,
) {
    let ((read, write), (_back, mut out)) = pair(listener, dialler, addr).await;
    R::reset(read);
    drop(write);
    dialler.sleep_until(dialler.now().mono.plus_ms(300)).await;
    out.write_all(b"ping").await.expect_err("has been reset");
}

/// When the reader does not read, the writer must wait. When it reads again, everything arrives.
pub async fn unread_bytes_apply_backpressure<R: Runtime>(
    listener: &R,
    dialler: &R,
    addr: SocketAddr,
) {
    let ((mut read, _write), (_back, mut out)) = pair(listener, dialler, addr).await;
    let mut buffered = 0;
    loop {
        let before = buffered;
        buffered += write_until_full(&mut out, buffered).await;
        // Bytes in flight may still fit into the receiver's buffers.
        dialler.sleep_until(dialler.now().mono.plus_ms(30)).await;
        if buffered == before {
            break;
        }
    }
    let finish = async {
        let last = pattern(100_000);
        out.write_all(&last).await.expect("resumes");
        drop((out, _back));
    };
    let receive = async {
        let mut arrived = Vec::new();
        read.read_to_end(&mut arrived).await.expect("ends");
        arrived
    };
    let ((), arrived) = both(finish, receive).await;
    assert_eq!(arrived.len(), buffered + 100_000);
    let (first, last) = arrived.split_at(buffered);
    let in_order = |bytes: &[u8]| bytes.iter().zip(0..).all(|(&b, i)| b == (i % 251) as u8);
    assert!(in_order(first) && in_order(last), "corrupted in transit");
}

/// Writes the pattern from `from` on until the socket accepts no more.
async fn write_until_full(out: &mut (impl AsyncWrite + Unpin), from: usize) -> usize {
    let chunk = pattern(251 * 256);
    let mut written = 0;
    loop {
        assert!(
            from + written < BUFFERED_BYTES_MAX,
            "the writer never saw backpressure"
        );
        let at = (from + written) % 251;
        let poll_once = poll_fn(|cx| Poll::Ready(Pin::new(&mut *out).poll_write(cx, &chunk[at..])));
        match poll_once.await {
            Poll::Ready(count) => written += count.expect("writes"),
            Poll::Pending => return written,
        }
    }
}

/// Connecting fails without a listener, and after a listener was dropped.
pub async fn connect_without_a_listener_fails<R: Runtime>(
    listener: &R,
    dialler: &R,
    addr: SocketAddr,
) {
    let listening = listener.listen(addr).await.expect("listens");
    let addr = listening.local_addr().expect("has an address");
    drop(listening);
    assert!(dialler.connect(addr).await.is_err(), "connect succeeded");
}

/// Two listeners cannot have the same address. Once the first is dropped, the address is free.
pub async fn address_is_bound_only_once<R: Runtime>(listener: &R, addr: SocketAddr) {
    let first = listener.listen(addr).await.expect("listens");
    let addr = first.local_addr().expect("has an address");
    assert!(
        listener.listen(addr).await.is_err(),
        "two listeners share an address"
    );
    drop(first);
    listener.listen(addr).await.expect("it is free again");
}
