//! An Apache broker: leader and follower, by the rules of `Partition` and `AbstractFetcherThread`.

use std::collections::BTreeMap;
use std::rc::Rc;

use uringlog::replica::follower::{Ask, Bound, EpochEnd, Key};
use uringlog::replica::leader::code;
use uringlog::units::{BrokerId, LeaderEpoch, Offset, Timestamp};

use super::broker::{Broker, Presumed, Reading, Replica, Sender};
use super::controller::{Controller, Image, Proposal};
use super::log::{Batch, Log};

pub struct Apache {
    id: BrokerId,
    broker_epoch: Option<i64>,
    was_stop_clean: bool,
    image: Rc<Image>,
    logs: BTreeMap<Key, Log>,
    leading: BTreeMap<Key, Leadership>,
}

struct Leadership {
    epoch: LeaderEpoch,
    start: Offset,
    partition_epoch: i32,
    /// The ISR that it has asked for.
    pending: Option<Proposal>,
    /// Offset and broker epoch of each follower's last fetch.
    followers: BTreeMap<BrokerId, (Offset, i64)>,
}

impl Broker for Apache {
    fn broker_epoch(&self) -> Option<i64> {
        self.broker_epoch
    }

    fn image(&self) -> &Image {
        &self.image
    }

    fn replica(&self, key: Key) -> Option<Replica<'_>> {
        let Log { batches, start, high_watermark, end, .. } = self.logs.get(&key)?;
        Some(Replica { batches, start: *start, high_watermark: *high_watermark, end: *end })
    }

    fn presumed(&self, key: Key) -> Option<Presumed> {
        let leadership = self.leading.get(&key)?;
        Some(Presumed {
            epoch: leadership.epoch,
            maximal_isr: self.maximal_isr(key).collect(),
            is_changing_isr: leadership.pending.is_some(),
            tells_latest: leadership.start <= self.logs[&key].high_watermark,
        })
    }

    fn start(&mut self, controller: &mut Controller, now: Timestamp) {
        self.broker_epoch = Some(controller.register(self.id, self.was_stop_clean));
        self.apply(controller.image().clone(), now);
    }

    fn apply(&mut self, image: Rc<Image>, _: Timestamp) {
        let held = || image.partitions.iter().filter(|entry| entry.1.replicas.contains(&self.id));
        self.logs.retain(|key, _| held().any(|entry| entry.0 == key));
        self.leading.retain(|key, leadership| {
            image
                .partitions
                .get(key)
                .is_some_and(|partition| partition.leader_epoch == leadership.epoch)
        });
        for (key, partition) in held() {
            let log = self.logs.entry(*key).or_default();
            if partition.leader == Some(self.id) {
                let leadership = self.leading.entry(*key).or_insert_with(|| {
                    let epoch = partition.leader_epoch;
                    let start = log.end;
                    log.epochs.assign(epoch, start);
                    let followers = BTreeMap::new();
                    Leadership { epoch, start, partition_epoch: 0, pending: None, followers }
                });
                leadership.partition_epoch = partition.partition_epoch;
                leadership
                    .pending
                    .take_if(|proposal| proposal.partition_epoch < partition.partition_epoch);
                leadership.followers.retain(|id, _| partition.replicas.contains(id));
            }
        }
        self.image = image;
        Vec::from_iter(self.leading.keys().copied()).into_iter().for_each(|key| self.advance(key));
    }

    fn produce(&mut self, key: Key, id: u32, records: u64) {
        if let Some((leadership, log)) = self.leading.get(&key).zip(self.logs.get_mut(&key)) {
            let base = log.end;
            let previous = log.batches.last().map_or(0, |batch| batch.id);
            log.append(Batch { base, next: base + records, epoch: leadership.epoch, id, previous });
            self.advance(key);
        }
    }

    fn delete_records(&mut self, key: Key, before: Offset) {
        if let Some(log) = self.logs.get_mut(&key)
            && self.leading.contains_key(&key)
        {
            log.raise_start(before);
        }
    }

    fn read(&mut self, key: Key, ask: Ask, by: Sender, limit: usize) -> Reading {
        let diverging = match self.check(key, ask, by) {
            Ok(diverging) => diverging,
            Err(error) => return Reading::refused(error),
        };
        let log = self.replica(key).expect("a leader has one");
        let reading = Reading::of(log, diverging, ask.offset, limit);
        if diverging.is_none() {
            self.count_fetch(key, ask.offset, by);
        }
        reading
    }

    fn list(&self, key: Key, epoch: LeaderEpoch, bound: Bound) -> Result<Offset, i16> {
        let log = self.led_log(key, epoch)?;
        Ok(if bound == Bound::Latest { log.end } else { log.start })
    }
}

impl Apache {
    pub fn new(id: BrokerId) -> Apache {
        Apache {
            id,
            broker_epoch: None,
            was_stop_clean: false,
            image: Default::default(),
            logs: Default::default(),
            leading: Default::default(),
        }
    }

    /// With `lost`, so many offsets at the end of each log were only in the page cache.
    pub fn stop(&mut self, lost: Option<u64>) {
        self.broker_epoch = None;
        self.was_stop_clean = lost.is_none();
        self.leading.clear();
        for (log, lost) in self.logs.values_mut().filter_map(|log| Some((log, lost?))) {
            log.truncate(Offset(log.end.0.saturating_sub(lost)).max(log.start));
        }
    }

