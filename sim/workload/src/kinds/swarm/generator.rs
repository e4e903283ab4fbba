//! Generates the requests of a swarm. The type of a request, its path, its create mode and its ACL
//! are independent choices, so that every combination occurs.

use super::weights::{Weights, log_uniform, pick};
use crate::actor::Actor;
use crate::kinds::acls::USERS;
use crate::kinds::mix::TTL_MS_MAX;
use crate::requests::{self, Mode};
use bytes::Bytes;
use gamekeeper_checker::history::digest_identity;
use gamekeeper_protocol::{
    Acl, AddWatchMode, CreateMode, CreateOp, CreateRequest, MultiOp, MultiResult, ReadRequest,
    Request, Response, SetDataRequest, WatcherType, WriteRequest, perms,
};
use gamekeeper_runtime::Runtime;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const ROOT: &str = "/swarm";
/// The subtree that standbys watch.
pub(crate) const SHARED_ROOT: &str = "/shared";
/// The last part of the path in a sequential create.
const SEQUENTIAL: &str = "-s";
/// A client deletes its oldest sequential nodes beyond this number, so that the tree stays small.
const SEQUENTIAL_NODES_MAX: usize = 6;
/// The ephemeral nodes that one multi creates. This is within the smallest limit on work.
const NODES_PER_MULTI: u64 = 16;
/// The maximum number of such multis for one session.
const MULTIS_MAX: u64 = 12;

#[derive(Clone, Copy)]
enum Class {
    Write,
    Read,
    SyncedRead,
    Watch,
}

#[derive(Clone, Copy)]
enum Write {
    Create,
    Delete,
    SetData,
    SetAcl,
    Multi,
}

#[derive(Clone, Copy)]
enum Read {
    Exists,
    Data,
    Children,
    Children2,
    Acl,
    Multi,
    Ephemerals,
    Descendants,
    WhoAmI,
    Sync,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifetime {
    Persistent,
    Ephemeral,
    Container,
    Ttl,
}

#[derive(Clone, Copy)]
enum Scheme {
    World,
    Digest,
    Auth,
    Ip,
    /// `sasl` and `x509`, which no client of a swarm has, and an unknown scheme.
    Unmatched,
}

// The options that are listed twice are those without which the others test little.
const CLASSES: &[Class] = &[
    Class::Write,
    Class::Write,
    Class::Read,
    Class::SyncedRead,
    Class::Watch,
];
const WRITES: &[Write] = &[
    Write::Create,
    Write::Create,
    Write::Delete,
    Write::SetData,
    Write::SetAcl,
    Write::Multi,
];
const READS: &[Read] = &[
    Read::Exists,
    Read::Data,
    Read::Data,
    Read::Children,
    Read::Children2,
    Read::Acl,
    Read::Multi,
    Read::Ephemerals,
    Read::Descendants,
    Read::WhoAmI,
    Read::Sync,
];
const LIFETIMES: &[Lifetime] = &[
    Lifetime::Persistent,
    Lifetime::Ephemeral,
    Lifetime::Container,
    Lifetime::Ttl,
];
const SCHEMES: &[Scheme] = &[
    Scheme::World,
    Scheme::Digest,
    Scheme::Auth,
    Scheme::Ip,
    Scheme::Unmatched,
];

/// The weights of a workload, and what one of its clients knows of the tree.
pub(crate) struct Generator {
    root: &'static str,
    classes: Weights<Class>,
    writes: Weights<Write>,
    reads: Weights<Read>,
    lifetimes: Weights<Lifetime>,
    schemes: Weights<Scheme>,
    watch_percent: u32,
    sequential_percent: u32,
    conditional_percent: u32,
    restricted_percent: u32,
    /// How often a request has the same path as the previous one.
    repeat_percent: u32,
    /// The parent of the nodes of large sessions. Its depth varies the cost of deleting them.
    bulk_parent: String,
    last_path: String,
    versions: BTreeMap<String, i32>,
    sequential_nodes: VecDeque<Arc<str>>,
}

impl Generator {
    pub(super) fn sample(rng: &mut ChaCha8Rng) -> Generator {
        Generator {
            root: ROOT,
            classes: Weights::sample(rng, CLASSES),
            writes: Weights::sample(rng, WRITES),
            reads: Weights::sample(rng, READS),
            lifetimes: Weights::sample(rng, LIFETIMES),
            schemes: Weights::sample(rng, SCHEMES),
            watch_percent: pick(rng, &[0, 20, 80]),
            sequential_percent: pick(rng, &[0, 10, 40]),
            conditional_percent: pick(rng, &[0, 20, 70]),
            restricted_percent: pick(rng, &[0, 20, 70]),
            repeat_percent: pick(rng, &[0, 30, 80]),
            bulk_parent: format!("{ROOT}{}", "/b".repeat(rng.random_range(1..=12))),
            last_path: format!("{ROOT}/k0"),
            versions: BTreeMap::new(),
            sequential_nodes: VecDeque::new(),
        }
    }

