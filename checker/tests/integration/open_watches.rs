//! Tests which wrong notifications the checker still detects in an open history.

use crate::op;
use crate::recorded_client;
use gamekeeper_checker::Property;
use gamekeeper_checker::history::{Body, EventType, Reply, SessionEvent, Stat, Value};
use recorded_client::{RecordedClient, stat};

fn watching(client: RecordedClient, zxid: i64, stat: Stat) -> RecordedClient {
    let op = op::get_watching("/p/a");
    let data = Some(Value::from("x"));
    client.ask(op, zxid, Ok(Reply::Data { data, stat }))
}

/// Appends a notification for `/p/a`.
fn notified(mut client: RecordedClient, zxid: i64, event: EventType) -> RecordedClient {
    let time = 10 * client.0.records.len() as u64;
    let path = "/p/a".into();
    client.0.push(1, time, Body::Notify { zxid, event, path });
    client
}

#[test]
fn p11_p12_notifications_need_a_registration_of_their_kind() {
    let changed = EventType::NodeDataChanged;
    let watch = || watching(RecordedClient::new(), 20, stat(12, 2));
    notified(notified(watch(), 22, changed), 23, changed).violates(Property::WatchOneShot);
    notified(RecordedClient::new(), 22, changed).violates(Property::WatchNotSpurious);
    notified(watch(), 22, EventType::NodeCreated).violates(Property::WatchNotSpurious);
    notified(watch(), 22, EventType::NodeChildrenChanged).violates(Property::WatchNotSpurious);
    notified(watch(), 22, EventType::NodeDeleted).valid();
    let missing = || RecordedClient::new().gone(20);
    notified(missing(), 22, EventType::NodeCreated).violates(Property::WatchNotSpurious);
}

#[test]
fn p12_watches_may_predate_the_recording() {
    let mut client = RecordedClient::new();
    client.0.records.clear();
    notified(client, 22, EventType::NodeDataChanged).valid();
}

#[test]
fn p12_set_watches_reports_only_the_requested_watches() {
    let again = |path: &str, between: Option<EventType>| {
        let mut client = RecordedClient::new();
        let sent = SessionEvent::SetWatches {
            relative_zxid: 20,
            data: vec![path.into()],
            exist: Vec::new(),
            child: Vec::new(),
            persistent: Vec::new(),
        };
        client.0.push(1, 2, Body::Session(sent));
        let mut client = match between {
            Some(event) => notified(client, -1, event),
            None => client,
        };
        let done = SessionEvent::SetWatchesDone { zxid: 30 };
        client.0.push(1, 25, Body::Session(done));
        client
    };
    let changed = EventType::NodeDataChanged;
    again("/p/a", Some(changed)).valid();
    again("/p/a", Some(EventType::NodeCreated)).violates(Property::WatchNotSpurious);
    again("/p/b", Some(changed)).violates(Property::WatchNotSpurious);
}
