//! The pieces that need not be copied again: those of the previous backup, and those that an
//! interrupted run has left in the work folder.
//!
//! A new piece is written there under a random name. Once it is synced it gets a line in a list.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::destination::Destination;
use super::error::{BackupError, failed};
use super::files;
use super::manifest::Piece;
use crate::format::names::FileKind;
use crate::units::Offset;

/// The number is the version of its lines.
const LIST_NAME: &str = "list-1.jsonl";

/// A piece, and the file that has it.
#[derive(Clone, Debug)]
pub struct Stored {
    pub piece: Piece,
    pub topic_id: Option<String>,
    pub path: PathBuf,
    /// Whether that lies in the previous backup, with its indexes.
    pub is_previous: bool,
}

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
    /// By partition and the source's segment; the longest first.
    known: HashMap<String, BTreeMap<u64, Vec<Stored>>>,
}

impl Pool {
    pub fn load(destination: &Destination) -> Result<Pool, BackupError> {
        let folder = destination.pieces();
        let path = folder.join(LIST_NAME);
        let list = File::options().create(true).append(true).open(&path);
        let list = list.map_err(failed("write", &path))?;
        let mut pool = Pool { folder, list, known: HashMap::new() };
        for (name, entry) in destination.previous.iter().flat_map(|it| &it.partitions) {
            for piece in &entry.pieces {
                let path = destination.path.join(name).join(piece.name(FileKind::Log));
                let (piece, topic_id) = (piece.clone(), entry.topic_id.clone());
                pool.insert(name, Stored { piece, topic_id, path, is_previous: true });
            }
        }
        let lines = fs::read(&path).map_err(failed("read", &path))?;
        for line in lines.split(|byte| *byte == b'\n') {
            if let Ok(Line { folder, topic_id, file, piece }) = serde_json::from_slice(line) {
                let path = pool.path_of(file);
                pool.insert(&folder, Stored { piece, topic_id, path, is_previous: false });
            }
        }
        Ok(pool)
    }

    /// What was copied from a segment of this name at some time.
    pub fn of_segment(&self, folder: &str, base: Offset) -> &[Stored] {
        self.known.get(folder).and_then(|it| it.get(&base.0)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether this very file seems to be copied up to this length.
    pub fn has_end(&self, folder: &str, base: Offset, bytes: u64, origin: (u64, u64)) -> bool {
        let mut pieces = self.of_segment(folder, base).iter().map(|it| &it.piece);
        pieces.any(|it| it.origin == origin && it.from.checked_add(it.bytes) == Some(bytes))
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
    pub fn add(&self, folder: String, file: u128, stored: &Stored) -> Result<(), BackupError> {
        let (topic_id, piece) = (stored.topic_id.clone(), stored.piece.clone());
        let line = serde_json::to_string(&Line { folder, topic_id, file, piece });
        let line = line.expect("its keys are strings") + "\n";
        (&self.list).write_all(line.as_bytes()).map_err(failed("write to", &self.folder))
    }

    fn insert(&mut self, folder: &str, stored: Stored) {
        let of_folder = self.known.entry(folder.to_owned()).or_default();
        let of_segment = of_folder.entry(stored.piece.segment).or_default();
        let at = of_segment.partition_point(|it| stored.piece.bytes <= it.piece.bytes);
        of_segment.insert(at, stored);
    }
}
