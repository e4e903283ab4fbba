//! Replays the results of Linux that `exec/ci/tcp/compare.py --record` has written, and tests the
//! timeouts that those sequences do not reach. The calls are those of `exec/ci/tcp/peer.py`.

use super::*;
use gamekeeper_io::simulated::Key;
use gamekeeper_io::time::NS_PER_MS;

/// Timers race on Linux, so a sequence agrees if one of this many timings reproduces it.
const TIMINGS: u64 = 20;
const STEP_NS: u64 = 5 * NS_PER_S;
const CLIENT: usize = 0;
const SERVER: usize = 1;
const NAMES: [&str; 2] = ["c", "s"];
const SETTINGS: Settings = Settings {
    send_buffer_bytes: 128 << 10,
    receive_buffer_bytes: 32 << 10,
    keepalive: None,
    user_timeout_ns: None,
};
static FLOOD: [u8; 128 << 10] = [0; _];

struct End {
    endpoint: Endpoint,
    is_deaf: bool,
    is_dead: bool,
    is_accepted: bool,
    sent: usize,
    received: usize,
    events: String,
}

/// Two connected endpoints on a wire without latency.
struct Pair {
    ends: [End; 2],
    now_ns: u64,
}

impl Pair {
    fn new(timing: Key) -> Pair {
        let resends = |end| Resends::Periodic {
            interval_ns: 200 * NS_PER_MS + timing.and(end).upto(300 * NS_PER_MS),
        };
        let mut client = Endpoint::open(None, SETTINGS, resends(0), 0);
        let server = Endpoint::open(client.take_segment().as_ref(), SETTINGS, resends(1), 0);
        let ends = [client, server].map(|endpoint| End {
            endpoint,
            is_deaf: false,
            is_dead: false,
            is_accepted: true,
            sent: 0,
            received: 0,
            events: "none".into(),
        });
        let mut pair = Pair { ends, now_ns: 0 };
        pair.exchange();
        pair
    }

    fn exchange(&mut self) {
        while self.ends.iter().any(|it| !it.endpoint.outbox.is_empty()) {
            for from in [CLIENT, SERVER] {
                while let Some(segment) = self.ends[from].endpoint.take_segment() {
                    let to = &mut self.ends[1 - from];
                    if !to.is_deaf {
                        to.endpoint.on_segment(&segment, self.now_ns);
                    }
                }
            }
        }
    }

    fn run_until(&mut self, until_ns: u64) {
        self.exchange();
        while self.now_ns < until_ns {
            let timers = self.ends.iter().filter_map(|it| it.endpoint.due_ns());
            self.now_ns = timers.fold(until_ns, u64::min).max(self.now_ns);
            for end in &mut self.ends {
                end.endpoint.on_timer(self.now_ns);
            }
            self.exchange();
        }
    }

    fn call(&mut self, index: usize, name: &str) -> String {
        let mut result = self.ends[index].call(name, self.now_ns);
        if name == "drain" {
            for _ in 0..40 {
                if result != "EAGAIN" && result != "EOF" {
                    break;
                }
                self.run_until(self.now_ns + 100 * NS_PER_MS);
                result = self.ends[index].call(name, self.now_ns);
            }
            let has_all = self.ends[index].received == self.ends[1 - index].sent;
            result += if has_all { "+all" } else { "+part" };
        }
        result
    }

    /// Applies a fault to the machine of the named ends.
    fn inject(&mut self, fault: &str, targets: &str) {
        let is_local = targets.len() != 1;
        for (end, name) in self.ends.iter_mut().zip(NAMES) {
            match (fault, targets.contains(name)) {
                ("cut", _) | ("mute", false) => end.is_deaf = !is_local,
                ("heal", _) => end.is_deaf = false,
                ("power-cut", true) => {
                    end.endpoint.finish();
                    end.is_dead = true;
                }
                ("kill", true) => {
                    end.call("close", self.now_ns);
                    end.is_dead = true;
                }
                ("half-open", true) if !end.endpoint.is_orphan => {
                    end.endpoint.close(true, self.now_ns);
                    end.endpoint.outbox.retain(|_| is_local);
                }
                _ => {}
            }
        }
    }

