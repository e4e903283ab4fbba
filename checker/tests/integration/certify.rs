//! Tests that the verifier accepts the certificates of valid verdicts and rejects wrong ones.

use crate::handwritten::verify;
use crate::op;
use crate::{mutate, reference_service};
use gamekeeper_checker::certificate::{Effect, Step};
use gamekeeper_checker::certify::{Rejection, certify};
use gamekeeper_checker::history::{Acl, Body, ErrorCode, Header, Op, Reply};
use gamekeeper_checker::{History, Options, Property, check_with_certificate};
use mutate::{MUTATORS, Run};
use reference_service::{Workload, valid_history};
use std::collections::{BTreeMap, BTreeSet};

fn certified(history: &History, seed: u64) -> Vec<Step> {
    let (verdict, certificate) = check_with_certificate(history, &Options::default(), &mut 0);
    assert_eq!(verdict.word(), "valid", "seed {seed}: {verdict}");
    certificate.expect("a valid verdict comes with its certificate")
}

fn confirms(seeds: std::ops::Range<u64>, workload: Workload) {
    for seed in seeds {
        let history = valid_history(seed, workload);
        let certificate = certified(&history, seed);
        let result = certify(&history, &certificate);
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}

#[test]
fn certificates_of_histories_with_lost_responses_watches_and_acls_are_accepted() {
    let plain = Workload {
        watches: 0,
        acls: false,
        ..Workload::default()
    };
    confirms(0..60, plain);
    confirms(0..30, Workload { losses: 0, ..plain });
    confirms(0..30, Workload::default());
}

/// Returns the rule that rejects a forged certificate.
fn rule_against(history: &History, forged: &[Step]) -> Option<&'static str> {
    let result = certify(history, forged);
    result.err().map(|rejection| rejection.rule)
}

#[test]
fn forged_certificates_are_rejected() {
    let history = valid_history(3, Workload::default());
    let genuine = certified(&history, 3);
    assert_eq!(rule_against(&history, &genuine), None);
    for place in 0..genuine.len() {
        let mut forged = genuine.clone();
        let gone = forged.remove(place);
        let needed = match gone.effect {
            Effect::End(_) | Effect::CloseBatch { .. } | Effect::DeleteContainer(_) => false,
            Effect::Request(record) => completed(&history, record),
        };
        assert!(
            !needed || rule_against(&history, &forged).is_some(),
            "{gone:?} omitted"
        );
        forged.insert(place, gone.clone());
        forged.insert(place, gone.clone());
        let rule = rule_against(&history, &forged);
        assert_eq!(rule, Some("form"), "{gone:?} twice");
        forged.remove(place);
        forged[place].zxid = 0;
        if needed {
            assert_eq!(rule_against(&history, &forged), Some("form"), "{gone:?}");
        }
    }
    let mut forged = genuine.clone();
    let effect = Effect::End(0x77);
    let end = Step { zxid: 0, effect };
    forged.extend([end.clone(), end]);
    assert_eq!(rule_against(&history, &forged), Some("form"), "two ends");
}

/// True if the request invoked at `record` received a response.
fn completed(history: &History, record: usize) -> bool {
    let invoke = &history.records[record];
    let Body::Invoke { xid: number, .. } = invoke.body else {
        return false;
    };
    let later = &history.records[record + 1..];
    later
        .iter()
        .filter(|later| later.process == invoke.process)
        .find_map(|later| match later.body {
            Body::Return { xid, .. } if xid == number => Some(true),
            Body::Indeterminate { xid } if xid == number => Some(false),
            _ => None,
        })
        .unwrap_or(false)
}

/// Runs the verifier on the order given by the zxids of the replies.
fn by_zxids(history: &History) -> Result<(), Rejection> {
    let mut order = Vec::new();
    let mut open = BTreeMap::new();
    for (index, record) in history.records.iter().enumerate() {
        match &record.body {
            Body::Invoke { xid, op, .. } => {
                open.insert((record.process, *xid), (index, op));
            }
            Body::Return { xid, zxid, .. } => {
                let (invoke, op) = open[&(record.process, *xid)];
                if op.is_transaction() {
                    order.push(Step {
                        zxid: *zxid,
                        effect: Effect::Request(invoke),
                    });
                }
            }
            _ => {}
        }
    }
    order.sort_by_key(|step| step.zxid);
    certify(history, &order)
}

fn invoke(session: i64, xid: i32, op: Op) -> Body {
    Body::Invoke { session, xid, op }
}

fn created(xid: i32, zxid: i64, path: &str) -> Body {
    let result = Ok(Reply::Path(path.into()));
    Body::Return { xid, zxid, result }
}

fn create(path: &str) -> Op {
    Op::Create {
        path: path.into(),
        data: None,
        acl: Acl::open(),
        ephemeral: false,
        server_deletion: None,
        sequential: path.ends_with('/'),
        stat: false,
    }
}

