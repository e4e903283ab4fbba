//! The four-letter commands. A client that sends one instead of a frame gets a text response, and
//! its connection is closed.
//!
//! The responses match ZooKeeper's (`org.apache.zookeeper.server.command`), so that tools can parse
//! them.

use crate::environment::ENVIRONMENT;
use crate::listing::{self, Format, Listing, Part};
use crate::metrics;
use crate::server_stats::{
    NOT_SERVING, TRACE_MASK, dir_sizes, full_version, mean_ms, ms, node_count, op_name,
    outstanding, pending_changes, proposal_bytes, server_state, unix_ms,
};
use gamekeeper_config::{FOUR_LETTER_COMMANDS, MEMBERSHIP, ZooCfg};
use gamekeeper_core::base::{Input, Mono, Now, SessionId, Zxid};
use gamekeeper_core::server::Server;
use gamekeeper_core::service::clients::conn::Conn;
use gamekeeper_core::service::watch::WatchCounts;
use httpdate::fmt_http_date;
use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

/// The prefix of the lines at the end of `srvr` that report a membership problem or an incomplete
/// membership change.
pub const PROBLEM: &str = "Warning: ";

/// Returns the response and an optional input for the state machine, or `None` for an unknown
/// command.
pub fn respond(
    word: [u8; 4],
    cfg: &ZooCfg,
    server: &Server,
    now: Now,
) -> Option<(Listing, Option<Input>)> {
    let mut known = FOUR_LETTER_COMMANDS.into_iter();
    let word = known.find(|known| known.as_bytes() == word)?;
    if !cfg.four_letter_commands.contains(word) {
        let rejection = "is not executed because it is not in the whitelist.";
        let text = format!("{word} {rejection}\n");
        return Some((Listing::new(vec![text.into()]), None));
    }
    let read_only = server.clients().is_read_only();
    // Rollouts wait for `srvr` or `stat`. The other commands must show why a server has no mode.
    let serves = match word {
        "srvr" | "stat" => server.mode().is_some(),
        _ => server.is_serving(),
    };
    if serves && let Some(parts) = list(word, server) {
        return Some((Listing::new(parts), None));
    }
    let mut out = String::new();
    let mut input = None;
    let written = match word {
        "ruok" => write!(out, "imok"),
        "envi" => write!(out, "{}", *ENVIRONMENT),
        "isro" if read_only => write!(out, "ro"),
        "isro" => write!(out, "{}", if serves { "rw" } else { "null" }),
        "gtmk" => write!(out, "{TRACE_MASK}"),
        "stmk" => writeln!(out, "{word} is not supported by this server."),
        _ if !serves => writeln!(out, "{NOT_SERVING}"),
        "conf" => conf(&mut out, cfg, server),
        "srvr" => write!(out, "{}{}", version(server), totals(server)),
        "mntr" => mntr(&mut out, server, now),
        "hash" => {
            let digests = server.statistics().digests.iter();
            let line = |(zxid, digest): &(Zxid, _)| format!("{:x}: {digest}\n", zxid.0);
            write!(out, "{}", digests.map(line).collect::<String>())
        }
        "dirs" => {
            let [data, log] = dir_sizes(cfg);
            writeln!(out, "datadir_size: {data}\nlogdir_size: {log}")
        }
        "srst" => {
            input = Some(Input::ResetServerStats);
            writeln!(out, "Server stats reset.")
        }
        "crst" => {
            input = Some(Input::ResetConnectionStats);
            writeln!(out, "Connection stats reset.")
        }
        _ => unreachable!("every known command is handled above"),
    };
    written.expect("writing to a string succeeds");
    if word == "srvr" {
        let problems = server.problems(now);
        let problems = problems.iter().map(ToString::to_string);
        let mismatch = server.service().digest_check().mismatch();
        let warnings = problems
            .chain(mismatch.iter().map(ToString::to_string))
            .chain(pending_changes(server));
        out.extend(warnings.map(|warning| format!("{PROBLEM}{warning}\n")));
    }
    Some((Listing::new(vec![out.into()]), input))
}