    /// Creates a generator of every type of request for [`SHARED_ROOT`]. It creates no sequential
    /// node, so the subtree stays small.
    pub(crate) fn shared() -> Generator {
        Generator {
            root: SHARED_ROOT,
            classes: Weights::uniform(CLASSES),
            writes: Weights::uniform(WRITES),
            reads: Weights::uniform(READS),
            lifetimes: Weights::uniform(LIFETIMES),
            schemes: Weights::uniform(SCHEMES),
            watch_percent: 50,
            sequential_percent: 0,
            conditional_percent: 10,
            restricted_percent: 25,
            repeat_percent: 50,
            bulk_parent: SHARED_ROOT.into(),
            last_path: format!("{SHARED_ROOT}/k0"),
            versions: BTreeMap::new(),
            sequential_nodes: VecDeque::new(),
        }
    }

    /// The nodes that must exist before the first step, parents first.
    pub(super) fn parents(&self) -> Vec<String> {
        let path = &self.bulk_parent;
        path.match_indices('/')
            .skip(1)
            .map(|(at, _)| at)
            .chain([path.len()])
            .map(|end| path[..end].to_owned())
            .collect()
    }

    /// Remembers the version or the sequential names in a response.
    pub(super) fn learn(&mut self, request: &Request, response: &Response) {
        if let (Some(path), Some(stat)) =
            (requests::data_path(request), requests::stat_of(response))
        {
            self.versions.insert(path.to_owned(), stat.version);
        }
        let mut created = |path: &Arc<str>| {
            if path.contains(SEQUENTIAL) {
                self.sequential_nodes.push_back(path.clone());
            }
        };
        match response {
            Response::Create { path } | Response::Create2 { path, .. } => created(path),
            Response::Multi(results) => {
                for result in results {
                    if let MultiResult::Create { path } | MultiResult::Create2 { path, .. } = result
                    {
                        created(path);
                    }
                }
            }
            _ => {}
        }
    }

    /// Generates the requests of one step: at least one, and at most `pipeline`.
    pub(super) fn pipeline<R: Runtime>(&mut self, actor: &mut Actor<R>) -> Vec<Request> {
        let depth = actor.rng.random_range(1..=actor.spec.pipeline) as usize;
        let mut pipeline = Vec::new();
        while pipeline.len() < depth {
            match self.classes.choose(&mut actor.rng) {
                Class::Write => pipeline.push(self.write(actor)),
                Class::Read => pipeline.push(self.read(actor)),
                Class::SyncedRead => pipeline.extend([requests::sync(self.root), self.read(actor)]),
                Class::Watch => pipeline.push(self.manage_watch(actor)),
            }
        }
        pipeline.truncate(depth);
        pipeline
    }

    /// Generates multis that create many ephemeral nodes. A client reuses the names in its later
    /// sessions, so these creates race with the close of an earlier session.
    pub(super) fn many_ephemerals<R: Runtime>(&self, actor: &mut Actor<R>) -> Vec<Request> {
        let multis = log_uniform(&mut actor.rng, 2, MULTIS_MAX);
        let create = |node| {
            requests::op_create(
                &self.bulk_path(actor.index, node),
                Bytes::new(),
                Mode::Ephemeral,
            )
        };
        let multi = |nth| {
            let nodes = nth * NODES_PER_MULTI..(nth + 1) * NODES_PER_MULTI;
            requests::multi(nodes.map(create).collect())
        };
        (0..multis).map(multi).collect()
    }

