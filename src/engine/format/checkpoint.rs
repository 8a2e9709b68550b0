//! Checkpoint files: small text files that Kafka rewrites as a whole.
//!
//! ```text
//! 0                   version
//! 2                   how many entries follow
//! orders 0 1005       topic, partition, offset        (recovery point, log start, high watermark)
//! orders 1 42         or: leader epoch, start offset  (leader-epoch-checkpoint)
//! ```
//!
//! An empty file has no entries. Kafka creates these files empty, and fills them later.

use std::fmt::Write;

use crate::format::names::{TopicName, TopicNameError};
use crate::format::text;
use crate::units::{LeaderEpoch, Offset, PartitionId, u64_of};

/// The file at a data directory's root that names every partition, with its recovery point.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The file at the root with the log start offsets that do not follow from a segment's name.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The file at the root with the high watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The file at the root with the first offsets that the cleaner has not compacted.
pub const FIRST_DIRTY: &str = "cleaner-offset-checkpoint";
/// The file in a partition's folder that holds its leader epochs.
pub const EPOCHS_NAME: &str = "leader-epoch-checkpoint";

/// The only version.
const VERSION: &str = "0";

/// An offset of a partition, as the files at the root of a log directory keep it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOffset {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The recovery point, the log start or the high watermark, depending on the file.
    pub offset: Offset,
}

/// The start of a leader epoch in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The first offset that was or will be written in the epoch.
    pub start: Offset,
}

/// The reason why a checkpoint file cannot be read, with the number of the faulty line.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {fault}")]
pub struct CheckpointError {
    /// Line, counted from 1.
    pub line: u64,
    /// The fault in that line.
    #[source]
    pub fault: CheckpointFault,
}

/// A fault in a line of a checkpoint file. For a wrong version or count, Kafka takes the directory
/// offline. For a number that does not parse, it treats the file as empty.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CheckpointFault {
    /// The file is not UTF-8.
    #[error("the file is not text")]
    NotText,
    /// The version is not 0.
    #[error("version {0:?} is not supported, only 0 is")]
    Version(String),
    /// The second line is missing or is not a number.
    #[error("{0:?} is no number of entries")]
    Count(String),
    /// The file has fewer entries than it announces.
    #[error("{expected} entries are announced, only {present} are there")]
    Missing {
        /// The number of entries that the second line announces.
        expected: u64,
        /// The number of entries in the file.
        present: u64,
    },
    /// The file has more entries than it announces.
    #[error("{expected} entries are announced, more are there")]
    Surplus {
        /// The number of entries that the second line announces.
        expected: u64,
    },
    /// The line has the wrong number of words.
    #[error("the line has {present} words instead of {expected}")]
    Words {
        /// The number of words that an entry has.
        expected: usize,
        /// The number of words in the line.
        present: usize,
    },
    /// A word is not a number, or the number is out of range.
    #[error("{0:?} is no number in range")]
    Number(String),
    /// A word is not a valid topic name.
    #[error(transparent)]
    Topic(#[from] TopicNameError),
}

/// Reads a file of partition offsets.
///
/// # Errors
/// The first line that is wrong.
pub fn parse_offsets(bytes: &[u8]) -> Result<Vec<PartitionOffset>, CheckpointError> {
    parse(bytes, |[topic, partition, offset]| {
        let partition = i64::from(parse_number::<i32>(partition)?);
        Ok(PartitionOffset {
            topic: TopicName::new(topic)?,
            partition: PartitionId(convert_in_range(partition)?),
            offset: parse_offset(offset)?,
        })
    })
}

/// Returns the content of a file of partition offsets.
pub fn print_offsets(entries: &[PartitionOffset]) -> String {
    print(entries, |text, PartitionOffset { topic, partition, offset }| {
        writeln!(text, "{topic} {partition} {}", offset.to_wire())
    })
}

/// Reads a leader-epoch-checkpoint. The caller must check the order of the entries.
///
/// # Errors
/// The first line that is wrong.
pub fn parse_epochs(bytes: &[u8]) -> Result<Vec<EpochStart>, CheckpointError> {
    parse(bytes, |[epoch, start]| {
        let epoch = parse_number::<i32>(epoch)?;
        if epoch < 0 {
            return Err(CheckpointFault::Number(epoch.to_string()));
        }
        Ok(EpochStart { epoch: LeaderEpoch(epoch), start: parse_offset(start)? })
    })
}

/// Returns the content of a leader-epoch-checkpoint.
pub fn print_epochs(entries: &[EpochStart]) -> String {
    print(entries, |text, EpochStart { epoch, start }| {
        writeln!(text, "{epoch} {}", start.to_wire())
    })
}

/// Parses a checkpoint file in which each entry is a line of `WORDS` words.
fn parse<T, const WORDS: usize>(
    bytes: &[u8],
    parse_entry: impl Fn([&str; WORDS]) -> Result<T, CheckpointFault>,
) -> Result<Vec<T>, CheckpointError> {
    const VERSION_LINE: usize = 1;
    const COUNT_LINE: usize = 2;
    let error_at = |line: usize, fault| CheckpointError { line: u64_of(line), fault };

    let text = text::of(bytes).ok_or(error_at(VERSION_LINE, CheckpointFault::NotText))?;
    let mut lines = text::lines(text);
    let Some((_, version)) = lines.next() else { return Ok(Vec::new()) };
    if version != VERSION {
        return Err(error_at(VERSION_LINE, CheckpointFault::Version(excerpt(version))));
    }
    let count = lines.next().map_or("", |(_, line)| line);
    let Some(expected) = parse_decimal(count) else {
        return Err(error_at(COUNT_LINE, CheckpointFault::Count(excerpt(count))));
    };

    let mut entries = Vec::new();
    for (line_number, line) in lines {
        if u64_of(entries.len()) == expected {
            return Err(error_at(line_number, CheckpointFault::Surplus { expected }));
        }
        let words = split_words(line).map_err(|fault| error_at(line_number, fault))?;
        let entry = parse_entry(words).map_err(|fault| error_at(line_number, fault))?;
        entries.push(entry);
    }

    let present = u64_of(entries.len());
    if present < expected {
        let first_missing_line = COUNT_LINE + entries.len() + 1;
        return Err(error_at(first_missing_line, CheckpointFault::Missing { expected, present }));
    }
    Ok(entries)
}

