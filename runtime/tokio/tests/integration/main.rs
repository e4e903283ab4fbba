//! Runs the conformance tests on tokio.

use gamekeeper_runtime::Runtime;
use gamekeeper_runtime::conformance::{disk, network, timers};
use gamekeeper_tokio::TokioRuntime;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Creates a temporary directory, and returns it with an unused path inside it.
fn temp_path() -> (tempfile::TempDir, String) {
    let temp = tempfile::tempdir().expect("makes a directory");
    let path = temp.path().join("disk").display().to_string();
    (temp, path)
}

fn anywhere() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

#[tokio::test]
async fn timers_conform() {
    timers::all(&TokioRuntime::new()).await;
}

#[tokio::test]
async fn a_task_that_yields_waits_for_the_main_task() {
    let runtime = TokioRuntime::new();
    let turns = Arc::new(AtomicUsize::new(0));
    let counted = turns.clone();
    tokio::spawn(async move {
        loop {
            counted.fetch_add(1, Relaxed);
            runtime.yield_now().await;
        }
    });
    tokio::task::yield_now().await;
    assert_eq!(turns.load(Relaxed), 1);
}

#[tokio::test]
async fn connections_conform() {
    let runtime = TokioRuntime::new();
    network::all(&runtime, &runtime, anywhere()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_conform_on_several_threads() {
    let runtime = TokioRuntime::new();
    network::all(&runtime, &runtime, anywhere()).await;
}

#[tokio::test]
async fn the_disk_conforms() {
    let (_temp, dir) = temp_path();
    disk::all(&TokioRuntime::new(), &dir).await;
}

#[tokio::test]
async fn a_log_directory_is_rejected_without_an_opener() {
    let (_temp, dir) = temp_path();
    let error = TokioRuntime::new().disk(&dir, Some("log")).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported);
}

#[tokio::test]
async fn a_directory_can_be_used_by_one_server_only() {
    let (_temp, dir) = temp_path();
    let runtime = TokioRuntime::new();
    let first = runtime.disk(&dir, None).expect("opens");
    let second = runtime.disk(&dir, None).expect_err("is in use");
    assert!(second.to_string().contains("in use"), "{second}");
    drop(first);
    runtime.disk(&dir, None).expect("is free again");
}

#[test]
fn client_settings_are_parsed_as_java_properties() {
    let dir = tempfile::tempdir().unwrap();
    let trust = dir.path().join("zertifikat-ä.pem");
    std::fs::write(&trust, include_bytes!("../certificates/ca.pem")).unwrap();
    let file = dir.path().join("client.properties");
    let is_secure = |line: &str| {
        let store = format!("zookeeper.ssl.trustStore.location : {}", trust.display());
        let store = store.replace('ä', r"\u00e4");
        std::fs::write(&file, format!("{store}\n{line}\n")).unwrap();
        gamekeeper_tokio::tls::Tls::load_client(&file).map(|tls| tls.is_some())
    };
    for rest in [
        "=true",
        ": true",
        " TRUE ",
        "\t= \\\n  true",
        "=tru\\u0065",
        "\\ =true",
    ] {
        let line = format!("zookeeper.client.secure{rest}");
        assert_eq!(is_secure(&line), Ok(true), "{line}");
    }
    for line in [
        "zookeeper.client.secure false",
        "!zookeeper.client.secure=true",
    ] {
        assert_eq!(is_secure(line), Ok(false), "{line}");
    }
    for rest in ["", "=", "=yes", "=true # on", "=\"true\""] {
        let error = is_secure(&format!("zookeeper.client.secure{rest}")).unwrap_err();
        assert!(
            error.contains("line 2: zookeeper.client.secure must be"),
            "{error}"
        );
    }
}

#[test]
fn client_settings_are_iso_8859_1_in_each_form() {
    let dir = tempfile::tempdir().unwrap();
    let trust = dir.path().join("ä.pem");
    std::fs::write(trust, include_bytes!("../certificates/ca.pem")).unwrap();
    let file = dir.path().join("client.properties");
    let is_secure = |bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        gamekeeper_tokio::tls::Tls::load_client(&file).map(|tls| tls.is_some().to_string())
    };
    let start = format!(
        "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={}",
        dir.path().display()
    );
    let escaped = format!("{start}/\\u00e4.pem\n");
    gamekeeper_testing::forms::assert_read_as(&escaped, "true", is_secure);
    let latin1 = [start.as_bytes(), b"/\xe4.pem"].concat();
    assert_eq!(is_secure(&latin1).unwrap(), "true");
    let error = is_secure(format!("{start}/ä.pem").as_bytes()).unwrap_err();
    assert!(error.contains("ISO 8859-1"), "{error}");
    for hidden in ["\u{feff}", "\u{a0}"] {
        let error = is_secure(format!("\n{hidden}{escaped}").as_bytes()).unwrap_err();
        assert!(error.contains("line 2: "), "{error}");
    }
}
