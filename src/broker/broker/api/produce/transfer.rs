//! The messages in which Produce requests and their results travel between shards.
//!
//! A *part* is a request's batches for one other shard. A *transfer* is one message with the parts
//! and results that a shard has for another in one turn. Any other call between the two shards ends
//! the transfer, so parts and calls arrive in the order in which they were made.
//!
//! An emptied transfer returns to its sender inside a later one, and the sender fills it again.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use super::append::{CheckedBatch, PartitionAppend};
use super::pending::WaitLimit;
use crate::broker::state::BrokerShard;
use crate::wire::produce::PartitionResponse;

/// The most empty transfers that a shard keeps for each other shard and direction.
const SPARES_MAX: usize = 16;
/// A transfer whose buffers have grown beyond this size is not reused.
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The parts and results from one shard for another.
#[derive(Default)]
pub struct Transfer {
    /// The shard that sends the transfer.
    pub sender: usize,
    pub parts: Vec<PartHeader>,
    /// The batches of all `parts`, in their order.
    pub batches: Vec<PartitionAppend<SentBatch>>,
    /// The bytes of the batches that were copied.
    pub bytes: Vec<u8>,
    pub results: Vec<PartResult>,
    /// The responses of all `results`, in their order.
    pub responses: Vec<PartitionResponse>,
    /// The parts that had timed out, and take no more memory now.
    pub released: Vec<PartId>,
    /// The recipient's own transfers, which the sender has emptied.
    returned: Spares,
}

/// Identifies a part on the shard of its request.
#[derive(Clone, Copy)]
pub struct PartId {
    /// The part's key in the table of sent parts.
    pub key: usize,
    /// A key is reused, possibly before a late result arrives. This number never is.
    pub serial: u64,
}

/// A part without its batches.
#[derive(Clone, Copy)]
pub struct PartHeader {
    pub id: PartId,
    pub batch_count: usize,
    pub wait_limit: Option<WaitLimit>,
}

/// A batch in a transfer.
pub enum SentBatch {
    /// The batch is still a slice of its request's frame.
    InFrame(CheckedBatch),
    /// The batch is this range of [`Transfer::bytes`].
    Copied(Range<usize>),
}

/// The result of a part, without its responses.
pub struct PartResult {
    pub id: PartId,
    pub response_count: usize,
    /// Whether batches have timed out. They take memory until the part is released.
    pub keeps_memory: bool,
}

/// Sends one shard's transfers, and keeps the empty ones.
pub struct Transfers {
    broker: Rc<BrokerShard>,
    /// The empty transfers, by the number of the other shard.
    peers: RefCell<Vec<PeerSpares>>,
}

/// Empty transfers. They keep the boxes in which the channel carries them.
type Spares = Vec<Box<Transfer>>;

#[derive(Default)]
struct PeerSpares {
    /// The transfers that the other shard has returned.
    own: Spares,
    /// The transfers that have yet to be returned to the other shard.
    to_return: Spares,
}

impl Transfers {
    pub fn new(broker: Rc<BrokerShard>) -> Transfers {
        let peers = (0..broker.shared.shards).map(|_| PeerSpares::default()).collect();
        Transfers { broker, peers: RefCell::new(peers) }
    }

    /// Lets `add` put one part or result into the transfer that leaves next for a shard.
    pub fn send(&self, shard: usize, add: impl FnOnce(&mut Transfer)) {
        self.broker.peers.gather(shard, || self.begin(shard), add);
    }

    /// Keeps the buffers of a transfer that this shard has received and handled.
    pub fn recycle(&self, mut transfer: Box<Transfer>) {
        let peer = &mut self.peers.borrow_mut()[transfer.sender];
        peer.own.append(&mut transfer.returned);
        peer.own.truncate(SPARES_MAX);
        if peer.to_return.len() < SPARES_MAX && transfer.capacity_bytes() <= SPARE_BYTES_MAX {
            transfer.clear();
            peer.to_return.push(transfer);
        }
    }

    /// Frees the empty transfers, which no memory budget counts.
    pub fn free_spares(&self) {
        self.peers.borrow_mut().fill_with(PeerSpares::default);
    }

    fn begin(&self, shard: usize) -> Box<Transfer> {
        let peer = &mut self.peers.borrow_mut()[shard];
        let mut transfer = peer.own.pop().unwrap_or_default();
        transfer.sender = self.broker.shard;
        transfer.returned.append(&mut peer.to_return);
        transfer
    }
}

impl Transfer {
    fn clear(&mut self) {
        self.parts.clear();
        self.batches.clear();
        self.bytes.clear();
        self.results.clear();
        self.responses.clear();
        self.released.clear();
    }

    /// The size of the buffers that hold most of a transfer's memory.
    fn capacity_bytes(&self) -> usize {
        let batch_bytes = self.batches.capacity() * size_of::<PartitionAppend<SentBatch>>();
        let response_bytes = self.responses.capacity() * size_of::<PartitionResponse>();
        batch_bytes + response_bytes + self.bytes.capacity()
    }
}
