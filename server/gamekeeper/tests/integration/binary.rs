//! Tests of the `gamekeeper` binary.

use crate::free_addr::free_addr;
use crate::operator::ensemble;
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

pub const BINARY: &str = env!("CARGO_BIN_EXE_gamekeeper");

pub fn gamekeeper(arguments: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(arguments).stderr(Stdio::piped());
    command
}

/// Runs the binary until it exits. Returns its exit code, and its standard output followed by its
/// standard error.
pub fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = gamekeeper(arguments).output().expect("runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.expect("text"))
}

/// Creates a directory that other users can enter, because the server may switch to another user.
pub fn temp_dir() -> TempDir {
    let mode = Permissions::from_mode(0o755);
    let dir = tempfile::Builder::new().permissions(mode).tempdir();
    dir.expect("makes a directory")
}

/// The response to a four-letter command, which is empty if the port is closed.
pub fn four_letter_command(server: SocketAddr, word: &str) -> String {
    let mut response = String::new();
    if let Ok(mut stream) = TcpStream::connect(server) {
        let _ = stream.write_all(word.as_bytes());
        let _ = stream.read_to_string(&mut response);
    }
    response
}

/// The installation of one server: a temporary directory with a `zoo.cfg`, and a free client port.
pub struct Site {
    dir: TempDir,
    pub clients: SocketAddr,
}

impl Site {
    pub fn new(lines: &str) -> Site {
        let dir = temp_dir();
        let clients = free_addr();
        let path = dir.path().display();
        let port = clients.port();
        let cfg = format!(
            "dataDir={path}/data\nclientPort={port}\nclientPortAddress=127.0.0.1\ntickTime=200\n\
             4lw.commands.whitelist=*\n{lines}\n"
        );
        fs::write(format!("{path}/zoo.cfg"), cfg).expect("writes");
        Site { dir, clients }
    }

    /// Creates a site for the member of an ensemble with this server id.
    pub fn member(id: u16, lines: &str) -> Site {
        let site = Site::new(lines);
        let data = format!("{}/data", site.dir());
        fs::create_dir_all(&data).expect("makes a directory");
        fs::write(format!("{data}/myid"), id.to_string()).expect("writes");
        site
    }

    pub fn dir(&self) -> String {
        self.dir.path().display().to_string()
    }

    pub fn cfg(&self) -> String {
        format!("{}/zoo.cfg", self.dir())
    }

    pub fn start(&self) -> Server<'_> {
        let server = self.spawn();
        server.wait();
        server
    }

    /// Starts a server without waiting until it serves clients.
    pub fn spawn(&self) -> Server<'_> {
        self.run(&mut gamekeeper(&[&self.cfg()]))
    }

    pub fn run(&self, command: &mut Command) -> Server<'_> {
        Server {
            site: self,
            process: command.spawn().expect("starts"),
        }
    }

    /// Runs a server that must fail to start.
    pub fn fail(&self) -> Output {
        gamekeeper(&[&self.cfg()]).output().expect("runs")
    }
}

pub struct Server<'a> {
    pub site: &'a Site,
    process: Child,
}

