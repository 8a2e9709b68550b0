//! The pieces, or copied ranges of segments, that need not be copied again: those of the previous
//! backup, and those that an interrupted run has left in the work folder.
//!
//! A new piece is written to the work folder under a random number. Once its file is synced, the
//! piece gets a line in a list there.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::destination::Destination;
use super::error::{BackupError, failed};
use super::files;
use super::manifest::Piece;
use super::reuse::{KnownPieces, StoredPiece};
use super::source::Partition;

/// The name of the list. The number in it is the version of the format of the lines.
const LIST_NAME: &str = "list-1.jsonl";

#[derive(Serialize, Deserialize)]
struct Line {
    folder: String,
    topic_id: Option<String>,
    /// The number of the piece's file.
    file: u128,
    piece: Piece,
}

pub struct Pool {
    folder: PathBuf,
    list: File,
    pub known: KnownPieces,
}

impl Pool {
    /// Opens the list in the work folder, and collects the pieces of earlier runs.
    pub fn load(destination: &Destination) -> Result<Pool, BackupError> {
        let folder = destination.pieces();
        let list_path = folder.join(LIST_NAME);
        let list = File::options().create(true).append(true).open(&list_path);
        let list = list.map_err(failed("write", &list_path))?;
        let known = KnownPieces::of(destination.previous.as_ref(), &destination.path);
        let mut pool = Pool { folder, list, known };

        let list_bytes = fs::read(&list_path).map_err(failed("read", &list_path))?;
        for line_bytes in list_bytes.split(|byte| *byte == b'\n') {
            let Ok(line) = serde_json::from_slice::<Line>(line_bytes) else { continue };
            let stored = StoredPiece {
                piece: line.piece,
                topic_id: line.topic_id,
                path: pool.path_of(line.file),
                is_previous: false,
            };
            pool.known.insert(&line.folder, stored);
        }
        Ok(pool)
    }

    /// Removes the pieces in the work folder that are not among the `used` ones.
    pub fn prune<'a>(
        &self,
        used: impl Iterator<Item = &'a StoredPiece>,
    ) -> Result<(), BackupError> {
        let used_paths: HashSet<&PathBuf> = used.map(|stored| &stored.path).collect();
        for name in files::names(&self.folder)? {
            let path = self.folder.join(&name);
            if name != LIST_NAME && !used_paths.contains(&path) {
                fs::remove_file(&path).map_err(failed("remove", &path))?;
            }
        }
        Ok(())
    }

    /// The path of the piece's file that has this number.
    pub fn path_of(&self, file: u128) -> PathBuf {
        self.folder.join(format!("{file:032x}"))
    }

    /// Lists a piece whose file is synced. The list is not synced: if a crash loses the line, the
    /// piece is only copied again.
    pub fn add(&self, partition: &Partition, file: u128, piece: &Piece) -> Result<(), BackupError> {
        let line = Line {
            folder: partition.name(),
            topic_id: partition.topic_id_text(),
            file,
            piece: piece.clone(),
        };
        let text = serde_json::to_string(&line).expect("its keys are strings") + "\n";
        (&self.list).write_all(text.as_bytes()).map_err(failed("write to", &self.folder))
    }
}