/// Returns the response to a command that lists or counts connections, sessions or watches, or
/// `None` for any other command.
fn list(word: &str, server: &Server) -> Option<Vec<Part>> {
    let connections =
        |brief| listing::connections("", move |conn, _| text(|out| connection(out, conn, brief)));
    Some(match word {
        "stat" => vec![
            format!("{}Clients:\n", version(server)).into(),
            connections(true),
            format!("\n{}", totals(server)).into(),
        ],
        "cons" => vec![connections(false), "\n".into()],
        "dump" => dump(server),
        "wchs" => {
            let WatchCounts {
                connections,
                paths,
                watches,
            } = server.clients().watches().data_counts();
            vec![
                format!(
                    "{connections} connections watching {paths} paths\nTotal watches:{watches}\n"
                )
                .into(),
            ]
        }
        "wchc" => vec![listing::watches_by_session(Format::Lines("")), "\n".into()],
        "wchp" => vec![listing::watches_by_path(Format::Lines("")), "\n".into()],
        _ => return None,
    })
}

type Written = std::fmt::Result;

fn text(write: impl FnOnce(&mut String) -> Written) -> String {
    let mut out = String::new();
    write(&mut out).expect("writing to a string succeeds");
    out
}

/// Writes the settings and, unless the server is standalone or read-only, the membership with its
/// version.
fn conf(out: &mut String, cfg: &ZooCfg, server: &Server) -> Written {
    let conf = cfg.with_current_members(server).conf(dir_sizes(cfg));
    match conf.split_once(MEMBERSHIP) {
        None => write!(out, "{conf}"),
        Some((settings, _)) if server.clients().is_read_only() => write!(out, "{settings}"),
        Some(_) => {
            let configuration = server.database().configuration();
            let version = configuration.map_or(Zxid::ZERO, |current| current.version);
            write!(out, "{conf}\nversion={:x}", version.0)
        }
    }
}

/// The lines of `srvr` and `stat` before the list of clients.
fn version(server: &Server) -> String {
    let mut lines = format!("Zookeeper version: {}\n", full_version());
    if server.clients().is_read_only() {
        lines += "READ-ONLY mode; serving only read-only clients\n";
    }
    lines
}

/// The lines of `srvr` and `stat` after the list of clients.
fn totals(server: &Server) -> String {
    text(|out| write_totals(out, server))
}

fn write_totals(out: &mut String, server: &Server) -> Written {
    let traffic = &server.clients().traffic().all;
    let latency = &traffic.latency;
    let min = ms(latency.min_ns);
    let mean = mean_ms(latency);
    let max = ms(latency.max_ns);
    writeln!(out, "Latency min/avg/max: {min}/{mean:?}/{max}")?;
    writeln!(out, "Received: {}", traffic.received)?;
    writeln!(out, "Sent: {}", traffic.sent)?;
    writeln!(out, "Connections: {}", server.clients().conns().len())?;
    writeln!(out, "Outstanding: {}", outstanding(server))?;
    writeln!(out, "Zxid: {}", server.database().last_zxid())?;
    writeln!(out, "Mode: {}", server_state(server))?;
    writeln!(out, "Node count: {}", node_count(server))?;
    if let Some([last, min, max]) = proposal_bytes(server) {
        writeln!(out, "Proposal sizes last/min/max: {last}/{min}/{max}")?;
    }
    Ok(())
}

