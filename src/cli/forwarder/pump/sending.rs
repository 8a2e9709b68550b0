//! Chooses the partitions that send, reads their batches, and takes the hub's answers.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::{Pump, millis};
use crate::client::{ClientError, ProduceOutcome, ProducerIdentity, TopicPartition};
use crate::forward::{Answer, Flight, Outcome};
use crate::forwarder::batch::{Batch, Origin, Shape};
use crate::forwarder::hub::HubTopic;
use crate::forwarder::link::Link;
use crate::forwarder::local::{Local, ReadError};
use crate::forwarder::trouble::{Trouble, mend_of_record};
use crate::sorting::DynSort;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

/// Further partitions wait with their requests for producer ids, which spares a slow link a burst.
const ID_REQUESTS_MAX: usize = 64;

/// After this time the backlogs get a turn, even if new records alone would fill the link.
const BACKLOG_WAIT_MS_MAX: u64 = 10_000;

/// A local partition, and the way to its partition at the hub.
pub(super) struct Path {
    at: TopicPartition,
    topic_id: TopicId,
    /// The hub's cluster id and topic.
    full_name: String,
    hub_partition: i32,
    link: Link,
}

/// A batch whose plan has yet to be committed.
pub(super) struct Prepared {
    path: Path,
    batch: Batch,
    flight: Flight,
}

/// The result of a request to the hub.
pub(super) enum Reply {
    ProducerId {
        path: Path,
        result: Result<ProducerIdentity, ClientError>,
    },
    Produced {
        path: Path,
        flight: Flight,
        elapsed_ms: u64,
        result: Result<ProduceOutcome, ClientError>,
    },
}

impl Pump {
    /// Reads a batch for each partition that is due, as far as the window allows.
    pub(super) async fn prepare_batches(&mut self, local: &Local) -> Vec<Prepared> {
        self.hub.forget_wants();
        let due = self.due_in_turn();
        let paths: Vec<Path> = due.into_iter().filter_map(|at| self.path(at)).collect();
        self.hub.start_attempts(self.now_ms());

        let contenders = paths.len() + self.requests.len();
        let mut prepared = Vec::new();
        let mut used_brokers = BTreeSet::new();
        for path in paths {
            if self.source(&path.at).state.needs_producer() {
                self.ask_for_producer(path);
                continue;
            }
            // A broker that stalls can fill the window, and must not hold up the others.
            let address = path.link.connection().address();
            let is_idle = path.link.is_idle() && !used_brokers.contains(address);
            let share_bytes =
                self.window.share(contenders).or(is_idle.then(|| self.window.share_min()));
            if let Some(share_bytes) = share_bytes
                && let Some(batch) = self.read(local, &path.at, share_bytes).await
            {
                used_brokers.insert(address.to_owned());
                let flight = self.window.take(batch.bytes.len());
                prepared.push(Prepared { path, batch, flight });
            }
        }
        self.drop_replaced(local, prepared).await
    }

    /// Keeps the batches whose topics are known to be those of the last survey. A fetch asks by
    /// name, and the next survey would send the records of a recreated topic again.
    async fn drop_replaced(&mut self, local: &Local, mut prepared: Vec<Prepared>) -> Vec<Prepared> {
        if prepared.is_empty() {
            return prepared;
        }
        let names: BTreeSet<&str> = prepared.iter().map(|batch| &*batch.path.at.topic).collect();
        let topics = local.topics(Some(&Vec::from_iter(names))).await.unwrap_or_default();
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();

        let now_ms = self.now_ms();
        for batch in prepared.extract_if(.., |batch| !ids.contains(&batch.path.topic_id)) {
            self.window.release(batch.flight);
            self.source(&batch.path.at).state.fail(now_ms);
            self.next_survey_ms = 0;
        }
        prepared
    }

