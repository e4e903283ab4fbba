//! Writes run directories, and reads them to replay a run. [`gamekeeper_reports::rundir`] describes
//! the files.

use crate::scenario::Scenario;
use crate::{Run, System, build_info};
use gamekeeper_reports::output;
use gamekeeper_reports::rundir::{
    self as files, COMPOSE_PROJECT, EVENTS, EXPLANATION, Error, FILES, HISTORY, INPUTS, LISTINGS,
    OUTCOME, Outcome, REDUCED, REDUCED_TEXT, RunDir, SCENARIO, TRACE, VERSION, VERSION_FILE,
    Verdict,
};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The commit from which this binary was built (`unknown` outside a checkout), followed by a hash
/// of the binary, because the sources may have changed since that commit.
pub static REVISION: LazyLock<String> = LazyLock::new(|| {
    // Read the running binary, even if its file has since been rebuilt.
    let running = fs::read("/proc/self/exe").or_else(|_| fs::read(std::env::current_exe()?));
    let checksum = crc32fast::hash(&running.unwrap_or_default());
    format!("{}-{checksum:08x}", build_info::commit())
});

/// The name of a file that is created and then removed to test whether a directory is writable.
const WRITE_PROBE: &str = ".write-probe";

/// A run as recorded in its run directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recorded<S> {
    pub scenario: Scenario<S>,
    pub outcome: Outcome,
    pub revision: String,
}

/// Reads a run directory and validates all of its files.
pub fn read<S: System>(system: &S, dir: &Path) -> Result<Recorded<S::Settings>, Error> {
    let dir = RunDir::open(dir)?;
    dir.require_runnable()?;
    let scenario = dir.file(SCENARIO)?;
    let recorded = Recorded {
        scenario: Scenario::from_toml(system, scenario.text()?)
            .map_err(|error| Error::file(&scenario.path, error))?,
        outcome: dir.outcome()?,
        revision: dir.revision()?,
    };
    system.interpreter().history(&dir.file(HISTORY)?)?;
    system.interpreter().events(&dir)?;
    dir.trace()?;
    Ok(recorded)
}

/// Creates the directory if it is missing, and checks that a run can be written there without
/// overwriting unrelated files. This reports a bad path before the run starts.
pub fn check_writable(dir: &Path) -> Result<(), Error> {
    output::create_dir(dir).map_err(|error| Error::output_dir(dir, error))?;
    if RunDir::open(dir).and_then(|dir| dir.outcome()).is_err()
        && let Some(name) = FILES.iter().find(|name| dir.join(name).exists())
    {
        let reason = format!(
            "`{name}` would be overwritten, and this is not a complete run directory: choose another --out"
        );
        return Err(Error::file(dir, reason));
    }
    let path = dir.join(WRITE_PROBE);
    fs::write(&path, b"")
        .and_then(|()| fs::remove_file(&path))
        .map_err(|error| Error::output_dir(dir, error))
}

/// Chooses the directory for a failing run: `name` under `out`, with a numeric suffix if that
/// directory holds a run of another scenario or binary.
pub fn choose_dir<S: System>(
    system: &S,
    out: &Path,
    name: &str,
    scenario: &Scenario<S::Settings>,
) -> PathBuf {
    let text = scenario.to_toml();
    let binary = system.name();
    let numbered = (2..).map(|number| out.join(format!("{name}-{number}")));
    let mut places = std::iter::once(out.join(name)).chain(numbered);
    let is_free = |dir: &PathBuf| {
        let Ok(found) = fs::read_to_string(dir.join(SCENARIO)) else {
            return true;
        };
        let outcome = RunDir::open(dir).and_then(|dir| dir.outcome());
        let is_own = |outcome: Outcome| {
            let file = outcome.system.map(|file| PathBuf::from(file.path));
            outcome.binary == binary && file.as_deref() == system.file()
        };
        found == text && outcome.map_or(true, is_own)
    };
    places
        .find(is_free)
        .expect("the sequence of names is infinite")
}

