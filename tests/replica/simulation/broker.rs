//! What a history can do with a broker, be it a node or the model of Apache Kafka.

use std::rc::Rc;

use uringlog::replica::follower::{Ask, Bound, EpochEnd, Key};
use uringlog::units::{BrokerId, LeaderEpoch, Offset, Timestamp};

use super::controller::{Controller, Image};
use super::log::Batch;

pub trait Broker {
    /// `None` while it is down.
    fn broker_epoch(&self) -> Option<i64>;

    fn image(&self) -> &Image;

    fn replica(&self, key: Key) -> Option<Replica<'_>>;

    /// `None` unless it believes that it leads.
    fn presumed(&self, key: Key) -> Option<Presumed>;

    fn start(&mut self, controller: &mut Controller, now: Timestamp);

    fn apply(&mut self, image: Rc<Image>, now: Timestamp);

    /// Appends a batch if it leads.
    fn produce(&mut self, key: Key, id: u32, records: u64);

    /// Raises the log start if it leads.
    fn delete_records(&mut self, key: Key, before: Offset);

    /// Serves one partition of a follower's fetch, with at most `limit` batches.
    fn read(&mut self, key: Key, ask: Ask, by: Sender, limit: usize) -> Reading;

    fn list(&self, key: Key, epoch: LeaderEpoch, bound: Bound) -> Result<Offset, i16>;
}

#[derive(Clone, Copy)]
pub struct Replica<'a> {
    /// Those that are stored.
    pub batches: &'a [Batch],
    pub start: Offset,
    pub high_watermark: Offset,
    pub end: Offset,
}

/// A leadership as its broker sees it.
#[derive(Debug)]
pub struct Presumed {
    pub epoch: LeaderEpoch,
    pub maximal_isr: Vec<BrokerId>,
    pub is_changing_isr: bool,
    /// Whether consumers are told its high watermark as the latest offset.
    pub tells_latest: bool,
}

/// Who fetches, and when the request arrives.
#[derive(Clone, Copy)]
pub struct Sender {
    pub id: BrokerId,
    pub broker_epoch: i64,
    pub now: Timestamp,
}

/// One partition of a response.
#[derive(Clone, Default, Debug)]
pub struct Reading {
    pub error: i16,
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
    pub diverging: Option<EpochEnd>,
    pub batches: Vec<Batch>,
}

impl Reading {
    pub fn of(log: Replica<'_>, checked: Option<EpochEnd>, from: Offset, limit: usize) -> Self {
        let limit = if checked.is_some() { 0 } else { limit };
        Reading {
            error: 0,
            high_watermark: Some(log.high_watermark),
            log_start: Some(log.start),
            diverging: checked,
            batches: super::log::from(log.batches, from).iter().take(limit).copied().collect(),
        }
    }

    pub fn refused(error: i16) -> Reading {
        Reading { error, ..Reading::default() }
    }
}