    /// Asks for an ISR without a follower, as after `replica.lag.time.max.ms`.
    pub fn shrink(&mut self, key: Key, follower: BrokerId) {
        let isr = self
            .image
            .partitions
            .get(&key)
            .map(|partition| partition.isr.clone())
            .unwrap_or_default();
        if follower != self.id && isr.contains(&follower) {
            self.propose(key, isr.into_iter().filter(|member| *member != follower).collect());
        }
    }

    /// It hears of all outcomes but INELIGIBLE_REPLICA from the image.
    pub fn send_proposal(&mut self, key: Key, controller: &mut Controller) {
        if let Some(leadership) = self.leading.get_mut(&key) {
            let refusal = Err(code::INELIGIBLE_REPLICA);
            leadership.pending.take_if(|proposal| controller.alter(self.id, proposal) == refusal);
        }
    }

    /// What it asks its leader for.
    pub fn ask(&self, key: Key) -> Option<Ask> {
        let log = self.logs.get(&key)?;
        let leader_epoch = self.image.partitions[&key].leader_epoch;
        let last_epoch = log.last_epoch();
        Some(Ask { leader_epoch, offset: log.end, last_epoch, log_start: log.start })
    }

    /// Takes the response to that. `theirs` is what ListOffsets would tell.
    pub fn follow(&mut self, key: Key, reading: Reading, theirs: Option<(Offset, Offset)>) {
        let log = self.logs.get_mut(&key).expect("it has asked");
        let offset = log.end;
        match (reading.error, reading.diverging, theirs) {
            (0, Some(theirs), _) => match log.epochs.end_offset_for(theirs.epoch, offset) {
                (epoch, Some(end)) if epoch != theirs.epoch => log.truncate(end),
                (_, end) => log.truncate(end.unwrap_or(offset).min(theirs.end)),
            },
            (0, None, _) => {
                if let Some(first) = reading.batches.first().filter(|batch| batch.base < offset) {
                    log.restart(first.base);
                }
                reading.batches.into_iter().for_each(|batch| log.append(batch));
                let high_watermark = reading.high_watermark.expect("there is no error");
                log.high_watermark = high_watermark.clamp(log.start, log.end);
                log.raise_start(reading.log_start.expect("there is no error"));
            }
            (code::OFFSET_OUT_OF_RANGE, _, Some((_, end))) if end < offset => log.truncate(end),
            (code::OFFSET_OUT_OF_RANGE, _, Some((start, _))) if offset < start => {
                log.restart(start)
            }
            _ => {}
        }
    }

    fn led_log(&self, key: Key, epoch: LeaderEpoch) -> Result<&Log, i16> {
        let partition = self.image.partitions.get(&key).ok_or(code::UNKNOWN_TOPIC_ID)?;
        match partition.leader_epoch {
            ours if epoch < ours => Err(code::FENCED_LEADER_EPOCH),
            ours if ours < epoch => Err(code::UNKNOWN_LEADER_EPOCH),
            _ if !self.leading.contains_key(&key) => Err(code::NOT_LEADER_OR_FOLLOWER),
            _ => Ok(&self.logs[&key]),
        }
    }

    /// The checks of a fetch, in Kafka's order.
    fn check(&self, key: Key, ask: Ask, by: Sender) -> Result<Option<EpochEnd>, i16> {
        let log = self.led_log(key, ask.leader_epoch)?;
        if !self.image.partitions[&key].replicas.contains(&by.id) {
            return Err(code::UNKNOWN_LEADER_EPOCH);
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
        match by.broker_epoch != -1 && by.broker_epoch < self.image.brokers[&by.id].epoch {
            true => Err(code::NOT_LEADER_OR_FOLLOWER),
            false => Ok(None),
        }
    }

    fn count_fetch(&mut self, key: Key, offset: Offset, Sender { id, broker_epoch, .. }: Sender) {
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
            let epoch = |id| leadership.followers.get(&id).map_or(-1, |follower| follower.1);
            let isr = isr.into_iter().map(|id| (id, epoch(id))).collect();
            let leader_epoch = leadership.epoch;
            let partition_epoch = leadership.partition_epoch;
            leadership.pending.get_or_insert(Proposal { key, leader_epoch, partition_epoch, isr });
        }
    }

    fn maximal_isr(&self, key: Key) -> impl Iterator<Item = BrokerId> {
        let proposed = self.leading[&key]
            .pending
            .iter()
            .flat_map(|proposal| &proposal.isr)
            .map(|member| member.0);
        self.image.partitions[&key].isr.iter().copied().chain(proposed)
    }

    /// The high watermark is the least end in the maximal ISR, and stands still below min ISR.
    fn advance(&mut self, key: Key) {
        let end_of =
            |id| self.leading[&key].followers.get(&id).map_or(Offset(0), |follower| follower.0);
        let ends = self.maximal_isr(key).filter(|member| *member != self.id).map(end_of);
        let least = ends.fold(self.logs[&key].end, Offset::min);
        if self.image.min_isr_of(key) <= self.image.partitions[&key].isr.len() {
            let log = self.logs.get_mut(&key).expect("a leader has one");
            log.high_watermark = least.max(log.high_watermark);
        }
    }
}