    fn bulk_path(&self, client: u32, node: u64) -> String {
        format!("{}/{client}-{node}", self.bulk_parent)
    }

    /// Chooses a node that clients may change: a key, a child of a key, or a node of a large session.
    fn path<R: Runtime>(&mut self, actor: &mut Actor<R>) -> String {
        if !actor.chance(self.repeat_percent) {
            let key = format!("{}/k{}", self.root, actor.key());
            self.last_path = match actor.rng.random_range(0..20) {
                0..13 => key,
                13..19 => format!("{key}/c{}", actor.rng.random_range(0..2)),
                _ => {
                    let client = actor.rng.random_range(0..actor.spec.clients);
                    self.bulk_path(client, actor.rng.random_range(0..4))
                }
            };
        }
        self.last_path.clone()
    }

    /// Chooses a node to read or watch.
    pub(crate) fn read_path<R: Runtime>(&mut self, actor: &mut Actor<R>) -> String {
        match actor.rng.random_range(0..20) {
            0..2 => self.root.to_owned(),
            2 => self.bulk_parent.clone(),
            _ => self.path(actor),
        }
    }

    fn read<R: Runtime>(&mut self, actor: &mut Actor<R>) -> Request {
        let path = self.read_path(actor);
        let watch = actor.chance(self.watch_percent);
        match self.reads.choose(&mut actor.rng) {
            Read::Exists => Request::exists(&path, watch),
            Read::Data => Request::get_data(&path, watch),
            Read::Children => Request::get_children(&path, watch),
            Read::Children2 => Request::get_children2(&path, watch),
            Read::Acl => requests::get_acl(&path),
            Read::Multi => requests::multi_read(&[&path, &self.path(actor)]),
            Read::Ephemerals => requests::own_ephemerals(&path),
            Read::Descendants => requests::all_children_number(&path),
            Read::WhoAmI => Request::Read(ReadRequest::WhoAmI),
            Read::Sync => requests::sync(&path),
        }
    }

    fn manage_watch<R: Runtime>(&mut self, actor: &mut Actor<R>) -> Request {
        let path = self.read_path(actor);
        let kind = pick(&mut actor.rng, WatcherType::ALL);
        match actor.rng.random_range(0..8) {
            0 => requests::add_watch(&path, AddWatchMode::Persistent),
            1 => requests::add_watch(&path, AddWatchMode::PersistentRecursive),
            2 => Request::exists(&path, true),
            3 => Request::get_children(&path, true),
            4 => Request::Read(ReadRequest::CheckWatches {
                path: path.into(),
                kind,
            }),
            _ => requests::remove_watches(&path, kind),
        }
    }

    pub(crate) fn write<R: Runtime>(&mut self, actor: &mut Actor<R>) -> Request {
        if self.sequential_nodes.len() > SEQUENTIAL_NODES_MAX
            && let Some(oldest) = self.sequential_nodes.pop_front()
        {
            return Request::delete(&oldest, requests::ANY);
        }
        let path = self.path(actor);
        match self.writes.choose(&mut actor.rng) {
            Write::Create => WriteRequest::Create(self.create(actor, path)).into(),
            Write::Delete => Request::delete(&path, self.version(actor, &path)),
            Write::SetData => WriteRequest::SetData(self.set_data(actor, &path)).into(),
            Write::SetAcl => Request::set_acl(&path, self.acl(actor), self.version(actor, &path)),
            Write::Multi => {
                let parts = log_uniform(&mut actor.rng, 1, 5);
                requests::multi((0..parts).map(|_| self.multi_op(actor)).collect())
            }
        }
    }

    fn multi_op<R: Runtime>(&mut self, actor: &mut Actor<R>) -> MultiOp {
        let path = self.path(actor);
        match actor.rng.random_range(0..4) {
            0 => MultiOp::Create(self.create(actor, path)),
            1 => requests::op_delete(&path, self.version(actor, &path)),
            2 => MultiOp::SetData(self.set_data(actor, &path)),
            _ => requests::op_check(&path, self.version(actor, &path)),
        }
    }

