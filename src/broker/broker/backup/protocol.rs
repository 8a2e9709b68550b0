//! The messages between the server and the command `uringlog backup`.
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
/// The command has opened all files that it needs.
pub const OPENED: u8 = b'!';

/// The server gives up the backup if the command is silent for this time.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// A message from the server.
#[derive(Serialize, Deserialize, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// Partitions are being opened or recovered.
    Waiting,
    /// This user may not take a backup, for the given reason.
    Refused(String),
    /// This attempt has failed for the given reason, and another may succeed.
    Retry(String),
    /// Describes one partition. Its unwritten bytes follow the message.
    Partition(PartitionPoint),
    /// A cluster's member sends this message, followed by a snapshot of the metadata.
    Metadata {
        /// The file's name.
        name: String,
        /// The file's length.
        bytes: usize,
    },
    /// All partitions have been described, and their files keep their names for now.
    Complete,
    /// The files have kept their names until the command had opened them.
    Released,
}

/// The state of a partition at the backup's point in time.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct PartitionPoint {
    /// The name of the partition's folder.
    pub folder: String,
    /// The id of the partition's topic.
    pub topic_id: [u8; 16],
    /// The reason why the partition is offline, if it is. The offsets are meaningless then.
    pub offline: Option<String>,
    /// The first readable offset.
    pub log_start: u64,
    /// The first offset on the disk. It is 0 if an earlier release has sent the message.
    #[serde(default)]
    pub local_start: u64,
    /// The first offset that consumers may not read.
    pub high_watermark: u64,
    /// The first offset that is not written yet. It is 0 if an earlier release has sent the
    /// message.
    #[serde(default)]
    pub log_end: u64,
    /// The base offset of the segment that contains the high watermark.
    pub segment: u64,
    /// The position of the high watermark in that segment.
    pub position: u64,
    /// The number of bytes before that position that are not in the file yet.
    pub unwritten: usize,
    /// The first offset that has not been compacted, if compaction has run.
    pub first_dirty: Option<u64>,
    /// Whether the log is or was compacted, so that gaps between its offsets are normal.
    pub is_compacted: bool,
}

/// The address of the server that serves this directory. It is the same for all paths to the
/// directory. The socket is abstract, so that a killed server leaves no file behind that would
/// disturb a copy of the directory.
pub fn address(root: &Path) -> io::Result<SocketAddr> {
    let directory = fs::metadata(root)?;
    let name = format!("uringlog/backup/1/{}/{}", directory.dev(), directory.ino());
    SocketAddr::from_abstract_name(name)
}