/// Writes a run into a directory, which is created if it is missing.
///
/// The files that [`explain`] has written for an earlier run are removed.
///
/// The file `version` is removed first and written last, so that readers reject a partly written
/// directory.
pub fn write<S: System>(
    system: &S,
    dir: &Path,
    scenario: &Scenario<S::Settings>,
    run: &Run,
) -> Result<(), Error> {
    output::create_dir(dir).map_err(|error| Error::file(dir, error))?;
    // A file may be a link to another, such as a recording, which a write would truncate.
    for name in FILES {
        remove(&dir.join(name))?;
    }
    if let Some(project) = system.compose_project() {
        let path = dir.join(COMPOSE_PROJECT);
        gamekeeper_output::write_private(&path, &project)
            .map_err(|error| Error::file(&path, error))?;
    }
    if !run.inputs.is_empty() {
        let lines = run
            .inputs
            .iter()
            .map(|(path, hash)| format!("{hash}  {path}\n"));
        let path = dir.join(INPUTS);
        fs::write(&path, lines.collect::<String>()).map_err(|error| Error::file(&path, error))?;
    }
    if let Some(listings) = &run.listings {
        let path = dir.join(LISTINGS);
        fs::write(&path, listings).map_err(|error| Error::file(&path, error))?;
    }
    let outcome = Outcome {
        binary: system.name(),
        ..run.outcome.clone()
    };
    let outcome = format!("{}\n", outcome.to_json());
    let version = format!("{VERSION}\n");
    let revision = format!("{}\n", *REVISION);
    for (name, bytes) in [
        (SCENARIO, scenario.to_toml().as_bytes()),
        (OUTCOME, outcome.as_bytes()),
        (HISTORY, &run.history),
        (EVENTS, &run.events),
        (TRACE, run.trace.as_bytes()),
        (files::REVISION, revision.as_bytes()),
        (VERSION_FILE, version.as_bytes()),
    ] {
        let path = dir.join(name);
        fs::write(&path, bytes).map_err(|error| Error::file(&path, error))?;
    }
    Ok(())
}

/// Returns the input files on the host that have changed since the run was recorded. Only files
/// that both the recorded run and the replay read are compared.
pub fn changed_inputs(dir: &Path, run: &Run) -> Vec<String> {
    recorded_inputs(dir)
        .into_iter()
        .filter(|(path, was)| run.inputs.get(path).is_some_and(|is| is != was))
        .map(|(path, _)| path)
        .collect()
}

/// Returns the hashes of a recorded run's inputs, by name.
pub fn recorded_inputs(dir: &Path) -> BTreeMap<String, String> {
    let text = RunDir::open(dir)
        .ok()
        .and_then(|dir| dir.optional_text(INPUTS))
        .unwrap_or_default();
    text.lines()
        .filter_map(|line| line.split_once("  "))
        .map(|(hash, name)| (name.into(), hash.into()))
        .collect()
}

/// Finds where a replay diverges from the recording: the first differing server event, or else the
/// first differing request or response, or else the first differing line of the simulator's log.
pub fn first_difference(dir: &Path, run: &Run) -> Result<Option<String>, Error> {
    let recorded = RunDir::open(dir)?;
    for (name, again) in [
        (EVENTS, &run.events[..]),
        (HISTORY, &run.history),
        (TRACE, run.trace.as_bytes()),
    ] {
        let file = recorded.file(name)?;
        let again = String::from_utf8_lossy(again);
        let mut was = file.text()?.lines();
        let mut is = again.lines();
        for number in 1.. {
            let was = was.next();
            let is = is.next();
            if was.is_none() && is.is_none() {
                break;
            }
            if was != is {
                let [was, is] = [was, is].map(|line| line.unwrap_or("(end of file)"));
                let place = format!("line {number} of {}", file.path.display());
                return Ok(Some(format!("{place}\n  recorded {was}\n  now      {is}")));
            }
        }
    }
    Ok(None)
}

/// Adds the files that explain an invalid history to a run directory, and returns them. Reducing a
/// history can take minutes, so report the verdict first.
pub fn explain(system: &impl System, dir: &Path, run: &Run) -> Result<Vec<PathBuf>, Error> {
    let why = match run.outcome.verdict {
        Verdict::Invalid { .. } => system.explain(run),
        Verdict::Valid | Verdict::Unknown { .. } | Verdict::Vacuous { .. } => None,
    };
    let [text, reduced, reduced_text] = why.map_or_else(Default::default, |why| {
        [
            Some(why.text.into_bytes()),
            why.reduced,
            why.reduced_text.map(String::into_bytes),
        ]
    });
    let mut written = Vec::new();
    for (name, bytes) in [
        (EXPLANATION, text),
        (REDUCED, reduced),
        (REDUCED_TEXT, reduced_text),
    ] {
        let path = dir.join(name);
        if let Some(bytes) = bytes {
            fs::write(&path, bytes).map_err(|error| Error::file(&path, error))?;
            written.push(path);
        }
    }
    Ok(written)
}

