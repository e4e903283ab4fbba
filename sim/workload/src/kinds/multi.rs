//! Multis that must be atomic.
//!
//! `/multi/x<k>` and `/multi/y<k>` are always written together with the same value, so a read of a
//! half-applied multi is detected (P16). Some multis fail after a sequential create; the next
//! sequential create must not skip a number (ZOOKEEPER-1624). In some multis, an operation depends
//! on an earlier one (ZOOKEEPER-4219).

use crate::actor::Actor;
use crate::requests::{self, Mode};
use gamekeeper_protocol::{Request, Response};
use gamekeeper_runtime::Runtime;
use rand::RngExt;
use std::collections::VecDeque;

const ROOT: &str = "/multi";
const NUMBERED: &str = "/multi/q";
/// Maximum number of sequential nodes that a client keeps before it deletes the oldest.
const NUMBERED_MAX: usize = 10;
/// A version that no node reaches.
const WRONG: i32 = 1_000_000;

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let mut roots = vec![ROOT.to_owned(), NUMBERED.to_owned()];
    for key in 0..actor.spec.keys {
        roots.extend([format!("{ROOT}/x{key}"), format!("{ROOT}/y{key}")]);
    }
    actor.ensure_exist(&roots).await;
    let mut versions = vec![0; actor.spec.keys as usize];
    let mut numbered: VecDeque<String> = VecDeque::new();
    while actor.should_continue() {
        actor.think().await;
        let key = actor.key() as usize;
        let requests = generate(actor, key, versions[key], &mut numbered);
        let left = format!("{ROOT}/x{key}");
        for (request, outcome) in requests
            .clone()
            .iter()
            .zip(actor.submit_all(requests).await)
        {
            match outcome {
                Ok((_, Response::GetData { stat, .. }))
                    if requests::data_path(request) == Some(left.as_str()) =>
                {
                    versions[key] = stat.version;
                }
                Ok((_, Response::Create { path })) => numbered.push_back(path.to_string()),
                Ok(_) | Err(_) => {}
            }
        }
    }
}

fn generate<R: Runtime>(
    actor: &mut Actor<R>,
    key: usize,
    version: i32,
    numbered: &mut VecDeque<String>,
) -> Vec<Request> {
    let x = format!("{ROOT}/x{key}");
    let y = format!("{ROOT}/y{key}");
    let next = format!("{NUMBERED}/n-");
    let value = actor.value();
    if numbered.len() > NUMBERED_MAX {
        return vec![requests::multi(
            numbered
                .drain(..NUMBERED_MAX / 2)
                .map(|p| requests::op_delete(&p, requests::ANY))
                .collect(),
        )];
    }
    match actor.rng.random_range(0..100) {
        0..35 => vec![requests::multi(vec![
            requests::op_set(&x, value.clone(), requests::ANY),
            requests::op_set(&y, value, requests::ANY),
        ])],
        35..50 => vec![requests::multi(vec![
            requests::op_check(&x, version),
            requests::op_set(&x, value.clone(), version),
            requests::op_set(&y, value, requests::ANY),
        ])],
        50..65 => vec![
            requests::multi(vec![
                requests::op_create(&next, value.clone(), Mode::PersistentSequential),
                requests::op_set(&x, value, requests::ANY),
                requests::op_check(&y, WRONG),
                requests::op_set(&y, actor.value(), requests::ANY),
            ]),
            requests::create(&next, actor.value(), Mode::PersistentSequential),
        ],
        65..75 => {
            let node = format!("{ROOT}/t{}", actor.index);
            vec![requests::multi(vec![
                requests::op_create(&node, value, Mode::Persistent),
                requests::op_set(&node, actor.value(), 0),
                requests::op_delete(&node, 1),
            ])]
        }
        75..80 => vec![requests::multi(Vec::new())],
        _ => vec![Request::get_data(&x, false), Request::get_data(&y, false)],
    }
}
