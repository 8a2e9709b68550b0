//! Gives each lagging partition of a Fetch its turn when the read buffers do not suffice for all.
//!
//! A response that holds its share of the buffers *passes over* the remaining partitions, except
//! those at whose end the reader keeps up. The connection remembers the first of them, and its next
//! request passes over the ones before that. So the order of a request does not matter, and a
//! client needs no session.

use std::sync::Arc;

use super::part::{Reading, RequestedPartition, ShardPart};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::internals::EngineInternals;
use crate::net::ResponsePart;
use crate::units::ByteCount;

/// Decides for each partition of one shard's part, in order, whether it may be read from its file.
pub struct Turns {
    /// The request index of the partition whose turn it is.
    first_index: usize,
    /// The bytes of the records so far that hold read buffers.
    buffered: ByteCount,
}

/// The place of a partition in the order of turns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Turn {
    /// The last response has given the partition its turn.
    Past,
    Now,
    /// The partition has to wait for the next response.
    Next,
}

/// The first partition of each shard that a connection's last response has passed over.
#[derive(Clone, Default)]
pub struct PassedOver(Vec<Location>);

impl PassedOver {
    pub fn contains(&self, location: Location) -> bool {
        self.0.contains(&location)
    }

    /// Takes note of a response. The readings of each part are in the request's order.
    pub fn note(&mut self, parts: &[Arc<ShardPart>], readings: &[(usize, Reading<ResponsePart>)]) {
        let first_of = |part: &Arc<ShardPart>| {
            let mut passed_over = readings.iter().filter(|(_, reading)| reading.is_passed_over);
            passed_over.find_map(|(index, _)| Some(part.find(*index)?.location))
        };
        self.0 = parts.iter().filter_map(first_of).collect();
    }
}

impl Turns {
    pub fn new(partitions: &[RequestedPartition]) -> Turns {
        let first = partitions.iter().find(|requested| requested.was_passed_over);
        Turns { first_index: first.map_or(0, |first| first.request_index), buffered: ByteCount(0) }
    }

    pub fn of(&self, broker: &BrokerShard, requested: &RequestedPartition) -> Turn {
        if requested.request_index < self.first_index {
            Turn::Past
        } else if self.buffered.0 == 0 || broker.engine.has_spare_buffers(self.buffered) {
            Turn::Now
        } else {
            Turn::Next
        }
    }

    pub fn charge(&mut self, reading: &Reading<ResponsePart>) {
        if let Some(slice) = reading.slice().filter(|slice| slice.has_buffers()) {
            self.buffered += slice.length;
        }
    }
}
