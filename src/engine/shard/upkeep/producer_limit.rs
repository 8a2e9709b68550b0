//! Keeps the producers of all partitions of a shard within the shard's limit, and reports the
//! producers that were forgotten for this limit or for a partition's.
//!
//! Offsets of different logs can't be compared. So the partitions with the most idle producers give
//! up theirs first, each in the order of its own log.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Upkeep;
use crate::log::AppendError;
use crate::log::producers::eviction::{LAST_WRITERS_KEPT, ProducerLimit, SearchPause};
use crate::logger;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::now;
use crate::units::{ProducerId, Timestamp};

/// The least time between two warnings of a shard about forgotten producers.
const WARN_EVERY: Duration = Duration::from_secs(3600);

/// Producers give way to other state only while they exceed their limit divided by this number.
/// Fewer would free little memory, and may all be alive and sending old records.
const RELEASED_FROM_DIVISOR: usize = 16;

/// A shard's use of its limit on producers.
#[derive(Default)]
pub(crate) struct ProducerUsage {
    /// The limit is `None` on a shard without a memory budget.
    pub(super) limit: Cell<Option<ProducerLimit>>,
    /// The number of producers at the last count, plus those that were admitted since.
    count: Cell<usize>,
    search_pause: Cell<SearchPause>,
    warned_at: Cell<Option<Instant>>,
}

impl Upkeep {
    /// Counts the producer of a batch against the shard's limit, if it is new to this partition.
    /// At the limit, idle producers of any partition make room for it.
    ///
    /// # Errors
    /// [`AppendError::TooManyProducers`].
    pub(crate) fn admit_producer(
        &self,
        cell: &Rc<PartitionCell>,
        id: ProducerId,
    ) -> Result<(), AppendError> {
        let usage = &self.producer_usage;
        let Some(limit) = usage.limit.get() else { return Ok(()) };
        if id <= ProducerId::NONE || cell.log().producers().producer_state(id).is_some() {
            return Ok(());
        }
        self.make_room_for_producers(limit);
        if limit.0 <= usage.count.get() {
            return Err(AppendError::TooManyProducers { limit: limit.0 });
        }
        usage.count.update(|count| count + 1);
        Ok(())
    }

    /// Counts the producers anew, and enforces the limit on those that nobody has admitted: the
    /// producers of followers, and of logs that were just opened.
    pub(super) fn check_producers(&self) {
        let Some(limit) = self.producer_usage.limit.get() else { return };
        // Kafka would not have the outdated producers, so they go before the warning at 80%.
        if limit.0 / 4 * 3 <= self.count_producers() {
            self.forget_outdated_producers(now());
            self.count_producers();
        }
        self.make_room_for_producers(limit);
    }

    /// Forgets a part of the idle producers, because other state needs their memory. This scans all
    /// producers of the shard.
    pub fn release_idle_producers(&self) {
        let Some(limit) = self.producer_usage.limit.get() else { return };
        let count = self.count_producers();
        if limit.0 / RELEASED_FROM_DIVISOR < count {
            self.forget_idle_producers(ProducerLimit(count).surplus(count), limit, now());
        }
    }

    /// Adds the producers that the logs have forgotten to the metric, and warns of them.
    pub(super) fn report_forgotten_producers(&self) {
        let Some(forgotten) = self.partitions.logs_mut().take_forgotten_producers() else { return };
        self.stats.producers_forgotten.add(forgotten.count);

        let warned_at = &self.producer_usage.warned_at;
        if warned_at.get().is_some_and(|time| time.elapsed() < WARN_EVERY) {
            return;
        }
        let Some(cell) = self.partitions.cell(forgotten.last_log) else { return };
        warned_at.set(Some(Instant::now()));
        logger::warn!(
            "{}: forgot idle producers here to make room for new ones, {} in this shard. If one of \
             them still retries a batch, the batch is stored twice. Reuse producers to avoid this. \
             This is logged once an hour; the metric producers_forgotten_total counts all",
            cell.directory.display(),
            forgotten.count
        );
    }

    /// Forgets idle producers if the shard is at its limit.
    fn make_room_for_producers(&self, limit: ProducerLimit) {
        let usage = &self.producer_usage;
        if usage.count.get() < limit.0 {
            return;
        }
        let now = now();
        if !usage.search_pause.get().is_over(now) {
            return;
        }
        // The running count includes the producers whose batches were refused later.
        let count = self.count_producers();
        if limit.0 <= count {
            self.forget_idle_producers(limit.surplus(count), limit, now);
            usage.search_pause.set(SearchPause::after(limit, self.count_producers(), now));
        }
    }

    fn count_producers(&self) -> usize {
        let count = self.partitions.usage().producers;
        self.producer_usage.count.set(count);
        count
    }

    fn forget_outdated_producers(&self, now: Timestamp) {
        for cell in self.partitions.cells() {
            let expiration_ms = cell.log().config().producer_expiration_ms;
            if cell.log().producers().has_outdated(now, expiration_ms) {
                cell.log_mut().forget_outdated_producers(now);
            }
        }
    }

    /// Forgets at least `count` idle producers, or all if there are fewer.
    fn forget_idle_producers(&self, count: usize, limit: ProducerLimit, now: Timestamp) {
        let mut cells = self.partitions.cells();
        cells.retain(|cell| !cell.log().producers().is_empty());
        let last_writers = last_writers_kept(limit, cells.len());
        let idle_counts: Vec<usize> =
            cells.iter().map(|cell| cell.log().producers().count_idle(last_writers, now)).collect();

        let idle_max = idle_kept(&idle_counts, count);
        for (cell, idle_count) in cells.iter().zip(idle_counts) {
            if idle_max < idle_count {
                cell.log_mut().forget_idle_producers(idle_count - idle_max, last_writers, now);
            }
        }
    }
}

/// The number of last writers that each log keeps. Together they get at most half of the limit,
/// because the dead last writers of many logs would otherwise fill it.
fn last_writers_kept(limit: ProducerLimit, log_count: usize) -> usize {
    (limit.0 / 2 / log_count.max(1)).clamp(1, LAST_WRITERS_KEPT)
}

/// The most idle producers that each log may keep, if at least `to_forget` have to go.
fn idle_kept(idle_counts: &[usize], to_forget: usize) -> usize {
    let forgotten_with =
        |kept: usize| idle_counts.iter().map(|count| count.saturating_sub(kept)).sum::<usize>();
    let mut lowest = 0;
    let mut highest = idle_counts.iter().copied().max().unwrap_or(0);
    while lowest < highest {
        let middle = (lowest + highest).div_ceil(2);
        if to_forget <= forgotten_with(middle) {
            lowest = middle;
        } else {
            highest = middle - 1;
        }
    }
    lowest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_with_the_most_idle_producers_give_up_theirs() {
        assert_eq!(idle_kept(&[1000, 5, 0], 100), 900);
        assert_eq!(idle_kept(&[1000, 950, 5], 100), 925);
        assert_eq!(idle_kept(&[3, 3, 3], 4), 1);
        assert_eq!(idle_kept(&[3, 2], 100), 0);
        assert_eq!(idle_kept(&[3, 2], 0), 3);
        assert_eq!(idle_kept(&[], 1), 0);
    }
}
