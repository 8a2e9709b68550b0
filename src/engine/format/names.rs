//! The names of topics, of a segment's files, and of partitions' directories.
//!
//! ```text
//! orders-7/                                             a live partition
//!   00000000000000001005.log                            base offset, 20 digits, then the kind
//!   00000000000000001005.index.deleted                  and a suffix while the file is in transit
//! orders-7.4cd425dd6f3f453690f3e77b9ad4f67b-delete/     a partition awaiting removal
//! ```
//!
//! The rules are those of Kafka's `Topic`, `LocalLog` and `LogFileUtils`.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use crate::units::{Offset, PartitionId};

/// Longest topic name in bytes.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Longest file name that Linux file systems take, in bytes.
pub const DIRECTORY_NAME_BYTES_MAX: usize = 255;
/// The topic that holds topics, ids and configs as KRaft records.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";
/// Topics that the broker keeps for itself (`Topic.INTERNAL_TOPICS`).
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];

const OFFSET_DIGITS: usize = 20;
const UNIQUE_DIGITS: usize = 32;

/// The reason why a text is not a topic name. Clients show these messages to their users.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicNameError {
    /// The name is empty.
    #[error("Topic name is invalid: the empty string is not allowed")]
    Empty,
    /// The name is `.` or `..`, which have a meaning in paths.
    #[error("Topic name is invalid: '.' or '..' is not allowed")]
    Dots,
    /// The name has this many bytes, which is more than [`TOPIC_NAME_BYTES_MAX`].
    #[error("Topic name is invalid: its length is {0}, at most {TOPIC_NAME_BYTES_MAX} is allowed")]
    Long(usize),
    /// The name has a character that is not allowed. The field holds the escaped name.
    #[error(
        "Topic name is invalid: '{0}' contains one or more characters other than ASCII \
         alphanumerics, '.', '_' and '-'"
    )]
    Character(String),
}

/// A topic name that follows Kafka's rules: it has 1 to 249 characters of `[a-zA-Z0-9._-]`, and is
/// neither `.` nor `..`. It is cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// Validates a name.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn new(name: &str) -> Result<TopicName, TopicNameError> {
        if name.is_empty() {
            return Err(TopicNameError::Empty);
        }
        if name == "." || name == ".." {
            return Err(TopicNameError::Dots);
        }
        if name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(TopicNameError::Long(name.len()));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !name.bytes().all(is_allowed) {
            return Err(TopicNameError::Character(name.escape_debug().to_string()));
        }
        Ok(TopicName(name.into()))
    }

    /// The metadata topic's name.
    pub fn cluster_metadata() -> TopicName {
        TopicName(CLUSTER_METADATA.into())
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is one of Kafka's internal topics, to which clients may not produce as usual.
    pub fn is_internal(&self) -> bool {
        INTERNAL_TOPICS.contains(&self.as_str())
    }

    /// Whether the names are equal when `.` and `_` count as the same character. Metric names
    /// cannot tell such topics apart, so the second one cannot be created (`Topic.hasCollision`).
    pub fn collides_with(&self, other: &TopicName) -> bool {
        let normalize = |byte: u8| if byte == b'.' { b'_' } else { byte };
        self.0.len() == other.0.len()
            && self.0.bytes().map(normalize).eq(other.0.bytes().map(normalize))
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// A partition, identified by its topic's name and its number.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: TopicName,
    /// The partition's number.
    pub partition: PartitionId,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The kind of a segment's file, which its extension shows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FileKind {
    /// `.log`: record batches.
    Log,
    /// `.index`: offset to position.
    Index,
    /// `.timeindex`: timestamp to offset.
    TimeIndex,
    /// `.txnindex`: aborted transactions.
    TxnIndex,
    /// `.snapshot`: the producers' state. The number in the name is the first offset that the state
    /// does not include.
    Snapshot,
}

impl FileKind {
    const ALL: [FileKind; 5] = [
        FileKind::Log,
        FileKind::Index,
        FileKind::TimeIndex,
        FileKind::TxnIndex,
        FileKind::Snapshot,
    ];

    /// The extension without its dot.
    pub fn extension(self) -> &'static str {
        match self {
            FileKind::Log => "log",
            FileKind::Index => "index",
            FileKind::TimeIndex => "timeindex",
            FileKind::TxnIndex => "txnindex",
            FileKind::Snapshot => "snapshot",
        }
    }
}

