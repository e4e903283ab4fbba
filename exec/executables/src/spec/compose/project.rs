//! Resolves Compose files with Compose itself, and stores the result for replays.

use super::merge::{self, Sections};
use super::yaml::{File, Node};
use crate::spec::container::{ContainerImage, Images};
use crate::spec::file::FILE_BYTES_MAX;
use gamekeeper_linux::inputs::{Inputs, hash_text};
use gamekeeper_linux::source::Source;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{COMPOSE_PROJECT, RunDir};
use gamekeeper_runner::scenario::quoted;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use tempfile::NamedTempFile;

const COMMANDS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
/// The key under which Compose is asked for the values of variables that hold secrets.
const VARIABLES: &str = "x-sim-variables";
/// The sections whose entries have a `name` that starts with that of the project.
const NAMED_SECTIONS: [&str; 4] = ["volumes", "networks", "secrets", "configs"];
/// The files that Compose reads if it is given none, without their extensions.
const DEFAULT_STEMS: [&str; 2] = ["compose", "docker-compose"];
/// Compose merges the first of these that exists into a default file.
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub fn is_compose_file(path: &Path) -> bool {
    path.extension()
        .is_some_and(|it| it == "yaml" || it == "yml")
}

/// Merged Compose files, in which all variables have been replaced. It may hold passwords.
#[derive(Clone, Serialize, Deserialize)]
pub struct Project {
    /// Relative paths refer to the directory of the first file.
    files: Vec<PathBuf>,
    /// Whether the command line had `--all-faults`.
    pub all_faults: bool,
    /// The digests of the images, by name. The translation sets them.
    pub(super) images: BTreeMap<String, String>,
    /// The output of `docker compose config`, in which `$$` has become `$`.
    pub(super) config: Value,
}

impl Project {
    /// Runs Compose, which needs no engine for this.
    ///
    /// # Errors
    ///
    /// One line, if a file is invalid or Compose is not installed.
    pub fn resolve(paths: &[PathBuf], all_faults: bool) -> Result<Project, String> {
        let files = locate_files(paths)?;
        if let Some(name) = omitted_override(&files) {
            let path = quoted(&paths[0].with_file_name(name).to_string_lossy());
            print_error(&format!(
                "note       {name} is not read, as with `docker compose -f`; to merge it, add --system {path}"
            ));
        }
        let config = Compose::find().and_then(|compose| compose.resolve(&files));
        Ok(Project {
            config: config.map_err(|why| format!("{}: {why}", paths[0].display()))?,
            files,
            all_faults,
            images: BTreeMap::new(),
        })
    }

