//! A small reference implementation of ZooKeeper, with one in-memory order of writes and replicas
//! that lag. Its clients pipeline requests, lose connections, set watches and let their sessions
//! expire. The histories are consistent by construction, and are determined by a seed.
//!
//! It shares no code with the checker: its tree is a map that is copied at every write.

mod persistent_watches;
mod requests;
mod session;
mod tree;

pub use crate::rng::Rng;
use gamekeeper_checker::history::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

const SECOND: u64 = 1_000_000_000;
const TIMEOUT_MS: u64 = 4000;

#[derive(Clone, Debug)]
struct Node {
    data: Option<Value>,
    stat: Stat,
    creates: i32,
    /// The only identity that has access; None if the node is open to the world.
    only: Option<Identity>,
}

type Tree = BTreeMap<String, Node>;

/// Watch events, each with the only identity that may be notified of it.
type Events = Vec<(EventType, String, Option<Identity>)>;

struct Applied {
    zxid: i64,
    events: Events,
    tree: Rc<Tree>,
}

#[derive(Clone)]
struct Pending {
    xid: i32,
    op: Op,
    completed: bool,
}

enum Message {
    Reply {
        xid: i32,
        zxid: i64,
        result: Result<Reply, ErrorCode>,
    },
    Notify {
        zxid: i64,
        event: EventType,
        path: String,
    },
    SetWatchesDone {
        zxid: i64,
    },
}

#[derive(Default)]
struct Client {
    session: i64,
    connected: bool,
    xid: i32,
    identity: Option<Identity>,
    pending: VecDeque<Pending>,
    unacked_writes: VecDeque<(i32, Op)>,
    inbox: VecDeque<Message>,
    position: usize,
    last_zxid: i64,
    last_sent: u64,
    closing: bool,
    data_watches: BTreeSet<String>,
    child_watches: BTreeSet<String>,
    my_data: BTreeSet<String>,
    my_exist: BTreeSet<String>,
    my_child: BTreeSet<String>,
    /// The persistent watches as the server holds them, and as the client knows them.
    persistent: persistent_watches::Registered,
    my_persistent: persistent_watches::Wanted,
}

/// Parameters of the workload.
#[derive(Clone, Copy)]
pub struct Workload {
    pub clients: usize,
    pub steps: usize,
    pub paths: usize,
    /// Each step drops a connection with probability 1 / `losses`; 0 means never.
    pub losses: usize,
    /// Each read sets a watch with probability 1 / `watches`; 0 means never.
    pub watches: usize,
    /// How many of 40 requests are a close; at most 19.
    pub closes: usize,
    pub acls: bool,
    /// Whether clients create sequential nodes. They are never deleted explicitly, so the tree
    /// grows with the history.
    pub sequential: bool,
    /// Each read is replaced by an addWatch or removeWatches with probability 1 /
    /// `persistent_one_in`; 0 means never.
    pub persistent_one_in: usize,
    /// Whether notifications carry their zxid and a connection can hold watches of several modes on
    /// one path, as in 3.9 and later.
    pub notify_zxid: bool,
}

impl Default for Workload {
    fn default() -> Self {
        Workload {
            clients: 4,
            steps: 600,
            paths: 5,
            losses: 40,
            watches: 3,
            closes: 1,
            acls: true,
            sequential: true,
            persistent_one_in: 0,
            notify_zxid: true,
        }
    }
}

/// The service with its clients.
pub struct ReferenceService {
    rng: Rng,
    workload: Workload,
    now: u64,
    epoch: i64,
    counter: i64,
    next_session: i64,
    log: Vec<Applied>,
    /// The trees before this index of the log were dropped, so that long histories fit in memory.
    trees_from: usize,
    clients: Vec<Client>,
    pub history: History,
    /// The transactions, as a server's log records them.
    pub txns: Vec<Txn>,
    value: u64,
}

/// Generates a consistent history.
pub fn valid_history(seed: u64, workload: Workload) -> History {
    let mut history = valid_history_with_log(seed, workload);
    history.txns.clear();
    history.header.txns = None;
    history
}

/// Generates a consistent history together with the server's log.
pub fn valid_history_with_log(seed: u64, workload: Workload) -> History {
    let mut service = ReferenceService::new(seed, workload);
    for _ in 0..workload.steps {
        service.step();
    }
    service.finish();
    service.history.header.txns = Some(service.txns.len() as u64);
    service.history.txns = service.txns;
    service.history
}

