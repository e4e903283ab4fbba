//! Test fixtures: servers that run as real processes with their own files and ports, and the
//! actions that an operator performs on them.

use crate::binary::{four_letter_command, gamekeeper, run, temp_dir};
use crate::free_addr::free_addr;
use crate::operator::get;
use gamekeeper_client::{Client, ClientConfig, ClientError};
use gamekeeper_core::members::CONFIG;
use gamekeeper_core::proto::{Acl, CreateMode, ErrorCode, ReconfigRequest, Request, WriteRequest};
use gamekeeper_tokio::TokioRuntime;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use std::{array, thread};
use tempfile::TempDir;

/// The settings with which any client may reconfigure the ensemble, down to one server.
pub const RECONFIG: &str = "reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes";

/// The timeout after which a hanging test fails and prints its logs. No test depends on the value.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls until the condition holds.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Polls until there is a value.
#[track_caller]
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TEST_TIMEOUT, "still waiting for: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// One host. A failing test prints its server's log.
pub struct Host {
    pub id: u16,
    pub quorum: SocketAddr,
    pub clients: SocketAddr,
    election: SocketAddr,
    pub admin: SocketAddr,
    dir: TempDir,
    process: RefCell<Option<Child>>,
}

/// Hosts with the server ids 1 to `N`, empty and without a `zoo.cfg`.
pub fn hosts<const N: usize>() -> [Host; N] {
    array::from_fn(|index| Host::new(index as u16 + 1))
}

/// The server lines of these hosts.
pub fn lines(hosts: &[Host]) -> String {
    hosts.iter().map(|host| host.line() + "\n").collect()
}

/// Gives each host a `zoo.cfg` that lists all of them.
pub fn configure_all(hosts: &[Host], settings: &str) {
    for host in hosts {
        host.configure(&lines(hosts), settings);
    }
}

/// Starts the servers and waits until all are ready.
pub fn start_all(hosts: &[Host]) {
    hosts.iter().for_each(Host::start);
    hosts.iter().for_each(Host::wait_ready);
}

pub fn kill_all(hosts: &[Host]) {
    hosts.iter().for_each(Host::kill);
}

/// Bootstraps an ensemble in which every server has the node `/data`.
pub fn bootstrap(hosts: &[Host], settings: &str) {
    configure_all(hosts, settings);
    start_all(hosts);
    hosts[0].create("/data");
    assert_nodes(hosts, &["data"]);
}

/// Waits for a leader among these hosts.
pub fn leader<'a>(hosts: impl IntoIterator<Item = &'a Host> + Copy) -> &'a Host {
    wait_for("a leader", || hosts.into_iter().find(|host| host.leads()))
}

/// Asserts the children of the root on each server, after a sync.
#[track_caller]
pub fn assert_nodes(hosts: &[Host], expected: &[&str]) {
    for host in hosts {
        assert_eq!(host.nodes(), expected, "server {}", host.id);
    }
}

impl Host {
    pub fn new(id: u16) -> Host {
        let host = Host {
            id,
            quorum: free_addr(),
            clients: free_addr(),
            election: free_addr(),
            admin: free_addr(),
            dir: temp_dir(),
            process: RefCell::default(),
        };
        fs::create_dir(host.path("conf")).expect("makes a directory");
        host.wipe();
        host
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    /// This server's line, in the form that `/zookeeper/config` has.
    pub fn line(&self) -> String {
        let id = self.id;
        let quorum = self.quorum;
        let clients = self.clients;
        let election = self.election.port();
        format!("server.{id}={quorum}:{election}:participant;{clients}")
    }

    /// Writes `zoo.cfg`. Without server lines the server is standalone.
    pub fn configure(&self, lines: &str, settings: &str) {
        let data = self.path("data");
        let admin = self.admin.port();
        let mut text = format!(
            "dataDir={}\ntickTime=100\ninitLimit=100\nsyncLimit=20\nmaxSessionTimeout=60000\n\
             4lw.commands.whitelist=*\nadmin.serverPort={admin}\n{settings}\n{lines}\n",
            data.display()
        );
        if lines.is_empty() {
            text += &format!("clientPort={}\n", self.clients.port());
        }
        fs::write(self.path("conf/zoo.cfg"), text).expect("writes");
    }

    /// Writes a key store, and returns the settings for a TLS port at this address.
    pub fn secure_port_settings(&self, addr: SocketAddr) -> String {
        let own = rcgen::generate_simple_self_signed(["localhost".to_string()]).expect("signs");
        let store = self.path("own.pem");
        fs::write(&store, own.signing_key.serialize_pem() + &own.cert.pem()).expect("writes");
        format!(
            "secureClientPort={}\nssl.keyStore.location={}\nssl.clientAuth=none",
            addr.port(),
            store.display()
        )
    }

    /// Replaces the disk by one that holds only `myid`.
    pub fn wipe(&self) {
        let _absent = fs::remove_dir_all(self.path("data"));
        fs::create_dir(self.path("data")).expect("makes a directory");
        fs::write(self.path("data/myid"), self.id.to_string()).expect("writes");
    }

    /// Restores a copy of another host's disk.
    pub fn copy_disk_of(&self, other: &Host) {
        let from = other.path("data/gamekeeper");
        let to = self.path("data");
        let copied = Command::new("cp").arg("-R").args([from, to]).status();
        assert!(copied.expect("runs").success());
    }

    /// The content of the data files, without the lock and the files that identify the log.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        wait_for("a listing whose files still exist", || self.read_files())
    }