    /// Reads the project of a run directory or an archive, if it has one.
    pub fn read(run: &Path) -> Result<Option<Project>, String> {
        let Some(text) = RunDir::open(run)?.optional_text(COMPOSE_PROJECT) else {
            return Ok(None);
        };
        let project = serde_json::from_str::<Project>(&text).ok();
        let project = project.filter(|it| !it.files.is_empty());
        project.map(Some).ok_or_else(|| {
            let path = run.join(COMPOSE_PROJECT);
            format!(
                "{}: the file is corrupt; remove it, and specify the Compose files with --system",
                path.display()
            )
        })
    }

    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("the paths are UTF-8")
    }

    pub fn paths(&self) -> Vec<&Path> {
        self.files.iter().map(PathBuf::as_path).collect()
    }

    /// Makes the paths of bind mounts and secrets follow the first file to its new `path`.
    pub fn moved_to(mut self, path: &Path, source: &Source) -> Project {
        let old = self.files[0].clone();
        let relocate = |text: &str| {
            let pairs = old.ancestors().zip(path.ancestors()).skip(1);
            let mut candidates = pairs.filter_map(|(old, new)| {
                let relative = Path::new(text).strip_prefix(old).ok()?;
                Some((old, new.join(relative).components().collect::<PathBuf>()))
            });
            // A path outside the project's directory may have been absolute in the Compose file.
            match candidates.next() {
                Some((base, moved))
                    if Some(base) == old.parent()
                        || base.parent().is_some() && source.metadata(&moved).is_ok() =>
                {
                    moved.display().to_string()
                }
                _ => text.into(),
            }
        };
        map_host_paths(&mut self.config, relocate);
        self.files[0] = path.into();
        self
    }

    /// Returns the recorded images that are in the cache, even if their names have been reused.
    pub fn cached_images(&self) -> Images {
        let find = |(name, digest): (&String, &String)| {
            Some((name.clone(), Arc::new(ContainerImage::find_cached(digest)?)))
        };
        self.images.iter().filter_map(find).collect()
    }

    /// Hashes what a run depends on. The result is the same in every checkout.
    pub(super) fn hash(&self, inputs: &Inputs) -> String {
        let mut config = self.config.clone();
        map_host_paths(&mut config, |path| inputs.name_of(path.as_ref()));
        remove(&mut config, "name");
        entries(&mut config, "services").for_each(|it| remove(it, "build"));
        for section in NAMED_SECTIONS {
            entries(&mut config, section).for_each(|it| remove(it, "name"));
        }
        hash_text(&format!("{config} {}", self.all_faults))
    }
}

fn remove(object: &mut Value, key: &str) {
    object.as_object_mut().map(|it| it.remove(key));
}

/// Returns the values of the object under `key`.
fn entries<'a>(object: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> {
    let section = object.get_mut(key).and_then(Value::as_object_mut);
    section.into_iter().flat_map(Map::values_mut)
}

/// Changes each path of a real file.
fn map_host_paths(config: &mut Value, change: impl Fn(&str) -> String) {
    let apply = |value: Option<&mut Value>| {
        if let Some(Value::String(path)) = value {
            *path = change(path);
        }
    };
    for service in entries(config, "services") {
        let mounts = service.get_mut("volumes").and_then(Value::as_array_mut);
        mounts
            .into_iter()
            .flatten()
            .filter(|it| it["type"] == "bind")
            .for_each(|it| apply(it.get_mut("source")));
    }
    for section in ["secrets", "configs"] {
        entries(config, section).for_each(|it| apply(it.get_mut("file")));
    }
}

fn locate_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let read = |path: &PathBuf| {
        let at_path = |why: String| format!("{}: {why}", path.display());
        if !is_compose_file(path) {
            return Err(at_path(
                "only Compose files can be merged; remove this --system".into(),
            ));
        }
        // Compose itself would read a file of any size.
        gamekeeper_text::read(path, FILE_BYTES_MAX).map_err(|error| at_path(error.to_string()))?;
        // Compose uses the directory of a symbolic link, and not that of its target.
        let directory =
            std::path::absolute(path).and_then(|it| it.with_file_name("").canonicalize());
        let directory = directory.map_err(|it| at_path(it.to_string()))?;
        let path = directory.join(path.file_name().unwrap_or_default());
        match path.to_str() {
            Some(_) => Ok(path),
            None => Err(at_path("the path is not UTF-8; move the project".into())),
        }
    };
    paths.iter().map(read).collect()
}

/// Names the file that a plain `docker compose up` would read in addition to `files`.
fn omitted_override(files: &[PathBuf]) -> Option<&'static str> {
    let is_default = DEFAULT_STEMS.contains(&files[0].file_stem()?.to_str()?);
    let beside = |name: &str| files[0].with_file_name(name);
    let name = OVERRIDES.into_iter().find(|it| beside(it).exists())?;
    (is_default && !files.contains(&beside(name))).then_some(name)
}

/// The words that start Compose 2 or later.
struct Compose(&'static [&'static str]);

