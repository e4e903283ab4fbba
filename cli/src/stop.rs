//! Ends a long-running command after a time or at a signal.

use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Waits until `seconds` have elapsed (`None`: no limit), or SIGINT or SIGTERM arrives.
pub(crate) async fn until_stopped(seconds: Option<u64>) {
    let time = async {
        match seconds {
            Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = time => {}
        () = received(signal(SignalKind::interrupt())) => {}
        () = received(signal(SignalKind::terminate())) => {}
    }
}

/// Waits for a signal, or forever if its handler could not be installed.
async fn received(signal: std::io::Result<Signal>) {
    match signal {
        Ok(mut signal) => {
            signal.recv().await;
        }
        Err(_) => std::future::pending().await,
    }
}