/// Removes a file if there is one.
fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::file(path, error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::INTENSITY_NORMAL;
    use crate::testing::TestSystem;
    use tempfile::TempDir;

    #[test]
    fn directory_reads_back_what_was_written() {
        let temp = TempDir::new().unwrap();
        let dir = temp.path();
        let scenario = TestSystem.generate(5, INTENSITY_NORMAL);
        let mut run = Run::new(5);
        run.outcome.binary = TestSystem.name();
        write(&TestSystem, dir, &scenario, &run).unwrap();
        let read = read(&TestSystem, dir).unwrap();
        assert_eq!((read.scenario, read.outcome), (scenario, run.outcome));
    }

    #[test]
    fn failing_run_does_not_overwrite_that_of_another_scenario() {
        let temp = TempDir::new().unwrap();
        let out = temp.path();
        let [first, second] = [1, 2].map(|seed| TestSystem.generate(seed, 0));
        let dir = choose_dir(&TestSystem, out, "seed-1", &first);
        write(&TestSystem, &dir, &first, &Run::new(1)).unwrap();
        assert_eq!(choose_dir(&TestSystem, out, "seed-1", &first), dir);
        assert_eq!(
            choose_dir(&TestSystem, out, "seed-1", &second),
            out.join("seed-1-2")
        );
    }

    #[test]
    fn unrelated_files_are_not_overwritten() {
        let temp = TempDir::new().unwrap();
        let dir = temp.path();
        check_writable(dir).unwrap();
        fs::write(dir.join("notes.txt"), "").unwrap();
        check_writable(dir).unwrap();
        write(&TestSystem, dir, &TestSystem.generate(5, 0), &Run::new(5)).unwrap();
        check_writable(dir).unwrap();
        fs::write(dir.join(VERSION_FILE), "3.9.4").unwrap();
        let error = check_writable(dir).unwrap_err().to_string();
        assert!(error.contains("choose another --out"), "{error}");
    }

    #[test]
    fn first_differing_event_is_shown_before_its_consequences() {
        let temp = TempDir::new().unwrap();
        let dir = temp.path();
        let scenario = TestSystem.generate(5, INTENSITY_NORMAL);
        let mut run = Run::new(5);
        run.events = b"{\"event\":1}\n{\"event\":2}\n".to_vec();
        write(&TestSystem, dir, &scenario, &run).unwrap();
        assert_eq!(first_difference(dir, &run).unwrap(), None);
        run.events = b"{\"event\":1}\n".to_vec();
        run.trace = "more\n".into();
        let shown = first_difference(dir, &run).unwrap().expect("differs");
        let place = format!("line 2 of {}", dir.join(EVENTS).display());
        assert!(shown.starts_with(&place), "{shown}");
        assert!(shown.ends_with("now      (end of file)"), "{shown}");
    }

    #[test]
    fn corrupt_directory_gives_a_one_line_error_that_names_the_file() {
        let temp = TempDir::new().unwrap();
        let dir = temp.path();
        let scenario = TestSystem.generate(5, INTENSITY_NORMAL);
        for (name, bytes) in [
            (VERSION_FILE, Some("3")),
            (VERSION_FILE, None),
            (SCENARIO, Some("[cluster")),
            (SCENARIO, Some("seed = 5")),
            (OUTCOME, Some("{\"seed\":5,")),
            (HISTORY, None),
        ] {
            write(&TestSystem, dir, &scenario, &Run::new(5)).unwrap();
            match bytes {
                Some(bytes) => fs::write(dir.join(name), bytes).unwrap(),
                None => fs::remove_file(dir.join(name)).unwrap(),
            }
            let error = read(&TestSystem, dir).unwrap_err().to_string();
            assert!(error.contains(name) && !error.contains('\n'), "{error}");
        }
    }
}
