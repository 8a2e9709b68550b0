//! `meta.properties`: the cluster and the broker that own a log directory, as Java properties.
//!
//! ```text
//! #
//! #Mon Nov 30 00:31:23 UTC 2026
//! node.id=1
//! directory.id=dT3bNLxjTLafqbbGhVPDqQ
//! version=1
//! cluster.id=4L6g3nShT-eMCtK--X86sw
//! ```

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::format::id::{self, IdError};
use crate::format::java_properties::{self, Property, escaped};
use crate::format::text;
use crate::units::{BrokerId, Timestamp};

/// Name of the file.
pub const FILE_NAME: &str = "meta.properties";

/// The file holds this line until `uringlog restore` has copied everything else. Kafka and every
/// release of uringlog refuse a directory with this version.
pub const UNFINISHED_RESTORE: &str = "version=unfinished-restore\n";

/// A log directory's own id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DirectoryId(pub [u8; 16]);

impl DirectoryId {
    /// In a partition's registration, marks a replica that was created before directories had ids.
    pub const MIGRATING: DirectoryId = DirectoryId(0_u128.to_be_bytes());
    /// In a partition's registration, marks a replica whose broker has not yet chosen a directory.
    pub const UNASSIGNED: DirectoryId = DirectoryId(1_u128.to_be_bytes());
    /// In a partition's registration, marks a replica that is offline.
    pub const LOST: DirectoryId = DirectoryId(2_u128.to_be_bytes());
}

/// Prints the id as the file stores it.
impl std::fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&id::encode(self.0))
    }
}

/// The content of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    /// The cluster's id. It usually has 22 characters of base64, but any text is accepted.
    pub cluster_id: String,
    /// The broker that owns the directory.
    pub node_id: BrokerId,
    /// The directory's id, or `None` if an older Kafka has formatted the directory.
    pub directory_id: Option<DirectoryId>,
}

