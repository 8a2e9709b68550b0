//! Raft's durable state in two logs.
//!
//! | log | records |
//! |---|---|
//! | `raft-entries` | one for each entry, as JSON of up to 1 MiB; the offset is the entry's index |
//! | `raft-state` | one for each change of [`State`]; the last one counts |
//!
//! A store does not order the writes of different logs. Each method therefore returns only when its
//! writes are durable, so no entry reaches the disk before the vote that allowed it.

use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use openraft::alias::{LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{LogIdOptionExt, RaftTypeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::RwLock;
use uringlog_engine::{Log, LogOptions, Record, Store, StoredRecord};

/// The log and the vote of one Raft node. Its clones are openraft's log readers.
#[derive(Clone)]
pub struct LogStore<C: RaftTypeConfig> {
    entries: Log,
    states: Log,
    /// A copy of the last record of `states`. Reads of `entries` hold the lock shared and removals
    /// hold it exclusively, because openraft requires atomic reads.
    state: Arc<RwLock<State<C>>>,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(bound = "")]
struct State<C: RaftTypeConfig> {
    vote: Option<VoteOf<C>>,
    committed: Option<LogIdOf<C>>,
    purged: Option<LogIdOf<C>>,
}

impl<C: RaftTypeConfig> LogStore<C> {
    /// Opens or creates the two logs. Keep `store` open for as long as the node runs.
    pub async fn open(store: &Store) -> io::Result<Self> {
        // A purge frees whole segments.
        let options = LogOptions::new().truncatable(true).segment_bytes(64 << 20);
        let entries =
            store.open_or_create("raft-entries", options).await.map_err(io::Error::other)?;
        let options = LogOptions::new().compact(true).segment_bytes(1 << 20);
        let states = store.open_or_create("raft-state", options).await.map_err(io::Error::other)?;
        let state = last(&states).await?.unwrap_or_default();

        let log_store = LogStore { entries, states, state: Arc::new(RwLock::new(state)) };
        // A crash may have come between the two steps of `purge`.
        log_store.delete_purged().await?;
        Ok(log_store)
    }

    async fn save(&mut self, change: impl FnOnce(&mut State<C>)) -> io::Result<()> {
        let mut state = self.state.read().await.clone();
        change(&mut state);
        self.states.append(encode(&state)?.with_key("state")).await.map_err(io::Error::other)?;
        *self.state.write().await = state;
        Ok(())
    }

    async fn delete_purged(&self) -> io::Result<()> {
        let state = self.state.write().await;
        let start = state.purged.next_index();
        if self.entries.end() < start {
            // The node has installed a snapshot that is ahead of its log.
            self.entries.restart_at(start).await.map_err(io::Error::other)?;
        } else if self.entries.start() < start {
            self.entries.delete_before(start).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Makes sure that the next record gets the offset `index`. An empty log may begin anywhere.
    async fn continue_at(&self, index: u64) -> io::Result<()> {
        let end = self.entries.end();
        if index == end {
            return Ok(());
        }
        if self.entries.start() < end {
            return Err(io::Error::other(format!("expected entry {end}, but got entry {index}")));
        }
        let _exclusive = self.state.write().await;
        self.entries.restart_at(index).await.map_err(io::Error::other)
    }

    /// Returns the part of `range` that the log holds.
    fn clamp(&self, range: impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        start.max(self.entries.start())..end.min(self.entries.end())
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for LogStore<C> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<C::Entry>>
    where
        R: RangeBounds<u64> + Send,
    {
        let _shared = self.state.read().await;
        let range = self.clamp(range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        let mut records = self.entries.range(range);
        while let Some(record) = records.next().await {
            entries.push(decode(record.map_err(io::Error::other)?)?);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        Ok(self.state.read().await.vote.clone())
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for LogStore<C> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let last_purged_log_id = self.state.read().await.purged.clone();
        let last_log_id = match last::<C::Entry>(&self.entries).await? {
            Some(entry) => Some(entry.log_id()),
            None => last_purged_log_id.clone(),
        };
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        self.save(|state| state.vote = Some(vote.clone())).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.save(|state| state.committed = committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.state.read().await.committed.clone())
    }

    /// Waits for the sync: entries must be readable on return, and a log shows only durable ones.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + Send,
    {
        let entries = Vec::from_iter(entries);
        if let Some(first) = entries.first() {
            self.continue_at(first.index()).await?;
        }
        // Raft may truncate after any entry, which rules out `append_batch`. The appends still
        // share syncs. If one fails, so do the later ones, and no entry gets a wrong offset.
        let records = entries.iter().map(encode).collect::<io::Result<Vec<_>>>()?;
        let appends = Vec::from_iter(records.into_iter().map(|record| self.entries.append(record)));
        // Every result is awaited, because `Store::close` would report the error of a dropped one.
        let mut results = Vec::new();
        for append in appends {
            results.push(append.await);
        }
        for (entry, result) in entries.iter().zip(results) {
            let offset = result.map_err(io::Error::other)?;
            assert_eq!(offset, entry.index(), "openraft appends consecutive entries");
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogIdOf<C>>) -> io::Result<()> {
        let _exclusive = self.state.write().await;
        let end = last_kept.next_index().clamp(self.entries.start(), self.entries.end());
        self.entries.truncate(end).await.map_err(io::Error::other)
    }

    /// Saves the id first. If a crash left neither the entry nor its id, the node would forget how
    /// far its log reached, and could vote for a candidate that lacks committed entries.
    async fn purge(&mut self, last_purged: LogIdOf<C>) -> io::Result<()> {
        self.save(|state| state.purged = Some(last_purged)).await?;
        self.delete_purged().await
    }
}

async fn last<T: DeserializeOwned>(log: &Log) -> io::Result<Option<T>> {
    log.last().await.map_err(io::Error::other)?.map(decode).transpose()
}

fn encode(value: &impl Serialize) -> io::Result<Record> {
    Ok(Record::from(serde_json::to_vec(value)?))
}

fn decode<T: DeserializeOwned>(record: StoredRecord) -> io::Result<T> {
    Ok(serde_json::from_slice(&record.value.unwrap_or_default())?)
}
