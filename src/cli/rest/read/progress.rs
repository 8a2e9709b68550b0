//! A reader's position in a topic, and its encoding as the id of a server-sent event.
//!
//! An id is the URL-safe base64 of these fields, with the numbers as varints:
//!
//! ```text
//! topic id           16 bytes
//! is last            1 in the id of the event that ends a stream, else 0
//! partition          the only one that is read, or -1
//! since, before      the times that select records, or -1
//! count              of the partitions
//! offsets            the next of each partition, minus that of the one before it
//! ```

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use crate::format::varint;

/// The most partitions in a stream of events. An id has an offset for each, and must fit in a
/// header.
pub const EVENT_PARTITIONS_MAX: usize = 2_048;

/// A reader's position in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor {
    pub partition: i32,
    /// Every record before this offset was sent or is not wanted.
    pub next: i64,
    /// The offset at which reading stops; `i64::MAX` if the stream has no end.
    pub end: i64,
}

impl Cursor {
    pub fn is_done(&self) -> bool {
        self.end <= self.next
    }
}

/// A reader's positions in a topic, with its filters and its remaining limit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// The id that distinguishes the topic from a later one of the same name.
    pub topic_id: [u8; 16],
    /// The partition to read, or `None` for all.
    pub partition: Option<i32>,
    /// Records before this time are left out.
    pub since: Option<i64>,
    /// Records of this time or later are left out.
    pub before: Option<i64>,
    /// The number of records that may still be sent.
    pub left: u64,
    /// The cursor of `partition`, or one cursor for each partition from 0 on.
    pub cursors: Vec<Cursor>,
}

impl Progress {
    pub fn is_done(&self) -> bool {
        self.left == 0 || self.cursors.iter().all(Cursor::is_done)
    }

    /// The index of a partition's cursor.
    pub fn place(&self, partition: i32) -> Option<usize> {
        self.cursors.binary_search_by_key(&partition, |it| it.partition).ok()
    }

    /// Encodes the progress as an event id. `is_last` marks the event that ends a stream.
    pub fn id(&self, is_last: bool) -> String {
        let mut bytes = self.topic_id.to_vec();
        let count = i64::try_from(self.cursors.len()).expect("partitions have 31 bits");
        let optional = [self.partition.map(i64::from), self.since, self.before];
        varint::put_i64(&mut bytes, i64::from(is_last));
        optional.into_iter().for_each(|it| varint::put_i64(&mut bytes, it.unwrap_or(-1)));
        varint::put_i64(&mut bytes, count);
        let mut previous = 0;
        for cursor in &self.cursors {
            varint::put_i64(&mut bytes, cursor.next - previous);
            previous = cursor.next;
        }
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes an event id into the progress and its `is_last` flag. An id stores no end offsets
    /// and no limit.
    pub fn of_id(id: &[u8]) -> Option<(Progress, bool)> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(id).ok()?;
        let (topic_id, mut rest) = bytes.split_first_chunk::<16>()?;
        let mut number = || varint::take_i64(&mut rest).ok();
        let is_last = number().filter(|it| (0..=1).contains(it))? == 1;
        let optional = |number: i64| (0 <= number).then_some(number);
        let partition = optional(number()?).map(i32::try_from).transpose().ok()?;
        let since = optional(number()?);
        let before = optional(number()?);
        let count = i32::try_from(number()?).ok().filter(|it| partition.is_none() || *it == 1)?;
        let mut cursors = Vec::new();
        let mut next = 0_i64;
        for at in 0..count {
            next = next.checked_add(number()?).filter(|it| 0 <= *it)?;
            cursors.push(Cursor { partition: partition.unwrap_or(at), next, end: i64::MAX });
        }
        let topic_id = *topic_id;
        let left = u64::MAX;
        let is_whole = rest.is_empty() && !cursors.is_empty();
        is_whole
            .then_some((Progress { topic_id, partition, since, before, left, cursors }, is_last))
    }
}
