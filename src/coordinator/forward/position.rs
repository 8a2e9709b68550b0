//! A partition's position, and its form as a committed offset.
//!
//! The offset's metadata is a line of words. The destination and all after it are missing until
//! the partition is mapped. Each later word is a letter with numbers, and -1 stands for unknown.
//!
//! ```text
//! 2 TOPIC-ID[,CIRCLE]  CLUSTER-ID/HUB-TOPIC HUB-PARTITION HUB-TOPIC-ID  h..  p..   r.. r..
//! version              destination                                      hub  plan  receipts
//!
//! h SEEN-OFFSET,SEEN-EPOCH,PASSED
//! p PRODUCER-ID,EPOCH,SEQUENCE,RECORDS,END,END-EPOCH,CHECKSUM,HUB-OFFSET
//! r PRODUCER-ID,EPOCH,SEQUENCE,RECORDS,LOCAL-END,HUB-END,SENT,PASSED,CONTENT-CRC,TIME-CRC
//!
//! 1 TOPIC-ID  CLUSTER-ID/HUB-TOPIC HUB-PARTITION  PRODUCER-ID EPOCH SEQUENCE END CHECKSUM
//! version     destination                         plan
//! ```
//!
//! An offset that an operator has set has `reset OFFSET EPOCH` and the line that it has replaced.

use super::numbers::{Fingerprint, HubBatch, Place, Producer};
use super::receipts::{Receipt, Receipts};
use crate::format::id;
use crate::units::{ProducerEpoch, ProducerId, Sequence, TopicId};

const RESET: &str = "reset ";

/// A committed offset of the forwarder's group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The offset and its leader epoch.
    pub place: Place,
    /// The offset's metadata. The broker replaces it in the commits of all other clients.
    pub metadata: String,
}

/// The partition of the hub that gets the records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Destination {
    /// The hub's cluster id and topic. It has no white space.
    pub name: String,
    /// The id of the hub's topic, or zero if it is unknown.
    pub topic_id: TopicId,
    pub partition: i32,
}

/// The batch that begins at the position. The hub may have it already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub producer: Producer,
    pub end: Place,
    /// The hub has at least so many records of the batch, or none.
    pub records: i32,
    /// Tells whether the log still has the same records in the plan's range. It is `None` once the
    /// position has moved into that range, so that the hub may have a longer batch.
    pub checksum: Option<u32>,
    /// The batch is not before this offset of the hub.
    pub hub_offset: Option<i64>,
}

/// All that outlasts a restart.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Position {
    /// The local topic. A position says nothing about another topic of the same name.
    pub topic_id: TopicId,
    /// The next offset to be forwarded.
    pub place: Place,
    /// The topic through which records here have come from the hub, if the hub has said so.
    pub circle: Option<TopicId>,
    /// The fields after this one are empty without a destination.
    pub destination: Option<Destination>,
    pub receipts: Receipts,
    pub plan: Option<Plan>,
}

/// The metadata for an offset that an operator sets in the place of `previous`. It keeps the
/// mapping, the receipts and the plan, even if no forwarder runs to notice the change.
pub fn metadata_of_reset(previous: Option<&Commit>) -> String {
    let Some(Commit { place, metadata }) = previous else { return String::new() };
    if metadata.starts_with(RESET) {
        return metadata.clone();
    }
    format!("{RESET}{} {} {metadata}", place.offset, place.leader_epoch)
}

/// The hub's topic and partition that a committed position names, if it has been mapped.
pub fn hub_partition(commit: &Commit) -> Option<(String, i32)> {
    let position = Position::decode(commit).or_else(|| Position::before_reset(commit))?;
    let Destination { name, partition, .. } = position.destination?;
    Some((name.rsplit_once('/')?.1.to_owned(), partition))
}

impl Position {
    pub fn new(topic_id: TopicId, place: Place) -> Position {
        let receipts = Receipts::default();
        Position { topic_id, place, circle: None, destination: None, receipts, plan: None }
    }

    /// Returns `None` for a commit that no forwarder has written.
    pub fn decode(commit: &Commit) -> Option<Position> {
        let words: Vec<&str> = commit.metadata.split(' ').collect();
        let [version @ ("1" | "2"), ids, rest @ ..] = words.as_slice() else { return None };
        let mut ids = ids.split(',').map(|word| id::decode(word).ok().map(TopicId));
        let mut position = Position::new(ids.next()??, commit.place);
        position.circle = ids.next().flatten();
        let [name, partition, rest @ ..] = rest else { return Some(position) };
        let mut topic_id = TopicId::ZERO;
        if *version == "1" {
            position.plan = Plan::decode_version_1(rest);
        } else {
            topic_id = TopicId(id::decode(rest.first()?).ok()?);
            rest[1..].iter().try_for_each(|word| position.decode_word(word))?;
        }
        let partition = partition.parse().ok()?;
        position.destination = Some(Destination { name: (*name).to_owned(), topic_id, partition });
        Some(position)
    }

