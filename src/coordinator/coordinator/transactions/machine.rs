//! The transaction coordinator as its driver sees it: requests, responses and timers.

use std::collections::BTreeSet;

use crate::coordinator::transactions::{
    Added, Change, End, Ended, Filter, Init, Listed, MarkersDue, Outcome, Producer, Refused,
    Settings, TransactionalId, Transactions,
};
use crate::coordinator::{self, Coordinator, Entry, Output, ReplayError, Room, Ticket, Write};
use crate::format::transaction_records::Record;
use crate::format::transaction_state::{TopicPartition, Transaction, TransactionVersion};
use crate::units::{ProducerId, Sequence, Timestamp};

/// A batch of tombstones ends once its transactional ids have more bytes than this.
const TOMBSTONE_BYTES_MAX: usize = 256 << 10;

/// A request to the transaction coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// InitProducerId with a transactional id.
    Init {
        /// The request.
        request: Init,
        /// An unused producer id, if an earlier attempt got [`TxnResponse::NeedsProducerId`].
        fresh: Option<ProducerId>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn.
    AddPartitions {
        /// The transactional id.
        id: TransactionalId,
        /// The producer of the transaction.
        producer: Producer,
        /// The partitions that the producer is going to write to.
        partitions: BTreeSet<TopicPartition>,
        /// The transaction version that the client uses.
        version: TransactionVersion,
    },
    /// AddPartitionsToTxn in version 4 or 5, by which a broker checks that a batch belongs to a
    /// transaction.
    Verify {
        /// The transactional id.
        id: TransactionalId,
        /// The producer of the transaction.
        producer: Producer,
        /// The partitions that the producer writes to.
        partitions: BTreeSet<TopicPartition>,
    },
    /// EndTxn.
    End {
        /// The request.
        request: End,
        /// An unused producer id, if an earlier attempt got [`TxnResponse::NeedsProducerId`].
        fresh: Option<ProducerId>,
    },
    /// Aborts a transaction that has timed out. This request follows [`Effect::NeedsProducerId`].
    TimeOut {
        /// The transactional id.
        id: TransactionalId,
        /// An unused producer id.
        fresh: ProducerId,
    },
    /// Some partitions of a transaction have got their markers, and others have not yet.
    Marked {
        /// The transactional id.
        id: TransactionalId,
        /// The partitions that have got their markers.
        partitions: Vec<TopicPartition>,
    },
    /// All partitions have got their markers. The change is [`MarkersDue::complete`].
    Finish(Change),
    /// DescribeTransactions for one id.
    Describe(TransactionalId),
    /// ListTransactions.
    List(Filter),
}

/// A response of the transaction coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TxnResponse {
    /// The request is refused, and nothing has changed.
    Refused(Refused),
    /// The driver has to repeat the request with an unused producer id.
    NeedsProducerId,
    /// The response to `Init` and `End`: the producer's id and epoch from now on.
    Producer(Producer),
    /// The response to `AddPartitions`.
    Added,
    /// The response to `Verify`: the partitions that belong to the transaction.
    Verified(BTreeSet<TopicPartition>),
    /// The response to `TimeOut`, `Marked` and `Finish`.
    Noted,
    /// The response to `Describe`.
    Described(Box<Transaction>),
    /// The response to `List`.
    Listed(Vec<Listed>),
}

/// Work that the coordinator hands to its driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Write the markers. Report progress with [`Request::Marked`], and the end with
    /// [`Request::Finish`].
    Markers(MarkersDue),
    /// Allocate a producer id, and send it in a [`Request::TimeOut`] for this transactional id.
    NeedsProducerId(TransactionalId),
}

/// The times of the next periodic checks.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Timers {
    /// The check for transactions that have timed out.
    abort: Timestamp,
    /// The check for unused ids.
    expiration: Timestamp,
}

impl Coordinator for Transactions {
    const SEQUENCE: Sequence = Sequence(-1);

    type Settings = Settings;
    type Request = Request;
    type Response = TxnResponse;
    type Effect = Effect;

    fn new(settings: &Settings) -> Transactions {
        Transactions::new(*settings)
    }

    fn configure(&mut self, settings: &Settings) {
        self.settings = *settings;
    }

    fn limit_growth(&mut self, room: Room) {
        self.room = room;
    }

    fn memory_bytes(&mut self) -> usize {
        self.bytes
    }

    fn replay(&mut self, entry: Entry<'_>) -> Result<(), ReplayError> {
        let record = Record::decode(Some(entry.key), entry.value)
            .map_err(|error| ReplayError(error.to_string()))?;
        self.load(record);
        Ok(())
    }

    /// Nobody writes to this topic in a transaction.
    fn replay_marker(&mut self, _producer_id: ProducerId, _commits: bool) {}

    fn loaded(&mut self, now: Timestamp) -> Output<TxnResponse, Effect> {
        self.timers = Timers {
            abort: next_check(now, self.settings.abort_interval_ms),
            expiration: next_check(now, self.settings.expiration_interval_ms),
        };
        let markers = self.resume(now).into_iter().map(Effect::Markers);
        Output { effects: markers.collect(), ..Output::nothing() }
    }

    fn may_write(request: &Request) -> bool {
        match request {
            Request::Init { .. }
            | Request::AddPartitions { .. }
            | Request::End { .. }
            | Request::TimeOut { .. }
            | Request::Finish(_) => true,
            Request::Verify { .. }
            | Request::Marked { .. }
            | Request::Describe(_)
            | Request::List(_) => false,
        }
    }

