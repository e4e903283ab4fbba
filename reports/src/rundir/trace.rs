//! `trace.log`: the events of the simulated world, one per line, in fixed columns: virtual time in
//! milliseconds, host, kind, details.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TraceEvent {
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// `s1` for server 1, `c1` for a client, `conductor` for the simulator itself.
    pub host: String,
    pub kind: TraceKind,
    pub detail: TraceDetail,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TraceDetail {
    /// The meaning of the numbers depends on the [`TraceKind`].
    Numbers([u64; 3]),
    Text(String),
    /// A change of the link to the host with this number. Server N is host N.
    Link {
        to: u16,
        change: String,
    },
}

impl TraceEvent {
    /// Returns the server id if the host is a server.
    pub fn server(&self) -> Option<u16> {
        self.host.strip_prefix('s')?.parse().ok()
    }

    /// Returns the number of the client machine if the host is a client.
    pub fn client(&self) -> Option<u32> {
        self.host.strip_prefix('c')?.parse().ok()
    }
}

/// The kind of a trace event. An event has three numbers or a text as its detail. Each variant
/// lists the meaning of its numbers in order; unused numbers are 0. A side is 0 for the end of a
/// connection that dialled, and 1 for the end that accepted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum TraceKind {
    /// A process started. Number of the process on this host, from 1.
    Start,
    /// The process exited. Number of the process.
    Exit,
    /// The simulator killed the process. Number of the process.
    #[strum(to_string = "kill", serialize = "crash")]
    Kill,
    /// The machine lost power. Number of the process.
    #[strum(serialize = "power-cut")]
    PowerLoss,
    Pause,
    Resume,
    /// A connection was requested. Host, port.
    Dial,
    /// A connection was established. Recorded on the dialling host. Host, port, time of the reply.
    Connect,
    /// A connection request was refused (`ECONNREFUSED`). Host, port, time of the reply.
    Refuse,
    /// A connection request was lost. Host, port, number of the attempt.
    Lost,
    /// Data was sent. Connection, bytes, time of arrival.
    Send,
    /// Data was read. Connection, side, bytes.
    Receive,
    /// One side learns that its connection is broken. Connection, side, time.
    Reset,
    /// One side closed its connection. Connection, side.
    Close,
    /// A network fault began or ended.
    Network,
    /// A disk operation was submitted. Token, sequence number of the operation on this disk, time
    /// of completion.
    Submit,
    /// A disk operation completed. Token, sequence number of the operation on this disk, 0 or the
    /// error.
    Disk,
    /// A disk fault began.
    DiskFault,
    Clock,
    /// An event that an invariant, the nemesis or a client has logged, as opposed to an event of
    /// the simulated hosts, network or disks.
    Note,
    /// The description of an injected fault.
    Fault,
    /// A fault ended, or a setting changed that is not a fault in itself.
    Adjust,
    /// A disk was rolled back to an earlier state.
    Rollback,
    /// Unsynced changes were lost.
    Loss,
    /// A line that an executable printed.
    Output,
    /// Why a process ends, if no fault kills it. A `Kill` at the same time only cleans up.
    Stop,
    /// A UDP datagram was sent to another machine. The text has its number in the run, the name of
    /// the receiving host, the port, and the bytes.
    Datagram,
    /// A copy of a datagram reached a socket. The text is the datagram's number.
    Delivery,
    /// The nemesis has injected a fault, whose effects are the preceding lines with the same time.
    /// The text is an [`Injection`].
    Injection,
    /// The plan begins or ceases to wait for this server.
    Wait,
}

/// What only the nemesis knows about a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Injection {
    /// The kind, as in a scenario file.
    pub kind: String,
    /// The planned duration, or 0.
    pub for_ms: u64,
    /// The trigger or the crash point, as a phrase. It is empty for a fault that begins at a time.
    pub cause: String,
}

