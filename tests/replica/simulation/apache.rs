//! An Apache broker: leader and follower, by the rules of `Partition` and `AbstractFetcherThread`.

use std::collections::BTreeMap;
use std::rc::Rc;

use uringlog::replica::follower::{Ask, Bound, EpochEnd, Key, code};
use uringlog::units::{BrokerId, LeaderEpoch, Offset};

use super::controller::{Controller, Image, MIN_ISR, Proposal};
use super::log::{self, Batch, Log};
use super::sessions::Sessions;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const UNKNOWN_LEADER_EPOCH: i16 = 75;
const UNKNOWN_TOPIC_ID: i16 = 100;

pub struct Apache {
    pub id: BrokerId,
    /// `None` while it is down.
    pub broker_epoch: Option<i64>,
    pub was_stop_clean: bool,
    pub image: Rc<Image>,
    pub logs: BTreeMap<Key, Log>,
    pub leading: BTreeMap<Key, Leadership>,
    pub sessions: Sessions,
}

pub struct Leadership {
    epoch: LeaderEpoch,
    start: Offset,
    partition_epoch: u32,
    /// The ISR that it has asked for.
    pub pending: Option<Proposal>,
    /// Offset and broker epoch of each follower's last fetch.
    followers: BTreeMap<BrokerId, (Offset, i64)>,
}

/// One partition of an answer.
#[derive(Clone, Default, Debug)]
pub struct Reading {
    pub error: i16,
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
    pub diverging: Option<EpochEnd>,
    pub batches: Vec<Batch>,
}

impl Apache {
    pub fn new(id: BrokerId) -> Apache {
        let (image, logs, leading, sessions) = Default::default();
        Apache { id, broker_epoch: None, was_stop_clean: false, image, logs, leading, sessions }
    }

    pub fn start(&mut self, controller: &mut Controller) {
        self.broker_epoch = Some(controller.register(self.id, self.was_stop_clean));
        self.apply(controller.image().clone());
    }

    /// With `lost`, so many offsets at the end of each log were only in the page cache.
    pub fn stop(&mut self, lost: Option<u64>) {
        (self.broker_epoch, self.was_stop_clean) = (None, lost.is_none());
        self.leading.clear();
        self.sessions.evict();
        for (log, lost) in self.logs.values_mut().filter_map(|log| Some((log, lost?))) {
            log.truncate(Offset(log.end.0.saturating_sub(lost)).max(log.start));
        }
    }

    pub fn apply(&mut self, image: Rc<Image>) {
        self.logs.retain(|key, _| image.partitions.contains_key(key));
        self.leading.retain(|key, leadership| {
            image.partitions.get(key).is_some_and(|it| it.leader_epoch == leadership.epoch)
        });
        self.image = image.clone();
        for (key, partition) in
            image.partitions.iter().filter(|it| it.1.replicas.contains(&self.id))
        {
            let log = self.logs.entry(*key).or_default();
            if partition.leader == Some(self.id) {
                let leadership = self.leading.entry(*key).or_insert_with(|| {
                    let (epoch, start) = (partition.leader_epoch, log.end);
                    log.epochs.assign(epoch, start);
                    let followers = BTreeMap::new();
                    Leadership { epoch, start, partition_epoch: 0, pending: None, followers }
                });
                leadership.partition_epoch = partition.partition_epoch;
                leadership.pending.take_if(|it| it.partition_epoch < partition.partition_epoch);
                leadership.followers.retain(|id, _| partition.replicas.contains(id));
            }
        }
        Vec::from_iter(self.leading.keys().copied()).into_iter().for_each(|it| self.advance(it));
    }

    pub fn produce(&mut self, key: Key, id: u32, records: u64) {
        if let Some((leadership, log)) = self.leading.get(&key).zip(self.logs.get_mut(&key)) {
            let (base, previous) = (log.end, log.batches.last().map_or(0, |it| it.id));
            log.append(Batch { base, next: base + records, epoch: leadership.epoch, id, previous });
        }
    }

    /// Serves one partition of a follower's fetch.
    pub fn read(&mut self, (key, ask): (Key, Ask), by: (BrokerId, i64), limit: usize) -> Reading {
        let diverging = match self.check(key, ask, by) {
            Ok(diverging) => diverging,
            Err(error) => return Reading { error, ..Reading::default() },
        };
        let log = &self.logs[&key];
        let limit = if diverging.is_some() { 0 } else { limit };
        let reading = Reading {
            error: code::NONE,
            high_watermark: Some(log.high_watermark),
            log_start: Some(log.start),
            diverging,
            batches: log::from(&log.batches, ask.offset).iter().take(limit).copied().collect(),
        };
        if diverging.is_none() {
            self.count_fetch(key, ask.offset, by);
        }
        reading
    }

    pub fn list(&self, key: Key, epoch: LeaderEpoch, bound: Bound) -> Result<Offset, i16> {
        let log = self.led_log(key, epoch)?;
        Ok(if bound == Bound::Latest { log.end } else { log.start })
    }

    /// Asks for an ISR without a follower, as after `replica.lag.time.max.ms`.
    pub fn shrink(&mut self, key: Key, follower: BrokerId) {
        let isr = self.image.partitions.get(&key).map(|it| it.isr.clone()).unwrap_or_default();
        if follower != self.id && isr.contains(&follower) {
            self.propose(key, isr.into_iter().filter(|it| *it != follower).collect());
        }
    }

