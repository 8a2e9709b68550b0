//! Records of transactions that were aborted, which a reader of committed records leaves out.
//!
//! Such records are in the log like any others. A `read_committed` fetch returns, with its batches,
//! the producer id and first offset of each aborted transaction. The transaction ends with that
//! producer's next control batch.

use std::collections::BTreeSet;

use crate::client::{AbortedTransaction, last_offset};
use crate::format::batch::BatchHeader;
use crate::sorting::DynSort;

/// Decides which batches of one response are hidden. It must see the batches in offset order.
#[derive(Clone, Debug)]
pub struct Aborted {
    /// The aborted transactions that have not begun yet, by descending first offset.
    upcoming: Vec<AbortedTransaction>,
    /// The producers that are in the middle of an aborted transaction.
    open: BTreeSet<i64>,
}

impl Aborted {
    #[doc(hidden)]
    pub fn new(transactions: &[AbortedTransaction]) -> Aborted {
        let mut upcoming = transactions.to_vec();
        upcoming.dyn_sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Aborted { upcoming, open: BTreeSet::new() }
    }

    /// Whether the batch must be hidden from the reader. Control batches are always hidden.
    #[doc(hidden)]
    pub fn is_hidden(&mut self, header: &BatchHeader) -> bool {
        let last = last_offset(header);
        while let Some(begun) = self.upcoming.pop_if(|transaction| transaction.first_offset <= last)
        {
            self.open.insert(begun.producer_id);
        }
        let producer = header.producer_id.0;
        if header.is_control() {
            self.open.remove(&producer);
            return true;
        }
        header.is_transactional() && self.open.contains(&producer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

    const TRANSACTIONAL: i16 = 1 << 4;
    const CONTROL: i16 = 1 << 5;

    /// A batch of one record of this producer.
    fn header(base: u64, producer: i64, attributes: i16) -> BatchHeader {
        let builder = BatchBuilder::new(Codec::None);
        let mut builder =
            builder.with_producer(ProducerId(producer), ProducerEpoch(0), Sequence(0));
        builder.push(&NewRecord::value(Timestamp(1), b"value"));
        let mut batch = builder.build();
        batch.assign(Offset(base), LeaderEpoch(0));
        BatchHeader { attributes, ..*batch.header() }
    }

    #[test]
    fn a_transaction_that_was_aborted_is_left_out_until_its_end() {
        let transactions = [(7, 14), (7, 10), (8, 12)];
        let transactions = transactions
            .map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset });
        let mut aborted = Aborted::new(&transactions);
        for (base, producer, attributes, hidden) in [
            // Before it begins, another transaction of the same producer.
            (9, 7, TRANSACTIONAL, false),
            (10, 7, TRANSACTIONAL, true),
            // Somebody else's, and one of the producer's own without a transaction.
            (11, 9, TRANSACTIONAL, false),
            (12, 8, TRANSACTIONAL, true),
            // The first one's end, and what is committed behind it.
            (13, 7, TRANSACTIONAL | CONTROL, true),
            (13, 7, TRANSACTIONAL, false),
            (13, 8, 0, false),
            (13, 8, TRANSACTIONAL, true),
            (14, 7, TRANSACTIONAL, true),
            (15, 8, TRANSACTIONAL | CONTROL, true),
            (16, 8, TRANSACTIONAL, false),
            (17, 7, TRANSACTIONAL, true),
        ] {
            let found = aborted.is_hidden(&header(base, producer, attributes));
            assert_eq!(found, hidden, "{base} of {producer}");
        }
    }
}
