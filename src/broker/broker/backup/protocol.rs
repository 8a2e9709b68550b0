//! What the server and the command say to each other.
//!
//! ```text
//! server   waiting ... | partition [bytes] ... | [metadata] | complete |        | released
//! command                                                     | OPENING ... OPENED |
//! ```
//!
//! The server's messages are lines of JSON, and `refused` or `retry` may take the place of any. The
//! command sends single bytes, so it can name no path.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::internals::fs;

/// The command is still opening files.
pub const OPENING: u8 = b'.';
/// It has all that it needs.
pub const OPENED: u8 = b'!';

/// A command that is silent for so long loses its hold.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// From the server.
#[derive(Serialize, Deserialize, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// Partitions are being opened or recovered.
    Waiting,
    /// This user gets no backup.
    Refused(String),
    /// Not this time.
    Retry(String),
    /// Followed by its unwritten bytes.
    Partition(PartitionPoint),
    /// A cluster's member sends this message, followed by a snapshot of the metadata.
    Metadata {
        /// The file's name.
        name: String,
        /// Its length.
        bytes: usize,
    },
    /// All partitions are named, and their files keep their names.
    Complete,
    /// They have kept them until the command had opened them.
    Released,
}

/// Where a partition stood.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct PartitionPoint {
    /// The name of its folder.
    pub folder: String,
    /// The id of the partition's topic.
    pub topic_id: [u8; 16],
    /// Why it is offline. Its offsets say nothing then.
    pub offline: Option<String>,
    /// The first readable offset.
    pub log_start: u64,
    /// The first offset on the disk; 0 from an earlier release.
    #[serde(default)]
    pub local_start: u64,
    /// The first offset that consumers may not read.
    pub high_watermark: u64,
    /// 0 from an earlier release.
    #[serde(default)]
    pub log_end: u64,
    /// The base of the segment that the high watermark is in.
    pub segment: u64,
    /// Its position there.
    pub position: u64,
    /// So many bytes before that position are not in the file yet.
    pub unwritten: usize,
    /// The first offset that compaction has not gone over, if it has run.
    pub first_dirty: Option<u64>,
    /// Whether gaps between its offsets are normal.
    pub is_compacted: bool,
}

/// The socket of the server that has this directory, by whatever path. It is abstract, so that a
/// killed server leaves no file behind that a copy of the directory would trip over.
pub fn address(root: &Path) -> io::Result<SocketAddr> {
    let found = fs::metadata(root)?;
    SocketAddr::from_abstract_name(format!("uringlog/backup/1/{}/{}", found.dev(), found.ino()))
}
