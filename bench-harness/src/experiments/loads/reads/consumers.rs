//! The consumers of a load, and what they count.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Instant, SystemTime};

use uringlog::RecordsIter;
use uringlog::client::Fetched;
use uringlog::format::batch::{BatchHeader, HEADER_BYTES};

use super::session::{Position, Session};
use super::{Load, Reading};
use crate::engines::server::Server;
use crate::experiments::load::due_at;
use crate::failure::ExperimentError;
use crate::measure::usize_of;
use crate::record::Latency;

/// The sums of all consumers of a turn.
pub struct Consumed {
    pub responses: u64,
    pub batches: u64,
    pub bytes: u64,
    /// The latency of each batch at the tail, and otherwise of each response.
    pub latency: Latency,
    /// A batch that was due earlier belongs to the lead-in, and has no latency.
    pub counts_from: SystemTime,
}

/// One consumer of a load.
pub struct Consumer {
    session: Session,
    reading: Reading,
    /// The next offset of each partition that it has yet to finish.
    offsets: HashMap<i32, i64>,
}

impl Consumed {
    pub fn new(counts_from: SystemTime) -> Consumed {
        Consumed { responses: 0, batches: 0, bytes: 0, latency: Latency::unsliced(), counts_from }
    }
}

impl Consumer {
    /// Connects the load's consumer with this number.
    pub async fn open(
        server: &Server,
        topic: &str,
        load: &Load,
        number: i32,
    ) -> Result<Consumer, ExperimentError> {
        let first = number * load.partitions_each % load.producers.partitions;
        let partitions = first..first + load.partitions_each;
        let certificate = load.producers.certificate.as_ref();
        let (mut session, ends) =
            Session::open(server, certificate, topic, partitions, load.fetch_bytes).await?;
        let mut offsets = HashMap::new();
        for Position { partition, offset: end } in ends {
            let offset = match load.reading {
                Reading::AtTail => end,
                Reading::Replay { offsets_each } => i64::from(partition) * offsets_each,
                Reading::Repeatedly | Reading::OnceCold | Reading::Start { .. } => 0,
            };
            session.seek(Position { partition, offset });
            offsets.insert(partition, offset);
        }
        Ok(Consumer { session, reading: load.reading, offsets })
    }

    /// Fetches until it has finished all partitions, which only a single reading does.
    pub async fn consume(&mut self, consumed: &RefCell<Consumed>) -> Result<(), ExperimentError> {
        while !self.offsets.is_empty() {
            let sent = Instant::now();
            let fetched = self.session.fetch().await?;
            let mut consumed = consumed.borrow_mut();
            consumed.responses += 1;
            if self.reading != Reading::AtTail {
                consumed.latency.record(sent.elapsed());
            }
            let arrived = SystemTime::now();
            for one in fetched.iter().filter(|one| !one.records.is_empty()) {
                let next = self.count_batches(one, arrived, &mut consumed)?;
                self.move_on(one, next);
            }
        }
        Ok(())
    }

    /// Makes the consumer read a partition again from its start.
    pub fn rewind(&mut self, partition: i32) {
        self.session.rewind(partition);
        self.offsets.insert(partition, 0);
    }

    pub async fn close(self) -> Result<(), ExperimentError> {
        self.session.close().await
    }

    /// Returns the offset after the last whole batch that the consumer wants.
    fn count_batches(
        &self,
        fetched: &Fetched,
        arrived: SystemTime,
        consumed: &mut Consumed,
    ) -> Result<i64, ExperimentError> {
        let partition = fetched.partition;
        let unasked =
            || ExperimentError::Wrong(format!("partition {partition} has unexpected records"));
        let mut next = *self.offsets.get(&partition).ok_or_else(unasked)?;
        let mut records = &fetched.records[..];
        while next < self.end_of(fetched)
            && let Ok(header) = BatchHeader::decode(records)
            && let Some((batch, rest)) = records.split_at_checked(usize_of(header.size.0))
        {
            if header.base_offset != next {
                let base = header.base_offset;
                let text = format!("partition {partition} gave offset {base} in place of {next}");
                return Err(ExperimentError::Wrong(text));
            }
            if self.reading == Reading::AtTail {
                let due = due_of(&header, batch).ok_or_else(unasked)?;
                if consumed.counts_from <= due {
                    consumed.latency.record(arrived.duration_since(due).unwrap_or_default());
                }
            }
            consumed.batches += 1;
            consumed.bytes += header.size.0;
            next += i64::from(header.last_offset_delta) + 1;
            records = rest;
        }
        Ok(next)
    }

    /// Returns the offset at which this reading of a partition ends.
    fn end_of(&self, fetched: &Fetched) -> i64 {
        match self.reading {
            Reading::Replay { offsets_each } => i64::from(fetched.partition + 1) * offsets_each,
            Reading::Repeatedly | Reading::OnceCold => fetched.high_watermark,
            Reading::Start { offsets } => offsets,
            Reading::AtTail => i64::MAX,
        }
    }

    fn move_on(&mut self, fetched: &Fetched, next: i64) {
        let partition = fetched.partition;
        if next < self.end_of(fetched) {
            self.session.seek(Position { partition, offset: next });
            self.offsets.insert(partition, next);
        } else if let Reading::Repeatedly | Reading::Start { .. } = self.reading {
            self.session.seek(Position { partition, offset: 0 });
            self.offsets.insert(partition, 0);
        } else {
            // At the end of its log, the partition brings no more records.
            self.session.seek(Position { partition, offset: fetched.high_watermark });
            self.offsets.remove(&partition);
        }
    }
}

fn due_of(header: &BatchHeader, batch: &[u8]) -> Option<SystemTime> {
    let first = RecordsIter::new(header, &batch[HEADER_BYTES..]).next()?.ok()?;
    due_at(first.value?)
}