    /// Sends the batches whose plans are committed.
    pub(super) fn send(&mut self, prepared: Vec<Prepared>) {
        let patience = Duration::from_millis(self.window.patience_ms());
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
            let to = TopicPartition::new(&self.hub.name_of(&path.at.topic), path.hub_partition);
            self.requests.spawn(async move {
                let sent = Instant::now();
                let result = path.link.produce(&to, batch.bytes, patience).await;
                Reply::Produced { path, flight, elapsed_ms: millis(sent.elapsed()), result }
            });
        }
    }

    pub(super) fn handle(&mut self, reply: Reply) {
        match reply {
            Reply::ProducerId { path, result } => self.identified(&path, result),
            Reply::Produced { path, flight, elapsed_ms, result: Ok(outcome) } => {
                self.window.answered(flight, elapsed_ms);
                let throttle_ms = u64::try_from(outcome.throttle_ms).unwrap_or(0);
                self.hub.throttle(&path.link, self.now_ms() + throttle_ms);
                self.answered(&path, outcome.result.err(), outcome.first_invalid);
            }
            Reply::Produced { path, flight, result: Err(error), .. } => {
                match error {
                    ClientError::Timeout { .. } => self.window.timed_out(flight),
                    _ => self.window.release(flight),
                }
                self.answered(&path, Some(error), None);
            }
        }
    }

    /// The partitions that want to send. Those without a backlog come first, so that alarms pass,
    /// and otherwise they take turns.
    fn due_in_turn(&self) -> Vec<TopicPartition> {
        let now_ms = self.now_ms();
        let mut due: Vec<_> = self.sources.iter().collect();
        due.retain(|(_, source)| source.state.due_ms().is_some_and(|due_ms| due_ms <= now_ms));
        let is_backlog_first = self.backlog_sent_ms + BACKLOG_WAIT_MS_MAX <= now_ms;
        due.dyn_sort_by_key(|(_, source)| {
            (source.has_backlog != is_backlog_first, source.last_sent_ms)
        });
        due.into_iter().map(|(at, _)| at.clone()).collect()
    }

    fn path(&mut self, at: TopicPartition) -> Option<Path> {
        let now_ms = self.now_ms();
        let due_since_ms = *self.source(&at).due_since_ms.get_or_insert(now_ms);
        let topic = self.hub.topic(&at.topic)?;
        let HubTopic { full_name, partitions, looked_up_ms } = &topic;
        let source = self.source(&at);
        let hub_partition = match source.state.destination(full_name, *partitions) {
            Some(chosen) => chosen,
            None if due_since_ms <= *looked_up_ms => {
                source.state.choose(full_name, *partitions, at.partition, source.siblings)
            }
            // The choice is for good, and the hub's topic may have grown since the last lookup.
            None => {
                self.hub.refresh(&at.topic);
                return None;
            }
        };
        let topic_id = source.state.topic_id();
        let link = self.hub.leader(&at.topic, hub_partition, now_ms)?;
        Some(Path { at, topic_id, full_name: topic.full_name, hub_partition, link })
    }

    fn ask_for_producer(&mut self, path: Path) {
        if self.id_requests == ID_REQUESTS_MAX
            || std::mem::replace(&mut self.source(&path.at).is_awaiting_producer, true)
        {
            return;
        }
        self.id_requests += 1;
        let patience = Duration::from_millis(self.window.patience_ms());
        self.requests.spawn(async move {
            let result = path.link.producer_id(patience).await;
            Reply::ProducerId { path, result }
        });
    }

    /// Reads and plans the partition's next batch, if it has one.
    async fn read(
        &mut self,
        local: &Local,
        at: &TopicPartition,
        share_bytes: usize,
    ) -> Option<Batch> {
        let selection = self.source(at).state.select(share_bytes);
        let client_id = self.config.client_id.as_str();
        let name = self.config.origin_header.as_deref();
        let origin = name.map(|name| Origin { name, client_id, partition: at.partition });
        let shape =
            Shape { codec: self.config.codec, unpacked_bytes_max: self.unpacked_bytes_max, origin };
        let read = local.read(at, selection, shape).await;

        let now_ms = self.now_ms();
        let source = self.source(at);
        match read {
            Ok(read) => {
                let is_planned = source.state.plan(&read.batch.contents, now_ms);
                source.state.note_last_stable(read.last_stable, now_ms);
                source.has_backlog = read.batch.contents.end.offset < read.last_stable;
                self.has_more |= !is_planned;
                return is_planned.then_some(read.batch);
            }
            Err(ReadError::OutOfRange) => source.state.out_of_range(now_ms),
            Err(ReadError::Later) => source.state.fail(now_ms),
            Err(ReadError::Failed(trouble)) => source.fail(trouble, now_ms),
        }
        None
    }

    fn identified(&mut self, path: &Path, result: Result<ProducerIdentity, ClientError>) {
        let now_ms = self.now_ms();
        self.id_requests -= 1;
        let Some(source) = self.sources.get_mut(&path.at) else { return };
        source.is_awaiting_producer = false;
        match result {
            Ok(producer) => source.state.identify(&path.full_name, producer.id, producer.epoch),
            Err(error) => source.fail(Trouble::at_hub(&error), now_ms),
        }
    }

    fn answered(&mut self, path: &Path, error: Option<ClientError>, first_invalid: Option<i32>) {
        let now_ms = self.now_ms();
        let at = &path.at;
        let source = self.sources.get_mut(at);
        // The topic may have been deleted, and another may have its name.
        let Some(source) = source.filter(|source| source.state.topic_id() == path.topic_id) else {
            return;
        };
        let answer = error.as_ref().map_or(Answer::Stored, |error| answer_of(error, first_invalid));
        source.trouble = error.as_ref().map(Trouble::at_hub);
        match (source.state.answered(answer, now_ms), error) {
            (Outcome::Forwarded(batch), _) => self.report.forwarded(&batch),
            (Outcome::Retried, _) => self.hub.doubt_leader(&at.topic, path.hub_partition),
            (outcome @ (Outcome::Renumbered | Outcome::DividedInDoubt), Some(error)) => {
                let offset = source.state.place().offset;
                let loss = if outcome == Outcome::Renumbered {
                    ", or may have lost earlier ones"
                } else {
                    ""
                };
                let text = format!(
                    "{error}; the records from offset {offset} on are sent under a new producer \
                     id. The hub may get some of them twice{loss}"
                );
                self.report.warn(at, &text);
            }
            (Outcome::Refused(offset), Some(error)) => {
                let cause = format!("the record at offset {offset} is refused: {error}");
                source.trouble =
                    Some(Trouble::of_records(at, offset + 1, cause, mend_of_record(&error)));
            }
            (Outcome::Skipped(offset), Some(error)) => {
                self.report.skipped(at, offset, &error.to_string());
            }
            (Outcome::Replanned, _) | (_, None) => {}
        }
    }
}

fn answer_of(error: &ClientError, first_invalid: Option<i32>) -> Answer {
    match error.code() {
        Some(ErrorCode::DuplicateSequenceNumber) => Answer::Stored,
        Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Answer::TooLarge,
        Some(ErrorCode::InvalidTimestamp | ErrorCode::InvalidRecord) => {
            Answer::Invalid { index: first_invalid }
        }
        Some(
            ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch,
        ) => Answer::OutOfSequence,
        _ => Answer::Failed,
    }
}
