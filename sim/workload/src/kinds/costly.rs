//! A hostile client that searches for the request that makes one step of a server most expensive.
//!
//! A *trial* builds a subtree, ACLs, identities and watches, and then sends one kind of request.
//! Its [`Shape`] holds every size that a client can choose. The client tries random shapes first,
//! and then uses hill climbing: it mutates the best shape so far, and keeps the result if the
//! servers report more work for one step. The simulator's `BoundedStep` invariant checks that work.
//!
//! Trials are not recorded in the history. They write only below [`COSTLY_ROOTS`], which other
//! clients have no permission to read.

use super::hostile::{Checked, Connection, connect_to, framed, next_frame};
use super::members::SUPER_CREDENTIALS;
use crate::actor::{Actor, Server};
use crate::requests::{self, ANY, Mode};
use crate::time_limit::TimeLimit;
use bytes::Bytes;
use gamekeeper_checker::history::digest_identity;
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{
    Acl, AddWatchMode, AuthPacket, ConnectRequest, CreateOp, CreateRequest, MultiOp, ReadOp,
    ReadRequest, ReplyHeader, Request, SetWatches, WriteRequest, perms, xid,
};
use gamekeeper_runtime::{Either, Runtime, race};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::future::pending;
use tokio::io::AsyncWriteExt;

/// The parents of all nodes that trials write.
pub const COSTLY_ROOTS: [&str; 2] = ["/costly", "/zookeeper/quota/costly"];
/// The user that may access [`COSTLY_ROOTS`], and its password.
const USER: (&str, &str) = ("costly", "yak");

const TRIALS: usize = 24;
const RANDOM_TRIALS: usize = 12;
/// Limits on the bytes that a trial sends and on the frames that it receives. They keep a run
/// cheap, and favour requests that cost much more than their size.
const TRIAL_BYTES_MAX: usize = 100 << 10;
const TRIAL_FRAMES_MAX: usize = 12_000;
/// The number of operations in each multi that builds the subtree.
const SETUP_OPS: usize = 32;

/// The request with which a trial ends.
#[derive(Clone, Copy, Debug)]
enum Attack {
    SetParent,
    SetChildren,
    CreateAndDelete,
    ToggleQuota,
    ExpandAcl,
    ReadChildren,
    ReadData,
    ReadAcl,
    SetWatches,
    /// Every watcher sends reads between two writes.
    ReadBetweenWrites,
}

const ATTACKS: [Attack; 10] = [
    Attack::SetParent,
    Attack::SetChildren,
    Attack::CreateAndDelete,
    Attack::ToggleQuota,
    Attack::ExpandAcl,
    Attack::ReadChildren,
    Attack::ReadData,
    Attack::ReadAcl,
    Attack::SetWatches,
    Attack::ReadBetweenWrites,
];

/// The sizes that a client chooses.
#[derive(Clone, Copy)]
enum Size {
    Operations,
    /// How many times the request is pipelined.
    Copies,
    Watchers,
    /// The number of children that each watcher watches.
    Watches,
    /// The number of ancestors on which each watcher has a recursive watch.
    RecursiveWatches,
    AclEntries,
    AclIdBytes,
    Identities,
    IdentityBytes,
    Depth,
    NameBytes,
    Children,
}

/// The largest value of each [`Size`].
const SIZES_MAX: [usize; 12] = [100, 64, 96, 64, 16, 199, 256, 14, 2000, 16, 1024, 256];

#[derive(Clone, Copy, Debug)]
struct Shape {
    attack: Attack,
    sizes: [usize; SIZES_MAX.len()],
}

impl Shape {
    fn size(&self, size: Size) -> usize {
        self.sizes[size as usize]
    }

    fn generate(rng: &mut ChaCha8Rng) -> Shape {
        let attack = *ATTACKS.choose(rng).expect("there are attacks");
        let sizes = SIZES_MAX.map(|max| generate_size(rng, max));
        Shape { attack, sizes }.fit(rng)
    }

    fn mutate(mut self, rng: &mut ChaCha8Rng) -> Shape {
        for _ in 0..rng.random_range(1..=3) {
            let at = rng.random_range(0..SIZES_MAX.len());
            self.sizes[at] = (self.sizes[at] * 4).min(SIZES_MAX[at]);
        }
        if rng.random_ratio(1, 4) {
            self.attack = *ATTACKS.choose(rng).expect("there are attacks");
        }
        self.fit(rng)
    }