/// The suffix after a file's extension, which marks a file that is being deleted or replaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Suffix {
    /// No suffix: the file is in use.
    None,
    /// `.deleted`: the file is about to be removed.
    Deleted,
    /// `.cleaned`: a cleaner is writing the file.
    Cleaned,
    /// `.swap`: the file is complete, and is about to replace other files.
    Swap,
}

impl Suffix {
    const ALL: [Suffix; 4] = [Suffix::None, Suffix::Deleted, Suffix::Cleaned, Suffix::Swap];

    /// The suffix as text, including its dot.
    pub fn as_str(self) -> &'static str {
        match self {
            Suffix::None => "",
            Suffix::Deleted => ".deleted",
            Suffix::Cleaned => ".cleaned",
            Suffix::Swap => ".swap",
        }
    }
}

/// The name of a segment's file. `Display` prints it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentFile {
    /// The number in the name: the segment's base offset.
    pub base: Offset,
    /// The kind of the file.
    pub kind: FileKind,
    /// The suffix after the extension.
    pub suffix: Suffix,
}

impl SegmentFile {
    /// The name of a file in use.
    pub fn new(base: Offset, kind: FileKind) -> SegmentFile {
        SegmentFile { base, kind, suffix: Suffix::None }
    }

    /// Returns this file's name with another suffix.
    pub fn with(self, suffix: Suffix) -> SegmentFile {
        SegmentFile { suffix, ..self }
    }

    /// Reads a file name; `None` when it isn't exactly a name that this type prints.
    pub fn parse(name: &str) -> Option<SegmentFile> {
        let (digits, rest) = name.split_at_checked(OFFSET_DIGITS)?;
        let base = Offset(parse_decimal(digits)?);
        let rest = rest.strip_prefix('.')?;
        let suffix_at = rest.bytes().position(|byte| byte == b'.').unwrap_or(rest.len());
        let (extension, suffix_text) = rest.split_at(suffix_at);
        let kind = FileKind::ALL.into_iter().find(|kind| kind.extension() == extension)?;
        let suffix = Suffix::ALL.into_iter().find(|suffix| suffix.as_str() == suffix_text)?;
        (base <= Offset::MAX).then_some(SegmentFile { base, kind, suffix })
    }
}

impl fmt::Display for SegmentFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SegmentFile { base, kind, suffix } = self;
        write!(f, "{:0OFFSET_DIGITS$}.{}{}", base.0, kind.extension(), suffix.as_str())
    }
}

/// The state of a partition's directory, which the end of its name shows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DirectoryState {
    /// The directory is in use, and is named `topic-partition`.
    Live,
    /// `-delete`: the topic is gone, the files await their removal.
    Deleted(Unique),
    /// `-future`: the directory is a copy that was to replace the one in another log directory.
    Future(Unique),
    /// `-stray`: the metadata doesn't know the partition.
    Stray(Unique),
}

/// The random number in a directory's name that keeps names apart: 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Unique(pub u128);

/// The name of a partition's directory. `Display` prints it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionDirectory {
    /// The topic. The name of a deleted or stray directory has only the start of the topic's name
    /// if it would otherwise exceed 255 bytes. Its `partition.metadata` still identifies the topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionId,
    /// The directory's state.
    pub state: DirectoryState,
}

/// The reason why a name is not that of a partition's directory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DirectoryNameError {
    /// The name has no `-` before a partition number.
    #[error("no '-' sets a partition number apart")]
    NoPartition,
    /// The text after the last `-` is not a number from 0 to 2147483647 without leading zeros.
    #[error("{0:?} is no partition number")]
    Partition(String),
    /// The text before the last `-` is not a topic name.
    #[error(transparent)]
    Topic(#[from] TopicNameError),
    /// A name that ends in `-delete`, `-future` or `-stray` has no `.` and 32 hexadecimal digits.
    #[error("no '.' and 32 hexadecimal digits before the last '-'")]
    Unique,
}

impl PartitionDirectory {
    /// The directory of a partition in use.
    pub fn live(topic: TopicName, partition: PartitionId) -> PartitionDirectory {
        PartitionDirectory { topic, partition, state: DirectoryState::Live }
    }