impl Server<'_> {
    /// Waits until the server serves clients.
    pub fn wait(&self) {
        while self.ask("isro") != "rw" {
            std::thread::yield_now();
        }
    }

    pub fn ask(&self, word: &str) -> String {
        four_letter_command(self.site.clients, word)
    }

    /// Reads the log up to a line with this text.
    pub fn logs(&mut self, text: &str) {
        let log = BufReader::new(self.process.stderr.as_mut().expect("is piped"));
        let mut lines = log.lines().map(|line| line.expect("text"));
        assert!(lines.any(|line| line.contains(text)), "{text}");
    }

    /// The greatest resident memory of the process so far, in KiB.
    pub fn peak_kib(&self) -> usize {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        let status = status.expect("reads");
        status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:")
            .nth(1)
            .expect("is listed")
            .parse()
            .expect("a number")
    }

    pub fn send(&self, signal: &str) {
        let pid = self.process.id().to_string();
        let sent = Command::new("kill").args([signal, &pid]).status();
        assert!(sent.expect("runs").success());
    }

    /// Sends a signal that ends the server, and returns its exit code.
    pub fn signal(&mut self, name: &str) -> Option<i32> {
        self.send(name);
        self.process.wait().expect("ends").code()
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn server_responds_to_four_letter_commands() {
    let site = Site::new("");
    let server = site.start();
    assert_eq!(server.ask("ruok"), "imok");
    let srvr = server.ask("srvr\n");
    for line in [
        "Zookeeper version: 3.",
        "Mode: standalone\n",
        "Node count: 5\n",
    ] {
        assert!(srvr.contains(line), "{srvr}");
    }
    assert!(server.ask("stat").contains("\nClients:\n /127.0.0.1:"));
    assert!(
        server
            .ask("mntr")
            .contains("\nzk_server_state\tstandalone\n")
    );
    let envi = server.ask("envi");
    assert!(envi.starts_with("Environment:\nzookeeper.version=3."));
    assert!(envi.contains("\njava.version="), "{envi}");
    let conf = server.ask("conf");
    let port = format!("clientPort={}\n", site.clients.port());
    let dir = format!("\ndataDir={}/data/gamekeeper\n", site.dir());
    for line in [&port, &dir, "\ndataLogSize="] {
        assert!(conf.contains(line), "{conf}");
    }
    assert!(!conf.contains("\ndataDirSize=0\n"), "{conf}");
    assert!(server.ask("cons").starts_with(" /127.0.0.1:"));
    assert!(server.ask("dump").contains("ephemeral nodes dump:\n"));
    let wchs = "0 connections watching 0 paths\nTotal watches:0\n";
    assert_eq!(server.ask("wchs"), wchs);
    assert_eq!(server.ask("none"), "");
}

#[test]
fn the_version_names_the_commit_and_has_the_form_that_collectors_parse() {
    let number = env!("CARGO_PKG_VERSION");
    let commit = gamekeeper_version::commit!();
    let printed = format!("gamekeeper {number} (commit {commit})\n");
    assert_eq!(run(&["--version"]), (Some(0), printed));
    let (site, http) = crate::operator::admin_site("");
    let srvr = site.start().ask("srvr");
    let first = srvr.lines().next().expect("has lines");
    let (version, date) = first.split_once(", built on ").expect(first);
    assert!(version.ends_with(&format!("-{number}-{commit}")), "{first}");
    assert_eq!(date.replace(char::is_numeric, "0"), "0000-00-00 00:00 UTC");
    let _server = site.start();
    let info = format!("gamekeeper_build_info{{version=\"{number}\",commit=\"{commit}\"}}");
    assert_eq!(crate::operator::series(http)[&info], 1.0);
}

#[test]
fn command_outside_the_whitelist_is_rejected() {
    let site = Site::new("4lw.commands.whitelist=isro");
    let response = "ruok is not executed because it is not in the whitelist.\n";
    let server = site.start();
    assert_eq!(server.ask("ruok"), response);
    assert!(server.ask("srvr").contains("Mode: standalone"));
}

#[test]
fn server_stops_cleanly_on_a_signal_and_restarts_after_a_kill() {
    let site = Site::new("");
    for (signal, code) in [("-TERM", Some(0)), ("-INT", Some(0)), ("-KILL", None)] {
        assert_eq!(site.start().signal(signal), code);
    }
    site.start();
}

#[test]
fn systemd_does_not_wait_for_the_other_servers() {
    let [alone, first] = [Site::new(""), ensemble().swap_remove(0).0];
    for site in [alone, first] {
        let path = format!("{}/notify", site.dir());
        let systemd = UnixDatagram::bind(&path).expect("a new socket");
        let cfg = site.cfg();
        let _server = site.run(gamekeeper(&[&cfg]).env("NOTIFY_SOCKET", path));
        let mut message = [0; 100];
        let length = systemd.recv(&mut message).expect("a message");
        assert_eq!(message[..length].trim_ascii_end(), b"READY=1");
    }
}

#[test]
fn a_failed_start_prints_one_line_and_exits_with_2() {
    let servers = "server.1=127.0.0.1:1:2\nserver.2=127.0.0.1:3:4\nserver.3=127.0.0.1:5:6";
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    for (lines, expected) in [
        (servers, "data/myid: No such file"),
        ("sslQuorom=true", "did you mean sslQuorum?"),
        ("dataDir=/proc/nothing", "/proc/nothing"),
        ("datadir.autocreate=false", "mount its disk"),
        (&format!("clientPort={port}"), "cannot listen on 127.0.0.1:"),
        (
            &format!("admin.enableServer=true\nadmin.serverPort={port}"),
            "choose another port",
        ),
    ] {
        let output = Site::new(lines).fail();
        let text = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(2), "{text}");
        let errors = text.lines().filter(|line| line.starts_with("gamekeeper: "));
        assert_eq!(errors.count(), 1, "{text}");
        assert!(text.contains(expected), "{text}");
    }
    let output = gamekeeper(&["/nothing/zoo.cfg"]).output().expect("runs");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn a_configuration_can_be_checked_without_a_start() {
    for (lines, code, expected) in [
        (
            "multiAddress.enabled=true\npreAllocSize=1",
            0,
            "multiAddress.enabled is not supported",
        ),
        (
            "commitLogCount=1",
            0,
            "not needed by Gamekeeper: commitLogCount",
        ),
        ("tickTim=1\nssl.crl=true", 2, "did you mean tickTime?"),
    ] {
        let site = Site::new(lines);
        let cfg = site.cfg();
        let output = gamekeeper(&["check", &cfg]).output().expect("runs");
        let text = String::from_utf8(output.stdout).expect("text");
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(expected), "{text}");
        assert_eq!(text.contains("the configuration is valid"), code == 0);
        assert!(!fs::exists(format!("{}/data", site.dir())).expect("looks"));
    }
}