/// Builds a history of one client, with one record per second.
fn alone(bodies: impl IntoIterator<Item = Body>) -> History {
    let mut history = History::new(Header::default());
    for (second, body) in bodies.into_iter().enumerate() {
        history.push(1, second as u64 * 1_000_000_000, body);
    }
    history
}

#[test]
fn child_list_contains_every_child_exactly_once() {
    let reported = |names: &[&str]| {
        let list = op::children("/zookeeper");
        let names = names.iter().map(|&name| name.into()).collect();
        let reported = Body::Return {
            xid: 1,
            zxid: 1,
            result: Ok(Reply::Names(names)),
        };
        let result = by_zxids(&alone([invoke(1, 1, list), reported]));
        result.map_err(|rejection| rejection.rule)
    };
    assert_eq!(reported(&["config", "quota"]), Ok(()));
    assert_eq!(reported(&["quota", "config"]), Ok(()));
    assert_eq!(reported(&["quota"]), Err("R1"));
    assert_eq!(reported(&["quota", "quota"]), Err("R1"));
    assert_eq!(reported(&["config", "other"]), Err("R1"));
    assert_eq!(reported(&["config", "quota", "quota"]), Err("R1"));
}

#[test]
fn sequential_node_may_have_an_empty_prefix() {
    let history = alone([
        invoke(1, 1, create("/zookeeper/quota/")),
        created(1, 7, "/zookeeper/quota/0000000000"),
        invoke(1, 2, create("/zookeeper/quota/")),
        created(2, 8, "/zookeeper/quota/0000000001"),
    ]);
    assert_eq!(by_zxids(&history), Ok(()));
    let verdict = verify(&history);
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

/// If no response was lost, the zxids of the replies determine the certificate. The verifier alone
/// then rejects every mutation, by a rule related to the violated property. It does not check
/// notifications.
#[test]
fn verifier_alone_rejects_mutated_histories() {
    let mut rules: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for seed in 0..12 {
        let workload = Workload {
            losses: 0,
            watches: 0,
            ..Workload::default()
        };
        let history = valid_history(seed, workload);
        assert_eq!(by_zxids(&history), Ok(()), "seed {seed}");
        let run = Run::of(&history);
        // The verifier does not check ACLs.
        let checked = MUTATORS
            .into_iter()
            .filter(|(property, ..)| *property != Property::AccessControl);
        for (property, name, mutator) in checked {
            if let Some(broken) = mutator(&run, &mut mutate::Rng(seed)) {
                let rejection = by_zxids(&broken)
                    .err()
                    .unwrap_or_else(|| panic!("seed {seed}: {name} was accepted"));
                rules
                    .entry(property.code())
                    .or_default()
                    .insert(rejection.rule);
            }
        }
    }
    let expected = [
        ("P14", &["R1"][..]),
        ("P15", &["W3"]),
        ("P16", &["W3"]),
        ("P17", &["R1"]),
        ("P18", &["R1"]),
        ("P19", &["form"]),
        ("P2", &["W3"]),
        // The mutator swaps two writes, so a read sent between them may see one that had not been
        // invoked yet (R3).
        ("P3", &["R3", "W2"]),
        ("P4", &["R2"]),
        ("P5", &["R2", "R4"]),
        ("P6", &["R1"]),
        ("P7", &["R1"]),
        ("P8", &["R4"]),
    ];
    let expected = expected.map(|(property, rules)| (property, rules.iter().copied().collect()));
    assert_eq!(rules, BTreeMap::from(expected));
}

#[test]
fn read_sent_before_a_sync_may_be_stale() {
    let get = |number| op::exists(format!("/{number}"));
    let reply = |xid, zxid, result| Body::Return { xid, zxid, result };
    let sync = Op::Sync { path: "/".into() };
    let gone = Err(ErrorCode::NO_NODE);
    // Two clients share session 2: one reads, and the other syncs and gets its response first.
    let reported = |first: (u32, Body), second: (u32, Body)| {
        let mut history = History::new(Header::default());
        let lines = [
            (1, invoke(1, 1, create("/1"))),
            (1, created(1, 5, "/1")),
            first,
            second,
            (3, reply(2, 5, Ok(Reply::Done))),
            (2, reply(1, 4, gone.clone())),
        ];
        for (second, (process, body)) in lines.into_iter().enumerate() {
            history.push(process, second as u64, body);
        }
        verify(&history)
    };
    let read = (2, invoke(2, 1, get(1)));
    let sync = (3, invoke(2, 2, sync));
    let verdict = reported(read.clone(), sync.clone());
    assert_eq!(verdict.word(), "valid", "{verdict}");
    let verdict = reported(sync, read);
    assert_eq!(verdict.word(), "invalid", "{verdict}");
}
