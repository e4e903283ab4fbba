//! The log and the vote, which are appended to one file, and the state machine, which is in memory.

use crate::{Config, Reply, Set};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::task::spawn_blocking;

#[derive(Serialize, Deserialize)]
enum Record {
    Vote(VoteOf<Config>),
    Entry(EntryOf<Config>),
    TruncateFrom(u64),
}

#[derive(Default)]
struct Memory {
    vote: Option<VoteOf<Config>>,
    log: BTreeMap<u64, EntryOf<Config>>,
}

impl Memory {
    fn apply(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entry(entry) => drop(self.log.insert(entry.log_id.index(), entry)),
            Record::TruncateFrom(index) => drop(self.log.split_off(&index)),
        }
    }
}

#[derive(Clone)]
pub struct LogStore {
    file: Arc<File>,
    memory: Arc<Mutex<Memory>>,
}

impl LogStore {
    pub fn open() -> io::Result<LogStore> {
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open("log")?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let mut memory = Memory::default();
        let mut end = 0;
        // A record is a length, a checksum and JSON. Anything after the last intact record was
        // never synced.
        while let Some(head) = bytes.get(end..end + 8) {
            let len = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
            let Some(json) = bytes.get(end + 8..end + 8 + len).filter(|_| len > 0) else {
                break;
            };
            if crc32fast::hash(json).to_be_bytes() != head[4..] {
                break;
            }
            memory.apply(serde_json::from_slice(json)?);
            end += 8 + len;
        }
        file.set_len(end as u64)?;
        file.sync_all()?;
        File::open(".")?.sync_all()?;
        Ok(LogStore {
            file: Arc::new(file),
            memory: Arc::new(Mutex::new(memory)),
        })
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory
            .lock()
            .expect("no thread panics while it holds the lock")
    }

    async fn put(&mut self, records: Vec<Record>) -> io::Result<()> {
        let mut data = Vec::new();
        for record in &records {
            let json = serde_json::to_vec(record)?;
            data.extend((json.len() as u32).to_be_bytes());
            data.extend(crc32fast::hash(&json).to_be_bytes());
            data.extend(json);
        }
        let file = self.file.clone();
        spawn_blocking(move || (&*file).write_all(&data).and_then(|()| file.sync_data())).await??;
        let mut memory = self.memory();
        records.into_iter().for_each(|record| memory.apply(record));
        Ok(())
    }
}

impl RaftLogReader<Config> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf<Config>>> {
        let memory = self.memory();
        Ok(memory
            .log
            .range(range)
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Config>>> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<Config> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Config>> {
        let last_log_id = self
            .memory()
            .log
            .values()
            .next_back()
            .map(|entry| entry.log_id);
        Ok(LogState {
            last_purged_log_id: None,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Config>) -> io::Result<()> {
        self.put(vec![Record::Vote(*vote)]).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Config>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Config>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        callback.io_completed(self.put(records).await);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Config>>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index() + 1);
        self.put(vec![Record::TruncateFrom(from)]).await
    }

    async fn purge(&mut self, _: LogIdOf<Config>) -> io::Result<()> {
        unreachable!("there are no snapshots")
    }
}

#[derive(Default)]
struct Applied {
    value: u32,
    last: Option<LogIdOf<Config>>,
    membership: StoredMembershipOf<Config>,
}

#[derive(Clone, Default)]
pub struct Value(Arc<Mutex<Applied>>);

impl Value {
    fn lock(&self) -> MutexGuard<'_, Applied> {
        self.0
            .lock()
            .expect("no thread panics while it holds the lock")
    }

    pub fn get(&self) -> u32 {
        self.lock().value
    }
}

impl RaftStateMachine<Config> for Value {
    type SnapshotData = ();
    type SnapshotBuilder = Value;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Config>>, StoredMembershipOf<Config>)> {
        let applied = self.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Config>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut applied = self.lock();
            applied.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(Set(value)) => applied.value = value,
                EntryPayload::Membership(members) => {
                    let at = Some(entry.log_id);
                    applied.membership = StoredMembershipOf::<Config>::new(at, members);
                }
                EntryPayload::Blank => {}
            }
            if let Some(responder) = responder {
                responder.send(Reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Value {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Config>, _: ()) -> io::Result<()> {
        unreachable!("there are no snapshots")
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Config, ()>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Config> for Value {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Config, ()>> {
        unreachable!("there are no snapshots")
    }
}
