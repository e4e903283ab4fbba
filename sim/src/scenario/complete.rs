//! Completes a scenario: generates whatever its file leaves open and does not contradict.
//!
//! [`super::needs`] excludes the features that can never fit a file. Whether the others fit can depend
//! on their sampled values, for example on whether a slow fsync ends within the file's session
//! timeout. A profile that does not fit is therefore sampled again, with other timeouts and latencies.

use super::constraints::{adjust, check_constraints};
use super::episode;
use super::expect::{use_one_session_timeout, use_real_defaults};
use super::feature::Feature;
use super::limits::is_in_range;
use super::operator_plan;
use super::profile;
use super::sample::{self, params, sample};
use super::types::{Kind, Scenario};
use gamekeeper_runner::scenario::{Problems, ScenarioFile};
use gamekeeper_world::random::fork;

/// The number of profiles that are sampled for a file.
const ATTEMPTS_MAX: usize = 64;

/// Where the features of a scenario come from.
#[derive(Clone, Copy)]
enum Features<'a> {
    Generated,
    /// The file names these features, and does not contain their values yet.
    Named(&'a [Feature]),
}

/// Generates everything except the fault plan. `scenario` has the file's values over sampled ones.
/// Reports the keys that contradict the file's `profile`.
pub(crate) fn complete(scenario: &mut Scenario, file: &ScenarioFile, problems: &mut Problems) {
    if file.has_key("expect") && problems.is_empty() {
        use_real_defaults(scenario, file);
        fill_in(scenario, file, problems);
        use_one_session_timeout(scenario, file, problems);
    } else {
        fill_in(scenario, file, problems);
    }
}

fn fill_in(scenario: &mut Scenario, file: &ScenarioFile, problems: &mut Problems) {
    let is_exact = file.has_key("plan") || file.has_key("expect");
    if is_exact && !file.has_key("phases.bare_quorum") {
        // A bare quorum kills servers that the file does not mention.
        scenario.phases.bare_quorum = Some(false);
    }
    // Epoch 0 has no transactions.
    let start = &mut scenario.settings.start;
    if start.epoch == 0 && start.counter > 0 {
        if !file.has_key("start.counter") {
            start.counter = 0;
        } else if !file.has_key("start.epoch") {
            start.epoch = 1;
        }
    }
    let named = named_features(scenario, file);
    check_named(scenario, file, &named, problems);
    // A file may set one of two bounds, so adjust the other before checking the ranges.
    let mut adjusted = scenario.clone();
    adjust(&mut adjusted, &|key| file.has_key(key));
    if !problems.is_empty() || !is_in_range(&adjusted) {
        *scenario = adjusted;
        return;
    }
    if file.is_empty() {
        *scenario = generate(scenario, file, Features::Generated, scenario.seed);
        return;
    }

    let plain = generate(scenario, file, Features::Named(&[]), scenario.seed);
    let features = if !file.has_key("profile") && !file.has_key("expect") {
        Features::Generated
    } else if named.is_empty() {
        *scenario = plain;
        return;
    } else {
        Features::Named(&named)
    };
    let mut seeds = fork(scenario.seed, "profile attempts");
    let mut seed = scenario.seed;
    let mut misfits = Problems::default();
    for _ in 0..ATTEMPTS_MAX {
        let candidate = generate(scenario, file, features, seed);
        misfits = find_misfits(&candidate, file);
        if misfits.is_empty() {
            *scenario = candidate;
            return;
        }
        seed = seeds.word();
        let other = sample(seed);
        scenario.settings.timing = other.settings.timing;
        scenario.network = other.network;
        scenario.disk = other.disk;
        file.restore(scenario);
    }
    if !named.is_empty() {
        let names = Vec::from_iter(named.iter().map(Feature::to_string)).join("`, `");
        problems.append(misfits, &format!("with `{names}` in `profile`"));
    }
    *scenario = plain;
}

/// Returns the features that the file names, except those whose values it already contains.
fn named_features(scenario: &Scenario, file: &ScenarioFile) -> Vec<Feature> {
    let mut named = scenario.settings.profile.clone();
    let applied: Vec<Feature> = file.value("applied").unwrap_or_default();
    named.retain(|feature| !applied.contains(feature));
    named.sort_unstable();
    named
}

