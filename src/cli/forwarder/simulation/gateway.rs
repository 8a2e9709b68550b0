//! A model of a gateway's server with one topic: its logs and its group.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Dice;
use super::log::{Log, refusal};
use crate::client::{
    ClientError, Fetched, FoundOffset, Isolation, Lookup, Partition, Topic, TopicPartition,
};
use crate::format::batch::BatchHeader;
use crate::forward::{Commit, Place, metadata_of_reset};
use crate::forwarder::sides::{Local, Logs};
use crate::units::{ByteCount, Timestamp, TopicId, usize_of};
use crate::wire::error::ErrorCode;

pub const TOPIC: &str = "events";

/// What a backup or a clone has of the server.
#[derive(Clone)]
pub struct Directory {
    pub topic_id: TopicId,
    pub logs: Vec<Log>,
    pub group: BTreeMap<TopicPartition, Commit>,
}

#[derive(Clone)]
pub struct Server {
    pub directory: Rc<RefCell<Directory>>,
    pub dice: Dice,
    pub began: Instant,
    /// The most positions that fit one batch of `__consumer_offsets`.
    pub commits_max: usize,
    pub lock: Rc<Mutex<()>>,
    /// The number of fetches so far.
    pub reads: Rc<Cell<u64>>,
}

impl Directory {
    pub fn new(topic_id: TopicId, partitions: usize) -> Directory {
        Directory { topic_id, logs: vec![Log::new(); partitions], group: BTreeMap::new() }
    }

    /// Whether a committed position has the numbers of this batch as its plan.
    pub fn has_plan_of(&self, batch: &BatchHeader) -> bool {
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = batch;
        let plan = format!(" p{},{},{},", producer_id.0, producer_epoch.0, base_sequence.0);
        self.group.values().any(|commit| commit.metadata.contains(&plan))
    }

    pub fn is_drained(&self) -> bool {
        let position = |at| self.group.get(&TopicPartition::new(TOPIC, at));
        let mut logs = (0..).zip(&self.logs);
        logs.all(|(at, log)| position(at).is_some_and(|commit| commit.place.offset == log.end))
    }
}

impl Server {
    /// Does what `forward skip` does.
    pub async fn skip(&self, partition: i32, offset: i64) {
        self.set_offset(partition, |position| (position == offset).then_some(offset + 1)).await;
    }

    pub async fn reset(&self, partition: i32, offset: i64) {
        self.set_offset(partition, |_| Some(offset)).await;
    }

    async fn set_offset(&self, partition: i32, choose: impl Fn(i64) -> Option<i64>) {
        let _exclusion = self.lock.lock().await;
        let Directory { logs, group, .. } = &mut *self.directory.borrow_mut();
        if let Some(commit) = group.get_mut(&TopicPartition::new(TOPIC, partition))
            && let Some(offset) = choose(commit.place.offset)
        {
            let leader_epoch = logs[usize_of(partition.unsigned_abs().into())].epoch();
            let place = Place { offset, leader_epoch };
            *commit = Commit { place, metadata: metadata_of_reset(Some(commit)) };
        }
    }

    /// Each request takes a moment, in which the server may be killed.
    async fn pause(&self) {
        tokio::time::sleep(Duration::from_millis(self.dice.below(8))).await;
    }

    async fn log<T>(&self, at: &TopicPartition, look: impl FnOnce(&Log) -> T) -> T {
        self.pause().await;
        look(&self.directory.borrow().logs[usize_of(at.partition.unsigned_abs().into())])
    }
}

impl Logs for Server {
    async fn offset(&self, at: &TopicPartition, target: i64) -> Result<Place, ClientError> {
        Ok(self.log(at, |log| log.offset(target)).await)
    }

    async fn epoch_end(
        &self,
        at: &TopicPartition,
        epoch: i32,
    ) -> Result<Option<Place>, ClientError> {
        Ok(self.log(at, |log| log.epoch_end(epoch)).await)
    }

    async fn read(
        &self,
        at: &TopicPartition,
        offset: i64,
        bytes_max: usize,
        _: Isolation,
    ) -> Result<Fetched, ClientError> {
        self.reads.update(|reads| reads + 1);
        self.log(at, |log| log.read(offset, bytes_max)).await
    }
}

impl Local for Server {
    type Server = Server;

    async fn open(server: &Server) -> Result<Server, ClientError> {
        Ok(server.clone())
    }

    /// The records are a day old.
    fn time(server: &Server) -> Timestamp {
        Timestamp(86_400_000 + i64::try_from(server.began.elapsed().as_millis()).expect("it fits"))
    }

    fn is_closed(&self) -> bool {
        false
    }

    fn logs(&self) -> &impl Logs {
        self
    }

    async fn topics(&self, _: Option<&[&str]>) -> Result<Vec<Topic>, ClientError> {
        let directory = self.directory.borrow();
        let partitions = (0..).zip(&directory.logs).map(|(index, log)| describe(index, 0, log));
        let name = TOPIC.to_owned();
        Ok(vec![Topic {
            name,
            id: directory.topic_id,
            error_code: 0,
            partitions: partitions.collect(),
        }])
    }

    async fn last_stable(&self, wanted: &[TopicPartition]) -> Result<Vec<Lookup>, ClientError> {
        let found = |log: &Log| FoundOffset { offset: log.end, timestamp: -1, leader_epoch: -1 };
        let logs = &self.directory.borrow().logs;
        Ok(wanted.iter().cloned().zip(logs.iter().map(found).map(Ok)).collect())
    }

    async fn batch_bytes_max(&self, _: &str) -> ByteCount {
        ByteCount(0)
    }

    async fn lock_group(&self) -> impl Sized {
        self.lock.lock().await
    }

    async fn committed(
        &self,
        _: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Commit>, ClientError> {
        Ok(self.directory.borrow().group.clone())
    }

    /// A commit may take effect although it fails.
    async fn commit(
        &self,
        commits: &[(TopicPartition, Commit)],
    ) -> Result<Vec<(TopicPartition, Result<(), ClientError>)>, ClientError> {
        let outcomes = |code: Option<ErrorCode>| {
            let outcome = || code.map(refusal).map_or(Ok(()), Err);
            Ok(commits.iter().map(|(at, _)| (at.clone(), outcome())).collect())
        };
        if self.commits_max < commits.len() {
            return outcomes(Some(ErrorCode::UnknownServerError));
        }
        tokio::time::sleep(Duration::from_millis(self.dice.below(200))).await;
        let fails = self.dice.is_fault(15);
        if !fails || self.dice.one_in(2) {
            self.directory.borrow_mut().group.extend(commits.iter().cloned());
        }
        self.pause().await;
        outcomes(fails.then_some(ErrorCode::CoordinatorNotAvailable))
    }
}

pub fn describe(index: i32, leader: i32, log: &Log) -> Partition {
    let leader_epoch = log.epoch();
    Partition { index, error_code: 0, leader, leader_epoch, replicas: vec![], in_sync: vec![] }
}
