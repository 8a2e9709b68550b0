//! openraft's storage suite, and the restarts and failures that the suite leaves out.

use std::ops::Range;

use openraft::alias::EntryOf;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::testing::{blank_ent, log_id};
use openraft::{EntryPayload, StorageError, Vote};
use tempfile::TempDir;
use uringlog_engine::{LogOptions, Record, Store};

use crate::{LogStore, Register, StateMachine};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Fields drop in this order, so the store closes before its directory is removed.
struct Node {
    log: LogStore<Register>,
    store: Store,
    directory: TempDir,
}

impl Node {
    async fn open(directory: TempDir) -> Outcome<Node> {
        let store = Store::open(directory.path()).await?;
        let log = LogStore::open(&store).await?;
        Ok(Node { log, store, directory })
    }

    async fn restart(self) -> Outcome<Node> {
        self.store.close().await?;
        Node::open(self.directory).await
    }

    async fn append(&mut self, entries: Vec<EntryOf<Register>>) -> Outcome {
        Ok(self.log.append(entries, IOFlushed::noop()).await?)
    }
}

fn entries(term: u64, indexes: Range<u64>) -> Vec<EntryOf<Register>> {
    indexes.map(|index| blank_ent::<Register>(term, 0, index)).collect()
}

struct Builder;

impl StoreBuilder<Register, LogStore<Register>, StateMachine, Node> for Builder {
    async fn build(
        &self,
    ) -> Result<(Node, LogStore<Register>, StateMachine), StorageError<Register>> {
        let directory = TempDir::new().expect("the temporary directory is writable");
        let node = Node::open(directory).await.expect("an empty directory opens");
        let log = node.log.clone();
        Ok((node, log, StateMachine::default()))
    }
}

#[tokio::test]
async fn the_storage_suite_of_openraft_passes() -> Outcome {
    Ok(Suite::test_all(Builder).await?)
}

#[tokio::test]
async fn every_kind_of_write_survives_a_restart() -> Outcome {
    let vote = Vote::new(2, 0);
    let purged = log_id::<Register>(1, 0, 2);
    let committed = log_id::<Register>(1, 0, 4);
    let mut node = Node::open(TempDir::new()?).await?;
    node.append(entries(1, 0..10)).await?;
    node.log.save_committed(Some(committed)).await?;
    node.log.save_vote(&vote).await?;
    node.log.truncate_after(Some(committed)).await?;
    node.append(entries(2, 5..7)).await?;
    node.log.purge(purged).await?;

    let mut node = node.restart().await?;
    assert_eq!(node.log.read_vote().await?, Some(vote));
    assert_eq!(node.log.read_committed().await?, Some(committed));
    assert_eq!(node.log.get_log_state().await?.last_purged_log_id, Some(purged));
    let expected = [entries(1, 3..5), entries(2, 5..7)].concat();
    assert_eq!(node.log.try_get_log_entries(..).await?, expected);
    Ok(())
}

#[tokio::test]
async fn a_restart_completes_an_interrupted_purge() -> Outcome {
    for index in [4, 9, 20] {
        let mut node = Node::open(TempDir::new()?).await?;
        node.append(entries(1, 0..10)).await?;
        let state = serde_json::json!({ "purged": log_id::<Register>(1, 0, index) });
        let states = node.store.open_or_create("raft-state", LogOptions::new()).await?;
        states.append(Record::new(state.to_string()).with_key("state")).await?;

        let mut node = node.restart().await?;
        assert_eq!(node.log.try_get_log_entries(..).await?, entries(1, index + 1..10));
        let last = log_id::<Register>(1, 0, index.max(9));
        assert_eq!(node.log.get_log_state().await?.last_log_id, Some(last));
    }
    Ok(())
}

#[tokio::test]
async fn no_entry_takes_the_offset_of_a_refused_one() -> Outcome {
    let mut node = Node::open(TempDir::new()?).await?;
    let mut burst = entries(1, 0..5);
    burst[2].payload = EntryPayload::Normal("x".repeat(2 << 20));
    assert!(node.append(burst).await.is_err());

    let mut node = node.restart().await?;
    assert!(node.append(entries(1, 3..5)).await.is_err());
    assert_eq!(node.log.try_get_log_entries(..).await?, entries(1, 0..2));
    Ok(())
}