    /// Reduces randomly chosen sizes until the trial is within its limits.
    fn fit(mut self, rng: &mut ChaCha8Rng) -> Shape {
        while !self.is_affordable() {
            // Never reduce `Operations`, because the cost of almost every attack grows with it.
            let at = rng.random_range(Size::Copies as usize..SIZES_MAX.len());
            // Reduce `Watchers` less often. It counts toward the limits in several ways, so few
            // shapes would otherwise keep many watchers.
            if at != Size::Watchers as usize || rng.random_ratio(1, 10) {
                self.sizes[at] = self.sizes[at].div_ceil(4);
            }
        }
        self
    }

    fn is_affordable(&self) -> bool {
        use Size::*;
        let of = |size| self.size(size);
        let path = 60 + of(Depth) * (1 + of(NameBytes));
        let identities = of(Identities) * of(IdentityBytes);
        let operations = of(Operations) * of(Copies);
        let frames = operations * of(Watchers);
        let sent = match self.attack {
            Attack::ReadBetweenWrites => frames,
            _ => operations,
        };
        let watches = of(Watchers) * (of(Watches) + of(RecursiveWatches));
        let bytes = (sent + watches + of(Depth) + of(Children)) * path
            + of(AclEntries) * of(AclIdBytes)
            + identities * (1 + of(Watchers));
        bytes <= TRIAL_BYTES_MAX && frames <= TRIAL_FRAMES_MAX
    }
}

/// Generates a size that is usually at one end of its range.
fn generate_size(rng: &mut ChaCha8Rng, max: usize) -> usize {
    match rng.random_range(0..5) {
        0 => 1,
        1..=3 => max,
        _ => 1 << rng.random_range(0..=max.ilog2()),
    }
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    // Only a super user may make a quota's directory unreadable.
    let (user, password) = SUPER_CREDENTIALS
        .split_once(':')
        .expect("the credentials contain a colon");
    actor.add_digest_auth(user, password).await;
    for root in COSTLY_ROOTS {
        let create = requests::create_with(root, Bytes::new(), Mode::Persistent, vec![own_acl()]);
        actor.submit_until_response(create).await;
    }
    let mut best: Option<(usize, Shape)> = None;
    for number in 0..TRIALS {
        actor.think().await;
        if !actor.should_continue() {
            return;
        }
        let shape = match best {
            Some((_, best)) if number >= RANDOM_TRIALS => best.mutate(&mut actor.rng),
            _ => Shape::generate(&mut actor.rng),
        };
        actor.recorder.take_step_work();
        let trial = Trial::new(shape, &format!("{}-{number}", actor.index));
        if let Err(error) = trial.run(actor).await {
            let error = format!("{error} (costly client {}, {shape:?})", actor.index);
            actor.recorder.report_protocol_error(error);
        }
        let work = actor.recorder.take_step_work();
        if best.is_none_or(|(most, _)| work >= most) {
            best = Some((work, shape));
        }
    }
}

fn own_acl() -> Acl {
    let credential = format!("{}:{}", USER.0, USER.1);
    requests::acl(perms::ALL, "digest", &digest_identity(&credential).id)
}

fn creation(path: &str, acl: Vec<Acl>, is_ephemeral: bool) -> MultiOp {
    MultiOp::Create(CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl: Some(acl),
        flags: is_ephemeral.into(),
    })
}

struct Trial {
    shape: Shape,
    /// A chain of nodes from the top down. The trial creates its child nodes under the last one.
    chain: Vec<String>,
    /// The directory of the quota on the first node of the chain.
    quota: String,
}

impl Trial {
    fn new(shape: Shape, name: &str) -> Trial {
        let [top, quota] = COSTLY_ROOTS.map(|root| requests::join(root, name));
        let level = format!("/{}", "n".repeat(shape.size(Size::NameBytes)));
        let path = |depth| format!("{top}{}", level.repeat(depth));
        let chain = (0..=shape.size(Size::Depth)).map(path).collect();
        Trial {
            shape,
            chain,
            quota,
        }
    }

    fn parent(&self) -> &str {
        self.chain.last().expect("the chain is never empty")
    }

    fn child(&self, number: usize) -> String {
        let number = number % self.shape.size(Size::Children);
        format!("{}/{number}", self.parent())
    }

