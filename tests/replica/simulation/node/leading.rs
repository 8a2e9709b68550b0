//! The leader's I/O: fetches from followers, and requests to the controller.

use uringlog::replica::follower::{Ask, EpochEnd, Key};
use uringlog::replica::leader::{
    Change, Facts, FetchDecision, FollowerFetch, Leadership, LogView, Peer, Settings, code,
};
use uringlog::units::{BrokerId, Timestamp};

use super::super::broker::Sender;
use super::super::controller::Proposal;
use super::super::network::{Altered, Message};
use super::{LAG_MS_MAX, Node, TIMEOUT_MS, ms};

impl Node {
    /// Looks for followers that lag, if that is due.
    pub fn tick(&mut self, now: Timestamp) {
        if !self.lag_timer.poll(now) {
            return;
        }
        for key in Vec::from_iter(self.leaderships.keys().copied()) {
            let stored_end = self.stores.0[&key].log().stored_end();
            self.change_leadership(key, now, |leadership| leadership.tick(stored_end, now));
        }
    }

    /// The AlterPartition request that is due.
    pub fn poll_isr_changes(&mut self, now: Timestamp) -> Option<Message> {
        if let Some((serial, _)) = self.altering.filter(|(_, deadline)| *deadline <= now) {
            self.altered(serial, None, now);
        }
        let broker_epoch = self.broker_epoch?;
        let changes = self.isr_changes.request(ms(now))?;
        let proposal = |change: Change| Proposal {
            key: change.key,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: change.isr(broker_epoch).collect(),
        };
        let serial = self.next_serial();
        self.altering = Some((serial, Timestamp(now.0 + TIMEOUT_MS)));
        Some(Message::Alter(serial, changes.into_iter().map(proposal).collect()))
    }

    pub fn altered(&mut self, serial: u64, rows: Option<Altered>, now: Timestamp) {
        if self.altering.take_if(|request| request.0 == serial).is_none() {
            return;
        }
        let Some(rows) = rows else {
            self.deposed = None;
            return self.isr_changes.failed(ms(now));
        };
        self.deposed.take_if(|_| rows.iter().any(|row| row.1 == Err(code::NOT_CONTROLLER)));
        self.outcomes.extend(self.isr_changes.answered(rows, ms(now)));
    }

    /// The shard takes one response of the controller.
    pub fn settle_outcome(&mut self, now: Timestamp) {
        if let Some(outcome) = self.outcomes.pop_front() {
            self.change_leadership(outcome.change.key, now, |leadership| {
                leadership.settle(&outcome, now)
            });
        }
    }

    pub(super) fn lead(&mut self, key: Key, now: Timestamp) {
        let image = self.image.clone();
        let partition = &image.partitions[&key];
        let peer = |id: BrokerId| {
            image.brokers.get(&id).map(|member| Peer {
                broker_epoch: member.epoch,
                is_fenced: member.is_fenced,
                is_shutting_down: member.is_shutting_down,
                is_offline: partition.lost.contains(&id),
            })
        };
        let facts = Facts {
            key,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: &partition.replicas,
            isr: &partition.isr,
            min_isr: image.min_isr,
            peer: &peer,
        };
        let store = self.stores.0.get_mut(&key).expect("it is held");
        store.lead(partition.leader_epoch);
        let next = store.log().cursors().next;
        let settings = Settings { broker: self.id, lag_ms_max: LAG_MS_MAX };
        self.leaderships.entry(key).or_insert_with(|| Leadership::new(settings, &facts, next, now));
        self.change_leadership(key, now, |leadership| leadership.update(&facts, next, now));
    }

    pub(super) fn note_fetch(
        &mut self,
        key: Key,
        ask: Ask,
        by: Sender,
    ) -> Result<Option<EpochEnd>, i16> {
        let store = self.stores.0.get(&key).ok_or(code::NOT_LEADER_OR_FOLLOWER)?;
        let fetch = FollowerFetch {
            broker: by.id,
            broker_epoch: by.broker_epoch,
            leader_epoch: ask.leader_epoch,
            offset: ask.offset,
            last_epoch: ask.last_epoch,
            log_start: Some(ask.log_start),
        };
        let log = LogView::of(store.log(), &fetch);
        let noted = self.change_leadership(key, by.now, |leadership| {
            leadership.note_fetch(&fetch, &log, by.now)
        });
        match noted.ok_or(code::NOT_LEADER_OR_FOLLOWER)?? {
            FetchDecision::Read => Ok(None),
            FetchDecision::Diverging(at) => Ok(Some(at)),
        }
    }

    fn change_leadership<T>(
        &mut self,
        key: Key,
        now: Timestamp,
        change: impl FnOnce(&mut Leadership) -> T,
    ) -> Option<T> {
        let leadership = self.leaderships.get_mut(&key)?;
        let outcome = change(leadership);
        let log = self.stores.0.get_mut(&key).expect("a leader has one").log_mut();
        let set_limit = |limit| _ = log.limit_high_watermark(limit);
        leadership.carry_out(now, set_limit, |change| self.isr_changes.push(change));
        Some(outcome)
    }
}
