//! `scrub-position`: topic, partition and offset at which an unfinished pass goes on. Without it a
//! server that is restarted often would never read its last partitions.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::directory::replace;
use crate::format::names::TopicName;
use crate::format::root_files;
use crate::internals::fs;
use crate::units::{Offset, PartitionId};

const SAVE_EVERY: Duration = Duration::from_secs(60);

type Place = (PartitionKey, Offset);

pub struct Bookmark {
    path: PathBuf,
    place: Option<Place>,
    on_file: Option<Place>,
    saved: Instant,
}

impl Bookmark {
    /// Without a file that makes sense, the pass begins anew.
    pub fn load(root: &Path) -> Bookmark {
        let path = root.join(root_files::SCRUB_POSITION);
        let place = fs::read(&path).ok().and_then(|text| parse(str::from_utf8(&text).ok()?));
        Bookmark { path, on_file: place.clone(), place, saved: Instant::now() }
    }

    pub fn place(&self) -> Option<&Place> {
        self.place.as_ref()
    }

    pub fn set(&mut self, place: Option<Place>) {
        self.place = place;
        if SAVE_EVERY <= self.saved.elapsed() {
            self.save();
        }
    }

    /// A failure costs only that some segments are read again.
    pub fn save(&mut self) {
        self.saved = Instant::now();
        let is_saved = match &self.place {
            same if *same == self.on_file => return,
            None => fs::remove_file(&self.path).is_ok(),
            Some(((topic, partition), offset)) => {
                replace(&self.path, format!("{topic} {partition} {offset}\n").as_bytes()).is_ok()
            }
        };
        if is_saved {
            self.on_file.clone_from(&self.place);
        }
    }
}

fn parse(text: &str) -> Option<Place> {
    let mut words = text.trim_start_matches('\u{feff}').split_whitespace();
    let key = (TopicName::new(words.next()?).ok()?, PartitionId(words.next()?.parse().ok()?));
    Some((key, Offset(words.next()?.parse().ok()?)))
}