    /// Returns `None` if the running server renamed or deleted a file after it was listed.
    fn read_files(&self) -> Option<BTreeMap<PathBuf, Vec<u8>>> {
        let entries = fs::read_dir(self.path("data/gamekeeper")).expect("is there");
        let paths = entries.map(|entry| entry.expect("is there").path());
        let is_ignored = |name: &OsStr| {
            [".", "log-id", "expected-log"]
                .iter()
                .any(|prefix| name.to_string_lossy().starts_with(prefix))
        };
        paths
            .filter(|path| !path.is_dir() && !path.file_name().is_some_and(is_ignored))
            .map(|path| match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                bytes => Some((path, bytes.expect("reads"))),
            })
            .collect()
    }

    /// True if a data file contains the text.
    pub fn stores(&self, text: &str) -> bool {
        let contains = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains(text);
        self.files().values().any(contains)
    }

    /// Runs `gamekeeper COMMAND ZOO.CFG OPTIONS`, and returns the exit code and the output.
    pub fn run(&self, command: &str, options: &[&str]) -> (Option<i32>, String) {
        let cfg = self.path("conf/zoo.cfg").display().to_string();
        run(&[&[command, &cfg], options].concat())
    }

    /// Starts the server. Its log messages go to a new, empty file.
    pub fn start(&self) {
        self.start_with(|command| command);
    }

    /// Like [`Host::start`], with a change to the command.
    pub fn start_with(&self, change: impl FnOnce(&mut Command) -> &mut Command) {
        let log = File::create(self.path("log")).expect("creates");
        let mut command = gamekeeper(&["--log-format", "plain"]);
        let child = change(command.arg(self.path("conf/zoo.cfg")).stderr(log)).spawn();
        let previous = self.process.replace(Some(child.expect("starts")));
        assert!(previous.is_none(), "server {} is already running", self.id);
    }

    pub fn kill(&self) {
        if let Some(mut child) = self.process.take() {
            let _ended = child.kill();
            child.wait().expect("ends");
        }
    }

    pub fn restart(&self) {
        self.kill();
        self.start();
    }

    pub fn signal(&self, name: &str) {
        let pid = self.process.borrow().as_ref().expect("runs").id();
        let sent = Command::new("kill").arg(name).arg(pid.to_string()).status();
        assert!(sent.expect("runs").success());
    }

    /// Sends SIGSTOP, and waits until the server's main thread has stopped.
    #[cfg(target_os = "linux")]
    pub fn pause(&self) {
        self.signal("-STOP");
        let pid = self.process.borrow().as_ref().expect("runs").id();
        wait_until("the server to pause", || {
            let status = fs::read_to_string(format!("/proc/{pid}/status"));
            status.expect("runs").contains("(stopped)")
        });
    }

    /// Waits until the server stops by itself, and returns its exit code.
    #[track_caller]
    pub fn wait_exit(&self) -> Option<i32> {
        let status = wait_for("the server to stop", || {
            let mut process = self.process.borrow_mut();
            process.as_mut()?.try_wait().expect("is a child")
        });
        self.process.take();
        status.code()
    }

    #[track_caller]
    pub fn wait_log(&self, text: &str) {
        wait_until(text, || self.read("log").contains(text));
    }

    pub fn ask(&self, word: &str) -> String {
        four_letter_command(self.clients, word)
    }

    pub fn leads(&self) -> bool {
        self.ask("srvr").contains("Mode: leader")
    }

    pub fn serves(&self) -> bool {
        self.ask("isro") == "rw"
    }

    /// The value of a metric in `mntr`, if the server reports it.
    pub fn metric(&self, name: &str) -> Option<u64> {
        let mntr = self.ask("mntr");
        let prefix = format!("zk_{name}\t");
        let value = mntr.lines().find_map(|line| line.strip_prefix(&prefix));
        value.map(|value| value.parse().expect("a number"))
    }

    #[track_caller]
    pub fn wait_ready(&self) {
        let what = format!("server {} to be ready", self.id);
        wait_until(&what, || get(self.admin, "/readyz").0 == 200);
    }

    /// Waits until `/readyz` fails with this reason.
    #[track_caller]
    pub fn wait_unready(&self, reason: &str) {
        wait_until(reason, || {
            let (status, text) = get(self.admin, "/readyz");
            status == 503 && text.contains(reason)
        });
    }

    /// Waits until `gamekeeper status` finds nothing wrong.
    #[track_caller]
    pub fn wait_healthy(&self) {
        wait_until("exit code 0", || self.run("status", &[]).0 == Some(0));
    }

    /// Runs requests in a session on this server. Retries in a new session until the server
    /// replies.
    #[track_caller]
    pub fn request<T>(
        &self,
        requests: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, ErrorCode> {
        let session = async || {
            let config = ClientConfig {
                backoff_ms: 20,
                ..ClientConfig::new(vec![self.clients], 8000)
            };
            let (client, _events) = Client::open(&TokioRuntime::new(), config, ());
            let result = requests(&client).await;
            let _lost = client.close().await;
            result
        };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("starts");
        let what = format!("a reply from server {}", self.id);
        wait_for(&what, || match runtime.block_on(session()) {
            Ok(value) => Some(Ok(value)),
            Err(ClientError::Server(code)) => Some(Err(code)),
            Err(_no_reply) => None,
        })
    }

    #[track_caller]
    pub fn create(&self, path: &str) {
        let mode = CreateMode::default();
        let created = self.request(async |client| client.create(path, "", mode, Acl::open()).await);
        // `NodeExists` means that an earlier try succeeded but its reply was lost.
        assert!(
            matches!(created, Ok(_) | Err(ErrorCode::NodeExists)),
            "{created:?}"
        );
    }

    /// The sorted children of the root, without `zookeeper`.
    #[track_caller]
    pub fn nodes(&self) -> Vec<String> {
        let listed = self.request(async |client| {
            client.sync("/").await?;
            client.children("/", false).await
        });
        let mut names = listed.expect("lists");
        names.retain(|name| name != "zookeeper");
        names.sort();
        names
    }

    /// The server lines in `/zookeeper/config`.
    #[track_caller]
    pub fn published_lines(&self) -> String {
        let read = self.request(async |client| {
            client.sync(CONFIG).await?;
            client.get(CONFIG, false).await
        });
        let data = read.expect("reads").0.expect("has data");
        let text = String::from_utf8_lossy(&data);
        text.split_once("version=").expect(&text).0.to_string()
    }

    /// Sends a `reconfig` request, and retries while another reconfiguration is in flight.
    #[track_caller]
    pub fn try_reconfig(&self, joining: &str, leaving: &str) -> Result<(), ErrorCode> {
        let request = Request::Write(WriteRequest::Reconfig(ReconfigRequest {
            joining: Some(joining.to_string()),
            leaving: Some(leaving.to_string()),
            members: None,
            version: -1,
        }));
        wait_for("the previous change to end", || {
            let result = self.request(async |client| client.submit(request.clone()).await);
            Some(result.map(drop)).filter(|result| *result != Err(ErrorCode::ReconfigInProgress))
        })
    }

    /// Changes the membership as soon as a majority of the new voters is caught up.
    #[track_caller]
    pub fn reconfig(&self, joining: &str, leaving: &str) {
        let result = wait_for("a quorum of the new configuration", || {
            let result = self.try_reconfig(joining, leaving);
            Some(result).filter(|result| *result != Err(ErrorCode::NewConfigNoQuorum))
        });
        assert_eq!(result, Ok(()));
    }

    /// The content of the dynamic configuration file that `zoo.cfg` names, if it names one.
    pub fn dynamic_file(&self) -> Option<String> {
        let cfg = self.read("conf/zoo.cfg");
        let path = cfg
            .lines()
            .find_map(|line| line.strip_prefix("dynamicConfigFile="))?;
        fs::read_to_string(path).ok()
    }

    #[track_caller]
    pub fn wait_rewritten(&self, lines: &str) {
        let what = format!("server {} to rewrite its files", self.id);
        wait_until(&what, || self.dynamic_file().as_deref() == Some(lines));
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            let log = fs::read_to_string(self.path("log")).unwrap_or_default();
            eprintln!("--- server {} at {}\n{log}", self.id, self.quorum);
        }
    }
}
