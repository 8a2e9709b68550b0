//! What a disk tells of the names in a directory.

use crate::units::ByteCount;

/// An entry of a directory; of a symbolic link, what it leads to.
#[derive(Clone, PartialEq, Eq, Debug, PartialOrd, Ord)]
pub struct Listed {
    /// The entry's name.
    pub name: String,
    /// Apparent length in bytes; 0 for what is no file.
    pub length: ByteCount,
    /// Whether it is a directory.
    pub is_directory: bool,
    /// Whether it is a regular file. A link that leads nowhere, a pipe or a device is neither.
    pub is_file: bool,
    /// Whether it is a link to a file of another name.
    pub is_alias: bool,
    /// Last modification, milliseconds since the epoch: Kafka's retention falls back on it.
    pub modified_ms: i64,
}