    /// Runs the trial on one server. It ends early if a connection fails, or if the workload ends.
    async fn run<R: Runtime>(&self, actor: &mut Actor<R>) -> Checked<()> {
        let server = *actor
            .servers
            .choose(&mut actor.rng)
            .expect("there are servers");
        let mut limit = TimeLimit::new(actor.rt.clone());
        let mut connections = Vec::new();
        for number in 0..=self.shape.size(Size::Watchers) {
            let Some(mut connection) = open(actor, &mut limit, server).await? else {
                return Ok(());
            };
            let first = if number == 0 {
                self.subtree()
            } else {
                vec![self.watches()]
            };
            let requests = [self.identities(), first].concat();
            let is_in_time = send(actor, &mut limit, &mut connection, &requests).await?;
            if !is_in_time || !actor.should_continue() {
                return Ok(());
            }
            connections.push(connection);
        }
        let attack = self.attack();
        let attackers = match self.shape.attack {
            Attack::ReadBetweenWrites => connections.len(),
            _ => 1,
        };
        let bytes = encode(&attack);
        for connection in &mut connections[1..attackers] {
            let write = race(connection.write.write_all(&bytes), actor.stop.wait());
            let written = limit.run(actor.spec.timeout_ms.into(), write).await;
            if written.is_none() || !actor.should_continue() {
                return Ok(());
            }
        }
        let is_in_time = send(actor, &mut limit, &mut connections[0], &attack).await?;
        if !is_in_time {
            return Ok(());
        }
        // Closing the first session deletes its ephemeral child nodes, while the other connections
        // still watch them.
        let close = [WriteRequest::CloseSession.into()];
        for connection in &mut connections {
            send(actor, &mut limit, connection, &close).await?;
            // Stop when the workload ends: if the server has lost power, closing each remaining
            // session would block for a full timeout.
            if !actor.should_continue() {
                break;
            }
        }
        Ok(())
    }

    /// True if the trial creates unreadable quota nodes, for which it needs a super user.
    fn uses_quota(&self) -> bool {
        matches!(self.shape.attack, Attack::ToggleQuota)
    }

    fn identities(&self) -> Vec<Request> {
        let name = "u".repeat(self.shape.size(Size::IdentityBytes));
        let others = (1..self.shape.size(Size::Identities)).map(|n| format!("{name}{n}:p"));
        let packet = |credential: String| AuthPacket {
            scheme: Some("digest".into()),
            auth: Some(credential.into()),
        };
        others
            .chain([if self.uses_quota() {
                SUPER_CREDENTIALS.into()
            } else {
                format!("{}:{}", USER.0, USER.1)
            }])
            .map(packet)
            .map(Request::Auth)
            .collect()
    }

    /// Returns the requests that create the nodes. Only the last entry of the parent's ACL matches
    /// the client, so every permission check scans the whole ACL.
    fn subtree(&self) -> Vec<Request> {
        let padding = "0".repeat(self.shape.size(Size::AclIdBytes));
        let entry = |n: usize| match n % 2 {
            0 => requests::acl(perms::ALL, "ip", &format!("192.0.2.{n}/{padding}32")),
            _ => requests::acl(perms::ALL, "digest", &format!("{padding}:{n}")),
        };
        let acl = (0..self.shape.size(Size::AclEntries))
            .map(entry)
            .chain([own_acl()])
            .collect();
        let above = self.chain[..self.chain.len() - 1]
            .iter()
            .chain(self.uses_quota().then_some(&self.quota))
            .map(|path| creation(path, vec![own_acl()], false));
        let children = 0..self.shape.size(Size::Children);
        let children = children.map(|n| creation(&self.child(n), vec![own_acl()], true));
        let all: Vec<MultiOp> = above
            .chain([creation(self.parent(), acl, false)])
            .chain(children)
            .collect();
        let multi = |ops: &[MultiOp]| requests::multi(ops.to_vec());
        let recursive = requests::add_watch(&self.chain[0], AddWatchMode::PersistentRecursive);
        all.chunks(SETUP_OPS)
            .map(multi)
            .chain([recursive])
            .collect()
    }

    fn watches(&self) -> Request {
        let children = (0..self.shape.size(Size::Watches)).map(|n| self.child(n).into());
        let above = self
            .chain
            .iter()
            .take(self.shape.size(Size::RecursiveWatches));
        Request::SetWatches(SetWatches {
            relative_zxid: i64::MAX,
            data: children.collect(),
            recursive: above.map(|path| path.as_str().into()).collect(),
            ..SetWatches::default()
        })
    }