impl Compose {
    fn find() -> Result<Compose, String> {
        let is_usable = |compose: &Compose| {
            let output = compose.command().args(["version", "--short"]).output();
            output.is_ok_and(|it| it.status.success() && !it.stdout.starts_with(b"1."))
        };
        COMMANDS.map(Compose).into_iter().find(is_usable).ok_or_else(|| {
            "a Compose file needs `docker compose`, or `docker-compose` 2 or later; install either, \
             for example from conda-forge, and no engine"
                .into()
        })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.0[0]);
        command.args(&self.0[1..]);
        command
    }

    /// Runs `config` for the project in `directory`. An error has Compose's own message.
    fn print(&self, directory: &Path, paths: &[&Path], format: &str) -> Result<Output, String> {
        let mut command = self.command();
        for path in paths {
            command.arg("--file").arg(path);
        }
        command.arg("--project-directory").arg(directory);
        let name = self.0.join(" ");
        let output = command.args(["config", "--format", format]).output();
        let output = output.map_err(|error| format!("cannot run `{name}`: {error}"))?;
        if output.status.success() {
            return Ok(output);
        }
        let message = String::from_utf8_lossy(&output.stderr);
        let message = Vec::from_iter(message.lines().map(str::trim)).join(" ");
        // Compose quotes the line of an env file that it cannot parse.
        let hint = if message.contains(r"\x00") {
            "; the file seems to be UTF-16, so save it as UTF-8"
        } else if message.is_empty() {
            &output.status.to_string()
        } else {
            ""
        };
        Err(format!("`{name} config` has failed: {message}{hint}"))
    }

    fn resolve(&self, files: &[PathBuf]) -> Result<Value, String> {
        let paths = Vec::from_iter(files.iter().map(PathBuf::as_path));
        let directory = paths[0].parent().expect("the path of a file is absolute");
        let output = self.print(directory, &paths, "json")?;
        // Compose warns about variables that are not set.
        String::from_utf8_lossy(&output.stderr)
            .lines()
            .for_each(print_error);
        let mut config = parse(&output)?;
        // The JSON omits the extensions of services, so only the YAML can show a misplaced one.
        let yaml = self.print(directory, &paths, "yaml")?.stdout;
        if String::from_utf8_lossy(&yaml)
            .lines()
            .any(|it| it.starts_with("    x-sim:"))
        {
            return Err(
                "Compose does not pass on the `x-sim` of a service; move its keys to \
                        `services.NAME` in the top-level `x-sim`"
                    .into(),
            );
        }
        if let Some(merged) = self.merge_sections(directory, &paths)? {
            config[merge::KEY] = merged;
        }
        let variables = secret_variables(&mut config);
        if !variables.is_empty() {
            config[VARIABLES] = self.interpolate(directory, &paths, &variables)?;
        }
        Ok(config)
    }

    /// Returns the project's `x-sim`, if the files have more than one.
    fn merge_sections(&self, directory: &Path, paths: &[&Path]) -> Result<Option<Value>, String> {
        let mut sections = Sections::default();
        let mut texts = Vec::new();
        for path in paths {
            let file = read_yaml(path)?;
            self.check_includes(&file, directory, directory)?;
            texts.push(sections.separate(file));
        }
        if !sections.are_several() {
            return Ok(None);
        }
        let copies = texts
            .iter()
            .map(|it| write_temporary(it))
            .collect::<Result<Vec<_>, _>>()?;
        let paths = Vec::from_iter(copies.iter().map(NamedTempFile::path));
        let output = self.print(directory, &paths, "json")?;
        Ok(Some(sections.merge(parse(&output)?)))
    }

    /// Fails if `file` includes a file with an `x-sim`, directly or not, because Compose drops that.
    /// Paths are relative to `base`. Compose has already rejected cycles.
    fn check_includes(&self, file: &File, base: &Path, project: &Path) -> Result<(), String> {
        let locate = |node: &Node| self.expand(project, &node.text).map(|it| base.join(it));
        let lists = file.documents.iter().filter_map(|it| it.get("include"));
        for include in lists.flat_map(|it| it.as_list()) {
            let mut inner_base = include
                .get("project_directory")
                .map(|it| locate(it))
                .transpose()?;
            for name in include.get("path").unwrap_or(include).as_list() {
                let path = locate(name)?;
                if !path.is_file() {
                    let name = &name.text;
                    print_error(&format!(
                        "warning: cannot inspect the included `{name}`; if it has an `x-sim`, copy that to the including file"
                    ));
                    continue;
                }
                let included = read_yaml(&path)?;
                if included
                    .documents
                    .iter()
                    .any(|it| it.get(merge::KEY).is_some())
                {
                    let path = path.display();
                    return Err(format!(
                        "Compose drops the `x-sim` of the included file {path}; move it to the including file, or use another --system instead of `include`"
                    ));
                }
                let inner_base = inner_base.get_or_insert_with(|| path.with_file_name(""));
                self.check_includes(&included, inner_base, project)?;
            }
        }
        Ok(())
    }

    /// Replaces the variables in a text, as Compose does for the project in `directory`.
    fn expand(&self, directory: &Path, text: &str) -> Result<String, String> {
        if !text.contains('$') {
            return Ok(text.into());
        }
        let file = write_temporary(&json!({"name": "sim", VARIABLES: text}).to_string())?;
        // A variable that only the `env_file` of an `include` defines may be required.
        let Ok(output) = self.print(directory, &[file.path()], "json") else {
            return Ok(text.into());
        };
        Ok(parse(&output)?[VARIABLES].as_str().unwrap_or(text).into())
    }

    /// Returns the values of variables. Compose has to supply them, because `.env` may define them.
    fn interpolate(
        &self,
        directory: &Path,
        paths: &[&Path],
        variables: &[String],
    ) -> Result<Value, String> {
        let reference = |name: &String| {
            (
                name.clone(),
                json!(format!("${{{name}?a secret needs it}}")),
            )
        };
        let request = json!({VARIABLES: Map::from_iter(variables.iter().map(reference))});
        let file = write_temporary(&request.to_string())?;
        let output = self.print(directory, &[paths, &[file.path()]].concat(), "json")?;
        Ok(parse(&output)?[VARIABLES].take())
    }
}