impl Injection {
    /// Reads the text of a trace event. Returns `None` for an event of another kind.
    pub fn of(event: &TraceEvent) -> Option<Injection> {
        let (TraceKind::Injection, TraceDetail::Text(text)) = (event.kind, &event.detail) else {
            return None;
        };
        let mut words = text.splitn(3, ' ');
        Some(Injection {
            kind: words.next()?.into(),
            for_ms: words.next()?.parse().ok()?,
            cause: words.next().unwrap_or_default().into(),
        })
    }
}

impl fmt::Display for Injection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.kind, self.for_ms, self.cause)
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.time / 1_000_000;
        let ns = self.time % 1_000_000;
        write!(f, "{ms:>9}.{ns:06}  {:<10}  {:<10}  ", self.host, self.kind)?;
        match &self.detail {
            TraceDetail::Numbers([a, b, c]) => write!(f, "{a} {b} {c}"),
            TraceDetail::Link { to, change } => write!(f, "{to} {change}"),
            // An event must fit on one line.
            TraceDetail::Text(text) => write!(f, "{}", text.replace(char::is_control, " ")),
        }
    }
}

impl FromStr for TraceEvent {
    type Err = String;

    fn from_str(line: &str) -> Result<TraceEvent, String> {
        let mut rest = line;
        let mut word = || {
            let (word, after) = rest.trim_start().split_once(' ')?;
            rest = after;
            Some(word)
        };
        let (Some(time), Some(host), Some(kind)) = (word(), word(), word()) else {
            return Err("expected time, host, kind and details".into());
        };
        let numbers: Option<Vec<u64>> = rest.split_whitespace().map(|n| n.parse().ok()).collect();
        let numbers = numbers.and_then(|numbers| numbers.try_into().ok());
        let time = millionths(time).ok_or_else(|| format!("invalid time: {time:?}"))?;
        let kind =
            TraceKind::from_str(kind).map_err(|_| format!("unknown kind of event: {kind:?}"))?;
        let detail = if let Some(numbers) = numbers {
            TraceDetail::Numbers(numbers)
        } else if kind == TraceKind::Network
            && let Some((to, change)) = rest.trim_start().split_once(' ')
            && let Ok(to) = to.parse()
        {
            let change = change.into();
            TraceDetail::Link { to, change }
        } else {
            TraceDetail::Text(rest.trim_start().into())
        };
        Ok(TraceEvent {
            time,
            host: host.into(),
            kind,
            detail,
        })
    }
}

/// Parses a decimal such as `12.000345` into millionths: nanoseconds if the text is in
/// milliseconds, and microseconds if it is in seconds.
fn millionths(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.')?;
    let digits = part.len() == 6 && part.bytes().all(|byte| byte.is_ascii_digit());
    let part: u64 = digits.then(|| part.parse().ok())??;
    whole
        .parse::<u64>()
        .ok()?
        .checked_mul(1_000_000)?
        .checked_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_fixed_columns_and_round_trips() {
        let event = |detail| TraceEvent {
            time: 12_000_345,
            host: "s2".into(),
            kind: TraceKind::DiskFault,
            detail,
        };
        for (detail, line) in [
            (
                TraceDetail::Numbers([3, 0, 7]),
                "       12.000345  s2          disk-fault  3 0 7",
            ),
            (
                TraceDetail::Text("SyncError on log.*".into()),
                "       12.000345  s2          disk-fault  SyncError on log.*",
            ),
        ] {
            assert_eq!(event(detail.clone()).to_string(), line);
            assert_eq!(line.parse(), Ok(event(detail)));
        }
        let to = 3;
        let change = "delay 5 ns".into();
        let link = TraceEvent {
            kind: TraceKind::Network,
            ..event(TraceDetail::Link { to, change })
        };
        assert_eq!(link.to_string().parse(), Ok(link));
        let logged = event(TraceDetail::Text("first\nsecond".into()));
        assert!(logged.to_string().ends_with("first second"));
        for line in [
            "",
            "1.000000 s1",
            "1.5 s1 kill 1 0 0",
            "1.000000 s1 fly 1 0 0",
        ] {
            assert!(line.parse::<TraceEvent>().is_err(), "{line}");
        }
    }
}
