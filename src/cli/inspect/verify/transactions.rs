//! Checks the `.txnindex` files, which list the aborted transactions, against the transactions in
//! the log itself.
//!
//! The server's `Tracker` answers a different question: whether to rewrite the file. The tracker
//! accepts entries within gaps, which are findings here. It also requires entries in a log with
//! gaps, where this check does not.

use std::collections::BTreeMap;

use super::finding::{FileDamage, Finding};
use super::index;
use super::partition::Segment;
use crate::format::aborted::{self, AbortedTransaction, ENTRY_BYTES};
use crate::units::u64_of;

/// The first offset of each open transaction, by the id of its producer.
pub type OpenTransactions = BTreeMap<i64, i64>;

/// The effect of a batch on its producer's transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// The batch that begins at `offset` has records of the transaction.
    Data { producer: i64, offset: i64 },
    /// The marker at `offset` ends the transaction.
    Marker { producer: i64, offset: i64, is_abort: bool },
}

/// The values that the index entry for an abort marker must have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ExpectedEntry {
    producer: i64,
    /// This is `None` if the log has no record of the transaction. Then the transaction was empty,
    /// or its records are older than the log, or the cleaner has removed them.
    first_offset: Option<i64>,
    /// The first offset of the oldest other open transaction. Without one, it is the offset after
    /// the marker.
    last_stable_offset: i64,
}

/// The extent to which the log shows the history of its transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum History {
    Complete,
    /// Records are missing, in a gap or before the log's start. So the offsets at which
    /// transactions began are uncertain.
    Partial,
}

/// Compares each segment's index with the segment's abort markers. `open` has the transactions that
/// were open where the log begins.
pub fn check(segments: &[Segment], mut open: OpenTransactions) -> Vec<Finding> {
    let log_start = segments.first().map_or(0, |segment| segment.base);
    let knows_start = log_start == 0 || !open.is_empty();
    let mut history = if knows_start { History::Complete } else { History::Partial };

    let mut findings = Vec::new();
    for segment in segments {
        let Some(scan) = &segment.scan else { return findings };
        if !scan.gaps.is_empty() {
            history = History::Partial;
        }
        let aborts = replay_events(&scan.transaction_events, &mut open);
        findings.extend(check_index(segment, aborts, history));
    }
    findings
}

/// Applies a segment's events to `open`. Returns the entries that the segment's index must have, by
/// the offset of their abort marker.
fn replay_events(events: &[Event], open: &mut OpenTransactions) -> BTreeMap<i64, ExpectedEntry> {
    let mut aborts = BTreeMap::new();
    for event in events {
        match *event {
            Event::Data { producer, offset } => {
                open.entry(producer).or_insert(offset);
            }
            Event::Marker { producer, offset, is_abort } => {
                let first_offset = open.remove(&producer);
                let last_stable_offset = open.values().min().copied().unwrap_or(offset + 1);
                if is_abort {
                    let entry = ExpectedEntry { producer, first_offset, last_stable_offset };
                    aborts.insert(offset, entry);
                }
            }
        }
    }
    aborts
}

fn check_index(
    segment: &Segment,
    mut aborts: BTreeMap<i64, ExpectedEntry>,
    history: History,
) -> Vec<Finding> {
    let path = &segment.paths.transaction_index;
    let bytes = match index::read_file(path) {
        Ok(bytes) => bytes.unwrap_or_default(),
        Err(finding) => return vec![finding],
    };

    let mut damage = FileDamage::new(path);
    let mut previous_last_offset = -1;
    for (number, entry) in aborted::entries(&bytes).enumerate() {
        let at = u64_of(number * ENTRY_BYTES);
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) => {
                damage.add(at, error);
                break;
            }
        };
        let last_offset = entry.last_offset;
        if entry.version != aborted::VERSION {
            damage.add(at, format!("version {} of the entry is not 0", entry.version));
        }
        if last_offset <= previous_last_offset {
            damage.add(at, format!("last offset {last_offset} is not above the entry before"));
        }
        previous_last_offset = last_offset;

        let Some(expected) = aborts.remove(&last_offset) else {
            damage.add(at, format!("no transaction is aborted at offset {last_offset}"));
            continue;
        };
        if let Some(what) = difference(&entry, expected, history) {
            damage.add(at, what);
        }
    }

    // The aborts that are left have no entry.
    if history == History::Complete {
        for (offset, expected) in aborts {
            let Some(first_offset) = expected.first_offset else { continue };
            let what = format!(
                "no entry for the transaction of producer {} from {first_offset} that is aborted \
                 at {offset}: readers of committed records would see it",
                expected.producer
            );
            damage.add(None, what);
        }
    }
    damage.into_findings()
}

/// Describes the first way in which an entry differs from the expected one.
fn difference(
    entry: &AbortedTransaction,
    expected: ExpectedEntry,
    history: History,
) -> Option<String> {
    if entry.producer_id.0 != expected.producer {
        return Some(format!(
            "the entry says producer {}, the marker at {} is of producer {}",
            entry.producer_id, entry.last_offset, expected.producer
        ));
    }
    if entry.first_offset < 0 || entry.last_offset < entry.first_offset {
        return Some(format!("a transaction from {} to {}", entry.first_offset, entry.last_offset));
    }
    if history == History::Partial {
        return None;
    }

    if let Some(first_offset) = expected.first_offset
        && first_offset != entry.first_offset
    {
        return Some(format!(
            "the entry says that the transaction began with {}, it did with {first_offset}",
            entry.first_offset
        ));
    }
    if entry.last_stable_offset != expected.last_stable_offset {
        return Some(format!(
            "the entry says that records were stable up to {}, they were up to {}",
            entry.last_stable_offset, expected.last_stable_offset
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::ProducerId;

    #[test]
    fn every_number_of_an_entry_is_held_against_the_log() {
        let entry = AbortedTransaction {
            version: 0,
            producer_id: ProducerId(1),
            first_offset: 3,
            last_offset: 9,
            last_stable_offset: 2,
        };
        let expected = ExpectedEntry { producer: 1, first_offset: Some(3), last_stable_offset: 2 };
        assert_eq!(difference(&entry, expected, History::Complete), None);
        for wrong in [
            AbortedTransaction { producer_id: ProducerId(2), ..entry },
            AbortedTransaction { first_offset: 4, ..entry },
            AbortedTransaction { first_offset: -3, ..entry },
            AbortedTransaction { last_stable_offset: 3, ..entry },
        ] {
            assert!(difference(&wrong, expected, History::Complete).is_some(), "{wrong:?}");
        }
        let unknown = ExpectedEntry { first_offset: None, ..expected };
        assert_eq!(difference(&entry, unknown, History::Partial), None);
    }
}
