//! A server and a disk that consist only of what a test assigns.

use crate::model::internals::{Internals, STALL_REASONS, ServiceState, StoreState, Tables};
use crate::model::views::DiskView;
use crate::scenario::HealthProbe;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{
    DiskOp, Event, FeatureLevel, Inventory, Mono, Now, Owner, SessionId, Zxid,
};
use gamekeeper_core::members::Configuration;
use gamekeeper_core::proto::{Acl, Id};
use gamekeeper_core::service::database::Database;
use gamekeeper_world::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};

#[derive(Default)]
pub struct FakeServer {
    /// `None` for [`Role::Recovering`].
    pub role: Option<Role>,
    pub applied: Zxid,
    pub applied_configuration: Option<Arc<Configuration>>,
    pub logged_configuration: Option<Arc<Configuration>>,
    pub level: FeatureLevel,
    pub service: ServiceState,
    pub store: StoreState,
    pub work_max: usize,
    pub passes_probes: bool,
    pub entries: Vec<(Tables, Owner)>,
    pub sessions: BTreeSet<SessionId>,
    pub acls: BTreeMap<&'static str, Vec<Acl>>,
    pub identities: Vec<Id>,
    pub inconsistency: Option<String>,
}

impl FakeServer {
    /// Assumes the state that one of its own events reports.
    pub(super) fn follow(&mut self, event: &Event) {
        match event {
            Event::Role(role) => {
                self.role = Some(*role);
                self.service.is_serving = role.serves();
            }
            Event::Configuration(last) => self.logged_configuration = Some(last.clone()),
            Event::Delivered { zxid, .. } | Event::SnapshotInstalled { zxid, .. } => {
                self.applied = *zxid
            }
            _ => return,
        }
        if let Some(last) = &self.logged_configuration
            && last.zxid <= self.applied
        {
            self.applied_configuration = Some(last.clone());
        }
    }
}

impl Internals for FakeServer {
    fn role(&self) -> Role {
        self.role.unwrap_or(Role::Recovering)
    }

    fn applied(&self) -> Zxid {
        self.applied
    }

    fn applied_configuration(&self) -> Option<&Configuration> {
        self.applied_configuration.as_deref()
    }

    fn logged_configuration(&self) -> Option<&Configuration> {
        self.logged_configuration.as_deref()
    }

    fn level(&self) -> FeatureLevel {
        self.level
    }

    fn service_state(&self) -> ServiceState {
        self.service
    }

    fn store_state(&self) -> StoreState {
        self.store
    }

    fn work_max(&self) -> usize {
        self.work_max
    }

    fn passes(&self, _: HealthProbe, _: Now) -> bool {
        self.passes_probes
    }

    fn inventory(&self, tables: Tables) -> Inventory {
        Inventory(
            self.entries
                .iter()
                .filter(|(group, _)| *group == tables)
                .map(|(_, owner)| ("table", *owner))
                .collect(),
        )
    }

    fn copy_database(&self) -> Database {
        Database::new()
    }

    fn has_session(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    fn acl(&self, path: &str) -> Option<Vec<Acl>> {
        self.acls.get(path).cloned()
    }

    fn identities(&self, _: SessionId) -> Vec<Id> {
        self.identities.clone()
    }

    fn find_inconsistency(&self) -> Option<String> {
        self.inconsistency.clone()
    }

    fn stall_reasons(&self) -> [(&'static str, bool); STALL_REASONS] {
        let mut reasons = <[_; STALL_REASONS]>::default();
        reasons[0] = ("without a leader", self.role == Some(Role::Looking));
        reasons
    }

    fn waiting(&self, _: Mono) -> BTreeMap<SessionId, String> {
        BTreeMap::new()
    }
}

/// A disk whose operations complete immediately. Only the content of a file needs a sync.
#[derive(Default)]
pub struct FakeDisk(Mutex<BTreeMap<String, FakeFile>>);

#[derive(Default)]
struct FakeFile {
    visible: Vec<u8>,
    durable: Vec<u8>,
}

impl FakeDisk {
    pub(super) fn execute(&self, op: &DiskOp) {
        let mut files = lock(&self.0);
        match op {
            DiskOp::Create { file } => _ = files.insert(file.clone(), FakeFile::default()),
            DiskOp::Write { file, offset, data } => {
                let visible = &mut files.entry(file.clone()).or_default().visible;
                let range = *offset as usize..*offset as usize + data.len();
                visible.resize(visible.len().max(range.end), 0);
                visible[range].copy_from_slice(data);
            }
            DiskOp::Sync { file } => {
                let file = files.entry(file.clone()).or_default();
                file.durable = file.visible.clone();
            }
            DiskOp::Truncate { file, len } => files
                .entry(file.clone())
                .or_default()
                .visible
                .truncate(*len as usize),
            DiskOp::Rename { from, to } => {
                let file = files.remove(from).unwrap_or_default();
                files.insert(to.clone(), file);
            }
            DiskOp::Delete { file } => _ = files.remove(file),
            DiskOp::SyncDir | DiskOp::Read { .. } | DiskOp::List | DiskOp::Space => {}
        }
    }
}

impl DiskView for FakeDisk {
    fn files(&self) -> Vec<(String, u64)> {
        lock(&self.0)
            .iter()
            .map(|(name, content)| (name.clone(), content.visible.len() as u64))
            .collect()
    }

    fn visit(&self, file: &str, visit: &mut dyn FnMut(&[u8])) {
        if let Some(file) = lock(&self.0).get(file) {
            visit(&file.visible);
        }
    }

    fn durable_bytes(&self, file: &str) -> Option<Vec<u8>> {
        Some(lock(&self.0).get(file)?.durable.clone())
    }

    fn is_durable(&self, file: &str, range: Range<u64>) -> bool {
        let range = range.start as usize..range.end as usize;
        lock(&self.0).get(file).is_some_and(|content| {
            content.durable.len() >= range.end
                && content.durable.get(range.clone()) == content.visible.get(range)
        })
    }
}
