//! The pieces that need not be copied again: those of the previous backup, and those that an
//! interrupted run has left in the work folder.
//!
//! A new piece is written there under a random name. Once it is synced it gets a line in a list.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::destination::Destination;
use super::error::{BackupError, failed};
use super::files;
use super::manifest::Piece;
use super::reuse::{Known, Stored};
use super::source::Partition;

/// The number is the version of its lines.
const LIST_NAME: &str = "list-1.jsonl";

#[derive(Serialize, Deserialize)]
struct Line {
    folder: String,
    topic_id: Option<String>,
    file: u128,
    piece: Piece,
}

pub struct Pool {
    folder: PathBuf,
    list: File,
    pub known: Known,
}

impl Pool {
    pub fn load(destination: &Destination) -> Result<Pool, BackupError> {
        let folder = destination.pieces();
        let path = folder.join(LIST_NAME);
        let list = File::options().create(true).append(true).open(&path);
        let list = list.map_err(failed("write", &path))?;
        let known = Known::of(destination.previous.as_ref(), &destination.path);
        let mut pool = Pool { folder, list, known };
        let lines = fs::read(&path).map_err(failed("read", &path))?;
        for line in lines.split(|byte| *byte == b'\n') {
            if let Ok(Line { folder, topic_id, file, piece }) = serde_json::from_slice(line) {
                let path = pool.path_of(file);
                pool.known.insert(&folder, Stored { piece, topic_id, path, is_previous: false });
            }
        }
        Ok(pool)
    }

    /// Frees the space of the pieces in the work folder that are of no use any more.
    pub fn prune<'a>(&self, used: impl Iterator<Item = &'a Stored>) -> Result<(), BackupError> {
        let used: HashSet<&PathBuf> = used.map(|it| &it.path).collect();
        for name in files::names(&self.folder)?.iter().filter(|it| *it != LIST_NAME) {
            let path = self.folder.join(name);
            if !used.contains(&path) {
                fs::remove_file(&path).map_err(failed("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Where the new piece with this number is written.
    pub fn path_of(&self, file: u128) -> PathBuf {
        self.folder.join(format!("{file:032x}"))
    }

    /// Notes a piece whose file is synced. A line that a crash takes only costs another copy.
    pub fn add(&self, partition: &Partition, file: u128, piece: &Piece) -> Result<(), BackupError> {
        let folder = partition.name();
        let topic_id = partition.topic_id_text();
        let piece = piece.clone();
        let line = serde_json::to_string(&Line { folder, topic_id, file, piece });
        let line = line.expect("its keys are strings") + "\n";
        (&self.list).write_all(line.as_bytes()).map_err(failed("write to", &self.folder))
    }
}