/// The reason why the file cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MetaPropertiesError {
    /// The file is not UTF-8.
    #[error("meta.properties is not text")]
    NotText,
    /// This line has an invalid `\u` escape.
    #[error("line {0} of meta.properties has a \\u that stands for no character")]
    Escape(usize),
    /// The version is not 1. Brokers that used ZooKeeper wrote version 0.
    #[error("meta.properties has version {0:?}, only 1 is supported (0 is a ZooKeeper broker's)")]
    Version(String),
    /// A required key is missing.
    #[error("meta.properties has no {0}")]
    Missing(&'static str),
    /// The node id is negative or not a number.
    #[error("node.id {0:?} of meta.properties is not a number from 0 to 2147483647")]
    NodeId(String),
    /// The directory's id doesn't parse.
    #[error("directory.id of meta.properties: {0}")]
    DirectoryId(#[from] IdError),
    /// The directory's id is one that Kafka reserves, such as "lost" or "unassigned".
    #[error("directory.id of meta.properties is one of the reserved ids")]
    Reserved,
}

/// Reads the file.
///
/// # Errors
/// [`MetaPropertiesError`].
pub fn parse(bytes: &[u8]) -> Result<MetaProperties, MetaPropertiesError> {
    let text = text::of(bytes).ok_or(MetaPropertiesError::NotText)?;
    let mut values = values_by_name(text)?;

    let version = values.remove("version").ok_or(MetaPropertiesError::Missing("version"))?;
    if version != "1" {
        return Err(MetaPropertiesError::Version(version));
    }

    let node_text = values.remove("node.id").ok_or(MetaPropertiesError::Missing("node.id"))?;
    let node_id = match node_text.parse::<i32>() {
        Ok(number) if number >= 0 => BrokerId(number),
        _ => return Err(MetaPropertiesError::NodeId(node_text)),
    };

    let directory_id = match values.remove("directory.id") {
        Some(encoded_id) => Some(id::decode(&encoded_id)?),
        None => None,
    };
    if directory_id.is_some_and(id::is_reserved) {
        return Err(MetaPropertiesError::Reserved);
    }

    let cluster_id = values.remove("cluster.id").unwrap_or_default();
    if cluster_id.is_empty() {
        return Err(MetaPropertiesError::Missing("cluster.id"));
    }
    Ok(MetaProperties { cluster_id, node_id, directory_id: directory_id.map(DirectoryId) })
}

/// Returns the file's content. The comment in its second line shows `now`.
pub fn print(properties: &MetaProperties, now: Timestamp) -> String {
    let mut text = format!("#\n#{}\n", date(now));
    let _ = writeln!(text, "node.id={}", properties.node_id);
    if let Some(DirectoryId(bytes)) = properties.directory_id {
        let _ = writeln!(text, "directory.id={}", id::encode(bytes));
    }
    let _ = writeln!(text, "version=1\ncluster.id={}", escaped(&properties.cluster_id));
    text
}

/// Parses the properties. If a name is repeated, its last value wins.
fn values_by_name(text: &str) -> Result<BTreeMap<String, String>, MetaPropertiesError> {
    let mut values = BTreeMap::new();
    for Property { line, pair, .. } in java_properties::parse(text) {
        let (name, value) = pair.ok_or(MetaPropertiesError::Escape(line))?;
        values.insert(name, value);
    }
    Ok(values)
}

/// Formats a time as Java's `Date` does, in UTC: `Mon Nov 30 00:31:23 UTC 2026`.
fn date(now: Timestamp) -> String {
    /// The list begins with the weekday of 1 January 1970.
    const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [(&str, u64); 12] = [
        ("Jan", 31),
        ("Feb", 28),
        ("Mar", 31),
        ("Apr", 30),
        ("May", 31),
        ("Jun", 30),
        ("Jul", 31),
        ("Aug", 31),
        ("Sep", 30),
        ("Oct", 31),
        ("Nov", 30),
        ("Dec", 31),
    ];
    /// The end of the year 9999. Later times are clamped, which bounds the loop over the years.
    const SECONDS_MAX: u64 = 253_402_300_799;
    let seconds = u64::try_from(now.0 / 1000).unwrap_or(0).min(SECONDS_MAX);
    let days = seconds / 86_400;
    let weekday = WEEKDAYS[usize::try_from(days % 7).expect("below seven")];

    // Subtract whole years, and then whole months.
    let mut days_left = days;
    let mut year = 1970;
    while days_left >= 365 + leap_days(year) {
        days_left -= 365 + leap_days(year);
        year += 1;
    }
    let mut month = "Jan";
    for (name, mut days_in_month) in MONTHS {
        month = name;
        if name == "Feb" {
            days_in_month += leap_days(year);
        }
        if days_left < days_in_month {
            break;
        }
        days_left -= days_in_month;
    }

    let day = days_left + 1;
    let hour = seconds / 3600 % 24;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    format!("{weekday} {month} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}")
}

/// Returns 1 for a leap year, and 0 for any other year.
fn leap_days(year: u64) -> u64 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    u64::from(is_leap)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> MetaProperties {
        MetaProperties {
            cluster_id: "4L6g3nShT-eMCtK--X86sw".into(),
            node_id: BrokerId(1),
            directory_id: Some(DirectoryId([9; 16])),
        }
    }

    #[test]
    fn the_file_as_kafka_writes_it() {
        let text = print(&sample(), Timestamp(1_796_000_000_123));
        let expected = "#\n#Mon Nov 30 00:53:20 UTC 2026\nnode.id=1\n\
                        directory.id=CQkJCQkJCQkJCQkJCQkJCQ\nversion=1\n\
                        cluster.id=4L6g3nShT-eMCtK--X86sw\n";
        assert_eq!(text, expected);
        assert_eq!(parse(text.as_bytes()), Ok(sample()));
    }

    #[test]
    fn dates_of_leap_years_and_edges() {
        assert_eq!(date(Timestamp(0)), "Thu Jan 01 00:00:00 UTC 1970");
        assert_eq!(date(Timestamp(-1)), "Thu Jan 01 00:00:00 UTC 1970");
        assert_eq!(date(Timestamp(951_782_400_000)), "Tue Feb 29 00:00:00 UTC 2000");
        assert_eq!(date(Timestamp(1_735_689_599_000)), "Tue Dec 31 23:59:59 UTC 2024");
        assert!(date(Timestamp(i64::MAX)).ends_with("9999"));
    }

    #[test]
    fn javas_ways_of_writing_a_pair() {
        let text = "! note\n  node.id : 3\nversion 1\ncluster.id = a\\=b\\:c\nfoo\n\
                    directory.id=CQkJCQkJCQkJCQkJCQkJCQ";
        let read = parse(text.as_bytes()).expect("valid");
        assert_eq!((read.node_id, read.cluster_id.as_str()), (BrokerId(3), "a=b:c"));
    }

    #[test]
    fn no_line_end_becomes_part_of_a_value() {
        let text = print(&sample(), Timestamp(0));
        for end in ["\r", "\r\n", "\r\r\n"] {
            assert_eq!(parse(text.replace('\n', end).as_bytes()), Ok(sample()), "{end:?}");
        }
    }

    #[test]
    fn each_fault_is_told_apart() {
        use MetaPropertiesError::*;
        let text = print(&sample(), Timestamp(0));
        let check = |from: &str, to: &str, fault| {
            assert_eq!(parse(text.replace(from, to).as_bytes()), Err(fault), "{to}");
        };
        check("version=1", "version=0", Version("0".into()));
        check("version=1", "", Missing("version"));
        check("node.id=1", "node.id=-1", NodeId("-1".into()));
        check("node.id=1", "node.id=x", NodeId("x".into()));
        check("node.id=1", "", Missing("node.id"));
        check("4L6g3nShT-eMCtK--X86sw", "", Missing("cluster.id"));
        check("CQkJCQkJCQkJCQkJCQkJCQ", "x", DirectoryId(IdError::Length(1)));
        check("CQkJCQkJCQkJCQkJCQkJCQ", "AAAAAAAAAAAAAAAAAAAAAQ", Reserved);
        check("node.id=1", "node.id=\\u1", Escape(3));
        assert_eq!(parse(&[0xfe]), Err(NotText));
    }

    proptest! {
        #[test]
        fn any_cluster_id_survives(cluster_id in "[\t-~]{1,40}", node in 0..=i32::MAX) {
            let written =
                MetaProperties { cluster_id, node_id: BrokerId(node), directory_id: None };
            let text = print(&written, Timestamp(0));
            prop_assert_eq!(parse(text.as_bytes()), Ok(written));
        }

        #[test]
        fn garbage_is_refused_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
        }
    }
}