    fn handle(
        &mut self,
        ticket: Ticket,
        request: Request,
        now: Timestamp,
    ) -> Output<TxnResponse, Effect> {
        let mut output = Output::nothing();
        let response = self.respond(request, now, &mut output);
        output.responses.push((ticket, response.unwrap_or_else(TxnResponse::Refused)));
        output
    }

    fn shift_timers(&mut self, by_ms: i64) {
        for deadline in [&mut self.timers.abort, &mut self.timers.expiration] {
            deadline.0 = deadline.0.saturating_add(by_ms);
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        if self.is_empty() {
            return None;
        }
        Some(self.timers.abort.min(self.timers.expiration))
    }

    fn expire(&mut self, now: Timestamp) -> Output<TxnResponse, Effect> {
        let mut output = Output::nothing();
        if self.timers.abort <= now {
            self.timers.abort = next_check(now, self.settings.abort_interval_ms);
            for id in self.timed_out(now) {
                self.abort(id, None, now, &mut output);
            }
        }
        if self.timers.expiration <= now {
            self.timers.expiration = next_check(now, self.settings.expiration_interval_ms);
            self.forget_unused(now, &mut output);
        }
        output
    }
}

/// The time of the next periodic check. It is later than `now` even if the interval is 0.
fn next_check(now: Timestamp, interval_ms: u64) -> Timestamp {
    let interval_ms = i64::try_from(interval_ms.max(1)).unwrap_or(i64::MAX);
    Timestamp(now.0.saturating_add(interval_ms))
}

impl Transactions {
    fn respond(
        &mut self,
        request: Request,
        now: Timestamp,
        output: &mut Output<TxnResponse, Effect>,
    ) -> Result<TxnResponse, Refused> {
        let response = match request {
            Request::Init { request, fresh } => match self.init_producer(&request, fresh, now)? {
                Outcome::NeedsProducerId => TxnResponse::NeedsProducerId,
                Outcome::Response(producer) => TxnResponse::Producer(producer),
                Outcome::Change(change) => {
                    self.carry_out(&change, now, output);
                    TxnResponse::Producer(change.producer().ok_or(Refused::Concurrent)?)
                }
            },
            Request::AddPartitions { id, producer, partitions, version } => {
                match self.add_partitions(&id, producer, &partitions, version, now)? {
                    Outcome::Response(Added) => {}
                    Outcome::Change(change) => {
                        self.carry_out(&change, now, output);
                    }
                    Outcome::NeedsProducerId => unreachable!("partitions take no producer id"),
                }
                TxnResponse::Added
            }
            Request::Verify { id, producer, partitions } => {
                TxnResponse::Verified(self.verify_partitions(&id, producer, &partitions)?)
            }
            Request::End { request, fresh } => match self.end(&request, fresh, now)? {
                Outcome::NeedsProducerId => TxnResponse::NeedsProducerId,
                Outcome::Response(Ended(producer)) => TxnResponse::Producer(producer),
                Outcome::Change(change) => {
                    let producer = self.carry_out(&change, now, output);
                    TxnResponse::Producer(producer.expect("a decision has markers"))
                }
            },
            Request::TimeOut { id, fresh } => {
                self.abort(id, Some(fresh), now, output);
                TxnResponse::Noted
            }
            Request::Marked { id, partitions } => {
                for partition in &partitions {
                    self.marked(&id, partition);
                }
                TxnResponse::Noted
            }
            Request::Finish(change) => {
                if self.awaits(&change) {
                    self.carry_out(&change, now, output);
                }
                TxnResponse::Noted
            }
            Request::Describe(id) => TxnResponse::Described(Box::new(self.describe(&id)?.clone())),
            Request::List(filter) => TxnResponse::Listed(self.list(&filter, now).collect()),
        };
        Ok(response)
    }

    /// Applies a change, and adds its record to `output`. If the change is a decision, this also
    /// adds its markers, and returns the producer as it will be after the transaction.
    fn carry_out(
        &mut self,
        change: &Change,
        now: Timestamp,
        output: &mut Output<TxnResponse, Effect>,
    ) -> Option<Producer> {
        output.write(vec![record_of(change)]);
        let markers = self.written(change, now)?;
        let producer = markers.producer();
        output.effects.push(Effect::Markers(markers));
        Some(producer)
    }

    /// Aborts a transaction that has timed out, or asks the driver for the producer id that this
    /// needs.
    fn abort(
        &mut self,
        id: TransactionalId,
        fresh: Option<ProducerId>,
        now: Timestamp,
        output: &mut Output<TxnResponse, Effect>,
    ) {
        match self.time_out(&id, fresh, now) {
            Some(Outcome::Change(change)) => {
                self.carry_out(&change, now, output);
            }
            Some(Outcome::NeedsProducerId) => output.effects.push(Effect::NeedsProducerId(id)),
            // The transaction has ended in the meantime.
            Some(Outcome::Response(())) | None => {}
        }
    }

    /// Removes expired ids, and writes their tombstones.
    fn forget_unused(&mut self, now: Timestamp, output: &mut Output<TxnResponse, Effect>) {
        let mut tombstones = Vec::new();
        let mut bytes = 0;
        for change in self.expire_ids(now) {
            bytes += change.id().len();
            tombstones.push(record_of(&change));
            let markers = self.written(&change, now);
            assert_eq!(markers, None, "an unused id has no transaction");
            if TOMBSTONE_BYTES_MAX < bytes {
                output.writes.push(Write::Records(std::mem::take(&mut tombstones)));
                bytes = 0;
            }
        }
        output.write(tombstones);
    }
}

fn record_of(change: &Change) -> coordinator::Record {
    let (key, value) = change.record();
    coordinator::Record { key, value }
}