    fn create<R: Runtime>(&self, actor: &mut Actor<R>, mut path: String) -> CreateRequest {
        const PERSISTENT_WITH_TTL: i32 = 5;
        const PERSISTENT_SEQUENTIAL_WITH_TTL: i32 = 6;
        let lifetime = self.lifetimes.choose(&mut actor.rng);
        let ephemeral = lifetime == Lifetime::Ephemeral;
        let sequential = lifetime != Lifetime::Container && actor.chance(self.sequential_percent);
        if sequential {
            path.push_str(SEQUENTIAL);
        }
        CreateRequest {
            op: match lifetime {
                Lifetime::Persistent | Lifetime::Ephemeral => {
                    pick(&mut actor.rng, &[CreateOp::Create, CreateOp::Create2])
                }
                Lifetime::Container => CreateOp::CreateContainer,
                Lifetime::Ttl => CreateOp::CreateTtl {
                    ttl_ms: actor.rng.random_range(1..TTL_MS_MAX),
                },
            },
            path: path.into(),
            data: data(actor),
            acl: Some(self.acl(actor)),
            flags: match lifetime {
                Lifetime::Ttl if sequential => PERSISTENT_SEQUENTIAL_WITH_TTL,
                Lifetime::Ttl => PERSISTENT_WITH_TTL,
                _ => CreateMode {
                    ephemeral,
                    sequential,
                }
                .flags(),
            },
        }
    }

    fn set_data<R: Runtime>(&self, actor: &mut Actor<R>, path: &str) -> SetDataRequest {
        SetDataRequest {
            path: path.into(),
            data: data(actor),
            version: self.version(actor, path),
        }
    }

    /// Chooses an expected version: the wildcard, the version seen last, or the next one.
    fn version<R: Runtime>(&self, actor: &mut Actor<R>, path: &str) -> i32 {
        if !actor.chance(self.conditional_percent) {
            return requests::ANY;
        }
        self.versions.get(path).copied().unwrap_or(0) + i32::from(actor.chance(25))
    }

    fn acl<R: Runtime>(&self, actor: &mut Actor<R>) -> Vec<Acl> {
        if !actor.chance(self.restricted_percent) {
            return Acl::open();
        }
        let entries = actor.rng.random_range(1..=4);
        (0..entries).map(|_| self.acl_entry(actor)).collect()
    }

    fn acl_entry<R: Runtime>(&self, actor: &mut Actor<R>) -> Acl {
        let rng = &mut actor.rng;
        // Each permission is granted with a probability of three quarters.
        let denied = rng.random_range(0..=perms::ALL);
        let perms = perms::ALL & !(denied & rng.random::<i32>());
        let (user, password) = pick(rng, &USERS);
        let digest = digest_identity(&format!("{user}:{password}")).id;
        match self.schemes.choose(rng) {
            Scheme::World => requests::acl(perms, "world", "anyone"),
            Scheme::Digest => requests::acl(perms, "digest", &digest),
            Scheme::Auth => requests::acl(perms, "auth", ""),
            Scheme::Ip => {
                let address = actor.recorder.address.unwrap_or([127, 0, 0, 1].into());
                // Clients have consecutive addresses, so a long prefix includes only some of them.
                let prefix = pick(rng, &["", "/32", "/31", "/30", "/29", "/16", "/0"]);
                requests::acl(perms, "ip", &format!("{address}{prefix}"))
            }
            // The id of a digest user must not match under another scheme.
            Scheme::Unmatched => {
                requests::acl(perms, pick(rng, &["sasl", "x509", "unknown"]), &digest)
            }
        }
    }
}

/// Generates the data of a node, which is sometimes null or empty.
fn data<R: Runtime>(actor: &mut Actor<R>) -> Option<Bytes> {
    match actor.rng.random_range(0..20) {
        0 => None,
        1 => Some(Bytes::new()),
        _ => Some(actor.value()),
    }
}
