//! The subcommand `replay`.

use super::{amplify, put};
use crate::rundir::{self, REVISION, first_difference};
use crate::scenario::quoted;
use crate::{System, build_info, progress};
use gamekeeper_reports::rundir::Verdict;
use std::path::Path;

pub(super) fn replay<S: System>(
    system: &S,
    dir: &Path,
    inspection: &S::Inspection,
) -> anyhow::Result<u8> {
    let recorded = rundir::read(system, dir)?;
    if recorded.outcome.verdict == Verdict::Valid {
        outln!("{}", recorded.scenario.headline());
    } else {
        outln!("{}", recorded.scenario);
    }
    let inspect = || system.inspect(&recorded.scenario, inspection);
    let run = if *inspection == S::Inspection::default() {
        progress::show(system, inspect)?
    } else {
        inspect()?
    };
    let path = quoted(&dir.display().to_string());
    let again = format!("{} replay {path}", system.replay_command());
    out!("{}", run.outcome.print(&again, build_info::commit()));
    if run.outcome.has_no_result || recorded.outcome.has_no_result {
        outln!("result     the fingerprints were not compared, because one run was killed");
        return Ok(run.outcome.verdict.exit_code());
    }
    let mut changed = rundir::changed_inputs(dir, &run);
    changed.extend(system.other_changes(dir));
    for path in &changed {
        outln!("changed    {path} differs from the recorded run's");
    }
    let looks_fixed = run.outcome.verdict == Verdict::Valid
        && matches!(recorded.outcome.verdict, Verdict::Invalid { .. })
        && !recorded.outcome.verdict.is_missed_expectation();
    if run.outcome.fingerprint == recorded.outcome.fingerprint {
        outln!("result     the fingerprint matches the recorded one");
        if looks_fixed {
            amplify::print_no_proof(system, dir);
        }
        return Ok(run.outcome.verdict.exit_code());
    }
    let expected = &recorded.outcome.fingerprint;
    outln!("result     the fingerprint differs from the recorded one, {expected}");
    outln!(
        "binary     recorded by revision {}, replayed by revision {}",
        recorded.revision,
        *REVISION
    );
    if let (Some(then), Some(now)) = (&recorded.outcome.system, &run.outcome.system) {
        for (part, was) in &then.host {
            if let Some(is) = now.host.get(part).filter(|is| *is != was) {
                outln!("{part:<10} recorded on {was}, replayed on {is}");
            }
        }
    }
    if let Some(difference) = first_difference(dir, &run)? {
        outln!("diverges   at {difference}");
    }
    if recorded.revision != *REVISION || !changed.is_empty() {
        let what = if changed.is_empty() {
            "the binary"
        } else {
            "a file"
        };
        outln!(
            "           {what} has changed since the recording, so a difference may be expected"
        );
        if looks_fixed {
            amplify::print_no_proof(system, dir);
        }
        return Ok(run.outcome.verdict.exit_code());
    }
    // A run that is not reproducible indicates a simulator bug or a source of nondeterminism.
    Ok(1)
}