    /// Reads a directory's name.
    ///
    /// # Errors
    /// [`DirectoryNameError`] if Kafka would not give a directory this name.
    pub fn parse(name: &str) -> Result<PartitionDirectory, DirectoryNameError> {
        type MakeState = fn(Unique) -> DirectoryState;
        let suffixes: [(&str, MakeState); 3] = [
            ("-delete", DirectoryState::Deleted),
            ("-future", DirectoryState::Future),
            ("-stray", DirectoryState::Stray),
        ];
        for (suffix, make_state) in suffixes {
            let Some(stem) = name.strip_suffix(suffix) else { continue };
            let (live_name, digits) = stem.rsplit_once('.').ok_or(DirectoryNameError::Unique)?;
            let unique = parse_unique(digits).ok_or(DirectoryNameError::Unique)?;
            let live_directory = parse_live(live_name)?;
            return Ok(PartitionDirectory { state: make_state(unique), ..live_directory });
        }
        parse_live(name)
    }
}

impl fmt::Display for PartitionDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionDirectory { topic, partition, state } = self;
        let tail = match state {
            DirectoryState::Live => format!("-{partition}"),
            DirectoryState::Deleted(Unique(n)) => format!("-{partition}.{n:032x}-delete"),
            DirectoryState::Future(Unique(n)) => format!("-{partition}.{n:032x}-future"),
            DirectoryState::Stray(Unique(n)) => format!("-{partition}.{n:032x}-stray"),
        };
        let topic_bytes = match state {
            DirectoryState::Deleted(_) | DirectoryState::Stray(_) => {
                topic.as_str().len().min(DIRECTORY_NAME_BYTES_MAX - tail.len())
            }
            DirectoryState::Live | DirectoryState::Future(_) => topic.as_str().len(),
        };
        write!(f, "{}{tail}", &topic.as_str()[..topic_bytes])
    }
}

/// Parses a name of the form `topic-partition`.
fn parse_live(name: &str) -> Result<PartitionDirectory, DirectoryNameError> {
    let (topic, digits) = name.rsplit_once('-').ok_or(DirectoryNameError::NoPartition)?;
    let Some(partition) = parse_partition(digits) else {
        return Err(DirectoryNameError::Partition(digits.escape_debug().to_string()));
    };
    Ok(PartitionDirectory::live(TopicName::new(topic)?, partition))
}

fn parse_partition(digits: &str) -> Option<PartitionId> {
    let has_leading_zero = digits.len() > 1 && digits.starts_with('0');
    if has_leading_zero {
        return None;
    }
    let number = i32::try_from(parse_decimal(digits)?).ok()?;
    Some(PartitionId(number.unsigned_abs()))
}

fn parse_unique(digits: &str) -> Option<Unique> {
    let is_lowercase_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    if digits.len() != UNIQUE_DIGITS || !digits.bytes().all(is_lowercase_hex) {
        return None;
    }
    u128::from_str_radix(digits, 16).ok().map(Unique)
}

