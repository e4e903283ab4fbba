//! A restarted leader delivers its whole log in one step.

use crate::server::{ONE, create};
use crate::testbed::Cluster;
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::Payload;
use gamekeeper_core::proto::{CreateRequest, WriteRequest};

fn take_delivered(c: &mut Cluster) -> Vec<Payload> {
    c.events
        .drain(..)
        .filter_map(|(_, event)| match event {
            Event::Delivered { payload, .. } => Some(payload),
            _ => None,
        })
        .collect()
}

#[test]
fn events_of_a_replay_have_every_hash_but_keep_few_bytes() {
    let mut c = Cluster::configured(1, |config| config.store.segment_bytes = 64 << 20);
    c.run(2000);
    let conn = c.connect(ONE).0;
    for number in 0..8 {
        let request = CreateRequest {
            data: Some(vec![number; 512 << 10].into()),
            ..create(&format!("/n{number}"), 0)
        };
        c.expect_ok(ONE, conn, 1, &WriteRequest::Create(request).into());
    }
    let first = take_delivered(&mut c);
    c.crash(ONE);
    c.boot(ONE);
    c.run(2000);
    let replayed = take_delivered(&mut c);
    let hashes = |payloads: &[Payload]| Vec::from_iter(payloads.iter().map(Payload::hash));
    assert!(hashes(&replayed).starts_with(&hashes(&first)));
    let kept = replayed.iter().map(|payload| match payload {
        Payload::Shared(bytes) => bytes.len(),
        Payload::Hashed(_) => 0,
    });
    assert!(kept.sum::<usize>() < 3 << 20);
}
