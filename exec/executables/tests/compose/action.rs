//! What the GitHub Action uploads after a sweep of a Compose project.

use super::{Project, service};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ACTION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.github/actions/sweep");
const PASSWORD: &str = "hunter2";

/// Returns the directory that the Action uploads. In a container job, the runner translates
/// `runner.temp` only at the start of an input, so a second line of `path` would match nothing.
fn upload_directory(temp: &Path) -> PathBuf {
    let text = fs::read_to_string(format!("{ACTION}/action.yml")).unwrap();
    let (_, step) = text.split_once("actions/upload-artifact").unwrap();
    let (_, path) = step.split_once("path: ").unwrap();
    let path = path.lines().next().unwrap();
    temp.join(path.strip_prefix("${{ runner.temp }}/").unwrap())
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.into()];
    }
    fs::read_dir(path)
        .unwrap()
        .flat_map(|entry| files_below(&entry.unwrap().path()))
        .collect()
}

#[test]
fn upload_has_the_results_of_its_own_sweep_and_no_password() {
    let Some(project) = Project::new("compose-action") else {
        return;
    };
    let keys = json!({"environment": {"PASSWORD": PASSWORD}});
    project.define(json!({"services": {"db": service(&format!(": {PASSWORD}; exit 7"), keys)}}));
    project.0.write("bin/docker", "#!/bin/sh\nexit 1");
    let dir = &project.0.0;
    let temp = tempfile::tempdir().unwrap();
    let search_path = format!("{}/bin:{}", dir.display(), std::env::var("PATH").unwrap());
    for (mode, name, code, has_report) in [
        ("all", "sweep", 1, true),
        ("shard", "db [x] (1)", 0, false),
        ("merge", "db [x] (1)", 1, true),
    ] {
        let output = Command::new(format!("{ACTION}/action.sh"))
            .current_dir(dir)
            .env_clear()
            .env("PATH", &search_path)
            .env("RUNNER_TEMP", temp.path())
            .env("GITHUB_OUTPUT", temp.path().join("outputs"))
            .env("SIM", env!("CARGO_BIN_EXE_sim-exec"))
            .env("SIM_EXEC_CACHE", dir.join("cache"))
            .envs([("MODE", mode), ("NAME", name), ("SYSTEM", "compose.yaml")])
            .envs([
                ("SEEDS", "0..1"),
                ("SHARD", "0/1"),
                ("JOBS", "1"),
                ("FLAGS", ""),
            ])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{mode}: {output:?}");
        let upload = upload_directory(temp.path());
        assert!(
            upload.join("results/seed-0/outcome.json").exists(),
            "{mode}"
        );
        assert_eq!(
            upload.join("report/index.html").exists(),
            has_report,
            "{mode}"
        );
        for file in files_below(&upload) {
            let text = fs::read_to_string(&file).unwrap();
            assert!(!text.contains(PASSWORD), "{mode}: {file:?}");
        }
    }
}
