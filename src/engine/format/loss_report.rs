//! `lost.jsonl`: what a partition has lost, one JSON object a line. Kafka ignores the file.
//!
//! ```text
//! {"version":1,"time_ms":1798177200000,"kind":"damaged","from_offset":751,"to_offset":771,
//!  "segment":0,"position":404871,"bytes":3261,"segment_bytes":1047552,"leader_epoch":1,
//!  "crc":2596069104}
//! ```
//!
//! What is not known is left out. Lines are only ever added. `crc` is the CRC-32C of the line
//! before its comma; earlier releases wrote none.

use std::fmt;

use serde_json::{Value, json};

use crate::format::flipped_bit;
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, ProducerId, Timestamp};

/// Its name in a partition's directory; for a journal, in the data directory.
pub const FILE_NAME: &str = "lost.jsonl";
/// The report of the tiered records that the operator has given up. A replica has them only here,
/// because it would try to fetch those in [`FILE_NAME`] from its leader.
pub const REMOTE_FILE_NAME: &str = "lost-remote.jsonl";

const VERSION: u64 = 1;
const CRC_KEY: &str = ",\"crc\":";
/// So many lines of a report are searched for a flipped bit, if they are no longer than this.
const CORRECTIONS_MAX: usize = 8;
const CORRECTED_BYTES_MAX: usize = 2048;

/// What happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LossKind {
    /// Bytes of a segment are no batches. They are still there.
    Damaged,
    /// The device fails to read them, for now or for good.
    Unreadable,
    /// Recovery has moved them to a file of their own.
    Quarantined,
    /// No segment has these offsets.
    #[default]
    Missing,
    /// The log ends earlier than it did. Its offsets are given again.
    Truncated,
    /// The log ends earlier than it did, but the lost bytes were never acknowledged.
    Torn,
    /// A commit journal could not be replayed to its end.
    Journal,
    /// A sync failed while these were acknowledged and only in the page cache. They may survive.
    Unsynced,
    /// This producer's transaction has lost its marker, and nothing says how it ended.
    InDoubt(ProducerId),
}

const IN_DOUBT: &str = "in_doubt";

const KINDS: [(LossKind, &str); 8] = [
    (LossKind::Damaged, "damaged"),
    (LossKind::Unreadable, "unreadable"),
    (LossKind::Quarantined, "quarantined"),
    (LossKind::Missing, "missing"),
    (LossKind::Truncated, "truncated"),
    (LossKind::Torn, "torn"),
    (LossKind::Journal, "journal"),
    (LossKind::Unsynced, "unsynced"),
];

/// Bytes of a `.log`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The first of them.
    pub at: Position,
    /// How many they are.
    pub bytes: ByteCount,
}

/// One thing that is lost.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Loss {
    /// What happened.
    pub kind: LossKind,
    /// The first offset.
    pub from: Option<Offset>,
    /// The offset after the last one.
    pub to: Option<Offset>,
    /// Where the records stood.
    pub extent: Option<Extent>,
    /// Length of the file that still has the extent: one of another length is another file.
    /// `None` if the segment was active.
    pub segment_bytes: Option<ByteCount>,
    /// The file beside the report that has the bytes now.
    pub kept_in: Option<String>,
}

/// One line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// What is lost.
    pub loss: Loss,
    /// When that was found.
    pub time: Timestamp,
    /// The leader epoch that the partition has at least from then on.
    pub epoch: Option<LeaderEpoch>,
}

impl LossKind {
    fn name(self) -> &'static str {
        KINDS.iter().find(|(kind, _)| *kind == self).map_or(IN_DOUBT, |it| it.1)
    }

    fn producer_id(self) -> Option<ProducerId> {
        if let LossKind::InDoubt(id) = self { Some(id) } else { None }
    }

    fn parse(object: &Value) -> Option<LossKind> {
        if object["kind"] == IN_DOUBT {
            return Some(LossKind::InDoubt(ProducerId(object["producer_id"].as_i64()?)));
        }
        Some(KINDS.iter().find(|(_, name)| object["kind"] == *name)?.0)
    }
}

impl Loss {
    /// How many offsets are known to be concerned.
    pub fn offsets(&self) -> u64 {
        self.from.zip(self.to).map_or(0, |(from, to)| to.0.saturating_sub(from.0))
    }
}