    pub fn send_proposal(&mut self, key: Key, controller: &mut Controller) {
        if let Some(leadership) = self.leading.get_mut(&key) {
            leadership.pending.take_if(|it| !controller.alter(it.clone()));
        }
    }

    /// One whole round as a follower, without a network in between.
    pub fn follow(&mut self, key: Key, leader: &mut Apache, limit: usize) {
        let (Some(log), Some(broker_epoch)) = (self.logs.get_mut(&key), self.broker_epoch) else {
            return;
        };
        let leader_epoch = self.image.partitions[&key].leader_epoch;
        let (offset, last_epoch) = (log.end, log.last_epoch());
        let ask = Ask { leader_epoch, offset, last_epoch, log_start: log.start };
        let reading = leader.read((key, ask), (self.id, broker_epoch), limit);
        match (reading.error, reading.diverging) {
            (code::NONE, Some(theirs)) => match log.epochs.end_offset_for(theirs.epoch, offset) {
                (epoch, Some(end)) if epoch != theirs.epoch => log.truncate(end),
                (_, end) => log.truncate(end.unwrap_or(offset).min(theirs.end)),
            },
            (code::NONE, None) => {
                if let Some(first) = reading.batches.first().filter(|it| it.base < offset) {
                    log.restart(first.base);
                }
                reading.batches.into_iter().for_each(|batch| log.append(batch));
                let high_watermark = reading.high_watermark.expect("there is no error");
                log.high_watermark = high_watermark.clamp(log.start, log.end);
                log.raise_start(reading.log_start.expect("there is no error"));
            }
            (code::OFFSET_OUT_OF_RANGE, _) => match &leader.logs[&key] {
                theirs if theirs.end < offset => log.truncate(theirs.end),
                theirs if offset < theirs.start => log.restart(theirs.start),
                _ => {}
            },
            _ => {}
        }
    }

    fn led_log(&self, key: Key, epoch: LeaderEpoch) -> Result<&Log, i16> {
        let partition = self.image.partitions.get(&key).ok_or(UNKNOWN_TOPIC_ID)?;
        match partition.leader_epoch {
            ours if epoch < ours => Err(code::FENCED_LEADER_EPOCH),
            ours if ours < epoch => Err(UNKNOWN_LEADER_EPOCH),
            _ if !self.leading.contains_key(&key) => Err(NOT_LEADER_OR_FOLLOWER),
            _ => Ok(&self.logs[&key]),
        }
    }

    /// The checks of a fetch, in Kafka's order.
    fn check(&self, key: Key, ask: Ask, by: (BrokerId, i64)) -> Result<Option<EpochEnd>, i16> {
        let log = self.led_log(key, ask.leader_epoch)?;
        if !self.image.partitions[&key].replicas.contains(&by.0) {
            return Err(UNKNOWN_LEADER_EPOCH);
        }
        if ask.offset < log.start {
            return Err(code::OFFSET_OUT_OF_RANGE);
        }
        if ask.last_epoch != LeaderEpoch::NONE {
            let (epoch, end) = log.epochs.end_offset_for(ask.last_epoch, log.end);
            let end = end.ok_or(code::OFFSET_OUT_OF_RANGE)?;
            if epoch < ask.last_epoch || end < ask.offset {
                return Ok(Some(EpochEnd { epoch, end }));
            }
        }
        if log.end < ask.offset {
            return Err(code::OFFSET_OUT_OF_RANGE);
        }
        match by.1 != -1 && by.1 < self.image.brokers[&by.0].epoch {
            true => Err(NOT_LEADER_OR_FOLLOWER),
            false => Ok(None),
        }
    }

    fn count_fetch(&mut self, key: Key, offset: Offset, (id, broker_epoch): (BrokerId, i64)) {
        let leadership = self.leading.get_mut(&key).expect("it was checked");
        leadership.followers.insert(id, (offset, broker_epoch));
        let isr = &self.image.partitions[&key].isr;
        if !isr.contains(&id)
            && leadership.start.max(self.logs[&key].high_watermark) <= offset
            && self.image.brokers[&id].is_eligible(broker_epoch)
        {
            self.propose(key, isr.iter().copied().chain([id]).collect());
        }
        self.advance(key);
    }

    fn propose(&mut self, key: Key, isr: Vec<BrokerId>) {
        if let Some(leadership) = self.leading.get_mut(&key) {
            let epoch = |id| leadership.followers.get(&id).map_or(-1, |it| it.1);
            let isr = isr.into_iter().map(|id| (id, epoch(id))).collect();
            let partition_epoch = leadership.partition_epoch;
            leadership.pending.get_or_insert(Proposal { key, partition_epoch, isr });
        }
    }

    /// The high watermark is the least end in the maximal ISR, and stands still below min ISR.
    fn advance(&mut self, key: Key) {
        let (leadership, isr) = (&self.leading[&key], &self.image.partitions[&key].isr);
        let log = self.logs.get_mut(&key).expect("a leader has one");
        let proposed = leadership.pending.iter().flat_map(|it| &it.isr).map(|it| it.0);
        let followers = isr.iter().copied().chain(proposed).filter(|it| *it != self.id);
        let ends = followers.map(|id| leadership.followers.get(&id).map_or(Offset(0), |it| it.0));
        if MIN_ISR <= isr.len() {
            log.high_watermark = ends.fold(log.end, Offset::min).max(log.high_watermark);
        }
    }
}
