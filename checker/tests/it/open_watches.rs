//! Open worlds: which wrong notifications are found although there are unrecorded clients.

use crate::op;
use crate::recorded_client;
use gamekeeper_checker::Property;
use gamekeeper_checker::history::{Body, EventType, Reply, SessionEvent, Stat, Value};
use recorded_client::{RecordedClient, stat};

fn watching(talk: RecordedClient, zxid: i64, stat: Stat) -> RecordedClient {
    let op = op::get_watching("/p/a");
    let data = Some(Value::from("x"));
    talk.ask(op, zxid, Ok(Reply::Data { data, stat }))
}

/// Appends a notification for `/p/a`.
fn reported(mut talk: RecordedClient, zxid: i64, event: EventType) -> RecordedClient {
    let time = 10 * talk.0.records.len() as u64;
    let path = "/p/a".into();
    talk.0.push(1, time, Body::Notify { zxid, event, path });
    talk
}

#[test]
fn p11_p12_notifications_need_a_registration_of_their_kind() {
    let changed = EventType::NodeDataChanged;
    let watch = || watching(RecordedClient::new(), 20, stat(12, 2));
    reported(reported(watch(), 22, changed), 23, changed).breaks(Property::WatchOneShot);
    reported(RecordedClient::new(), 22, changed).breaks(Property::WatchNotSpurious);
    reported(watch(), 22, EventType::NodeCreated).breaks(Property::WatchNotSpurious);
    reported(watch(), 22, EventType::NodeChildrenChanged).breaks(Property::WatchNotSpurious);
    reported(watch(), 22, EventType::NodeDeleted).valid();
    let missing = || RecordedClient::new().gone(20);
    reported(missing(), 22, EventType::NodeCreated).breaks(Property::WatchNotSpurious);
}

#[test]
fn p12_watches_may_predate_the_recording() {
    let mut talk = RecordedClient::new();
    talk.0.records.clear();
    reported(talk, 22, EventType::NodeDataChanged).valid();
}

#[test]
fn p12_set_watches_reports_only_the_requested_watches() {
    let again = |asked: &str, between: Option<EventType>| {
        let mut talk = RecordedClient::new();
        let sent = SessionEvent::SetWatches {
            relative_zxid: 20,
            data: vec![asked.into()],
            exist: Vec::new(),
            child: Vec::new(),
            persistent: Vec::new(),
        };
        talk.0.push(1, 2, Body::Session(sent));
        let mut talk = match between {
            Some(event) => reported(talk, -1, event),
            None => talk,
        };
        let done = SessionEvent::SetWatchesDone { zxid: 30 };
        talk.0.push(1, 25, Body::Session(done));
        talk
    };
    let changed = EventType::NodeDataChanged;
    again("/p/a", Some(changed)).valid();
    again("/p/a", Some(EventType::NodeCreated)).breaks(Property::WatchNotSpurious);
    again("/p/b", Some(changed)).breaks(Property::WatchNotSpurious);
}