fn connection(out: &mut String, conn: &Conn, brief: bool) -> Written {
    let all = &conn.traffic.all;
    // ZooKeeper prints the connection's NIO interest set: 1 while it is being read, 0 while it is
    // paused.
    let interest = i32::from(!conn.is_paused());
    write!(
        out,
        " /{}[{interest}](queued={}",
        conn.addr,
        conn.queue.len()
    )?;
    write!(out, ",recved={},sent={}", all.received, all.sent)?;
    if !brief && conn.session_id() != SessionId::NONE {
        let session = conn.session_id();
        let timeout = conn.timeout_ms().unwrap_or(0);
        let opened = conn.traffic.opened_ms;
        let last = conn.traffic.last;
        let op = last.map_or("SESS", |last| op_name(last.op));
        write!(out, ",sid={session},lop={op},est={opened},to={timeout}")?;
        if let Some(last) = last {
            if last.xid >= 0 {
                write!(out, ",lcxid={:#x}", last.xid)?;
            }
            let at = ms(last.at.0);
            let latency = ms(last.latency_ns);
            write!(out, ",lzxid={},lresp={at},llat={latency}", last.zxid)?;
        }
        let latency = &all.latency;
        let min = ms(latency.min_ns);
        let max = ms(latency.max_ns);
        let mean = mean_ms(latency) as u64;
        write!(out, ",minlat={min},avglat={mean},maxlat={max}")?;
    }
    writeln!(out, ")")
}

fn mntr(out: &mut String, server: &Server, now: Now) -> Written {
    for (key, value) in metrics::rows(server, now) {
        match value.as_str() {
            Some(text) => writeln!(out, "zk_{key}\t{text}")?,
            None => writeln!(out, "zk_{key}\t{value}")?,
        }
    }
    Ok(())
}

/// The last moment of the year 9999.
const MS_MAX: u64 = 253_402_300_799_999;

/// Formats a monotonic time as a UTC date, in Java's format.
pub fn date(at: Mono, now: Now) -> String {
    let since_1970 = u64::try_from(unix_ms(at, now)).unwrap_or(0);
    let at = fmt_http_date(UNIX_EPOCH + Duration::from_millis(since_1970.min(MS_MAX)));
    // "Sun, 06 Nov 1994 08:49:37 GMT"
    let weekday = &at[..3];
    let day = &at[5..7];
    let month = &at[8..11];
    let year = &at[12..16];
    let time = &at[17..25];
    format!("{weekday} {month} {day} {time} UTC {year}")
}

fn dump(server: &Server) -> Vec<Part> {
    let (heading, sessions) = match server.proposer() {
        Some(proposer) => {
            let sets = proposer.sessions().bucket_count();
            let count = proposer.sessions().len();
            (
                format!("Session Sets ({sets})/({count})"),
                listing::expiries(Format::Lines(":")),
            )
        }
        None => {
            let count = server.database().sessions().len();
            (format!("Global Sessions({count})"), listing::sessions())
        }
    };
    let owners = server.database().tree().owners().len();
    let conns = server.clients().conns().len();
    vec![
        format!("SessionTracker dump:\n{heading}:\n").into(),
        sessions,
        format!("ephemeral nodes dump:\nSessions with Ephemerals ({owners}):\n").into(),
        listing::ephemerals(Format::Lines(":")),
        // ZooKeeper groups connections into sets by expiry time. Here every connection has its own
        // deadline, so each set has one connection.
        format!("Connections dump:\nConnections Sets ({conns})/({conns}):\n").into(),
        listing::connections("", |conn, now| {
            let last_request = conn.traffic.last.map_or(now.mono, |last| last.at);
            let at = date(
                last_request.plus_ms(u64::from(conn.timeout_ms().unwrap_or(0))),
                now,
            );
            format!(
                "1 expire at {at}:\n\tip: /{} sessionId: {}\n",
                conn.addr,
                conn.session_id()
            )
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_formatted_as_in_java() {
        let now = Now {
            mono: Mono(5_000_000_000),
            wall_ms: 784_111_777_000,
        };
        let later = date(Mono(65_000_000_000), now);
        assert_eq!(later, "Sun Nov 06 08:50:37 UTC 1994");
        let wrong_clock = Now {
            wall_ms: i64::MIN / 2,
            ..now
        };
        assert_eq!(date(now.mono, wrong_clock), "Thu Jan 01 00:00:00 UTC 1970");
    }
}
