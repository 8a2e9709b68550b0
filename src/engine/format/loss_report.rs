//! `lost.jsonl`: the report of a partition's lost records, with one JSON object on each line. Kafka
//! ignores the file.
//!
//! ```text
//! {"version":1,"time_ms":1798177200000,"kind":"damaged","from_offset":751,"to_offset":771,
//!  "segment":0,"position":404871,"bytes":3261,"segment_bytes":1047552,"leader_epoch":1,
//!  "crc":2596069104}
//! ```
//!
//! Keys with unknown values are left out. Lines are only ever appended. `crc` is the CRC-32C of the
//! line up to the comma before that key. Earlier releases wrote no `crc`.

use std::fmt;

use serde_json::{Value, json};

use crate::format::flipped_bit;
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, ProducerId, Timestamp};

/// The report's name. It is in the partition's directory, or in the data directory for the losses
/// of a journal.
pub const FILE_NAME: &str = "lost.jsonl";
/// The report of the tiered records that the operator has given up. A replica lists them only here,
/// because it would try to fetch them from its leader if they were listed in [`FILE_NAME`].
pub const REMOTE_FILE_NAME: &str = "lost-remote.jsonl";

const VERSION: u64 = 1;
const CRC_KEY: &str = ",\"crc\":";
/// The maximum number of a report's lines that are searched for a flipped bit.
const CORRECTIONS_MAX: usize = 8;
/// Longer lines are not searched for a flipped bit.
const CORRECTED_BYTES_MAX: usize = 2048;

/// The way in which records were lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LossKind {
    /// Some bytes of a segment are not valid batches. They are still in the segment.
    Damaged,
    /// The device fails to read the bytes, temporarily or permanently.
    Unreadable,
    /// Recovery has moved the bytes to a separate file.
    Quarantined,
    /// No segment has these offsets.
    #[default]
    Missing,
    /// The log ends earlier than it did. The lost offsets will be assigned again.
    Truncated,
    /// The log ends earlier than it did, but the lost bytes were never acknowledged.
    Torn,
    /// A commit journal could not be replayed to its end.
    Journal,
    /// A sync failed while the records were acknowledged but only in the page cache. They may
    /// survive.
    Unsynced,
    /// This producer's transaction has lost its marker, so its outcome is unknown.
    InDoubt(ProducerId),
}

const IN_DOUBT: &str = "in_doubt";

/// The names of all kinds but [`LossKind::InDoubt`], which has a field.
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

/// A range of bytes in a `.log`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The position of the first byte.
    pub at: Position,
    /// The length of the range.
    pub bytes: ByteCount,
}

/// One loss of records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Loss {
    /// The way in which the records were lost.
    pub kind: LossKind,
    /// The first lost offset.
    pub from: Option<Offset>,
    /// The offset after the last lost one.
    pub to: Option<Offset>,
    /// The bytes that held the records.
    pub extent: Option<Extent>,
    /// The length of the file that still contains the extent, or `None` if the segment was active.
    /// If the file's length differs later, the file has been replaced.
    pub segment_bytes: Option<ByteCount>,
    /// The file beside the report that has the bytes now.
    pub kept_in: Option<String>,
}

/// One line of the report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The loss.
    pub loss: Loss,
    /// The time at which the loss was detected.
    pub time: Timestamp,
    /// A lower bound for the partition's leader epoch from that time on.
    pub epoch: Option<LeaderEpoch>,
}

impl LossKind {
    fn name(self) -> &'static str {
        match KINDS.into_iter().find(|(kind, _)| *kind == self) {
            Some((_, name)) => name,
            None => IN_DOUBT,
        }
    }

    fn producer_id(self) -> Option<ProducerId> {
        if let LossKind::InDoubt(id) = self { Some(id) } else { None }
    }

    fn parse(object: &Value) -> Option<LossKind> {
        if object["kind"] == IN_DOUBT {
            let producer_id = ProducerId(object["producer_id"].as_i64()?);
            return Some(LossKind::InDoubt(producer_id));
        }
        let (kind, _) = KINDS.into_iter().find(|(_, name)| object["kind"] == *name)?;
        Some(kind)
    }
}

impl Loss {
    /// The number of lost offsets, or 0 if either end of the range is unknown.
    pub fn offsets(&self) -> u64 {
        match (self.from, self.to) {
            (Some(from), Some(to)) => to.0.saturating_sub(from.0),
            _ => 0,
        }
    }
}

