//! The whole protocol, with weights and timing that depend on the seed.
//!
//! As in swarm testing (Groce et al., ISSTA 2012), each run omits some features and exaggerates
//! others, because a fixed mix almost never produces a long sequence of rare requests. The clients
//! of a workload share their weights. This module chooses the steps and their timing, and
//! [`generator`] chooses the requests.

pub(super) mod generator;
pub(super) mod weights;

use super::acls::USERS;
use super::members::SUPER_CREDENTIALS;
use crate::actor::{Actor, Ending};
use gamekeeper_client::State;
use gamekeeper_protocol::Request;
use gamekeeper_runtime::Runtime;
use generator::Generator;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::time::Duration;
use weights::{Weights, log_uniform, pick};

/// The longest time for which a client does not read. The liveness checks attribute every delay to
/// the server, so this is well below their shortest deadline.
const READ_PAUSE_MS_MAX: u64 = 100;
/// The shortest pause between two requests of a pipeline.
const PAUSE_US_MIN: u64 = 100;

/// What a client does in addition to the pipeline of a step.
#[derive(Clone, Copy)]
enum SessionStep {
    Authenticate,
    /// Creates enough ephemeral nodes for a close in batches.
    Grow,
    End,
}

/// How the clients of one workload behave. Percentages are per step unless stated otherwise.
struct Habits {
    session_step_percent: u32,
    session_steps: Weights<SessionStep>,
    /// Per request.
    pause_percent: u32,
    read_pause_percent: u32,
    /// All clients begin their steps at the same instants, so that their requests race.
    is_aligned: bool,
}

impl Habits {
    fn sample(rng: &mut ChaCha8Rng) -> Habits {
        use SessionStep::*;
        Habits {
            session_step_percent: pick(rng, &[3, 10, 20]),
            session_steps: Weights::sample(rng, &[Authenticate, Grow, Grow, End]),
            pause_percent: pick(rng, &[0, 30, 50, 70, 100]),
            read_pause_percent: pick(rng, &[0, 10, 60]),
            is_aligned: rng.random(),
        }
    }
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    // The clients of a workload have different streams of one seed, and none has the default stream.
    let shared = &mut ChaCha8Rng::from_seed(actor.rng.get_seed());
    let habits = Habits::sample(shared);
    let mut generator = Generator::sample(shared);
    actor.ensure_exist(&generator.parents()).await;
    let mut large_session = None;
    while actor.should_continue() {
        think(actor, &habits).await;
        let requests = generator.pipeline(actor);
        submit(actor, &habits, &mut generator, requests).await;
        // A large session ends soon, because its nodes make every snapshot expensive.
        if large_session == Some(actor.stats.sessions) {
            if actor.chance(40) {
                end_session(actor, &mut generator).await;
            }
        } else if actor.should_continue() && actor.chance(habits.session_step_percent) {
            match habits.session_steps.choose(&mut actor.rng) {
                SessionStep::Authenticate => authenticate(actor).await,
                SessionStep::Grow => {
                    let requests = generator.many_ephemerals(actor);
                    submit(actor, &habits, &mut generator, requests).await;
                    large_session = Some(actor.stats.sessions);
                }
                SessionStep::End => end_session(actor, &mut generator).await,
            }
        }
    }
}

async fn think<R: Runtime>(actor: &mut Actor<R>, habits: &Habits) {
    if !habits.is_aligned {
        return actor.think().await;
    }
    let period_ns = u64::from(actor.spec.think_ms_max) * 1_000_000;
    let rest_ns = period_ns - actor.recorder.now_ns() % period_ns;
    actor.think_for(Duration::from_nanos(rest_ns)).await;
}

/// Sends a pipeline, possibly with pauses between its requests or without reading the responses.
async fn submit<R: Runtime>(
    actor: &mut Actor<R>,
    habits: &Habits,
    generator: &mut Generator,
    requests: Vec<Request>,
) {
    if actor.chance(habits.read_pause_percent)
        && let Some(client) = actor.attached().await
        && let State::Connected { timeout_ms, .. } = client.state()
    {
        let ms = actor
            .rng
            .random_range(0..=READ_PAUSE_MS_MAX.min(timeout_ms / 16));
        // If the session has ended, the pipeline opens a new one.
        let _over = client.pause_reads(ms).await;
    }
    // The pauses range from less than a round trip to more than a commit. Together they take at
    // most one session timeout.
    let total_us = u64::from(actor.spec.think_ms_max.min(actor.spec.timeout_ms)) * 1000;
    let pause_us_max = PAUSE_US_MIN.max(total_us / requests.len() as u64);
    let mut pauses = vec![Duration::ZERO; requests.len()];
    for pause in &mut pauses {
        if actor.chance(habits.pause_percent) {
            // Most pauses are long enough for another client's write to complete.
            let us = if actor.chance(25) {
                log_uniform(&mut actor.rng, PAUSE_US_MIN, pause_us_max)
            } else {
                actor.rng.random_range(PAUSE_US_MIN..=pause_us_max)
            };
            *pause = Duration::from_micros(us);
        }
    }
    let outcomes = actor.submit_with_pauses(requests.clone(), &pauses).await;
    for (request, outcome) in requests.iter().zip(outcomes) {
        if let Ok((_, response)) = outcome {
            generator.learn(request, &response);
        }
    }
}

/// Authenticates as a user, as the superuser, or with a wrong password for either.
async fn authenticate<R: Runtime>(actor: &mut Actor<R>) {
    let (user, password) = if actor.chance(15) {
        SUPER_CREDENTIALS.split_once(':').expect("user:password")
    } else {
        pick(&mut actor.rng, &USERS)
    };
    let password = if actor.chance(15) { "wrong" } else { password };
    if !actor.has_digest_auth(user, password) {
        actor.add_digest_auth(user, password).await;
    }
}

/// Closes or abandons the session, with or without requests in flight.
async fn end_session<R: Runtime>(actor: &mut Actor<R>, generator: &mut Generator) {
    let requests = if actor.chance(50) {
        generator.pipeline(actor)
    } else {
        Vec::new()
    };
    let ending = if actor.chance(65) {
        Ending::Close
    } else {
        Ending::Abandon
    };
    actor.end_with_requests_in_flight(requests, ending).await;
}