/// Parses a number that has only digits. The standard parser would also accept a plus sign.
fn parse_decimal(digits: &str) -> Option<u64> {
    if digits.is_empty() {
        return None;
    }
    // Skipping the leading zeros saves time at startup, which parses every file name several times.
    let significant_digits = digits.bytes().skip_while(|byte| *byte == b'0');
    let mut number = 0_u64;
    for byte in significant_digits {
        let digit = char::from(byte).to_digit(10)?;
        number = number.checked_mul(10)?.checked_add(u64::from(digit))?;
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn topic_names_keep_kafkas_rules() {
        for good in ["a", "w.dots_and-dashes-1", "...", &"x".repeat(249)] {
            assert_eq!(TopicName::new(good).expect("valid").as_str(), good);
        }
        assert_eq!(TopicName::new(""), Err(TopicNameError::Empty));
        assert_eq!(TopicName::new(".."), Err(TopicNameError::Dots));
        assert_eq!(TopicName::new(&"x".repeat(250)), Err(TopicNameError::Long(250)));
        for bad in ["a/b", "é", "a b", "a\0", "a\n"] {
            assert!(matches!(TopicName::new(bad), Err(TopicNameError::Character(_))), "{bad:?}");
        }
    }

    #[test]
    fn dots_and_underscores_collide() {
        let name = |text| TopicName::new(text).expect("valid");
        assert!(name("a.b_c").collides_with(&name("a_b.c")));
        assert!(!name("a.b").collides_with(&name("a-b")));
        assert!(!name("a.b").collides_with(&name("a.bc")));
        assert!(name("__consumer_offsets").is_internal());
    }

    #[test]
    fn segment_file_names() {
        let file = SegmentFile::new(Offset(1005), FileKind::TimeIndex).with(Suffix::Deleted);
        assert_eq!(file.to_string(), "00000000000000001005.timeindex.deleted");
        for bad in [
            "1005.log",
            "00000000000000001005.log2",
            "00000000000000001005.log.gone",
            "00000000000000001005",
            "+0000000000000001005.log",
            "99999999999999999999.log",
            "09223372036854775808.log",
            "0000000000000000100é.log",
        ] {
            assert_eq!(SegmentFile::parse(bad), None, "{bad}");
        }
        let last = SegmentFile::new(Offset::MAX, FileKind::Log);
        assert_eq!(SegmentFile::parse("09223372036854775807.log"), Some(last));
    }

    #[test]
    fn directory_names_as_kafka_writes_them() {
        let parse = |name| PartitionDirectory::parse(name);
        let dots = parse("w.dots_and-dashes-1-1").expect("valid");
        assert_eq!(dots.topic.as_str(), "w.dots_and-dashes-1");
        assert_eq!((dots.partition, dots.state), (PartitionId(1), DirectoryState::Live));
        let gone = parse("w-gone-1.4cd425dd6f3f453690f3e77b9ad4f67b-delete").expect("valid");
        assert_eq!((gone.topic.as_str(), gone.partition), ("w-gone", PartitionId(1)));
        let unique = Unique(0x4cd4_25dd_6f3f_4536_90f3_e77b_9ad4_f67b);
        assert_eq!(gone.state, DirectoryState::Deleted(unique));
        assert_eq!(parse("my-delete-0").expect("valid").topic.as_str(), "my-delete");
        assert_eq!(parse("x-stray"), Err(DirectoryNameError::Unique));
        assert_eq!(parse("data"), Err(DirectoryNameError::NoPartition));
        for bad in ["a-", "a-01", "a-+1", "a-2147483648"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(matches!(parse("-1"), Err(DirectoryNameError::Topic(TopicNameError::Empty))));
    }

    #[test]
    fn long_topics_are_shortened_in_deleted_directories() {
        let topic = TopicName::new(&"t".repeat(249)).expect("valid");
        let state = DirectoryState::Deleted(Unique(1));
        let name = PartitionDirectory { topic, partition: PartitionId(12), state }.to_string();
        assert_eq!(name.len(), DIRECTORY_NAME_BYTES_MAX);
        let again = PartitionDirectory::parse(&name).expect("valid");
        assert_eq!((again.partition, again.state), (PartitionId(12), state));
    }

    proptest! {
        #[test]
        fn names_survive_a_round_trip(
            base in 0..=Offset::MAX.0,
            kind in prop::sample::select(FileKind::ALL.to_vec()),
            suffix in prop::sample::select(Suffix::ALL.to_vec()),
            topic in "[a-zA-Z0-9_-][a-zA-Z0-9._-]{0,60}",
            partition in 0..=i32::MAX.unsigned_abs(),
            unique in any::<u128>(),
            which in 0_usize..4,
        ) {
            let file = SegmentFile { base: Offset(base), kind, suffix };
            prop_assert_eq!(SegmentFile::parse(&file.to_string()), Some(file));
            let unique = Unique(unique);
            let state = [
                DirectoryState::Live,
                DirectoryState::Deleted(unique),
                DirectoryState::Future(unique),
                DirectoryState::Stray(unique),
            ][which];
            let topic = TopicName::new(&topic).expect("valid");
            let directory = PartitionDirectory { topic, partition: PartitionId(partition), state };
            prop_assert_eq!(PartitionDirectory::parse(&directory.to_string()), Ok(directory));
        }

        #[test]
        fn any_text_is_parsed_without_a_panic(text in "\\PC*") {
            let _ = SegmentFile::parse(&text);
            let _ = PartitionDirectory::parse(&text);
            let _ = TopicName::new(&text);
        }
    }
}
