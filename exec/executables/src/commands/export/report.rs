//! The texts of an export, for a reader who does not know the simulator.

use crate::commands::system::Executables;
use crate::run::recorder::State;
use crate::run::scenario::Settings;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::disk::DiskModel;
use gamekeeper_reports::lanes::Lanes;
use gamekeeper_reports::read;
use gamekeeper_reports::rundir::EntryKind;
use gamekeeper_reports::rundir::Topic;
use gamekeeper_reports::summary::Summary;
use gamekeeper_reports::timeline::{self, Actor, TimelineEntry, printable, seconds};
use gamekeeper_runner::Run;
use std::collections::BTreeSet;

const IMAGES: &str = "\
## Container images

The state of a server that runs from an image has no `open.sh`. Its `files/` holds the files that the
server has created or opened for writing, under their absolute paths, and some of the image's directories
and symbolic links. The other files are those of the image, unless `calls.txt` shows their removal or renaming.
To open a state, copy its files into a container of the image, and give them to the server's user.
These are the images:

";

const LEGEND: &str = "\
# The calls that changed or synced this disk: start time in seconds, mark, [thread], call.
# Lines with `--` are operations, faults and output. A range of bytes excludes its end.
#
# (no mark)       synced, or written back by the kernel long after the call, or without lasting effect
# UNSYNCED        only in the page cache; the files include it
# UNSYNCED, kept  the next power cut could have lost it, or the kernel had just written it back
# UNSYNCED, LOST  the next power cut lost it
# UNSYNCED, TORN  the next power cut lost the listed bytes, and kept the others
# UNSYNCED, gone  the file has no name after the next power cut
# DROPPED         a sync failed, so Linux never writes these bytes; reads see them until a power cut

";

pub(super) struct Report {
    summary: Summary,
    /// All events except the traffic of connections.
    events: Vec<TimelineEntry>,
}

impl Report {
    pub(super) fn new(run: &read::Run) -> Report {
        let mut events = timeline::entries(run);
        events.retain(|event| event.kind != EntryKind::Traffic || event.topic == Topic::Datagram);
        Report {
            summary: Summary::of(run, &Lanes::of(run)),
            events,
        }
    }

    pub(super) fn timeline(&self) -> String {
        timeline::lines(&self.events, &self.summary.outcome.names)
    }

    /// Lists the calls that led to a state, among the server's events and all operations.
    pub(super) fn calls(&self, state: &State) -> String {
        let mut lines = Vec::new();
        for call in &state.calls {
            lines.push((call.began_ns, format!("{:14}  {call}", call.fate)));
        }
        let events = self
            .events
            .iter()
            .filter(|it| it.kind != EntryKind::Traffic);
        for event in events.take_while(|it| it.time <= state.at_ns) {
            if event.who == Actor::Server(state.launch.id) || matches!(event.who, Actor::Client(_))
            {
                let place = event.place(&self.summary.outcome.names);
                lines.push((event.time, format!("{:14}  -- {place}: {}", "", event.text)));
            }
        }
        lines.sort_by_key(|(time_ns, _)| *time_ns);
        let mut text = LEGEND.to_string();
        for (time_ns, line) in lines {
            text += &format!("{:>10}  {}\n", seconds(time_ns), printable(&line));
        }
        text
    }

    pub(super) fn readme(
        &self,
        system: &Executables,
        settings: &Settings,
        run: &Run,
        states: &[State],
    ) -> String {
        let outcome = &run.outcome;
        let commands = BTreeSet::from_iter(
            states
                .iter()
                .map(|it| it.launch.node.main_command().to_script()),
        );
        format!(
            include_str!("readme.txt"),
            verdict = printable(&outcome.verdict.signature()),
            finding = self.finding().trim_end(),
            events = indented(&timeline::lines(&self.summary.timeline, &outcome.names)),
            states = indented(&list(states)),
            commands = String::from_iter(commands.iter().map(|it| indented(it))),
            images = describe_images(&system.spec),
            disk_model = guarantees(settings.disk_model),
            executables = indented(&checksums(run, true)),
            version = gamekeeper_runner::build_info::version(),
            fingerprint = outcome.fingerprint,
            options = system_options(system),
        )
    }

    fn finding(&self) -> String {
        let outcome = &self.summary.outcome;
        let mut text = format!("The verdict is `{}`.", outcome.verdict);
        if let Some((_, requirement)) = self.summary.meaning().first() {
            text += &format!(" The violated requirement: {requirement}");
        }
        text += &format!("\n\n{}\n", indented(&outcome.records().join("\n")));
        for setting in outcome.system.iter().flat_map(|it| &it.settings) {
            text += &format!("* The test ran with `{setting}`.\n");
        }
        for caveat in outcome.caveats() {
            text += &format!("* Note: {caveat}\n");
        }
        text
    }
}

/// Lists the states, one per line.
pub(super) fn list(states: &[State]) -> String {
    let width = states.iter().map(|it| it.name.len()).max().unwrap_or(0);
    let mut text = String::new();
    for state in states {
        let label = if state.is_selected {
            "state"
        } else {
            "omitted"
        };
        text += &format!(
            "{label:10} {:width$}  at {} s",
            state.name,
            seconds(state.at_ns)
        );
        if let Some(call) = &state.call {
            text += &format!(": {}", printable(call));
        }
        text.push('\n');
    }
    text
}

/// Lists the regular files among the inputs of a run, in the format of `sha256sum`.
pub(super) fn checksums(run: &Run, is_executables_only: bool) -> String {
    let mut text = String::new();
    for (name, value) in &run.inputs {
        let hash = value.trim_end_matches("+x");
        let is_file = !name.ends_with('/') && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_file && (hash != value || !is_executables_only) {
            text += &format!("{hash}  {name}\n");
        }
    }
    text
}

/// Returns the options that open the system, without the directories of the exporting machine.
fn system_options(system: &Executables) -> String {
    let project = system.compose.as_ref().map(|it| &it.project);
    let mut options = Vec::new();
    for file in project.map_or(vec![system.spec.path.as_path()], |it| it.paths()) {
        let name = file.file_name().unwrap_or_default();
        options.push(format!("--system {}", name.display()));
    }
    if project.is_some_and(|it| it.all_faults) {
        options.push("--all-faults".into());
    }
    options.join(" ")
}

/// Returns the README's section on container images, which is empty if the system has none.
fn describe_images(spec: &SystemSpec) -> String {
    if spec.images.is_empty() {
        return String::new();
    }
    let mut text = IMAGES.to_string();
    for (name, image) in &spec.images {
        text += &indented(&format!("{}  {name}", image.digest()));
    }
    text + "\n"
}

fn guarantees(model: DiskModel) -> &'static str {
    match model {
        DiskModel::Ext4 => {
            "The disk model is `ext4`: that file system with its default options. Creations, renames and removals\n\
             become durable in order: after a sync of a directory or of the file, or after 5 s. Unsynced data\n\
             becomes durable after 40 s. Until then, a power cut can leave old data, zeros or a shorter file."
        }
        DiskModel::Posix => {
            "The disk model is `posix`: only what POSIX requires, so this failure may be impossible on ext4. A\n\
             creation, rename or removal is durable after a sync of its directory, and data after a sync of its\n\
             file. Until then, a power cut can leave old data, zeros, garbage or a shorter file."
        }
    }
}

/// Formats a text as a code block of Markdown.
fn indented(text: &str) -> String {
    text.lines()
        .flat_map(|line| ["    ".into(), printable(line), "\n".into()])
        .collect()
}
