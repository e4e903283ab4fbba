//! The options that select a scenario.

use super::values::{number_in, parse_intensity};
use crate::System;
use crate::scenario::{Scenario, ScenarioFile, ScenarioSource, Setting};
use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

pub(super) const SCENARIO_BYTES_MAX: u64 = 4 << 20;

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(super) struct ScenarioArgs {
    /// Generate unspecified values from this seed. The default is the seed in --scenario, or else 0.
    /// Without --scenario, a new run gets a random seed.
    #[arg(long, value_parser = number_in(0..=u64::MAX))]
    pub(super) seed: Option<u64>,
    /// Use this scenario file (TOML). Values that it does not set are generated from the seed.
    #[arg(long, value_name = "FILE")]
    pub(super) scenario: Option<PathBuf>,
    /// Set one key of the scenario, such as timing.tick_ms=200 or plan[0].for_ms=5000. It replaces the
    /// value in --scenario.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    setting: Option<Setting>,
    /// Scale the number of faults: 1 is normal, 0 disables faults.
    #[arg(long, value_name = "X", value_parser = parse_intensity)]
    intensity: Option<u32>,
}

impl ScenarioArgs {
    /// Reads the scenario file and applies the setting. Fails if there is neither a seed nor a file.
    pub(super) fn read(&self, system: &impl System) -> anyhow::Result<ScenarioSource> {
        let source = match &self.scenario {
            Some(path) => read_source(system, path)?,
            None if self.seed.is_some() => ScenarioSource::default(),
            None => bail!("specify a run directory DIR or --seed N (see --help)"),
        };
        match &self.setting {
            Some(setting) => source.with(system, setting),
            None => Ok(source),
        }
    }

    pub(super) fn resolve<S: System>(
        &self,
        system: &S,
        source: &ScenarioSource,
    ) -> anyhow::Result<Scenario<S::Settings>> {
        source.resolve(system, self.seed, self.intensity)
    }
}

pub(super) fn read_source(system: &impl System, path: &Path) -> anyhow::Result<ScenarioSource> {
    Ok(ScenarioSource {
        path: Some(path.display().to_string()),
        setting: None,
        content: read_scenario(system, path)?,
    })
}

pub(super) fn read_scenario(system: &impl System, path: &Path) -> anyhow::Result<ScenarioFile> {
    let read = || {
        let hint = "a scenario is a TOML file, such as scenario.toml in a run directory";
        let with_hint = |error| anyhow!("{error}; {hint}");
        let text = gamekeeper_text::read(path, SCENARIO_BYTES_MAX).map_err(with_hint)?;
        let file = ScenarioFile::parse(&text)?;
        // An empty file is more likely truncated than intended.
        ensure!(
            !file.is_empty(),
            "the file sets no value; set at least one key, or omit --scenario"
        );
        system.check_file(&file)?;
        Ok(file)
    };
    read().with_context(|| path.display().to_string())
}

/// Returns a seed from the operating system's entropy. It has 32 bits, so that it is short, and exact
/// in TOML and JSON.
pub(super) fn random_seed() -> u64 {
    RandomState::new().hash_one(()) >> 32
}