fn read_yaml(path: &Path) -> Result<File, String> {
    let unreadable = |why: String| format!("cannot read {}: {why}", path.display());
    let text = gamekeeper_text::read(path, FILE_BYTES_MAX)
        .map_err(|error| unreadable(error.to_string()))?;
    File::parse(&text).map_err(|it| unreadable(it.to_string()))
}

/// Writes a Compose file that only this user can read.
fn write_temporary(text: &str) -> Result<NamedTempFile, String> {
    let describe = |error| format!("cannot write a temporary file: {error}; set TMPDIR");
    let mut file = NamedTempFile::with_suffix(".yaml").map_err(describe)?;
    file.write_all(text.as_bytes()).map_err(describe)?;
    Ok(file)
}

/// Returns the variables from which secrets and configs take their contents.
fn secret_variables(config: &mut Value) -> Vec<String> {
    let mut variables = Vec::new();
    for section in ["secrets", "configs"] {
        let names = entries(config, section).filter_map(|it| it.get("environment")?.as_str());
        variables.extend(names.map(String::from));
    }
    variables
}

/// Parses the output of `config`, which doubles each `$` so that it could be read again.
fn parse(output: &Output) -> Result<Value, String> {
    let text = String::from_utf8_lossy(&output.stdout).replace("$$", "$");
    let object: Map<_, _> = serde_json::from_str(&text).map_err(|error| {
        if error.to_string().starts_with("recursion limit") {
            "the project is nested more than 128 levels deep; flatten it".into()
        } else {
            format!("Compose has printed invalid JSON ({error}); update Compose")
        }
    })?;
    Ok(object.into())
}