    /// The position that an operator's commit has replaced.
    pub fn before_reset(commit: &Commit) -> Option<Position> {
        let mut parts = commit.metadata.strip_prefix(RESET)?.splitn(3, ' ');
        let offset = parts.next()?.parse().ok()?;
        let place = Place { offset, leader_epoch: parts.next()?.parse().ok()? };
        Position::decode(&Commit { place, metadata: parts.next()?.to_owned() })
    }

    pub fn encode(&self) -> Commit {
        let ids = std::iter::once(self.topic_id).chain(self.circle);
        let ids: Vec<String> = ids.map(|topic_id| id::encode(topic_id.0)).collect();
        let mut words = vec!["2".to_owned(), ids.join(",")];
        if let Some(Destination { name, topic_id, partition }) = &self.destination {
            words.extend([name.clone(), partition.to_string(), id::encode(topic_id.0)]);
            let Receipts { seen, passed, .. } = self.receipts;
            words.push(word('h', &[seen.offset, seen.leader_epoch.into(), passed]));
            words.extend(self.plan.map(Plan::encode));
            words.extend(self.receipts.stored().into_iter().map(encode_receipt));
        }
        Commit { place: self.place, metadata: words.join(" ") }
    }

    fn decode_word(&mut self, word: &str) -> Option<()> {
        let (letter, numbers) = word.split_at_checked(1)?;
        let numbers: Result<Vec<i64>, _> = numbers.split(',').map(str::parse).collect();
        match (letter, numbers.ok()?.as_slice()) {
            ("h", &[offset, epoch, passed]) => {
                self.receipts.seen = Place { offset, leader_epoch: epoch.try_into().ok()? };
                self.receipts.passed = passed;
            }
            ("p", numbers) => self.plan = Some(Plan::decode(numbers)?),
            ("r", numbers) => self.receipts.list.push(decode_receipt(numbers)?),
            _ => return None,
        }
        Some(())
    }
}

impl Plan {
    fn encode(self) -> String {
        let Plan { producer, end, records, checksum, hub_offset } = self;
        let checksum = checksum.map_or(-1, i64::from);
        let own = [end.offset, end.leader_epoch.into(), checksum, hub_offset.unwrap_or(-1)];
        word('p', &[&batch_numbers(producer, records)[..], &own].concat())
    }

    fn decode(numbers: &[i64]) -> Option<Plan> {
        let &[id, epoch, sequence, records, offset, end_epoch, checksum, hub_offset] = numbers
        else {
            return None;
        };
        Some(Plan {
            producer: producer_of(id, epoch, sequence)?,
            end: Place { offset, leader_epoch: end_epoch.try_into().ok()? },
            records: records.try_into().ok()?,
            checksum: checksum.try_into().ok(),
            hub_offset: (0 <= hub_offset).then_some(hub_offset),
        })
    }

    fn decode_version_1(words: &[&str]) -> Option<Plan> {
        let numbers: Result<Vec<i64>, _> = words.iter().map(|word| word.parse()).collect();
        let &[id, epoch, sequence, end, checksum] = numbers.ok()?.as_slice() else { return None };
        Plan::decode(&[id, epoch, sequence, 1, end, -1, checksum, -1])
    }
}

fn encode_receipt(Receipt { local, sent, passed, batch }: Receipt) -> String {
    let content = batch.last.map_or(-1, |last| last.content.into());
    let time = batch.last.map_or(-1, |last| last.time.into());
    let own = [local, batch.end, sent, passed, content, time];
    word('r', &[&batch_numbers(batch.producer, batch.records)[..], &own].concat())
}

fn decode_receipt(numbers: &[i64]) -> Option<Receipt> {
    let &[id, epoch, sequence, records, local, end, sent, passed, content, time] = numbers else {
        return None;
    };
    let checksums = u32::try_from(content).ok().zip(u32::try_from(time).ok());
    let batch = HubBatch {
        end,
        records: records.try_into().ok()?,
        producer: producer_of(id, epoch, sequence)?,
        last: checksums.map(|(content, time)| Fingerprint { content, time }),
    };
    Some(Receipt { local, sent, passed, batch })
}

