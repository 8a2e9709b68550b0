//! A partition's position, and its form as a committed offset.
//!
//! The offset's metadata is a line of words. The later ones are missing while they are unknown.
//!
//! ```text
//! 1 TOPIC-ID   CLUSTER-ID/HUB-TOPIC HUB-PARTITION   PRODUCER-ID EPOCH SEQUENCE END CHECKSUM
//! version      destination                          plan
//! ```

use crate::format::id;
use crate::units::{ProducerEpoch, ProducerId, Sequence, TopicId};

const VERSION: &str = "1";

/// The next offset to be forwarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The offset.
    pub offset: i64,
    /// The leader epoch of the record before the offset, or -1 if it is unknown.
    pub leader_epoch: i32,
}

/// The numbers by which the hub recognizes a batch that it already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The id that the hub has given out.
    pub id: ProducerId,
    /// The epoch that came with the id.
    pub epoch: ProducerEpoch,
    /// The sequence number of the batch's first record.
    pub sequence: Sequence,
}

/// The partition of the hub that gets the records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Destination {
    /// The hub's cluster id and topic. It has no white space.
    pub name: String,
    pub partition: i32,
}

/// The batch that begins at the position. The hub may have it already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub producer: Producer,
    pub end: i64,
    /// Tells whether the log still has the same records in the plan's range.
    pub checksum: u32,
}

/// All that outlasts a restart.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Position {
    /// The local topic. A position says nothing about another topic of the same name.
    pub topic_id: TopicId,
    pub place: Place,
    pub destination: Option<Destination>,
    /// There is no plan without a destination.
    pub plan: Option<Plan>,
}

/// The metadata for an offset that an operator sets in the place of `previous`.
pub fn metadata_of_reset(_previous: Option<&super::Commit>) -> String {
    String::new()
}

/// The hub's topic and partition that a committed position names, if it has been mapped.
pub fn hub_partition(commit: &super::Commit) -> Option<(String, i32)> {
    let Destination { name, partition } =
        Position::decode(commit.place, &commit.metadata)?.destination?;
    Some((name.rsplit_once('/')?.1.to_owned(), partition))
}

impl Place {
    /// An offset whose leader epoch is unknown.
    pub fn at(offset: i64) -> Place {
        Place { offset, leader_epoch: -1 }
    }
}

impl Producer {
    /// The numbers of a batch without idempotence.
    pub const NONE: Producer =
        Producer { id: ProducerId::NONE, epoch: ProducerEpoch(-1), sequence: Sequence(-1) };
}

impl Position {
    /// Returns `None` for metadata that no forwarder of this version has written.
    pub fn decode(place: Place, metadata: &str) -> Option<Position> {
        let words: Vec<&str> = metadata.split(' ').collect();
        let [VERSION, topic_id, rest @ ..] = words.as_slice() else { return None };
        let topic_id = TopicId(id::decode(topic_id).ok()?);
        let mut position = Position { topic_id, place, destination: None, plan: None };
        if let [name, partition, plan @ ..] = rest {
            let partition = partition.parse().ok()?;
            position.destination = Some(Destination { name: (*name).to_owned(), partition });
            position.plan = Plan::decode(plan);
        }
        Some(position)
    }

    pub fn metadata(&self) -> String {
        let mut text = format!("{VERSION} {}", id::encode(self.topic_id.0));
        if let Some(Destination { name, partition }) = &self.destination {
            text += &format!(" {name} {partition}");
        }
        if let Some(Plan { producer, end, checksum }) = self.plan {
            let Producer { id, epoch, sequence } = producer;
            text += &format!(" {} {} {} {end} {checksum}", id.0, epoch.0, sequence.0);
        }
        text
    }
}

impl Plan {
    fn decode(words: &[&str]) -> Option<Plan> {
        let [id, epoch, sequence, end, checksum] = words else { return None };
        let producer = Producer {
            id: ProducerId(id.parse().ok()?),
            epoch: ProducerEpoch(epoch.parse().ok()?),
            sequence: Sequence(sequence.parse().ok()?),
        };
        Some(Plan { producer, end: end.parse().ok()?, checksum: checksum.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later release must read these lines.
    const SAMPLE: &str = include_str!("../../../tests/data/samples/forward-positions-1.txt");

    #[test]
    fn the_sample_of_version_1_is_read_and_written() {
        let place = Place { offset: 40, leader_epoch: 3 };
        let bare = Position { topic_id: TopicId([7; 16]), place, destination: None, plan: None };
        let name = "MkU3OEVBNTcwNTJENDM2Qg/events".to_owned();
        let aimed =
            Position { destination: Some(Destination { name, partition: 2 }), ..bare.clone() };
        let producer =
            Producer { id: ProducerId(1005), epoch: ProducerEpoch(0), sequence: Sequence(12) };
        let plan = Some(Plan { producer, end: 58, checksum: 4_000_000_000 });
        let planned = Position { plan, ..aimed.clone() };

        let positions = [bare, aimed, planned];
        let lines: Vec<&str> = SAMPLE.lines().collect();
        assert_eq!(lines, positions.each_ref().map(Position::metadata));
        for (line, position) in lines.into_iter().zip(positions) {
            assert_eq!(Position::decode(place, line), Some(position));
        }
    }

    #[test]
    fn other_metadata_is_no_position() {
        for metadata in ["", "1", "1 hello", "2 BwcHBwcHBwcHBwcHBwcHBw"] {
            assert_eq!(Position::decode(Place::at(0), metadata), None, "{metadata}");
        }
    }
}
