//! Tests of the pipeline that concern no single check.

use crate::checks::check::{Lifetime, Registration};
use crate::checks::invariant::Invariant;
use crate::checks::testing::*;
use crate::model::observation::{Fact, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_checker::history::{History, TxnKind};
use gamekeeper_core::base::event::{Payload, Role};
use gamekeeper_core::base::{DiskDone, DiskOp, DiskToken, DiskValue, Epoch, Event, ServerId, Zxid};
use gamekeeper_core::members::MemberEntry;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::Input;
use gamekeeper_core::txn::Txn;

#[test]
fn correct_run_with_two_leaders_violates_nothing() {
    let mut checks = Registration::all();
    checks.retain(|check| check.lifetime == Lifetime::Ensemble);
    let mut script = Script::new(checks, |_| ());
    let history = [z(1, 1), z(1, 2), z(2, 1)];
    let [first, second, third] = history;
    script.elect(3, 1, &[1, 2]);
    script.events(3, [proposed(first, 0), proposed(second, 0), acked(first)]);
    script.events(1, [acked(second), delivered(first, 0)]);
    // The leader crashes. The second transaction survives on server 1, which leads epoch 2.
    script.events(2, [acked(second), Event::EpochCurrent(Epoch(2))]);
    script.events(1, [Event::EpochCurrent(Epoch(2)), established(2, second)]);
    script.events(1, [delivered(second, 0), proposed(third, 0), acked(third)]);
    script.event(2, acked(third));
    script.recover(3, |found| {
        found.last = first;
        found.epoch = 1;
    });
    for server in [2, 3] {
        script.events(server, history.map(|zxid| delivered(zxid, 0)));
    }
    script.assert_holds(Invariant::Agreement);
    assert_eq!(script.model().ensembles().commits(), 3);
    assert_eq!(script.model().ensembles().elections(), 2);
}

#[test]
fn observations_of_a_dead_process_are_ignored() {
    let mut script = Script::checking(Invariant::Agreement);
    let dead = script.model().source(ServerId(1), 0);
    script.recover(1, |_| ());
    let looking = Event::Role(Role::Looking);
    script.observe(&Observation::of(dead, Fact::Event(&looking)));
    assert_eq!(script.model().server(ServerId(1)).role(), None);
}

#[test]
fn each_ensemble_has_its_own_history() {
    let mut script = Script::checking(Invariant::Agreement);
    script.recover(3, |found| found.ensemble = Some(20));
    for (server, content) in [(1, 7), (2, 7), (3, 8)] {
        script.event(server, delivered(z(1, 1), content));
    }
    script.assert_holds(Invariant::Agreement);
}

#[test]
fn events_of_an_empty_server_are_judged_when_it_joins() {
    let mut script = Script::checking(Invariant::Agreement);
    script.event(1, delivered(z(1, 1), 7));
    script.recover(2, |found| found.ensemble = None);
    script.event(2, delivered(z(1, 1), 8));
    assert_eq!(script.violation(), None);
    script.event(2, configured(Zxid::ZERO, &[1, 2, 3]));
    script.assert_violates(Invariant::Agreement);
}

#[test]
fn rollback_exempts_the_invariants_of_the_fault_model() {
    let mut script = Script::checking(Invariant::Agreement);
    script.event(1, delivered(z(1, 1), 7));
    script.report(Fact::RolledBack);
    script.event(2, delivered(z(1, 1), 8));
    script.assert_exempt(Invariant::Agreement, Exemption::DiskRollback);
}

#[test]
fn log_has_only_the_first_delivery_of_each_zxid() {
    let mut script = Script::new(Vec::new(), |_| ());
    let delete = Txn::Delete { path: "/a".into() };
    let entries = [
        entry(z(1, 1), SESSION, &delete),
        entry(z(1, 1), SESSION, &Txn::Error { code: -4 }),
        entry(z(1, 2), SESSION, &delete),
    ];
    for entry in &entries {
        script.send(1, 2, &Message::Propose(vec![entry.clone()]));
    }
    for entry in [&entries[1], &entries[0]] {
        script.event(
            1,
            Event::Delivered {
                zxid: entry.zxid,
                payload: Payload::Shared(entry.payload.clone()),
            },
        );
    }
    let mut history = History::default();
    script.model().log().add_to(&mut history);
    assert!(history.has_complete_log());
    assert_eq!(history.txns.len(), 1);
    assert_eq!(history.txns[0].kind, TxnKind::Rejected);
}

#[test]
fn deletions_and_renames_are_recorded_even_if_a_crash_interrupts_them() {
    let mut script = Script::new(Vec::new(), |_| ());
    let done = Input::Disk(DiskDone {
        token: DiskToken(1),
        result: Ok(DiskValue::Done),
    });
    let rename = DiskOp::Rename {
        from: "a".into(),
        to: "b".into(),
    };
    for op in [rename, DiskOp::SyncDir] {
        script.emit(1, &[disk_op(op)]);
        script.step(1, done.clone(), &[]);
    }
    script.emit(1, &[disk_op(DiskOp::Delete { file: "b".into() })]);
    script.recover(1, |_| ());
    let log = script.take_event_log();
    let operations = log
        .lines()
        .filter_map(|line| Some(line.split_once(r#""operation":"#)?.1));
    assert_eq!(
        Vec::from_iter(operations),
        [
            r#""rename a to b","has_completed":true}"#,
            r#""delete b","has_completed":false}"#
        ]
    );
}

#[test]
fn configuration_has_one_form_which_marks_a_voter_that_is_not_admitted() {
    let mut proposed = configuration(z(1, 1), &[1, 3]);
    for (id, observes) in [(2, false), (4, true)] {
        let member = MemberEntry {
            observes,
            ..MemberEntry::default()
        };
        proposed.members.insert(ServerId(id), member);
    }
    let mut script = Script::new(Vec::new(), |_| ());
    script.event(1, Event::Configuration(proposed.clone().into()));
    script.link(1, 2);
    let proposal = entry(z(1, 1), SESSION, &Txn::Configuration(proposed.into()));
    script.send(1, 2, &Message::Propose(vec![proposal]));
    let log = script.take_event_log();
    let form = "voters=[1,2 (not admitted),3] observers=[4]";
    assert_eq!(log.matches(form).count(), 2, "{log}");
}

#[test]
fn the_book_lists_the_service_levels() {
    let checks = include_str!("../../../docs/sim/checks.md");
    let (_, rest) = checks.split_once("These are the service levels").unwrap();
    let (table, _) = rest.split_once("Every other invariant").unwrap();
    for invariant in Invariant::ALL {
        let is_listed = table.contains(&format!("`{}`", invariant.name()));
        assert_eq!(is_listed, invariant.is_service_level(), "{invariant:?}");
    }
}

#[test]
fn checks_of_safety_guarantees_are_rules() {
    let guarantees = include_str!("../../../docs/server/guarantees.md");
    let (_, rest) = guarantees.split_once("\n## Safety\n").unwrap();
    let (safety, _) = rest.split_once("\n## ").unwrap();
    for invariant in Invariant::ALL {
        let is_safety = safety.contains(&format!("`{}`", invariant.name()));
        assert!(!is_safety || !invariant.is_service_level(), "{invariant:?}");
    }
}