impl ReferenceService {
    pub fn new(seed: u64, workload: Workload) -> Self {
        let mut tree = Tree::new();
        let node = |children: i32| Node {
            data: Some(Value::from(&b""[..])),
            stat: Stat {
                num_children: children,
                ..Stat::default()
            },
            creates: 0,
            only: None,
        };
        tree.insert("/".into(), node(1));
        tree.insert("/zookeeper".into(), node(2));
        tree.insert("/zookeeper/quota".into(), node(0));
        tree.insert("/zookeeper/config".into(), node(0));
        let header = Header {
            timeout_ms_min: TIMEOUT_MS,
            timeout_ms_max: TIMEOUT_MS,
            tick_ms: 100,
            ..Header::default()
        };
        let mut service = ReferenceService {
            rng: Rng(seed),
            workload,
            now: SECOND,
            epoch: 1,
            counter: 0,
            next_session: 0x1000,
            log: vec![Applied {
                zxid: 0,
                events: Vec::new(),
                tree: Rc::new(tree),
            }],
            trees_from: 0,
            clients: Vec::new(),
            history: History::new(header),
            txns: Vec::new(),
            value: 0,
        };
        for index in 0..workload.clients {
            let identity = (workload.acls && index % 2 == 0)
                .then(|| Identity::new("digest", &format!("u{index}:h")));
            service.clients.push(Client {
                identity,
                ..Client::default()
            });
            service.connect_new(index);
        }
        service
    }

    fn record(&mut self, client: usize, body: Body) {
        self.history.push(client as u32, self.now, body);
    }

    fn record_session(&mut self, client: usize, event: SessionEvent) {
        self.record(client, Body::Session(event));
    }

    fn zxid(&mut self) -> i64 {
        self.counter += 1;
        self.epoch << 32 | self.counter
    }

    fn head(&self) -> usize {
        self.log.len() - 1
    }

    /// Appends a transaction to the log, with the resulting tree and the events that it fires.
    fn append(&mut self, zxid: i64, tree: Rc<Tree>, events: Events) {
        self.log.push(Applied { zxid, events, tree });
    }

    /// Performs one random action.
    pub fn step(&mut self) {
        self.now += self.rng.below(3) as u64 * 1_000_000;
        let client = self.rng.below(self.clients.len());
        if !self.clients[client].connected {
            return self.while_disconnected(client);
        }
        if self.workload.losses > 0 && self.rng.one_in(self.workload.losses) {
            return self.lose(client);
        }
        if self.workload.losses > 0 && self.rng.one_in(150) {
            self.epoch += 1;
            self.counter = 0;
            return;
        }
        if self.rng.one_in(6) {
            self.apply_unacked_writes();
        }
        match self.rng.below(10) {
            0..=3 => self.invoke(client),
            4..=6 => self.serve(client),
            7 => {
                let gap = self.head() - self.clients[client].position;
                let by = self.rng.below(gap + 1);
                let to = self.clients[client].position + by;
                self.advance(client, to);
            }
            _ => self.deliver(client),
        }
    }

    fn apply_unacked_writes(&mut self) {
        for client in 0..self.clients.len() {
            if self.rng.one_in(2)
                && let Some((xid, op)) = self.clients[client].unacked_writes.pop_front()
            {
                let _ = self.write(client, xid, &op);
            }
        }
    }

    /// Lets the client's server process the next request.
    fn serve(&mut self, client: usize) {
        let me = &mut self.clients[client];
        let Some(pending) = me.pending.iter_mut().find(|pending| !pending.completed) else {
            return;
        };
        pending.completed = true;
        let xid = pending.xid;
        let op = pending.op.clone();
        let (zxid, result) = if op.is_transaction() {
            me.unacked_writes.clear();
            let (zxid, result) = self.write(client, xid, &op);
            let head = self.head();
            self.advance(client, head);
            (zxid, result)
        } else {
            if matches!(op, Op::Sync { .. }) {
                let head = self.head();
                self.advance(client, head);
            }
            let result = self.read(client, &op);
            (self.log[self.clients[client].position].zxid, result)
        };
        self.clients[client]
            .inbox
            .push_back(Message::Reply { xid, zxid, result });
    }

