//! The entries that a disk returns when it lists a directory.

use crate::units::ByteCount;

/// An entry of a directory. For a symbolic link, the fields describe the link's target.
#[derive(Clone, PartialEq, Eq, Debug, PartialOrd, Ord)]
pub struct Listed {
    /// The entry's name.
    pub name: String,
    /// The apparent length in bytes. It is 0 for anything but a regular file.
    pub length: ByteCount,
    /// Whether the entry is a directory.
    pub is_directory: bool,
    /// Whether the entry is a regular file. A dangling link, a pipe or a device is neither a file
    /// nor a directory.
    pub is_file: bool,
    /// Whether the entry is a symbolic link whose target has another file name.
    pub is_alias: bool,
    /// The modification time in milliseconds since the epoch. Kafka's retention falls back on it.
    pub modified_ms: i64,
}
