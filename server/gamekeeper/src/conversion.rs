//! The commands that convert a data directory of an earlier format.

use gamekeeper_config::{ZooCfg, own_dir};
use std::path::{self, Path, PathBuf};
use std::{env, iter};

/// Returns the steps that convert this server's data. Each command is an indented line for a POSIX shell.
pub fn describe_steps(cfg: &ZooCfg) -> anyhow::Result<String> {
    let roots: Vec<&PathBuf> = iter::once(&cfg.data_dir).chain(&cfg.log_dir).collect();
    let [export, latest, before] = choose_names(&roots);
    let export = quote(&cfg.data_dir.join(export))?;
    let latest = cfg.data_dir.join(latest);
    let binary = quote(&env::current_exe()?)?;

    let mut prepare = Vec::new();
    if roots.iter().any(|root| root.is_relative()) {
        prepare.push(format!("cd {}", quote(&env::current_dir()?)?));
    }
    let default_file = cfg.data_dir.join("conversion.cfg");
    let file = quote(cfg.path.as_ref().unwrap_or(&default_file))?;
    let mut save = prepare.clone();
    if cfg.path.is_none() {
        let (data_dir, port) = (cfg.data_dir.display(), cfg.client_addr.port());
        save.push(format!(
            "printf 'dataDir={data_dir}\\nclientPort={port}\\n' > {file}"
        ));
    }
    save.push(format!("{binary} export {file} --to {export}"));

    let is_member = cfg.servers.len() > 1;
    let source = if is_member {
        quote(&latest)?
    } else {
        export.clone()
    };
    let mut restore = Vec::new();
    for root in &roots {
        let (from, to) = (own_dir(root), root.join(&before));
        if from.exists() {
            restore.push(format!("mv {} {}", quote(&from)?, quote(&to)?));
        }
    }
    restore.push(format!("{binary} import {file} --from {source}"));
    let mut finish = format!(
        "The conversion ends all sessions, and keeps the old files in `{before}`. See docs/operating/upgrading.md"
    );
    if !cfg.may_bootstrap {
        restore.push(format!(
            "sed -i.{before} '/^[[:space:]]*gamekeeper[.]bootstrap/d' {file}"
        ));
        finish = format!("Afterwards, set gamekeeper.bootstrap=false again. {finish}");
    }

    if !is_member {
        let commands = [save, restore].concat().join(" && ");
        return Ok(format!(
            "To convert the data, stop the server, and run:\n    {commands}\nIf that succeeds, start the server. {finish}"
        ));
    }
    // Without the export, the server's directories must stay in place.
    prepare.push(format!("ls -d {source}/version-2"));
    let restore = [prepare, restore].concat().join(" && ");
    let save = save.join(" && ");
    Ok(format!(
        "To convert the ensemble's data, follow these steps. `gamekeeper check ZOO.CFG` prints each server's commands.\n\
         1. Stop all servers, and check that they have the same server.N lines.\n\
         2. On each voter, run:\n    {save}\n\
         3. Choose the export that has printed the highest zxid, because the others lack writes. Copy it to every \
         server, so that its version-2 is in {source}.\n\
         4. On every server, run:\n    {restore}\n\
         5. If that has succeeded on all servers, start them. {finish}"
    ))
}

/// Returns unused names for this server's export, for the chosen export, and for the old files. An
/// interrupted conversion may have left an export, which is outdated if the earlier release has run since.
fn choose_names(roots: &[&PathBuf]) -> [String; 3] {
    let names =
        |number| ["export", "latest", "before"].map(|name| format!("{name}-conversion.{number}"));
    let is_unused = |name: &String| roots.iter().all(|root| !root.join(name).exists());
    (1_u32..)
        .map(names)
        .find(|names| names.iter().all(is_unused))
        .expect("a number is free")
}

/// Returns the absolute path as one word of a shell command.
fn quote(path: &Path) -> anyhow::Result<String> {
    Ok(shlex::try_quote(&path::absolute(path)?.to_string_lossy())?.into_owned())
}
