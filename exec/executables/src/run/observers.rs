//! The observers that print the system calls and the messages of a replay, or list its stalls.

use gamekeeper_linux::kernel::Machine;
use gamekeeper_linux::kernel::hooks::{Direction, Message, Observer};
use gamekeeper_reports::cli::print;
use gamekeeper_reports::timeline::seconds;
use gamekeeper_world::StallPlace;
use std::io::Write;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::mpsc::Sender;

/// Selects the processes whose calls are printed: `s1` for all on a machine, `s1:1002` for one, or
/// `*` for those of every machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyscallFilter {
    pub host: Option<String>,
    pub process: Option<i32>,
}

impl SyscallFilter {
    pub fn has_host(&self, name: &str) -> bool {
        self.host.as_ref().is_none_or(|host| host == name)
    }
}

impl FromStr for SyscallFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<SyscallFilter, String> {
        let (host, process) = text
            .split_once(':')
            .map_or((text, None), |(host, id)| (host, Some(id)));
        let process = process.map(str::parse).transpose();
        let process = process
            .map_err(|_| format!("`{text}` is not a host or HOST:PID, such as s1 or s1:1002"))?;
        Ok(SyscallFilter {
            host: (host != "*").then(|| host.into()),
            process,
        })
    }
}

impl Observer for SyscallFilter {
    fn traces(&self, machine: &Machine, process: i32) -> bool {
        self.has_host(&machine.name) && self.process.is_none_or(|id| id == process)
    }

    fn observe_call(&self, machine: &Machine, process: i32, thread: i32, text: &str) {
        let time = seconds(machine.true_ns());
        let host = machine.label();
        // The reader of a pipe, such as `head`, may close it early.
        let _ = writeln!(
            std::io::stdout(),
            "{time:>10} {host} {process}/{thread} {text}"
        );
    }
}

/// Prints the messages of the machine with this name.
pub struct MessagePrinter(pub String);

impl Observer for MessagePrinter {
    fn observe_message(&self, machine: &Machine, message: &Message<'_>) {
        if machine.name != self.0 {
            return;
        }
        let machine_at = |ip| match ip {
            IpAddr::V4(ip) => machine.neighbour(ip),
            IpAddr::V6(_) => None,
        };
        let [from, to] = [message.from, message.to].map(|address| match machine_at(address.ip()) {
            Some(machine) => format!("{}:{}", machine.label(), address.port()),
            None => address.to_string(),
        });
        let verb = match message.direction {
            Direction::Sent => "sends",
            Direction::Received => "receives",
        };
        let time = seconds(machine.true_ns());
        let text = message.data.escape_ascii();
        let _ = print(&format!("{time:>10} {verb:<8} {from} > {to} \"{text}\"\n"));
    }
}

/// Sends the place of each stall.
pub struct StallLog(pub Sender<StallPlace>);

impl Observer for StallLog {
    fn observe_stall(&self, place: &StallPlace) {
        self.0
            .send(place.clone())
            .expect("the receiver outlives the run");
    }
}
