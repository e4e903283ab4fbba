//! Builds the history of the only recorded client, one request per line.

use crate::handwritten::verify;
use crate::op;
use gamekeeper_checker::history::{
    Body, ErrorCode, Header, History, Op, Reply, SessionEvent, Stat, Value, World,
};
use gamekeeper_checker::{Options, Property, Verdict, check};

/// A client that sends requests sequentially.
pub struct RecordedClient(pub History);

impl RecordedClient {
    pub fn new() -> RecordedClient {
        let mut history = History::new(Header {
            world: World::Open,
            ..Header::default()
        });
        history.push(1, 1, session(9));
        RecordedClient(history)
    }

    pub fn ask(mut self, op: Op, zxid: i64, result: Result<Reply, ErrorCode>) -> RecordedClient {
        let xid = self.0.records.len() as i32;
        let time = 10 * xid as u64;
        let session = 9;
        let records = [
            (time, Body::Invoke { session, xid, op }),
            (time + 5, Body::Return { xid, zxid, result }),
        ];
        for (time, body) in records {
            self.0.push(1, time, body);
        }
        self
    }

    pub fn get(self, zxid: i64, data: &str, stat: Stat) -> RecordedClient {
        let op = op::get("/p/a");
        let data = Some(Value::from(data));
        self.ask(op, zxid, Ok(Reply::Data { data, stat }))
    }

    pub fn gone(self, zxid: i64) -> RecordedClient {
        let op = op::exists("/p/a");
        self.ask(op, zxid, Err(ErrorCode::NO_NODE))
    }

    pub fn set(self, version: i32, data: &str, zxid: i64, stat: Stat) -> RecordedClient {
        let op = op::set("/p/a", data, version);
        self.ask(op, zxid, Ok(Reply::Stat(stat)))
    }

    pub fn create(self, path: &str, zxid: i64) -> RecordedClient {
        let op = op::create(path, "x");
        self.ask(op, zxid, Ok(Reply::Path(path.into())))
    }

    pub fn names(self, zxid: i64, names: &[&str]) -> RecordedClient {
        let op = op::children("/p");
        let names = names.iter().map(|&name| name.into()).collect();
        self.ask(op, zxid, Ok(Reply::Names(names)))
    }

    pub fn valid(self) -> RecordedClient {
        match verify(&self.0) {
            Verdict::Valid(_) => self,
            other => panic!("{other}"),
        }
    }

    pub fn violates(self, property: Property) {
        match check(&self.0, &Options::default()) {
            Verdict::Invalid(violation) => assert_eq!(violation.property, property, "{violation}"),
            other => panic!("{other}"),
        }
    }
}

pub fn session(id: i64) -> Body {
    Body::Session(SessionEvent::Connected {
        session: id,
        timeout_ms: 4000,
        reattached: false,
        address: Some("10.0.0.1".into()),
    })
}

/// Returns the Stat of `/p/a`: created at zxid 10, last set at `mzxid` with this `version`, and
/// holding one byte of data.
pub fn stat(mzxid: i64, version: i32) -> Stat {
    Stat {
        czxid: 10,
        mzxid,
        pzxid: 10,
        version,
        mtime: mzxid,
        data_length: 1,
        ..Stat::default()
    }
}

/// Returns a client that has read `/p/a` at zxid 20.
pub fn seen() -> RecordedClient {
    RecordedClient::new().get(20, "x", stat(12, 2))
}
