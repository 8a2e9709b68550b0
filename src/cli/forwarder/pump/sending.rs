//! Chooses the partitions that send, reads their batches, and sends them.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::replies::{Produced, Reply};
use super::routing::Path;
use super::{Pump, Source};
use crate::client::{TopicPartition, timestamp};
use crate::forward::{Flight, Planned};
use crate::forwarder::batch::{Batch, Origin, Shape, Unreadable};
use crate::forwarder::reading::{self, ReadError};
use crate::forwarder::sides::{Channel, Local, Logs};
use crate::forwarder::trouble::Trouble;
use crate::sorting::DynSort;
use crate::units::TopicId;

/// Further partitions wait with their verifications and their requests for producer ids, which
/// spares a slow link a burst.
const QUESTIONS_MAX: usize = 64;

/// After this time the backlogs get a turn, even if new records alone would fill the link.
const BACKLOG_WAIT_MS_MAX: u64 = 10_000;

/// A batch whose plan has yet to be committed.
pub(super) struct Prepared<C> {
    path: Path<C>,
    batch: Batch,
    flight: Flight,
}

impl<L: Local, C: Channel> Pump<L, C> {
    /// Reads a batch for each partition that is due, as far as the window allows.
    pub(super) async fn prepare_batches(&mut self, local: &L) -> Vec<Prepared<C>> {
        self.hub.forget_wants();
        let due = self.due_in_turn();
        let mut paths: Vec<Path<C>> = due.into_iter().filter_map(|at| self.path(at)).collect();
        let idle = self.due_to_verify();
        paths.extend(idle.into_iter().filter_map(|at| self.path(at)).take(QUESTIONS_MAX / 2));
        self.hub.start_attempts(self.now_ms());

        let contenders = paths.len() + self.requests.len();
        let are_readable = paths.iter().all(|path| path.may_read);
        let unverified =
            if are_readable { BTreeSet::new() } else { self.unverified_destinations() };
        let mut prepared = Vec::new();
        let mut used_brokers = BTreeSet::new();
        for path in paths {
            let Some(path) = self.ask_first(local, path) else { continue };
            if !path.may_read && unverified.contains(&(path.topic_id, path.hub_at.partition)) {
                continue;
            }
            // A broker that stalls can fill the window, and must not hold up the others.
            let is_idle = path.link.is_idle() && !used_brokers.contains(&path.link_number);
            let share_bytes =
                self.window.share(contenders).or(is_idle.then(|| self.window.share_min()));
            if let Some(share_bytes) = share_bytes
                && let Some(batch) = self.read(local, &path.at, share_bytes).await
            {
                used_brokers.insert(path.link_number);
                let flight = self.window.take(batch.bytes.len());
                prepared.push(Prepared { path, batch, flight });
            }
        }
        self.drop_outdated(local, prepared).await
    }

    /// Sends the batches whose plans are committed.
    pub(super) fn send(&mut self, prepared: Vec<Prepared<C>>) {
        let patience = self.patience();
        let now_ms = self.now_ms();
        for Prepared { path, batch, flight } in prepared {
            let source = self.source(&path.at);
            if !source.state.send(&batch.contents) {
                self.window.release(flight);
                continue;
            }
            source.last_sent_ms = now_ms;
            source.due_since_ms = None;
            if source.has_backlog {
                self.backlog_sent_ms = now_ms;
            }
            self.requests.spawn_local(async move {
                let produced = produce(&path, batch, patience).await;
                Reply::Produced { path, flight, produced }
            });
        }
    }

    /// The partitions that want to send. Those without a backlog come first, so that alarms pass,
    /// and otherwise they take turns.
    fn due_in_turn(&self) -> Vec<TopicPartition> {
        let mut due = Vec::from_iter(self.due().filter(|(_, source)| source.state.has_records()));
        let is_backlog_first = self.backlog_sent_ms + BACKLOG_WAIT_MS_MAX <= self.now_ms();
        due.dyn_sort_by_key(|(_, source)| {
            (source.has_backlog != is_backlog_first, source.last_sent_ms)
        });
        due.into_iter().map(|(at, _)| at.clone()).collect()
    }

    /// The partitions that only want to verify the hub. They wait until few questions are open, so
    /// that they never take all places, and most passes spend nothing on them.
    fn due_to_verify(&self) -> Vec<TopicPartition> {
        if QUESTIONS_MAX / 8 < self.questions {
            return Vec::new();
        }
        let idle = self.due().filter(|(_, source)| !source.state.has_records());
        idle.map(|(at, _)| at.clone()).collect()
    }

    fn due(&self) -> impl Iterator<Item = (&TopicPartition, &Source)> {
        let now_ms = self.now_ms();
        let is_due = move |source: &Source| source.state.due_ms().is_some_and(|ms| ms <= now_ms);
        self.sources.iter().filter(move |(_, source)| is_due(source))
    }

    /// The hub's partitions that are being verified, each with the id of its local topic. One local
    /// partition's records could fill the offsets at which another's are missing, and only reading
    /// would tell them apart.
    fn unverified_destinations(&self) -> BTreeSet<(TopicId, i32)> {
        let now_ms = self.now_ms();
        let states = self.sources.values().map(|source| &source.state);
        let owing =
            states.filter(|state| state.owes_verification() && state.retry().due_ms() <= now_ms);
        owing.filter_map(|state| Some((state.topic_id(), state.hub_partition()?))).collect()
    }