impl Entry {
    /// The line, with its end.
    pub fn print(&self) -> String {
        let Loss { kind, from, to, extent, segment_bytes, kept_in } = &self.loss;
        let fields = [
            ("version", json!(VERSION)),
            ("time_ms", json!(self.time.0)),
            ("kind", json!(kind.name())),
            ("producer_id", json!(kind.producer_id().map(|it| it.0))),
            ("from_offset", json!(from.map(|it| it.0))),
            ("to_offset", json!(to.map(|it| it.0))),
            ("segment", json!(extent.map(|it| it.segment.0))),
            ("position", json!(extent.map(|it| it.at.0))),
            ("bytes", json!(extent.map(|it| it.bytes.0))),
            ("segment_bytes", json!(segment_bytes.map(|it| it.0))),
            ("kept_in", json!(kept_in)),
            ("leader_epoch", json!(self.epoch.map(|it| it.0))),
        ];
        let known = fields.iter().filter(|(_, value)| !value.is_null());
        let known: Vec<String> = known.map(|(name, value)| format!("\"{name}\":{value}")).collect();
        let front = format!("{{{}", known.join(","));
        format!("{front}{CRC_KEY}{}}}\n", crc32c::crc32c(front.as_bytes()))
    }

    /// `None` for a line that is torn, damaged, of another version, or somebody else's.
    pub fn parse(line: &str) -> Option<Entry> {
        if line.contains(CRC_KEY) && !has_right_crc(line) {
            return None;
        }
        let object: Value = serde_json::from_str(line.trim_start_matches('\u{feff}')).ok()?;
        // Below 2^63, so that two can be added.
        let number = |name: &str| u64::try_from(object[name].as_i64()?).ok();
        let extent = || {
            let at = Position(number("position")?);
            let bytes = ByteCount(number("bytes")?);
            Some(Extent { segment: Offset(number("segment")?), at, bytes })
        };
        let loss = Loss {
            kind: LossKind::parse(&object)?,
            from: number("from_offset").map(Offset),
            to: number("to_offset").map(Offset),
            extent: extent(),
            segment_bytes: number("segment_bytes").map(ByteCount),
            kept_in: object["kept_in"].as_str().map(str::to_owned),
        };
        let epoch = number("leader_epoch").and_then(|it| it.try_into().ok()).map(LeaderEpoch);
        let time = Timestamp(object["time_ms"].as_i64()?);
        (number("version")? == VERSION).then_some(Entry { loss, time, epoch })
    }
}

/// Turns back a flipped bit in lines that have a checksum; says in how many.
pub fn correct(report: &mut [u8]) -> usize {
    // A flipped newline has joined two lines.
    let is_whole = |it: &[u8]| str::from_utf8(it).is_ok_and(|it| it.lines().all(has_right_crc));
    let is_readable = |it: &[u8]| str::from_utf8(it).is_ok_and(|it| Entry::parse(it).is_some());
    let lines = report.split_mut(|byte| *byte == b'\n');
    let broken =
        lines.filter(|it| (2..=CORRECTED_BYTES_MAX).contains(&it.len()) && !is_readable(it));
    let tried = broken.take(CORRECTIONS_MAX).map(|line| {
        let bits = 0..8 * line.len();
        flipped_bit::correct(line, bits, is_whole)
    });
    tried.filter(|is_corrected| *is_corrected).count()
}

fn has_right_crc(line: &str) -> bool {
    let line = line.trim_start_matches('\u{feff}').trim_matches([' ', '\t', '\r', '\n']);
    line.strip_suffix('}')
        .and_then(|it| it.rsplit_once(CRC_KEY))
        .is_some_and(|(front, crc)| crc == crc32c::crc32c(front.as_bytes()).to_string())
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        self.kind.producer_id().iter().try_for_each(|id| write!(f, ", producer {id}"))?;
        match (self.from, self.to) {
            (Some(from), Some(to)) => write!(f, ", offsets {from} to before {to}")?,
            (Some(from), None) => write!(f, ", from offset {from}")?,
            (None, _) => {}
        }
        if let Some(Extent { segment, at, bytes }) = self.extent {
            write!(f, ", {bytes} bytes at {at} of {}", SegmentFile::new(segment, FileKind::Log))?;
        }
        self.kept_in.iter().try_for_each(|name| write!(f, ", kept in {name:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_however_it_was_saved_and_nothing_else_is() {
        let line = concat!(
            r#"{"version":1,"time_ms":5,"kind":"damaged","from_offset":7,"to_offset":9,"#,
            r#""segment":0,"position":40,"bytes":32,"segment_bytes":99,"leader_epoch":1}"#
        );
        let front = line.trim_end_matches('}');
        let checked = format!("{front},\"crc\":{}}}\n", crc32c::crc32c(front.as_bytes()));
        for saved in [line.to_owned(), format!("\u{feff} {line}\r"), checked.clone()] {
            assert_eq!(Entry::parse(&saved).map(|it| it.print()).as_ref(), Some(&checked));
        }
        for other in [&line[..60], &line.replace("n\":1", "n\":2"), "[]", "7"] {
            assert_eq!(Entry::parse(other), None, "{other}");
        }
    }
}
