//! A reader's position in a topic, and its encoding as the id of a server-sent event.
//!
//! An id is the URL-safe base64 of these fields, with the numbers as varints:
//!
//! ```text
//! topic id           16 bytes
//! is last            1 in the id of the event that ends a stream, else 0
//! partition          the only one that is read, or -1
//! since, before      the times that select records, or -1
//! count              the number of partitions
//! offsets            each partition's next offset, minus that of the previous partition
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
    pub records_left: u64,
    /// The cursor of `partition`, or one cursor for each partition from 0 on.
    pub cursors: Vec<Cursor>,
}

/// The place of a server-sent event in its stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// More events may follow.
    Intermediate,
    /// The event ends a stream that has sent everything.
    Last,
}

/// The value that stands for `None` in an event id.
const ABSENT: i64 = -1;

impl Progress {
    pub fn is_done(&self) -> bool {
        self.records_left == 0 || self.cursors.iter().all(Cursor::is_done)
    }

    /// The index of a partition's cursor.
    pub fn cursor_index(&self, partition: i32) -> Option<usize> {
        self.cursors.binary_search_by_key(&partition, |cursor| cursor.partition).ok()
    }

    /// Encodes the progress as an event id.
    pub fn event_id(&self, kind: EventKind) -> String {
        let mut bytes = self.topic_id.to_vec();
        varint::put_i64(&mut bytes, i64::from(kind == EventKind::Last));
        varint::put_i64(&mut bytes, self.partition.map_or(ABSENT, i64::from));
        varint::put_i64(&mut bytes, self.since.unwrap_or(ABSENT));
        varint::put_i64(&mut bytes, self.before.unwrap_or(ABSENT));

        let count = i64::try_from(self.cursors.len()).expect("partitions have 31 bits");
        varint::put_i64(&mut bytes, count);
        let mut previous = 0;
        for cursor in &self.cursors {
            varint::put_i64(&mut bytes, cursor.next - previous);
            previous = cursor.next;
        }
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Decodes an event id, or returns `None` if it is malformed. An id stores no end offsets and
    /// no limit.
    pub fn from_event_id(id: &[u8]) -> Option<(Progress, EventKind)> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(id).ok()?;
        let (&topic_id, mut rest) = bytes.split_first_chunk::<16>()?;
        let mut take_number = || varint::take_i64(&mut rest).ok();
        let unless_negative = |number: i64| (0 <= number).then_some(number);

        let kind = match take_number()? {
            0 => EventKind::Intermediate,
            1 => EventKind::Last,
            _ => return None,
        };
        let partition = match unless_negative(take_number()?) {
            Some(number) => Some(i32::try_from(number).ok()?),
            None => None,
        };
        let since = unless_negative(take_number()?);
        let before = unless_negative(take_number()?);
        let count = i32::try_from(take_number()?).ok()?;
        if partition.is_some() && count != 1 {
            return None;
        }

        let mut cursors = Vec::new();
        let mut next = 0_i64;
        for index in 0..count {
            next = next.checked_add(take_number()?)?;
            if next < 0 {
                return None;
            }
            cursors.push(Cursor { partition: partition.unwrap_or(index), next, end: i64::MAX });
        }
        if !rest.is_empty() || cursors.is_empty() {
            return None;
        }

        let progress =
            Progress { topic_id, partition, since, before, records_left: u64::MAX, cursors };
        Some((progress, kind))
    }
}