fn batch_numbers(Producer { id, epoch, sequence }: Producer, records: i32) -> [i64; 4] {
    [id.0, epoch.0.into(), sequence.0.into(), records.into()]
}

fn producer_of(id: i64, epoch: i64, sequence: i64) -> Option<Producer> {
    let epoch = ProducerEpoch(epoch.try_into().ok()?);
    Some(Producer { id: ProducerId(id), epoch, sequence: Sequence(sequence.try_into().ok()?) })
}

fn word(letter: char, numbers: &[i64]) -> String {
    let numbers: Vec<String> = numbers.iter().map(i64::to_string).collect();
    format!("{letter}{}", numbers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later release must read these lines.
    const SAMPLE_1: &str = include_str!("../../../tests/data/samples/forward-positions-1.txt");
    const SAMPLE_2: &str = include_str!("../../../tests/data/samples/forward-positions-2.txt");

    const PLACE: Place = Place { offset: 40, leader_epoch: 3 };
    const PRODUCER: Producer =
        Producer { id: ProducerId(1005), epoch: ProducerEpoch(0), sequence: Sequence(12) };

    fn commit(metadata: &str) -> Commit {
        Commit { place: PLACE, metadata: metadata.to_owned() }
    }

    /// A position without a destination, one with it, and one that also has the plan.
    fn positions(hub_topic: TopicId, plan: Plan) -> [Position; 3] {
        let bare = Position::new(TopicId([7; 16]), PLACE);
        let name = "MkU3OEVBNTcwNTJENDM2Qg/events".to_owned();
        let destination = Some(Destination { name, topic_id: hub_topic, partition: 2 });
        let mapped = Position { destination, ..bare.clone() };
        let planned = Position { plan: Some(plan), ..mapped.clone() };
        [bare, mapped, planned]
    }

    #[test]
    fn the_sample_of_version_1_is_read() {
        let checksum = Some(4_000_000_000);
        let plan =
            Plan { producer: PRODUCER, end: Place::at(58), records: 1, checksum, hub_offset: None };
        let read = Vec::from_iter(SAMPLE_1.lines().map(|line| Position::decode(&commit(line))));
        assert_eq!(read, positions(TopicId::ZERO, plan).map(Some));
    }

    #[test]
    fn the_sample_of_version_2_is_read_and_written() {
        let end = Place { offset: 58, leader_epoch: 3 };
        let checksum = Some(4_000_000_000);
        let plan = Plan { producer: PRODUCER, end, records: 18, checksum, hub_offset: Some(700) };
        let [bare, mut mapped, mut planned] = positions(TopicId([9; 16]), plan);
        mapped.circle = Some(TopicId([8; 16]));
        planned.receipts.seen = Place { offset: 650, leader_epoch: 6 };
        planned.receipts.passed = 1;
        let producer = Producer { sequence: Sequence(0), ..PRODUCER };
        let last = Some(Fingerprint { content: 3_000_000_000, time: 77 });
        planned.receipts.add(27..40, HubBatch { end: 700, records: 12, producer, last });

        let lines: Vec<&str> = SAMPLE_2.lines().collect();
        let positions = [bare, mapped, planned.clone()];
        assert_eq!(lines[..3], positions.each_ref().map(|position| position.encode().metadata));
        for (line, position) in lines.iter().zip(positions) {
            assert_eq!(Position::decode(&commit(line)), Some(position));
        }

        let reset = Commit { place: Place::at(45), metadata: lines[3].to_owned() };
        assert_eq!(metadata_of_reset(Some(&planned.encode())), reset.metadata);
        assert_eq!(metadata_of_reset(Some(&reset)), reset.metadata);
        assert_eq!(Position::decode(&reset), None);
        assert_eq!(Position::before_reset(&reset), Some(planned));
        assert_eq!(hub_partition(&reset), Some(("events".to_owned(), 2)));
    }

    #[test]
    fn other_metadata_is_no_position() {
        let mapped = "2 BwcHBwcHBwcHBwcHBwcHBw hub/events 2";
        let unknown_word = format!("{mapped} CQkJCQkJCQkJCQkJCQkJCQ x1");
        for metadata in ["", "1", "1 hello", "3 BwcHBwcHBwcHBwcHBwcHBw", mapped, &unknown_word] {
            assert_eq!(Position::decode(&commit(metadata)), None, "{metadata}");
        }
    }
}
