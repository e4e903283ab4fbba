//! Restricts the faults to those that an Antithesis set-up expects.

use super::{Result, Service};
use crate::spec::faults::Skip;
use crate::spec::image::SDK_LIBRARY;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::FaultKind::{self, *};
use std::collections::BTreeSet;
use strum::{Display, EnumString, VariantNames};

/// Its value lists the classes of faults that must spare a service.
pub(super) const LABEL: &str = "com.antithesis.exclude_from_faults";
const MARKERS: [&str; 2] = ["/opt/antithesis", SDK_LIBRARY];
const SPARED: [Class; 3] = [Class::Kill, Class::Stop, Class::Disk];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
enum Class {
    Network,
    Kill,
    Stop,
    Pause,
    Throttle,
    Clock,
    Disk,
}

impl Class {
    fn kinds(self) -> &'static [FaultKind] {
        match self {
            Class::Network => &[
                PartitionHalves,
                PartitionRing,
                PartitionBridge,
                Isolate,
                Depose,
                PartitionLink,
                PartitionClients,
                LatencySpike,
                Clog,
                BreakConnections,
                LostReply,
                HalfOpen,
                RefuseConnects,
                DropDatagrams,
                DuplicateDatagrams,
                ReorderDatagrams,
                SplitWrites,
                CorruptBytes,
            ],
            Class::Kill => &[
                Kill,
                KillAll,
                CrashLoop,
                KillAt,
                JournalStall,
                ZeroedAppend,
                ReplaceDisk,
            ],
            Class::Stop => &[Terminate],
            Class::Pause => &[Pause, PauseThread, Stall],
            Class::Throttle => &[SlowCpu],
            Class::Clock => &[WallJump, Drift],
            Class::Disk => &[
                WriteError,
                DiskFull,
                SlowDisk,
                StuckDisk,
                FsyncError,
                ReadError,
                BitRot,
                CorruptFiles,
            ],
        }
    }
}

/// True if a service has test templates, a label of Antithesis, or its instrumentation.
pub(super) fn is_for_antithesis(services: &[Service], system: &SystemSpec) -> bool {
    let is_marked = |service: &Service| {
        let is_mounted = |path: &str| {
            service
                .spec
                .volumes
                .iter()
                .any(|it| it.target.starts_with(path))
        };
        service.spec.labels.contains_key(LABEL)
            || MARKERS
                .iter()
                .any(|it| service.image.has_file(it) || is_mounted(it))
    };
    system.has_templates || services.iter().any(is_marked)
}

fn excluded_classes(service: &Service) -> Result<BTreeSet<Class>> {
    let label = service.spec.labels.get(LABEL).map_or("", String::as_str);
    let parse = |word: &str| {
        let known = Class::VARIANTS.join(", ");
        word.parse()
            .map_err(|_| service.blame(format!("`{LABEL}`: `{word}` is not one of {known}")))
    };
    label
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(parse)
        .collect()
}

fn join(classes: &BTreeSet<Class>) -> String {
    Vec::from_iter(classes.iter().map(Class::to_string)).join(", ")
}

/// Turns off kills and disk faults if `spares_servers` is set, and applies the labels.
///
/// A server gets either all generated faults or none. A label therefore exempts its server, except
/// that classes which every server excludes are turned off instead.
pub(super) fn restrict(
    services: &mut [Service],
    spares_servers: bool,
    system: &mut SystemSpec,
) -> Result<()> {
    let mut skipped = BTreeSet::new();
    if spares_servers {
        if let Some(kind) = system.extra_faults.iter().find(|it| **it != CorruptBytes) {
            return Err(format!(
                "`x-sim`: `{kind}` is off for an Antithesis set-up; add --all-faults"
            ));
        }
        skipped.extend(SPARED);
        system.notes.push("generated kills and disk faults were off, because Antithesis set-ups do not expect them; --all-faults enables them".into());
    }
    let mut targets = Vec::new();
    for service in services.iter_mut() {
        let excluded = excluded_classes(service)?;
        // A value in `x-sim` overrides the label.
        match service.extension.faults {
            None if service.role == Role::Client && excluded.contains(&Class::Pause) => {
                service.nodes.iter_mut().for_each(|it| it.is_exempt = true);
            }
            _ if service.role != Role::Server => {}
            None => targets.push((service, excluded)),
            Some(true) => targets.push((service, BTreeSet::new())),
            Some(false) => {}
        }
    }
    let remaining = |excluded: &BTreeSet<Class>| excluded.difference(&skipped).count();
    let Some((_, fewest)) = targets
        .iter()
        .min_by_key(|(_, excluded)| remaining(excluded))
    else {
        return Err(
            "`x-sim`: every server has `faults: false`; to run without faults, use --intensity 0"
                .into(),
        );
    };
    let common = &fewest.clone() - &skipped;
    if !common.is_empty() {
        system.notes.push(format!(
            "because of `{LABEL}`, these faults were off for all servers: {}",
            join(&common)
        ));
    }
    skipped.extend(common);
    for (service, excluded) in targets {
        if !excluded.is_subset(&skipped) {
            service.nodes.iter_mut().for_each(|it| it.is_exempt = true);
        }
    }
    let kinds = skipped.iter().flat_map(|it| it.kinds());
    system.skip_faults.0.extend(kinds.copied().map(Skip::Kind));
    Ok(())
}
