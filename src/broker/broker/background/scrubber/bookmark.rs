//! `scrub-position`: the topic, partition and offset at which an unfinished pass continues. Without
//! this file, a server that is restarted often would never read its last partitions.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::replace;
use crate::format::checkpoint::HIGH_WATERMARKS;
use crate::format::names::TopicName;
use crate::format::root_files;
use crate::internals::fs;
use crate::units::{Offset, PartitionId};

const SAVE_EVERY: Duration = Duration::from_secs(60);

/// A point in the scrubber's pass.
#[derive(Clone, PartialEq, Eq)]
pub struct Place {
    pub partition: PartitionKey,
    pub offset: Offset,
}

/// The scrubber's place, which is saved from time to time.
pub struct Bookmark {
    path: PathBuf,
    /// The current place, or `None` between two passes.
    place: Option<Place>,
    /// The place that the file has.
    saved_place: Option<Place>,
    last_save: Instant,
}

impl Bookmark {
    /// Reads the file. If it is missing or invalid, the pass begins with the first partition.
    pub fn load(root: &Path) -> Bookmark {
        let path = root.join(root_files::SCRUB_POSITION);
        let place = fs::read(&path).ok().and_then(|bytes| parse(&bytes));
        Bookmark { path, saved_place: place.clone(), place, last_save: Instant::now() }
    }

    pub fn place(&self) -> Option<&Place> {
        self.place.as_ref()
    }

    /// Moves the bookmark, and saves it if a save is due. An idle server saves it only at its stop.
    pub fn set(&mut self, place: Option<Place>) {
        self.place = place;
        if SAVE_EVERY <= self.last_save.elapsed() && !self.is_server_idle() {
            self.save();
        }
    }

    /// Whether the high watermarks have stood still for a whole interval.
    fn is_server_idle(&self) -> bool {
        let path = self.path.with_file_name(HIGH_WATERMARKS);
        let written = fs::metadata(path).and_then(|metadata| metadata.modified());
        written.is_ok_and(|time| time.elapsed().is_ok_and(|age| SAVE_EVERY < age))
    }

    /// Brings the file up to date. A failure is ignored, because it only makes the next run read
    /// some segments again.
    pub fn save(&mut self) {
        self.last_save = Instant::now();
        if self.place == self.saved_place {
            return;
        }
        let is_saved = match &self.place {
            Some(Place { partition: (topic, partition), offset }) => {
                let text = format!("{topic} {partition} {offset}\n");
                replace(&self.path, text.as_bytes()).is_ok()
            }
            None => fs::remove_file(&self.path).is_ok(),
        };
        if is_saved {
            self.saved_place.clone_from(&self.place);
        }
    }
}

fn parse(bytes: &[u8]) -> Option<Place> {
    let text = str::from_utf8(bytes).ok()?;
    let mut words = text.trim_start_matches('\u{feff}').split_whitespace();
    let topic = TopicName::new(words.next()?).ok()?;
    let partition = PartitionId(words.next()?.parse().ok()?);
    let offset = Offset(words.next()?.parse().ok()?);
    Some(Place { partition: (topic, partition), offset })
}