fn print<T>(
    entries: &[T],
    write_entry: impl Fn(&mut String, &T) -> Result<(), std::fmt::Error>,
) -> String {
    let mut text = format!("{VERSION}\n{}\n", entries.len());
    for entry in entries {
        write_entry(&mut text, entry).expect("writing to a string can't fail");
    }
    text
}

/// Splits a line that must have exactly `WORDS` words.
fn split_words<const WORDS: usize>(line: &str) -> Result<[&str; WORDS], CheckpointFault> {
    let mut words = [""; WORDS];
    let mut present = 0;
    for word in line.split_whitespace() {
        if let Some(place) = words.get_mut(present) {
            *place = word;
        }
        present += 1;
    }
    if present == WORDS {
        Ok(words)
    } else {
        Err(CheckpointFault::Words { expected: WORDS, present })
    }
}

fn parse_offset(word: &str) -> Result<Offset, CheckpointFault> {
    let number = parse_number::<i64>(word)?;
    Ok(Offset(convert_in_range(number)?))
}

fn parse_number<T: std::str::FromStr>(word: &str) -> Result<T, CheckpointFault> {
    word.parse().map_err(|_| CheckpointFault::Number(excerpt(word)))
}

fn convert_in_range<T: TryFrom<i64>>(value: i64) -> Result<T, CheckpointFault> {
    T::try_from(value).map_err(|_| CheckpointFault::Number(value.to_string()))
}

/// Parses a number that has only digits. The standard parser would also accept a plus sign.
fn parse_decimal(digits: &str) -> Option<u64> {
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// Shortens a word for an error message, because a damaged file may have very long words.
fn excerpt(word: &str) -> String {
    const SHOWN_CHARACTERS_MAX: usize = 40;
    word.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn fault(text: &str) -> (u64, CheckpointFault) {
        let error = parse_offsets(text.as_bytes()).expect_err("wrong");
        (error.line, error.fault)
    }

    #[test]
    fn kafkas_files() {
        assert_eq!(parse_offsets(b""), Ok(vec![]));
        assert_eq!(parse_offsets(b"0\n0\n"), Ok(vec![]));
        let entries = parse_offsets(b"0\n2\nw-three 4 12\nmy.topic 0 0\n").expect("valid");
        assert_eq!(entries[0].topic.as_str(), "w-three");
        assert_eq!((entries[0].partition, entries[0].offset), (PartitionId(4), Offset(12)));
        assert_eq!(print_offsets(&entries), "0\n2\nw-three 4 12\nmy.topic 0 0\n");
        let epochs = parse_epochs(b"0\n2\n0 0\n4 17").expect("valid");
        assert_eq!(epochs[1], EpochStart { epoch: LeaderEpoch(4), start: Offset(17) });
        assert_eq!(print_epochs(&epochs[..1]), "0\n1\n0 0\n");
        let negative = parse_epochs(b"0\n1\n-7 0\n").expect_err("epochs are not negative");
        assert_eq!(negative.fault, CheckpointFault::Number("-7".into()));
    }

    #[test]
    fn each_fault_has_its_line() {
        use CheckpointFault::*;
        assert_eq!(fault("1\n0\n"), (1, Version("1".into())));
        assert_eq!(fault("0\n"), (2, Count("".into())));
        assert_eq!(fault("0\n-1\n"), (2, Count("-1".into())));
        assert_eq!(fault("0\n2\na 0 0\n"), (4, Missing { expected: 2, present: 1 }));
        assert_eq!(fault("0\n1\na 0 0\nb 0 0\n"), (4, Surplus { expected: 1 }));
        assert_eq!(fault("0\n1\na 0\n"), (3, Words { expected: 3, present: 2 }));
        assert_eq!(fault("0\n1\na 0 0 0\n"), (3, Words { expected: 3, present: 4 }));
        assert_eq!(fault("0\n1\na 0 x\n"), (3, Number("x".into())));
        assert_eq!(fault("0\n1\na 0 -5\n"), (3, Number("-5".into())));
        assert_eq!(fault("0\n1\n.. 0 0\n"), (3, Topic(TopicNameError::Dots)));
        assert_eq!(fault("0\n18446744073709551615\na 0 0\n").0, 4);
        assert_eq!(parse_offsets(&[b'0', b'\n', 0xff]).expect_err("no text").fault, NotText);
    }

    proptest! {
        #[test]
        fn offsets_survive_a_round_trip(
            rows in prop::collection::vec(("[a-z_-]{1,20}", 0_u32..1000, 0..=Offset::MAX.0), 0..20),
        ) {
            let entry = |(topic, partition, offset): (String, u32, u64)| PartitionOffset {
                topic: TopicName::new(&topic).expect("valid"),
                partition: PartitionId(partition),
                offset: Offset(offset),
            };
            let entries: Vec<_> = rows.into_iter().map(entry).collect();
            prop_assert_eq!(parse_offsets(print_offsets(&entries).as_bytes()), Ok(entries));
        }

        #[test]
        fn garbage_is_refused_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse_offsets(&bytes);
            let _ = parse_epochs(&bytes);
        }
    }
}
