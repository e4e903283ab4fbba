//! Creates the instances of the checks, and passes each observation to those that read it.

use super::check::{Check, Lifetime, Registration};
use super::findings::{Findings, Standing};
use super::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::per_server::PerServer;
use gamekeeper_core::base::EnsembleId;
use std::collections::BTreeMap;
use strum::EnumCount;

pub struct Dispatcher {
    checks: Vec<Registration>,
    readers: [Readers; FactKind::COUNT],
    of_run: Instances,
    of_ensembles: BTreeMap<EnsembleId, Instances>,
    /// Those of each server's latest process.
    of_processes: PerServer<Instances>,
}

/// The indices of the checks that read one kind of fact.
#[derive(Default)]
struct Readers {
    without_topic: Vec<usize>,
    by_topic: [Vec<usize>; Topic::COUNT],
}

impl Readers {
    fn add(&mut self, index: usize, topics: &[Topic]) {
        self.without_topic.push(index);
        for topic in topics {
            self.by_topic[*topic as usize].push(index);
        }
    }

    #[inline(always)]
    fn of(&self, topic: Option<Topic>) -> &[usize] {
        match topic {
            Some(topic) => &self.by_topic[topic as usize],
            None => &self.without_topic,
        }
    }
}

/// For each check, its instance if it has this lifetime.
type Instances = Vec<Option<Box<dyn Check>>>;

fn instantiate(checks: &[Registration], lifetime: Lifetime) -> Instances {
    checks
        .iter()
        .map(|check| (check.lifetime == lifetime).then(check.create))
        .collect()
}

impl Dispatcher {
    pub fn new(checks: Vec<Registration>) -> Dispatcher {
        let mut readers = std::array::from_fn(|_| Readers::default());
        for (index, check) in checks.iter().enumerate() {
            for kind in check.reads {
                readers[*kind as usize].add(index, check.topics);
            }
        }
        Dispatcher {
            readers,
            of_run: instantiate(&checks, Lifetime::Run),
            of_ensembles: BTreeMap::new(),
            of_processes: PerServer::default(),
            checks,
        }
    }

    /// Calls the readers of an observation in their order, whatever their lifetimes.
    #[inline(always)]
    pub fn dispatch(
        &mut self,
        seen: &Observation<'_>,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let Some(by) = seen.source() else {
            return self.broadcast(seen, model, findings);
        };
        let of_process = self.of_processes.or_default(by.server);
        if let Fact::Started(_) = seen.fact {
            *of_process = instantiate(&self.checks, Lifetime::Process);
        }
        let adopted = match seen.fact {
            Fact::Adopted(_, event) => Some(Observation::of(by, Fact::Event(event))),
            _ => None,
        };
        let seen = adopted.as_ref().unwrap_or(seen);
        let readers = self.readers[FactKind::from(&seen.fact) as usize].of(Topic::of(&seen.fact));
        if readers.is_empty() {
            return;
        }
        findings.set_standing(Standing {
            at_ns: seen.at_ns,
            is_rolled_back: model.is_rolled_back(),
            has_recovery_test_begun: model.recovery_test().is_some(),
            is_in_other_ensemble: model.is_in_other_ensemble(by.server),
        });
        // The checks of an ensemble build on a history that has been correct so far.
        let ensemble = if findings.broken_rule().is_none() {
            model.ensembles().id_of(by.server)
        } else {
            None
        };
        for &index in readers {
            let instances = match self.checks[index].lifetime {
                Lifetime::Ensemble => {
                    let Some(id) = ensemble else { continue };
                    let create = || instantiate(&self.checks, Lifetime::Ensemble);
                    self.of_ensembles.entry(id).or_insert_with(create)
                }
                // These checks saw the event when it happened.
                Lifetime::Run | Lifetime::Process if adopted.is_some() => continue,
                Lifetime::Run => &mut self.of_run,
                Lifetime::Process => &mut *of_process,
            };
            if let Some(Some(check)) = instances.get_mut(index) {
                check.observe(seen, model, findings);
            }
        }
    }

    /// Dispatches a fact about the run.
    fn broadcast(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        findings.set_standing(Standing {
            at_ns: seen.at_ns,
            is_rolled_back: model.is_rolled_back(),
            has_recovery_test_begun: model.recovery_test().is_some(),
            is_in_other_ensemble: false,
        });
        for &index in &self.readers[FactKind::from(&seen.fact) as usize].without_topic {
            for instances in self.of_ensembles.values_mut().chain([&mut self.of_run]) {
                if let Some(check) = &mut instances[index] {
                    check.observe(seen, model, findings);
                }
            }
        }
    }
}