    /// Performs the action of a recorded step, and returns the step with the model's results.
    fn replay(&mut self, step: &str, until_ns: u64) -> String {
        let mut words = Vec::new();
        let action = step.split([' ', '=']).next().unwrap();
        if action == "unaccepted" {
            self.ends[SERVER].is_accepted = false;
            words.push(action.into());
        } else if let Some((fault, targets)) = action.split_once('@') {
            self.inject(fault, targets);
            words.push(action.into());
        } else if let Some((end, call)) = action.split_once(':') {
            let result = self.call(usize::from(end == NAMES[SERVER]), call);
            words.push(format!("{action}={result}").replace("=ok", ""));
        }
        self.run_until(until_ns);
        for (end, name) in self.ends.iter_mut().zip(NAMES) {
            if !end.is_dead && !end.endpoint.is_orphan && end.is_accepted {
                let events = end.poll();
                if events != end.events {
                    words.push(format!("{name}={events}"));
                    end.events = events;
                }
            }
        }
        words.join(" ")
    }
}

impl End {
    fn call(&mut self, name: &str, now_ns: u64) -> String {
        if self.endpoint.is_orphan || !self.is_accepted && name != "close" {
            return "skipped".into();
        }
        self.try_call(name, now_ns)
            .map_or_else(|errno| format!("{errno:?}"), String::from)
    }

    fn try_call(&mut self, name: &str, now_ns: u64) -> Result<&'static str, Errno> {
        let endpoint = &mut self.endpoint;
        let mut settings = endpoint.settings;
        match name {
            "send" | "flood" | "send_close" => {
                let wanted = if name == "flood" { FLOOD.len() } else { 100 };
                let len = wanted.min(endpoint.begin_write()? as usize);
                endpoint.write(&FLOOD[..len], now_ns);
                self.sent += len;
                if name == "send_close" {
                    endpoint.close(false, now_ns);
                }
            }
            "drain" => {
                while let len @ 1.. = endpoint.peek(64 << 10)?.len() {
                    endpoint.consume(len);
                    self.received += len;
                }
                return Ok("EOF");
            }
            "peek" | "bad_recv" if endpoint.peek(1)?.is_empty() => return Ok("EOF"),
            "peek" => return Ok("data"),
            "bad_recv" => return Err(Errno::EFAULT),
            "error" => endpoint.take_error().map_or(Ok(()), Err)?,
            "shut_read" => endpoint.shut_down(libc::SHUT_RD, now_ns)?,
            "shut_write" => endpoint.shut_down(libc::SHUT_WR, now_ns)?,
            "shut_both" => endpoint.shut_down(libc::SHUT_RDWR, now_ns)?,
            "close" | "abort" => endpoint.close(name == "abort" || !self.is_accepted, now_ns),
            "keepalive" => {
                settings.keepalive = Some(Keepalive {
                    idle_ns: NS_PER_S,
                    interval_ns: NS_PER_S,
                    probes_max: 2,
                });
                endpoint.configure(settings, now_ns);
            }
            "user_timeout" => {
                settings.user_timeout_ns = Some(3 * NS_PER_S);
                endpoint.configure(settings, now_ns);
            }
            _ => panic!("unknown call {name}"),
        }
        Ok("ok")
    }

    fn poll(&self) -> String {
        let all = [
            (EPOLLIN, "IN"),
            (EPOLLRDHUP, "RDHUP"),
            (EPOLLHUP, "HUP"),
            (EPOLLERR, "ERR"),
        ];
        let events = self.endpoint.events();
        let set = all.iter().filter(|(bit, _)| events.contains(&(*bit, true)));
        let names = Vec::from_iter(set.map(|(_, name)| *name));
        if names.is_empty() {
            "none".into()
        } else {
            names.join("|")
        }
    }
}

fn replay(sequence: &str, timing: u64) -> String {
    let timing = Key::new(timing, "timing");
    let mut pair = Pair::new(timing);
    let steps = sequence.split(';').map(|step| {
        let until_ns = pair.now_ns + STEP_NS + timing.and(pair.now_ns).upto(NS_PER_S / 2);
        pair.replay(step, until_ns)
    });
    Vec::from_iter(steps).join(";")
}