    fn deliver(&mut self, client: usize) {
        let Some(message) = self.clients[client].inbox.pop_front() else {
            return;
        };
        match message {
            Message::Notify { zxid, event, path } => {
                let me = &mut self.clients[client];
                if event != EventType::NodeChildrenChanged {
                    me.my_data.remove(&path);
                    me.my_exist.remove(&path);
                }
                if matches!(
                    event,
                    EventType::NodeDeleted | EventType::NodeChildrenChanged
                ) {
                    me.my_child.remove(&path);
                }
                let zxid = if self.workload.notify_zxid { zxid } else { -1 };
                let path = path.into();
                self.record(client, Body::Notify { zxid, event, path });
            }
            Message::SetWatchesDone { zxid } => {
                self.record_session(client, SessionEvent::SetWatchesDone { zxid });
            }
            Message::Reply { xid, zxid, result } => {
                let one_mode = !self.workload.notify_zxid;
                let me = &mut self.clients[client];
                let pending = me.pending.pop_front().expect("responses arrive in order");
                assert_eq!(pending.xid, xid);
                me.last_zxid = me.last_zxid.max(zxid);
                match (&pending.op, &result) {
                    (Op::Get { path, watch: true }, Ok(_))
                    | (Op::Exists { path, watch: true }, Ok(_)) => {
                        me.my_data.insert(path.to_string());
                    }
                    (Op::Exists { path, watch: true }, Err(ErrorCode::NO_NODE)) => {
                        me.my_exist.insert(path.to_string());
                    }
                    (Op::Children { path, watch, .. }, Ok(_)) if *watch => {
                        me.my_child.insert(path.to_string());
                    }
                    (op, Ok(_)) if op.manages_watches() => me.update_persistent(op, one_mode),
                    _ => {}
                }
                let closed = pending.op == Op::Close;
                self.record(client, Body::Return { xid, zxid, result });
                if closed {
                    self.record_session(client, SessionEvent::Disconnected);
                    self.connect_new(client);
                }
            }
        }
    }

    /// Reconnects all clients and lets each read every node.
    pub fn finish(&mut self) {
        for client in 0..self.clients.len() {
            while !self.clients[client].connected {
                self.reattach(client);
            }
            self.drain(client);
        }
        self.record(0, Body::Final);
        for client in 0..self.clients.len() {
            self.send(client, Op::Sync { path: "/".into() });
            let paths: Vec<String> = self.log[self.head()].tree.keys().cloned().collect();
            for path in paths.iter().filter(|path| !path.starts_with("/zookeeper")) {
                self.now += 1_000_000;
                let path = Path::from(path.as_str());
                let watch = false;
                let stat = true;
                let get = Op::Get {
                    path: path.clone(),
                    watch,
                };
                self.send(client, get);
                self.send(client, Op::Children { path, watch, stat });
            }
            self.drain(client);
        }
    }

    /// Serves all pending requests of a client and delivers all its messages.
    fn drain(&mut self, client: usize) {
        while !self.clients[client].pending.is_empty() || !self.clients[client].inbox.is_empty() {
            self.now += 1_000_000;
            self.serve(client);
            self.deliver(client);
        }
    }

    /// The client's server applies transactions up to an index of the log, firing watches.
    fn advance(&mut self, client: usize, to: usize) {
        for index in self.clients[client].position + 1..=to {
            let events = self.log[index].events.clone();
            let zxid = self.log[index].zxid;
            let me = &mut self.clients[client];
            me.position = index;
            for (event, path, only) in events {
                let wanted = match event {
                    EventType::NodeCreated | EventType::NodeDataChanged => {
                        me.data_watches.remove(&path)
                    }
                    EventType::NodeDeleted => {
                        me.data_watches.remove(&path) | me.child_watches.remove(&path)
                    }
                    EventType::NodeChildrenChanged => me.child_watches.remove(&path),
                };
                let wanted = wanted | me.persistent.sees(event, &path);
                let readable = only.is_none() || only == me.identity;
                if wanted && readable {
                    me.inbox.push_back(Message::Notify { zxid, event, path });
                }
            }
        }
        self.clients[client].position = self.clients[client].position.max(to);
        self.drop_old_trees();
    }

    /// Drops the trees that no client can read any more. If connections can be lost, all trees are
    /// kept, because a client may reconnect to a server that lags behind its previous one.
    fn drop_old_trees(&mut self) {
        if self.workload.losses > 0 {
            return;
        }
        let oldest = self
            .clients
            .iter()
            .map(|client| client.position)
            .min()
            .unwrap_or(0);
        for applied in &mut self.log[self.trees_from..oldest] {
            applied.tree = Rc::default();
        }
        self.trees_from = oldest.max(self.trees_from);
    }
}