/// Reports the named features that contradict each other, or a key of the file.
fn check_named(
    scenario: &Scenario,
    file: &ScenarioFile,
    named: &[Feature],
    problems: &mut Problems,
) {
    for (index, feature) in named.iter().enumerate() {
        for other in named[..index]
            .iter()
            .filter(|earlier| earlier.excludes(*feature))
        {
            let what = format!("`{other}` conflicts with `{feature}`; remove one of them");
            problems.add("profile", what);
        }
        let mut reject = |key: &str, remedy: &str| {
            let what =
                format!("conflicts with `{feature}` in `profile`; {remedy}, or remove the feature");
            problems.add(key, what);
        };
        for conflict in feature.conflicts(scenario, file) {
            reject(&conflict.key, &conflict.remedy);
        }
        if scenario.settings.kind == Kind::Episode && !episode::supports(*feature) {
            reject("kind", "set it to `storm`");
        }
    }
}

/// Reports the values of the file with which a generated scenario would raise a false alarm, would
/// not be checked for liveness, or would lose a feature.
fn find_misfits(scenario: &Scenario, file: &ScenarioFile) -> Problems {
    let mut problems = Problems::default();
    check_constraints(scenario, scenario.cluster, &mut problems);
    if problems.is_empty() {
        profile::check_timeouts(scenario, file, &mut problems);
    }
    let tick_ms = scenario.settings.timing.tick_ms;
    let features = &scenario.settings.profile;
    if problems.is_empty() && !features.iter().all(|feature| feature.allows_tick(tick_ms)) {
        let causes = [
            "timing.sync_limit",
            "timing.session_timeout_ms",
            "workloads",
            "network",
            "disk",
        ];
        let key = causes.into_iter().find(|key| file.has_key(key));
        let what = "requires a tick that the profile does not allow; change or remove it";
        problems.add(key.unwrap_or("profile"), what);
    }
    problems
}

/// Makes one attempt. `seed` determines the kind of the run and its profile.
fn generate(base: &Scenario, file: &ScenarioFile, features: Features, seed: u64) -> Scenario {
    let mut scenario = base.clone();
    if matches!(features, Features::Generated) && episode::is_generated(base, file, seed) {
        scenario.settings.kind = Kind::Episode;
    }
    match scenario.settings.kind {
        Kind::Storm => generate_storm(&mut scenario, file, features, seed),
        Kind::Episode => generate_episode(&mut scenario, file, features, seed),
    }
    sample::add_full_disk(&mut scenario, file);
    scenario
}

fn generate_storm(scenario: &mut Scenario, file: &ScenarioFile, features: Features, seed: u64) {
    let rng = &mut fork(seed, "profile");
    match features {
        Features::Generated => {
            profile::choose(scenario, file, seed, rng);
            profile::choose_bandwidth(scenario, file, seed);
            profile::choose_peer_links(scenario, file, seed);
            let chosen = scenario.settings.profile.clone();
            profile::apply(scenario, file, &chosen, rng);
            sample::add_slow_client(scenario, file);
            operator_plan::add_plan(scenario, file, &[]);
            profile::fit_cluster(scenario, file, &chosen);
        }
        // An incident sets no values, so the timeouts and the clients stay as they were sampled.
        Features::Named(named) if named.iter().all(|feature| feature.is_incident()) => {
            operator_plan::add_plan(scenario, file, named);
            // The timeouts were sampled for a LAN. Those of a real deployment stay as they are.
            if file.has_key("network.links") && !file.has_key("expect") {
                profile::meet_conditions(scenario, file);
            }
        }
        Features::Named(named) => {
            profile::apply(scenario, file, named, rng);
            operator_plan::add_plan(scenario, file, named);
            profile::fit_cluster(scenario, file, named);
        }
    }
    adjust(scenario, &|key| file.has_key(key));
    sample::choose_waiting(scenario, file);
}

