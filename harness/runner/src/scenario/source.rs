//! Where the values of a scenario come from, other than its seed.

use super::{INTENSITY_NORMAL, Scenario, ScenarioFile, Setting, permille, quoted};
use crate::System;
use anyhow::{Context as _, bail};
use gamekeeper_reports::results::Variant;
use gamekeeper_reports::rundir::Origin;
use std::fmt;
use std::path::Path;

/// A scenario file and a value from the command line, each of which is optional.
#[derive(Clone, Debug, Default)]
pub struct ScenarioSource {
    /// The path of the file, as the user has given it.
    pub path: Option<String>,
    pub setting: Option<Setting>,
    /// The values of both.
    pub content: ScenarioFile,
}

impl ScenarioSource {
    /// Returns this source with one key set to another value.
    pub fn with(&self, system: &impl System, setting: &Setting) -> anyhow::Result<ScenarioSource> {
        let mut source = self.clone();
        source.setting = Some(setting.clone());
        let applied = source.content.set(setting).map_err(anyhow::Error::from);
        applied
            .and_then(|()| system.check_file(&source.content))
            .with_context(|| source.to_string())?;
        Ok(source)
    }

    /// True if the seed generates every value.
    pub fn is_empty(&self) -> bool {
        self.path.is_none() && self.setting.is_none()
    }

    /// Like [`ScenarioFile::resolve`], with this source in the error.
    pub fn resolve<S: System>(
        &self,
        system: &S,
        seed: Option<u64>,
        intensity_permille: Option<u32>,
    ) -> anyhow::Result<Scenario<S::Settings>> {
        if self.sets_intensity() && intensity_permille.is_some() {
            bail!("{self}: --intensity would override this value; remove one of the options");
        }
        match self.content.resolve(system, seed, intensity_permille) {
            Err(error) if !self.is_empty() => bail!("{self}: {error}"),
            resolved => Ok(resolved?),
        }
    }

    fn sets_intensity(&self) -> bool {
        self.setting
            .as_ref()
            .is_some_and(|setting| setting.key == "intensity_permille")
    }

    fn base_name(&self) -> Option<String> {
        let name = Path::new(self.path.as_ref()?).file_name()?;
        Some(name.to_string_lossy().into_owned())
    }

    /// Returns the name in results and reports, which is the same wherever the file is.
    pub fn name(&self) -> Option<String> {
        describe(self.base_name().as_deref(), self.setting.as_ref())
    }

    pub fn to_variant(&self) -> Option<Variant> {
        let setting = self.setting.as_ref()?;
        Some(Variant {
            name: self.name()?,
            file: self.base_name(),
            key: setting.key.clone(),
            value: setting.value.to_string(),
        })
    }

    /// Returns the name of the run directory for a failure.
    pub fn run_name(&self, seed: u64) -> String {
        let mut name = format!("seed-{seed}");
        if let Some(file) = self.base_name() {
            name += &format!("-{}", file.trim_end_matches(".toml"));
        }
        if let Some(setting) = &self.setting {
            name += &format!("-{}", setting.slug());
        }
        name
    }

    /// Returns the flags that select a scenario of this source.
    pub fn replay_flags<T>(&self, scenario: &Scenario<T>) -> String {
        let mut line = format!("--seed {}", scenario.seed);
        if let Some(path) = &self.path {
            line += &format!(" --scenario {}", quoted(path));
        }
        if let Some(setting) = &self.setting {
            line += &format!(" --set {}", quoted(&setting.to_string()));
        }
        // With a scenario file, always print the intensity, because the file may set a different one.
        let is_unusual = self.path.is_some() || scenario.intensity_permille != INTENSITY_NORMAL;
        if is_unusual && !self.sets_intensity() {
            line += &format!(" --intensity {}", permille(scenario.intensity_permille));
        }
        line
    }

    /// Returns the command that replays a scenario of this source.
    pub fn replay_line<S: System>(&self, system: &S, scenario: &Scenario<S::Settings>) -> String {
        format!("{} {}", system.command(), self.replay_flags(scenario))
    }

    /// Returns what a run directory records about this source.
    pub fn to_origin<S: System>(&self, system: &S, scenario: &Scenario<S::Settings>) -> Origin {
        Origin {
            scenario: self.name(),
            replay: self.replay_line(system, scenario),
        }
    }
}

fn describe(file: Option<&str>, setting: Option<&Setting>) -> Option<String> {
    match (file, setting) {
        (Some(file), Some(setting)) => Some(format!("{file} with {setting}")),
        (None, Some(setting)) => Some(setting.to_string()),
        (file, None) => file.map(String::from),
    }
}

/// Formats the path and the setting, for messages.
impl fmt::Display for ScenarioSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = describe(self.path.as_deref(), self.setting.as_ref());
        f.write_str(&text.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestSystem;

    fn with(setting: &str) -> ScenarioSource {
        let file = ScenarioSource {
            path: Some("my runs/it's.toml".into()),
            setting: None,
            content: ScenarioFile::parse("\n[phases]\nfaults_ms = 7").unwrap(),
        };
        file.with(&TestSystem, &setting.parse().unwrap()).unwrap()
    }

    #[test]
    fn replay_line_can_be_pasted_whatever_the_path_and_the_value() {
        let scenario = TestSystem.generate(7, 1500);
        let line = with("a.b=server 1").replay_line(&TestSystem, &scenario);
        let words = shlex::split(&line).expect("the line is valid shell syntax");
        let end = "--seed|7|--scenario|my runs/it's.toml|--set|a.b=\"server 1\"|--intensity|1.5";
        assert!(words.join("|").ends_with(end), "{line}");
    }

    #[test]
    fn setting_takes_effect_or_is_rejected() {
        let resolve = |setting, intensity| with(setting).resolve(&TestSystem, None, intensity);
        assert_eq!(
            resolve("phases.faults_ms=9", None)
                .unwrap()
                .phases
                .faults_ms,
            9
        );
        let source = with("phases={warmup_ms=5}");
        assert!(source.content.has_key("phases.warmup_ms"));
        assert!(!source.content.has_key("phases.faults_ms"));
        assert_eq!(
            resolve("intensity_permille=5", None)
                .unwrap()
                .intensity_permille,
            5
        );
        for (setting, expected) in [
            ("intensity_permille=5", "--intensity would override"),
            ("phases.fault_ms=9", "=9: `phases.fault_ms`: unknown key"),
            ("phases.faults_ms=long", "\": `phases.faults_ms`: must be"),
        ] {
            let error = resolve(setting, Some(1)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
