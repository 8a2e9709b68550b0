//! A model of a gateway with one partition: its log, its group, and the forwarder's loop.

use super::hub::{BATCH_BYTES_MAX, Hub, Request};
use crate::forward::{
    Answer, Commit, Contents, LogBounds, Outcome, Partition, Place, Rules, Selection,
};
use crate::units::{ProducerEpoch, TopicId};

#[derive(Clone, Copy)]
pub struct Record {
    pub value: u32,
    pub bytes: usize,
    /// Whether it is a marker, or was aborted.
    pub is_hidden: bool,
    pub is_invalid: bool,
    epoch: i32,
}

#[derive(Clone)]
enum Stage {
    Reading,
    Committing(Option<(Contents, Request)>),
    Sent(Request),
}

#[derive(Clone)]
pub struct Gateway {
    rules: Rules,
    topic_id: TopicId,
    log: Vec<Record>,
    epoch: i32,
    committed: Option<Commit>,
    state: Partition,
    stage: Stage,
    /// Whether an operator skips each refused record by resetting the group.
    pub follows_advice: bool,
    pub resets: usize,
}

impl Record {
    pub fn new(value: u32, bytes: usize) -> Record {
        Record { value, bytes, is_hidden: false, is_invalid: false, epoch: 0 }
    }
}

fn offset(index: usize) -> i64 {
    i64::try_from(index).expect("the log is short")
}

impl Gateway {
    pub fn new(rules: Rules) -> Gateway {
        let topic_id = TopicId([1; 16]);
        Gateway {
            rules,
            topic_id,
            log: Vec::new(),
            epoch: 0,
            committed: None,
            state: Partition::new(rules, topic_id, None),
            stage: Stage::Reading,
            follows_advice: false,
            resets: 0,
        }
    }

    /// The committed values that the hub would take.
    pub fn deliverable(&self) -> impl Iterator<Item = u32> {
        let is_taken = |record: &&Record| !record.is_invalid && record.bytes <= BATCH_BYTES_MAX;
        let visible = self.log.iter().filter(|record| !record.is_hidden);
        visible.filter(is_taken).map(|record| record.value)
    }

    pub fn is_drained(&self) -> bool {
        let is_at_end = self.state.place().offset == offset(self.log.len());
        is_at_end && !self.state.needs_check() && !self.state.has_records()
    }

    pub fn append(&mut self, record: Record) {
        self.log.push(Record { epoch: self.epoch, ..record });
    }

    /// A kill or a power cut in the device mode: the log and the group stay.
    pub fn restart(&mut self) {
        self.state = Partition::new(self.rules, self.topic_id, self.committed.as_ref());
        self.stage = Stage::Reading;
    }

    /// A power cut in the page-cache mode. Other records take the offsets, in a new leader epoch.
    pub fn lose_end(&mut self, records: usize) {
        self.log.truncate(self.log.len().saturating_sub(records));
        self.epoch += 1;
        self.restart();
    }

    /// The topic is deleted and created again, and a last commit outlives it.
    pub fn recreate(&mut self) {
        self.topic_id.0[0] += 1;
        self.log.clear();
        self.restart();
    }

    /// The hub has gone, with the link that a prepared batch was meant for.
    pub fn disconnect(&mut self, now_ms: u64) {
        if self.take_request().is_some() {
            self.answer(None, now_ms);
        }
        self.stage = Stage::Reading;
    }

    /// Returns the request in flight, which must then be answered.
    pub fn take_request(&mut self) -> Option<Request> {
        let Stage::Sent(request) = &self.stage else { return None };
        Some(request.clone())
    }

    pub fn answer(&mut self, answer: Option<Answer>, now_ms: u64) {
        self.stage = Stage::Reading;
        let outcome = self.state.answered(answer.unwrap_or(Answer::Failed), now_ms);
        if let Outcome::Refused(offset) = outcome
            && self.follows_advice
        {
            self.committed = Some(Commit { place: Place::at(offset + 1), metadata: String::new() });
            self.resets += 1;
        }
    }

    /// Takes the loop's next step. A commit may take effect although it fails.
    pub fn step(&mut self, hub: &mut Hub, share_bytes: usize, commit: (bool, bool), now_ms: u64) {
        let Stage::Committing(prepared) = self.stage.clone() else {
            self.stage = Stage::Committing(self.prepare(hub, share_bytes, now_ms));
            return;
        };
        let (takes_effect, fails) = commit;
        self.state.observe(self.committed.as_ref());
        if let Some(commit) = self.state.commit() {
            if takes_effect {
                self.committed = Some(commit);
            }
            if !fails {
                self.state.committed();
            }
        }
        self.stage = match prepared {
            Some((contents, request)) if self.state.send(&contents) => Stage::Sent(request),
            _ => Stage::Reading,
        };
    }

    fn prepare(
        &mut self,
        hub: &mut Hub,
        share_bytes: usize,
        now_ms: u64,
    ) -> Option<(Contents, Request)> {
        self.state.note_last_stable(offset(self.log.len()), now_ms);
        if self.state.needs_check() {
            self.state.check(self.bounds());
        }
        if now_ms < self.state.due_ms()? {
            return None;
        }
        let chosen = self.state.destination(&hub.name, hub.partitions);
        let partition =
            chosen.unwrap_or_else(|| self.state.choose(&hub.name, hub.partitions, 0, 1));
        if self.state.needs_producer() {
            let id = hub.new_producer();
            self.state.identify(&hub.name, id, ProducerEpoch(0));
        }
        let selection = self.state.select(share_bytes);
        let (contents, records) = self.read(selection);
        let request = Request { partition, producer: selection.producer, records };
        self.state.plan(&contents, now_ms).then_some((contents, request))
    }

    fn bounds(&self) -> LogBounds {
        let epoch = self.state.place().leader_epoch;
        let kept = self.log.iter().take_while(|record| record.epoch <= epoch);
        let leader_epoch = kept.clone().last().map_or(epoch, |record| record.epoch);
        let epoch_end = Some(Place { offset: offset(kept.count()), leader_epoch });
        LogBounds { start: 0, end: offset(self.log.len()), epoch_end }
    }

    fn read(&self, selection: Selection) -> (Contents, Vec<Record>) {
        let Selection { from, planned_end, limits, .. } = selection;
        let mut records = Vec::new();
        let mut contents = Contents {
            end: from,
            after_first: from,
            records: 0,
            plain_bytes: 0,
            sent_bytes: 0,
            checksum: 0,
        };
        for (at, record) in (0..).zip(&self.log).skip_while(|(at, _)| *at < from.offset) {
            let is_over = limits.plain_bytes < contents.plain_bytes + record.bytes
                || contents.records == limits.records;
            if planned_end.map_or(is_over && 0 < contents.records, |end| end <= at) {
                break;
            }
            contents.end = Place { offset: at + 1, leader_epoch: record.epoch };
            if record.is_hidden {
                continue;
            }
            if records.is_empty() {
                contents.after_first = contents.end;
            }
            records.push(*record);
            contents.records += 1;
            contents.plain_bytes += record.bytes;
            contents.sent_bytes += record.bytes;
            contents.checksum = contents.checksum.wrapping_mul(31).wrapping_add(record.value);
        }
        (contents, records)
    }
}
