//! Compare-and-set on one znode: read, then write with the version that was read.
//!
//! The register of Jepsen's first ZooKeeper test. Tests lost updates (P2), stale reads after sync
//! (P8), and writes whose response is lost.

use crate::actor::Actor;
use crate::requests::{self, Mode};
use gamekeeper_protocol::{Request, Response};
use gamekeeper_runtime::Runtime;
use rand::RngExt;

const PATH: &str = "/register";

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let first = actor.value();
    actor
        .submit_until_response(requests::create(PATH, first, Mode::Persistent))
        .await;
    let mut version = 0;
    while actor.should_continue() {
        actor.think().await;
        let requests = match actor.rng.random_range(0..100) {
            0..25 => vec![Request::get_data(PATH, false)],
            25..70 => vec![Request::set_data(PATH, actor.value(), version)],
            70..80 => vec![Request::set_data(PATH, actor.value(), requests::ANY)],
            80..90 => vec![requests::sync(PATH), Request::get_data(PATH, false)],
            // Two writes with the same version: only one may succeed.
            _ => vec![
                Request::set_data(PATH, actor.value(), version),
                Request::set_data(PATH, actor.value(), version),
                Request::get_data(PATH, false),
            ],
        };
        for outcome in actor.submit_all(requests).await {
            match outcome {
                Ok((_, Response::GetData { stat, .. } | Response::SetData { stat })) => {
                    version = stat.version;
                }
                Ok(_) => {}
                // Another client wrote first, or the response was lost: read before the next write.
                Err(_) => {
                    if let Some(Ok((_, Response::GetData { stat, .. }))) =
                        actor.submit(Request::get_data(PATH, false)).await
                    {
                        version = stat.version;
                    }
                }
            }
        }
    }
}