    fn attack(&self) -> Vec<Request> {
        let count = self.shape.size(Size::Operations);
        let parent = self.parent();
        let set = |path: &str| requests::op_set(path, Bytes::new(), ANY);
        let toggle = |path: String, times: usize| {
            let create = creation(&path, vec![own_acl()], false);
            let pair = [create, requests::op_delete(&path, ANY)];
            pair.into_iter().cycle().take(2 * times)
        };
        let multi = |ops| vec![requests::multi(ops)];
        let multi_read = |op| vec![ReadRequest::MultiRead(vec![op; count]).into()];
        let between_writes = |read| {
            let write = requests::multi(vec![set(&self.child(0))]);
            [
                vec![write.clone()],
                vec![read; count],
                vec![Request::Ping, write],
            ]
            .concat()
        };
        let path = parent.into();
        let requests = match self.shape.attack {
            Attack::SetParent => multi(vec![set(parent); count]),
            Attack::SetChildren => multi((0..count).map(|n| set(&self.child(n))).collect()),
            Attack::CreateAndDelete => {
                multi(toggle(format!("{parent}/new"), count.div_ceil(2)).collect())
            }
            Attack::ToggleQuota => {
                let new = |n| creation(&format!("{parent}/new{n}"), vec![own_acl()], true);
                let stats = format!("{}/zookeeper_stats", self.quota);
                let toggles = toggle(stats, count.div_ceil(4));
                multi((0..count / 2).map(new).chain(toggles).collect())
            }
            Attack::ExpandAcl => {
                let entries = self.shape.size(Size::AclEntries).min(14) as i32;
                let acl = (0..entries).map(|perms| requests::acl(perms, "auth", ""));
                let missing = format!("{}/missing/node", self.chain[0]);
                vec![requests::multi(vec![creation(&missing, acl.collect(), false)]); count]
            }
            Attack::ReadChildren => multi_read(ReadOp::GetChildren { path }),
            Attack::ReadData => multi_read(ReadOp::GetData { path }),
            Attack::ReadAcl => between_writes(requests::get_acl(parent)),
            Attack::SetWatches => vec![Request::SetWatches(SetWatches {
                data: vec![path; count],
                ..SetWatches::default()
            })],
            Attack::ReadBetweenWrites => between_writes(Request::exists(parent, true)),
        };
        vec![requests; self.shape.size(Size::Copies)].concat()
    }
}

async fn open<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    server: Server,
) -> Checked<Option<Connection<R>>> {
    let hello = ConnectRequest {
        timeout_ms: actor.spec.timeout_ms as i32,
        ..ConnectRequest::default()
    };
    connect_to(actor, limit, server, &hello.to_bytes()).await
}

/// The xid of the last request that [`encode`] encodes.
const LAST: i32 = 2;

fn encode(requests: &[Request]) -> Vec<u8> {
    let frame = |(at, request): (usize, &Request)| {
        framed(&request.frame(if at + 1 == requests.len() { LAST } else { 1 }))
    };
    let frames: Vec<Vec<u8>> = requests.iter().enumerate().map(frame).collect();
    frames.concat()
}

/// Sends requests, and reads until a response with the xid [`LAST`] arrives, the connection ends or
/// the time is up. Checks only that the notification for a change arrives before any response that
/// reflects the change.
///
/// Returns false if the time is up. The connection is then unusable, because a frame may be half read.
async fn send<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    connection: &mut Connection<R>,
    requests: &[Request],
) -> Checked<bool> {
    let server = connection.server;
    let bytes = encode(requests);
    let write = async {
        // Ignore a write error, because the read fails as well.
        let _ = connection.write.write_all(&bytes).await;
        pending::<()>().await;
    };
    let read = async {
        while let Some(frame) = next_frame(&mut connection.read).await? {
            let (header, _) =
                ReplyHeader::split(&frame).map_err(|e| format!("sent a malformed reply: {e}"))?;
            let zxid = header.zxid;
            let seen = connection.last_zxid;
            if header.xid != xid::NOTIFICATION {
                connection.last_zxid = seen.max(zxid);
            } else if (0..=seen).contains(&zxid) {
                return Err(format!(
                    "sent a notification for zxid {zxid:#x} after a response with zxid {seen:#x}"
                ));
            }
            if header.xid == LAST {
                break;
            }
        }
        Ok(())
    };
    let timeout_ms = actor.spec.timeout_ms.into();
    match limit.run(timeout_ms, race(read, write)).await {
        Some(Either::First(Err(error))) => Err(format!("server {server} {error}")),
        Some(Either::First(Ok(())) | Either::Second(())) => Ok(true),
        None => Ok(false),
    }
}