fn generate_episode(scenario: &mut Scenario, file: &ScenarioFile, features: Features, seed: u64) {
    let is_set = &|key: &str| file.has_key(key);
    let rng = &mut fork(seed, "profile");
    adjust(scenario, is_set);
    let applied = match features {
        Features::Generated => {
            let mut chosen = episode::generate_features(scenario.seed, file, rng);
            chosen.retain(|feature| feature.is_generated_for(scenario, file));
            scenario.settings.profile = chosen.clone();
            chosen
        }
        Features::Named(named) => named.to_vec(),
    };
    for feature in &applied {
        profile::set_values(scenario, *feature, rng);
    }
    file.restore(scenario);
    if matches!(features, Features::Generated) {
        episode::generate_ensemble(scenario, file, rng);
        file.restore(scenario);
    }
    profile::meet_conditions(scenario, file);
    episode::add_clients(scenario, is_set);
    profile::fit_cluster(scenario, file, &applied);
    adjust(scenario, is_set);
    if matches!(features, Features::Generated) {
        sample::add_slow_client(scenario, file);
        adjust(scenario, is_set);
        episode::add_busy_clients(scenario);
    }
    episode::fit_sizes(scenario, is_set);
    episode::add_script(scenario, &params(scenario), is_set);
}

/// The scenario of a seed, without its plan of faults.
#[cfg(test)]
pub(crate) fn generate_settings(seed: u64) -> Scenario {
    let mut scenario = sample(seed);
    complete(
        &mut scenario,
        &ScenarioFile::default(),
        &mut Problems::default(),
    );
    scenario
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::conditions::{Delays, meets_conditions};
    use gamekeeper_runner::plan::{Fault, PlannedFault, Target};

    #[test]
    fn generated_clocks_leave_room_for_the_drift_faults_of_a_file() {
        let mut scenario = sample(1);
        let fault = Fault::Drift {
            target: Target::Leader,
            ppm: 2_000,
        };
        scenario.plan = vec![PlannedFault::new(0, 10, fault)];
        scenario.clock.drift_ppm_max = 5_000;
        adjust(&mut scenario, &|_| false);
        assert_eq!(scenario.clock.drift_ppm_max, 4_000);
    }

    #[test]
    fn many_seeds_have_long_snapshot_transfers() {
        let long = (0..300)
            .map(|seed| generate_settings(seed).settings.sizes)
            .filter(|sizes| sizes.transfer_chunks > 1)
            .count();
        assert!((100..220).contains(&long), "{long} of 300");
    }

    #[test]
    fn a_third_of_storms_use_production_defaults_and_most_meet_the_stability_conditions() {
        let is_storm = |s: &Scenario| s.settings.kind == Kind::Storm;
        let all: Vec<Scenario> = (0..2000)
            .map(generate_settings)
            .filter(is_storm)
            .take(1000)
            .collect();
        let count = |feature| all.iter().filter(|s| s.settings.has(feature)).count();
        assert!((290..380).contains(&count(Feature::Production)));
        for (feature, _) in profile::EXTREMES {
            assert!(count(feature) >= 5, "{feature:?}");
        }
        let is_live = |s: &&Scenario| meets_conditions(s) && !s.settings.has(Feature::Overload);
        assert!(all.iter().filter(is_live).count() >= 900);
    }

    #[test]
    fn busy_episodes_meet_the_timing_conditions_and_cause_no_backpressure() {
        let is_busy =
            |s: &Scenario| s.settings.kind == Kind::Episode && s.settings.has(Feature::Bursts);
        let busy = Vec::from_iter((0..1000).map(generate_settings).filter(is_busy));
        assert!(busy.len() >= 20, "{} of 1000", busy.len());
        for scenario in busy {
            let settings = &scenario.settings;
            let write_ms = Delays::of(&scenario).write_ms();
            assert!(meets_conditions(&scenario), "{scenario}");
            assert!(
                settings.timing.session_timeout_ms >= 3 * write_ms,
                "{scenario}"
            );
            for workload in &settings.workloads {
                let requests = workload.pipeline + 1;
                assert!(requests < settings.sizes.conn_requests_max);
                assert!(requests * 1024 < settings.sizes.conn_bytes_max);
            }
        }
    }

    #[test]
    fn larger_writes_delay_commits_but_do_not_excuse_a_lost_session() {
        let [small, large] = [100_000, 1_000_000].map(|value_bytes_max| {
            let mut scenario = sample(1);
            scenario.network.window_bytes = 8 << 10;
            scenario.settings.peer_links.bytes_per_s = 50_000;
            scenario.settings.workloads[0].value_bytes_max = value_bytes_max;
            Delays::of(&scenario)
        });
        assert!(small.commit_ms() < large.commit_ms());
        assert_eq!(small.session_ms_min(), large.session_ms_min());
    }
}