    /// Asks the hub what has to be known before a batch. Returns the path if that is nothing.
    fn ask_first(&mut self, local: &L, path: Path<C>) -> Option<Path<C>> {
        let questions = self.questions;
        let state = &self.source(&path.at).state;
        if state.owes_verification() || !state.is_verified_on(path.link_number) {
            if questions < QUESTIONS_MAX {
                self.verify(local, path);
            }
            return None;
        }
        if self.keep_number(&path) {
            return None;
        }
        let source = self.source(&path.at);
        if !source.state.needs_producer() {
            return Some(path);
        }
        if questions < QUESTIONS_MAX && !std::mem::replace(&mut source.is_awaiting_producer, true) {
            self.questions += 1;
            let patience = self.patience();
            self.requests.spawn_local(async move {
                let result = path.link.call(patience, path.link.channel.producer_id()).await;
                Reply::ProducerId { path, result }
            });
        }
        None
    }

    /// Reads and plans the partition's next batch, if it has one.
    async fn read(&mut self, local: &L, at: &TopicPartition, share_bytes: usize) -> Option<Batch> {
        let selection = self.source(at).state.select(share_bytes);
        let config = &self.setup.config;
        let name = config.origin_header.as_deref();
        let origin = name.map(|name| Origin { name, client_id: &config.client_id, at });
        let unpacked_bytes_max = self.setup.unpacked_bytes_max;
        let shape = Shape { codec: config.codec, unpacked_bytes_max, origin };
        let read = reading::read(local, at, selection, shape).await;

        let now_ms = self.now_ms();
        let source = self.sources.get_mut(at)?;
        match read {
            Ok(read) => {
                let planned = source.state.plan(&read.batch.contents, now_ms);
                source.state.note_last_stable(read.last_stable, now_ms);
                source.has_backlog = read.batch.contents.end.offset < read.last_stable;
                let Planned::Settled(outcome) = planned else { return Some(read.batch) };
                self.has_more = true;
                self.conclude(at, selection.from.offset, outcome, None);
            }
            Err(ReadError::OutOfRange) => source.state.out_of_range(now_ms),
            Err(ReadError::Later) => source.state.fail(now_ms),
            Err(ReadError::Unreadable(first, unreadable)) => {
                source.state.obstruct(first, unreadable.last_offset + 1);
                let trouble = trouble_of(first.offset, &unreadable);
                source.fail(trouble.or_skip(at, first.offset), now_ms);
            }
            Err(ReadError::Failed(error)) => source.fail(Trouble::local(&error), now_ms),
        }
        None
    }

    /// Keeps the batches whose topics are known to be those of the last survey. A fetch asks by
    /// name, and the next survey would send the records of a recreated topic again. A batch also
    /// waits if records from a further server may have got into it, until the hub knows of that.
    async fn drop_outdated(
        &mut self,
        local: &L,
        mut prepared: Vec<Prepared<C>>,
    ) -> Vec<Prepared<C>> {
        if prepared.is_empty() {
            return prepared;
        }
        let names: BTreeSet<&str> = prepared.iter().map(|batch| &*batch.path.at.topic).collect();
        let topics = local.topics(Some(&Vec::from_iter(names))).await.unwrap_or_default();
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();

        let now_ms = self.now_ms();
        let is_outdated = |batch: &mut Prepared<C>| {
            !ids.contains(&batch.path.topic_id) || !self.hub.is_announced(&batch.path.at.topic)
        };
        for batch in Vec::from_iter(prepared.extract_if(.., is_outdated)) {
            self.window.release(batch.flight);
            self.source(&batch.path.at).state.fail(now_ms);
            self.next_survey_ms = 0;
        }
        prepared
    }

    fn patience(&self) -> Duration {
        Duration::from_millis(self.window.patience_ms())
    }
}

/// Sends a batch. Without the right to read, only the batch's leader epoch can later prove that the
/// hub has lost it. The answer names none, so a request for it follows in the same round trip.
async fn produce<C: Channel>(path: &Path<C>, batch: Batch, patience: Duration) -> Produced {
    let Path { link, hub_at, hub_topic, .. } = path;
    let sent = Instant::now();
    let answer = async {
        let request = link.channel.produce(hub_at, hub_topic.id, batch.bytes);
        (link.call(patience, request).await, sent.elapsed())
    };
    let seen = async {
        if path.may_read {
            return None;
        }
        link.call(patience, link.channel.logs().offset(hub_at, timestamp::LATEST)).await.ok()
    };
    let ((result, elapsed), seen) = tokio::join!(biased; answer, seen);
    Produced { contents: batch.contents, result, seen, sent, elapsed }
}

fn trouble_of(first: i64, unreadable: &Unreadable) -> Trouble {
    let Unreadable { last_offset, why, is_too_large } = unreadable;
    let cause = format!("the records at the offsets {first} to {last_offset} can't be read: {why}");
    let mend = if *is_too_large {
        "raise uringlog.decompressed.bytes.max"
    } else {
        "find the damage with `uringlog verify DIR`"
    };
    Trouble::new(cause, mend)
}