impl Entry {
    /// Returns the line, including its newline.
    pub fn print(&self) -> String {
        let Loss { kind, from, to, extent, segment_bytes, kept_in } = &self.loss;
        let fields = [
            ("version", json!(VERSION)),
            ("time_ms", json!(self.time.0)),
            ("kind", json!(kind.name())),
            ("producer_id", json!(kind.producer_id().map(|id| id.0))),
            ("from_offset", json!(from.map(|offset| offset.0))),
            ("to_offset", json!(to.map(|offset| offset.0))),
            ("segment", json!(extent.map(|extent| extent.segment.0))),
            ("position", json!(extent.map(|extent| extent.at.0))),
            ("bytes", json!(extent.map(|extent| extent.bytes.0))),
            ("segment_bytes", json!(segment_bytes.map(|size| size.0))),
            ("kept_in", json!(kept_in)),
            ("leader_epoch", json!(self.epoch.map(|epoch| epoch.0))),
        ];
        let mut members = Vec::new();
        for (name, value) in fields {
            if !value.is_null() {
                members.push(format!("\"{name}\":{value}"));
            }
        }

        // The CRC is the object's last member, and covers the text before it.
        let covered_text = format!("{{{}", members.join(","));
        let crc = crc32c::crc32c(covered_text.as_bytes());
        format!("{covered_text}{CRC_KEY}{crc}}}\n")
    }

    /// Parses a line. Returns `None` if it is incomplete or damaged, has another version, or was
    /// written by another program.
    pub fn parse(line: &str) -> Option<Entry> {
        if line.contains(CRC_KEY) && !has_right_crc(line) {
            return None;
        }
        let object: Value = serde_json::from_str(line.trim_start_matches('\u{feff}')).ok()?;
        // Only numbers below 2^63 are accepted, so that the sum of two cannot overflow.
        let number = |name: &str| u64::try_from(object[name].as_i64()?).ok();
        let parse_extent = || {
            let at = Position(number("position")?);
            let bytes = ByteCount(number("bytes")?);
            Some(Extent { segment: Offset(number("segment")?), at, bytes })
        };
        let loss = Loss {
            kind: LossKind::parse(&object)?,
            from: number("from_offset").map(Offset),
            to: number("to_offset").map(Offset),
            extent: parse_extent(),
            segment_bytes: number("segment_bytes").map(ByteCount),
            kept_in: object["kept_in"].as_str().map(str::to_owned),
        };
        let epoch = number("leader_epoch").and_then(|epoch| epoch.try_into().ok()).map(LeaderEpoch);
        let time = Timestamp(object["time_ms"].as_i64()?);
        let version = number("version")?;
        (version == VERSION).then_some(Entry { loss, time, epoch })
    }
}

/// Corrects a single flipped bit in lines that have a CRC. Returns the number of corrected lines.
pub fn correct(report: &mut [u8]) -> usize {
    let lines = report.split_mut(|byte| *byte == b'\n');
    let damaged_lines = lines.filter(|line| is_worth_correcting(line));
    let mut corrected_lines = 0;
    for line in damaged_lines.take(CORRECTIONS_MAX) {
        let bits = 0..8 * line.len();
        let is_corrected = flipped_bit::correct(line, bits, are_lines_intact);
        if is_corrected {
            corrected_lines += 1;
        }
    }
    corrected_lines
}

/// Whether the line cannot be parsed, and has a length that allows a search for a flipped bit.
fn is_worth_correcting(line: &[u8]) -> bool {
    if !(2..=CORRECTED_BYTES_MAX).contains(&line.len()) {
        return false;
    }
    str::from_utf8(line).ok().and_then(Entry::parse).is_none()
}

/// Whether each line has the right CRC. There are two lines if the flipped bit was in a newline.
fn are_lines_intact(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.lines().all(has_right_crc))
}

fn has_right_crc(line: &str) -> bool {
    let line = line.trim_start_matches('\u{feff}').trim_matches([' ', '\t', '\r', '\n']);
    let Some(line) = line.strip_suffix('}') else { return false };
    let Some((covered_text, stored_crc)) = line.rsplit_once(CRC_KEY) else { return false };
    stored_crc == crc32c::crc32c(covered_text.as_bytes()).to_string()
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if let Some(id) = self.kind.producer_id() {
            write!(f, ", producer {id}")?;
        }
        match (self.from, self.to) {
            (Some(from), Some(to)) => write!(f, ", offsets {from} to before {to}")?,
            (Some(from), None) => write!(f, ", from offset {from}")?,
            (None, _) => {}
        }
        if let Some(Extent { segment, at, bytes }) = self.extent {
            write!(f, ", {bytes} bytes at {at} of {}", SegmentFile::new(segment, FileKind::Log))?;
        }
        if let Some(name) = &self.kept_in {
            write!(f, ", kept in {name:?}")?;
        }
        Ok(())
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
            assert_eq!(Entry::parse(&saved).map(|entry| entry.print()).as_ref(), Some(&checked));
        }
        for other in [&line[..60], &line.replace("n\":1", "n\":2"), "[]", "7"] {
            assert_eq!(Entry::parse(other), None, "{other}");
        }
    }
}
