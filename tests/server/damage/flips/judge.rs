//! Compares what a server says with the model.

use std::collections::BTreeSet;
use std::ops::Range;

use uringlog::{BatchBuilder, Codec};

use super::CheckResult;
use super::consumer::{self, EARLIEST, LATEST, OFFSET_OUT_OF_RANGE};
use super::history::RECENT;
use super::hit::{Debt, Hits};
use super::model::{
    CONSUMED, Fate, Isolation, METADATA, Model, OFFSETS, Record, TRANSACTIONS, Topic, batch_of,
};
use crate::support::client::Client;

/// The model has so many producers, and each may get a marker again.
const NEW_MARKERS_MAX: i64 = 3;

pub struct Judge<'a> {
    hits: &'a Hits,
    pub client: Client,
    /// The losses that it has let pass.
    pub debts: BTreeSet<Debt>,
}

impl<'a> Judge<'a> {
    pub fn new(hits: &'a Hits, client: Client) -> Judge<'a> {
        Judge { hits, client, debts: BTreeSet::new() }
    }

    fn excuse(&mut self, excuse: Option<Debt>, fault: impl FnOnce() -> String) -> CheckResult {
        self.debts.insert(excuse.ok_or_else(fault)?);
        Ok(())
    }

    /// Takes out of the model what a lost change of metadata has taken with it.
    pub fn topics(&mut self, model: &mut Model) -> CheckResult {
        let listed = consumer::topics(&mut self.client);
        let (name, id) = model.deleted;
        if listed.contains_key(name) {
            self.excuse(self.hits.of(METADATA).of_change(&[&id]), || {
                format!("the deleted {name} is back")
            })?;
        }
        for topic in std::mem::take(&mut model.topics) {
            let name = topic.name;
            let id = topic.id;
            if listed.get(name) == Some(&id) {
                self.configs(&topic)?;
                model.topics.push(topic);
                continue;
            }
            self.excuse(self.hits.of(METADATA).of_change(&[name.as_bytes(), &id]), || {
                format!("{name} is gone")
            })?;
            match name {
                OFFSETS | CONSUMED => model.commits.clear(),
                TRANSACTIONS => model.producers.clear(),
                _ => {}
            }
        }
        Ok(())
    }

    fn configs(&mut self, Topic { name, configs, .. }: &Topic) -> CheckResult {
        let found = consumer::configs(&mut self.client, name);
        for key in
            configs.keys().chain(found.keys()).filter(|name| configs.get(*name) != found.get(*name))
        {
            let excuse = self.hits.of(METADATA).of_change(&[name.as_bytes(), key.as_bytes()]);
            self.excuse(excuse, || format!("{name}: the config {key} is {:?}", found.get(key)))?;
        }
        Ok(())
    }

    pub fn coordinators(&mut self, model: &Model) -> CheckResult {
        for group in model.commits.iter().map(|commit| commit.group).collect::<BTreeSet<_>>() {
            let found = consumer::committed_offset(&mut self.client, group)?;
            let mut commits = model.commits.iter().rev().filter(|commit| commit.group == group);
            let last = commits.next().expect("the group has committed");
            if found != last.offset {
                // Compaction may have removed the commit before it.
                let is_earlier =
                    found == -1 || commits.next().is_some_and(|commit| commit.offset == found);
                let excuse = if is_earlier { self.hits.of(OFFSETS).of_commit(last) } else { None };
                self.excuse(excuse, || format!("{group} is at {found}, not at {}", last.offset))?;
            }
        }
        // Each id has several records, so the loss of one leaves its producer id known.
        for (name, id) in &model.producers {
            let found = consumer::producer_id(&mut self.client, name)?;
            if found != Some(*id) {
                return Err(format!("transactional id {name} has producer {found:?}, not {id}"));
            }
        }
        Ok(())
    }

    /// Appends a record. In a compacted topic it rolls the segment, which starts another round.
    pub fn append(&mut self, topic: &mut Topic) -> CheckResult {
        let value = Some("#".repeat(if topic.is_compacted() { 300 } else { 9 }));
        let mut record = Record { offset: 0, time: RECENT + 10_000, key: "#".to_owned(), value };
        let batch = batch_of(BatchBuilder::new(Codec::None), std::slice::from_ref(&record));
        record.offset = consumer::append(&mut self.client, topic.name, &batch)?;
        self.end(topic, record.offset)?;
        topic.end = record.offset + 1;
        topic.records.push((record, Fate::Plain));
        Ok(())
    }

    fn end(&mut self, topic: &Topic, end: i64) -> CheckResult {
        let slack = if self.hits.may_add_markers(topic) { NEW_MARKERS_MAX } else { 0 };
        if (topic.end..=topic.end + slack).contains(&end) {
            return Ok(());
        }
        let excuse =
            if end < topic.end { self.hits.of(topic.name).of_end(topic, end) } else { None };
        self.excuse(excuse, || format!("{} ends at {end}, not at {}", topic.name, topic.end))
    }

    pub fn bounds(&mut self, topic: &Topic) -> CheckResult {
        let name = topic.name;
        let start = consumer::offset_at(&mut self.client, name, EARLIEST)?;
        if !(topic.start..=topic.retained_from).contains(&start) {
            return Err(format!("{name} starts at {start}, not at {}", topic.retained_from));
        }
        if 0 < start && self.client.fetch(name, 0, start - 1, 1).error_code != OFFSET_OUT_OF_RANGE {
            return Err(format!("{name} can be read before its start {start}"));
        }
        let end = consumer::offset_at(&mut self.client, name, LATEST)?;
        self.end(topic, end)
    }

    /// Looks up every `stride`th time and offset, which is what indexes are for.
    pub fn lookups(&mut self, topic: &Topic, stride: usize) -> CheckResult {
        for (record, _) in topic.required(Isolation::Uncommitted).step_by(stride) {
            self.lookup(topic, record.time)?;
        }
        for from in (topic.retained_from + 1..topic.end).step_by(stride) {
            let page = consumer::fetch(&mut self.client, topic.name, from, Isolation::Committed)?;
            self.compare(topic, &page.records, from..page.next, Isolation::Committed)?;
        }
        Ok(())
    }

    /// Reads with both isolation levels. Gives what a reader of uncommitted records gets.
    pub fn records(&mut self, topic: &Topic) -> CheckResult<Vec<Record>> {
        let committed = self.read(topic, Isolation::Committed)?;
        self.deleted_keys(topic, &committed)?;
        self.read(topic, Isolation::Uncommitted)
    }

    fn read(&mut self, topic: &Topic, isolation: Isolation) -> CheckResult<Vec<Record>> {
        // Retention may still be at work before this offset.
        let from = topic.retained_from;
        let mut records = Vec::new();
        let mut next = from;
        loop {
            let page = consumer::fetch(&mut self.client, topic.name, next, isolation)?;
            if page.next == next {
                self.compare(topic, &records, from..i64::MAX, isolation)?;
                return Ok(records);
            }
            next = page.next;
            records.extend(page.records);
        }
    }

    fn compare(
        &mut self,
        topic: &Topic,
        found: &[Record],
        offsets: Range<i64>,
        isolation: Isolation,
    ) -> CheckResult {
        let reader = format!("{}, read from {}, {isolation:?}", topic.name, offsets.start);
        for record in found {
            match topic.records.iter().find(|(written, _)| written == record) {
                None => return Err(format!("{reader}: this was never written: {record:?}")),
                Some((_, fate)) if isolation == Isolation::Committed && !fate.is_visible() => {
                    return Err(format!("{reader}: {} shows and is {fate:?}", record.offset));
                }
                Some(_) => {}
            }
        }
        let required =
            topic.required(isolation).filter(|(record, _)| offsets.contains(&record.offset));
        for missing in required.filter(|(record, _)| !found.contains(record)) {
            let excuse = self.hits.of(topic.name).of_record(topic, missing);
            let excuse = excuse.or_else(|| self.held_up(topic, missing.0.offset, isolation));
            self.excuse(excuse, || format!("{reader}: {} is missing", missing.0.offset))?;
        }
        Ok(())
    }

    /// A transaction whose end was in the lost part of a journal is open again, and holds up
    /// readers of committed records until its timeout.
    fn held_up(&self, topic: &Topic, offset: i64, isolation: Isolation) -> Option<Debt> {
        let applies = self.hits.of(topic.name).is_journal() && isolation == Isolation::Committed;
        if !applies {
            return None;
        }
        let mut earlier =
            topic.records.iter().filter(|entry| entry.0.offset < offset && entry.1 != Fate::Plain);
        earlier.find_map(|entry| self.hits.of(topic.name).of_record(topic, entry))
    }

    /// Compaction may remove a tombstone only with the older records of its key.
    fn deleted_keys(&mut self, topic: &Topic, found: &[Record]) -> CheckResult {
        if !topic.is_compacted() {
            return Ok(());
        }
        for record in found {
            let newest = topic.newest(&record.key).expect("it was compared");
            if !found.contains(newest) {
                let newest = topic.records.iter().find(|(written, _)| written == newest);
                let excuse =
                    newest.and_then(|entry| self.hits.of(topic.name).of_record(topic, entry));
                self.excuse(excuse, || format!("{}: deleted, and back: {record:?}", topic.name))?;
            }
        }
        Ok(())
    }

    /// The response may be a marker, or a record that compaction has yet to remove.
    fn lookup(&mut self, topic: &Topic, time: i64) -> CheckResult {
        let found = consumer::offset_at(&mut self.client, topic.name, time)?;
        let fault = || format!("{}: a lookup of the time {time} finds {found}", topic.name);
        let there = topic.records.iter().rfind(|(written, _)| written.offset == found);
        if there.is_some_and(|entry| {
            entry.0.time < time && self.hits.of(topic.name).of_record(topic, entry).is_none()
        }) {
            return Err(fault());
        }
        let is_skipped =
            |record: &Record| time <= record.time && (found == -1 || record.offset < found);
        for skipped in
            topic.required(Isolation::Uncommitted).filter(|(record, _)| is_skipped(record))
        {
            self.excuse(self.hits.of(topic.name).of_record(topic, skipped), fault)?;
        }
        Ok(())
    }
}