#[test]
fn unimported_apache_zookeeper_data_is_rejected() {
    let site = Site::new("");
    fs::create_dir_all(format!("{}/data/version-2", site.dir())).expect("makes");
    let text = String::from_utf8(site.fail().stderr).expect("text");
    assert!(
        text.contains("version-2 contains Apache ZooKeeper data") && text.contains("rejoins"),
        "{text}"
    );
}

#[test]
fn closed_log_pipe_does_not_stop_the_server() {
    let site = Site::new("");
    let mut server = site.start();
    drop(server.process.stderr.take());
    for _ in 0..20 {
        // The server rejects each unknown command and tries to log that.
        assert_eq!(server.ask("none"), "");
    }
    assert_eq!(server.ask("ruok"), "imok");
}

#[test]
fn removing_data_log_dir_from_the_configuration_fails_the_start() {
    let site = Site::new("");
    let cfg = site.cfg();
    let without = fs::read_to_string(&cfg).expect("written above");
    let dir = site.dir();
    fs::write(&cfg, format!("{without}dataLogDir={dir}/log\n")).expect("writes");
    assert_eq!(site.start().signal("-TERM"), Some(0));
    fs::write(&cfg, without).expect("writes");
    let text = String::from_utf8(site.fail().stderr).expect("text");
    assert!(text.contains("/log/gamekeeper: set dataLogDir"), "{text}");
}

#[test]
fn a_busy_default_admin_port_is_only_a_warning() {
    // If this fails, another process keeps the port busy.
    let _taken = TcpListener::bind("127.0.0.1:8080");
    let site = Site::new("admin.enableServer=true");
    let mut server = site.start();
    server.logs("running without the admin server");
    assert_eq!(server.signal("-TERM"), Some(0));
}

#[test]
fn wildcards_accept_only_ipv4_if_the_jvm_flag_prefers_it() {
    let admin = free_addr().port();
    let site = Site::new(&format!(
        "clientPortAddress=0.0.0.0\nadmin.serverAddress=0.0.0.0\nadmin.serverPort={admin}"
    ));
    let mut command = gamekeeper(&[&site.cfg()]);
    let server = site.run(command.env("JVMFLAGS", "-Djava.net.preferIPv4Stack=true"));
    server.wait();
    for port in [site.clients.port(), admin] {
        assert!(TcpStream::connect(("127.0.0.1", port)).is_ok());
        assert!(TcpStream::connect(("::1", port)).is_err());
    }
}