#[test]
fn reproduces_the_recorded_results_of_linux() {
    let recorded = include_str!("../../tests/tcp/linux.txt");
    assert_eq!(recorded.lines().count(), 1_600);
    let differs = |linux: &&str| (0..TIMINGS).all(|timing| replay(linux, timing) != *linux);
    let describe = |linux| format!("Linux {linux}\nmodel {}\n", replay(linux, 0));
    let differences = String::from_iter(recorded.lines().filter(differs).map(describe));
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn stream_survives_lost_segments() {
    let key = Key::new(0, "loss");
    let data = Vec::from_iter(0..251).repeat(4_000);
    let mut pair = Pair::new(key);
    let mut rest = &data[..];
    let mut received = Vec::new();
    for step in 0..1_000 {
        let key = key.and(step);
        let [client, server] = &mut pair.ends;
        client.is_deaf = key.and(0).chance(300);
        server.is_deaf = key.and(1).chance(300);
        let len = key.and(2).upto(client.endpoint.begin_write().unwrap()) as usize;
        let part = rest.split_off(..len.min(rest.len())).unwrap();
        client.endpoint.write(part, pair.now_ns);
        let part = server
            .endpoint
            .peek(key.and(3).upto(20_000))
            .unwrap_or_default();
        server.endpoint.consume(part.len());
        received.extend(part);
        pair.run_until(pair.now_ns + 200 * NS_PER_MS);
    }
    assert!(received == data);
    assert!(pair.ends.iter().all(|it| it.endpoint.due_ns().is_none()));
}

#[test]
fn orphans_and_unanswered_senders_end() {
    for (steps, timeout_ns) in [
        ("c:close", TIME_WAIT_NS),
        ("c:close;s:close", TIME_WAIT_NS),
        ("cut@c;c:close", ORPHAN_TIMEOUT_NS),
        ("c:flood;c:close", ORPHAN_STALL_NS),
        ("cut@c;c:send", RESEND_TIMEOUT_NS),
        ("c:flood;cut@c", RESEND_TIMEOUT_NS),
    ] {
        let mut pair = Pair::new(Key::new(0, "timing"));
        for step in steps.split(';') {
            pair.replay(step, 0);
        }
        pair.run_until(timeout_ns - 1);
        assert_ne!(pair.ends[CLIENT].endpoint.state, TcpState::Close, "{steps}");
        pair.run_until(timeout_ns + NS_PER_S);
        assert_eq!(pair.ends[CLIENT].endpoint.state, TcpState::Close, "{steps}");
    }
}

/// Partitions a pair whose client backs off, and lets the client write.
fn write_into_partition(user_timeout_ns: Option<u64>) -> Pair {
    let key = Key::new(0, "back-off");
    let mut pair = Pair::new(key);
    pair.inject("cut", "c");
    let client = &mut pair.ends[CLIENT].endpoint;
    client.resends = Resends::Backoff(Backoff::new(0, key));
    client.settings.user_timeout_ns = user_timeout_ns;
    client.write(b"x", 0);
    pair
}

#[test]
fn with_backoff_a_partition_silences_a_connection_for_as_long_as_on_linux() {
    let measured = include_str!("../../../../harness/world/tests/backoff.txt");
    for (partition, silence) in measured
        .lines()
        .filter_map(|line| line.split_once(" uncapped "))
    {
        let [partition_ns, linux_ns] =
            [partition, silence].map(|ms| ms.parse::<u64>().unwrap() * NS_PER_MS);
        let mut pair = write_into_partition(None);
        pair.run_until(partition_ns);
        pair.inject("heal", "c");
        pair.run_until(linux_ns * 11 / 12);
        assert_eq!(pair.ends[SERVER].endpoint.unread_bytes(), 0, "{partition}");
        pair.run_until(linux_ns * 13 / 12);
        assert_eq!(pair.ends[SERVER].endpoint.unread_bytes(), 1, "{partition}");
    }
}

#[test]
fn backoff_does_not_delay_a_user_timeout() {
    let mut pair = write_into_partition(Some(8 * NS_PER_S));
    pair.run_until(8 * NS_PER_S);
    assert_eq!(
        pair.ends[CLIENT].endpoint.take_error(),
        Some(Errno::ETIMEDOUT)
    );
}
