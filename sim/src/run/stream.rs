//! Connects the tasks of a run to its [`Pipeline`].
//!
//! A dropped socket reports its end, so no task may kill a process while it holds the model.

use super::commands::Commands;
use crate::checks::pipeline::Pipeline;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, Observation};
use crate::model::source::EventSource;
use crate::model::stalled::Stuck;
use crate::setup::deployment::Deployment;
use gamekeeper_core::base::ServerId;
use gamekeeper_world::{World, lock};
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

/// The stream of observations of one deployment. Clones share it, and it stays readable after a panic.
#[derive(Clone)]
pub struct Stream(Arc<Shared>);

struct Shared {
    pipeline: Mutex<Pipeline>,
    world: World,
    commands: Commands,
}

impl Stream {
    /// The first broken rule wakes the conductor through `commands`.
    pub fn new(pipeline: Pipeline, world: World, commands: Commands) -> Stream {
        Stream(Arc::new(Shared {
            pipeline: Mutex::new(pipeline),
            world,
            commands,
        }))
    }

    pub fn model(&self) -> impl Deref<Target = ClusterModel> {
        ModelGuard(lock(&self.0.pipeline))
    }

    /// True once a rule is broken, which ends the run.
    pub fn has_broken_rule(&self) -> bool {
        lock(&self.0.pipeline).findings().broken_rule().is_some()
    }

    /// The first stall that has missed its service level, which begins the recovery test.
    pub fn overdue_stall(&self) -> Option<Stuck> {
        lock(&self.0.pipeline).findings().overdue_stall()
    }

    /// Reports a fact about the run.
    pub fn report(&self, fact: Fact<'_>) {
        self.feed(|pipeline, now_ns| pipeline.observe(&Observation::at(now_ns, fact)));
    }

    /// Reports a fact about the latest process of a server.
    pub fn report_of(&self, server: ServerId, fact: Fact<'_>) {
        self.feed(|pipeline, now_ns| {
            let by = pipeline.model().source(server, now_ns);
            pipeline.observe(&Observation::of(by, fact));
        });
    }

    /// Reports a change of what the operator controls.
    pub fn deploy(&self, change: impl FnOnce(&mut Deployment)) {
        let mut deployment = self.model().deployment().clone();
        change(&mut deployment);
        self.report(Fact::Deployed(&deployment));
    }

    /// The stream for the process that a server starts next.
    pub fn next_process(&self, server: ServerId) -> ProcessStream {
        ProcessStream {
            stream: self.clone(),
            server,
            number: self.model().server(server).process.number + 1,
        }
    }

    /// Lends the pipeline and the current time, so that many observations take one lock.
    pub fn feed<T>(&self, feed: impl FnOnce(&mut Pipeline, u64) -> T) -> T {
        let mut pipeline = lock(&self.0.pipeline);
        let was_valid = pipeline.findings().broken_rule().is_none();
        let result = feed(&mut pipeline, self.0.world.now_ns());
        if was_valid && pipeline.findings().broken_rule().is_some() {
            self.0.commands.wake_conductor();
        }
        result
    }
}

struct ModelGuard<'a>(MutexGuard<'a, Pipeline>);

impl Deref for ModelGuard<'_> {
    type Target = ClusterModel;

    fn deref(&self) -> &ClusterModel {
        self.0.model()
    }
}

/// The part of a stream that one process reports.
#[derive(Clone)]
pub struct ProcessStream {
    stream: Stream,
    pub server: ServerId,
    pub number: u32,
}

impl ProcessStream {
    pub fn report(&self, fact: Fact<'_>) {
        self.feed(|pipeline, by| pipeline.observe(&Observation::of(by, fact)));
    }

    /// Like [`Stream::feed`].
    pub fn feed<T>(&self, feed: impl FnOnce(&mut Pipeline, EventSource) -> T) -> T {
        self.stream.feed(|pipeline, at_ns| {
            let by = EventSource {
                at_ns,
                server: self.server,
                process: self.number,
            };
            feed(pipeline, by)
        })
    }
}
