//! Losses that leave no trace in a partition: whole batches at its end, gone with the page cache or
//! with a journal. A consumer may have read them, and only a new leader epoch tells it so.
//!
//! A kill loses neither, and its start stays free of a write for each partition. `boot-id` tells
//! the two apart: it names the boot of the machine in which the last server became ready.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::files::directory::replace;
use crate::format::loss_report::{Loss, LossKind};
use crate::format::root_files;
use crate::internals::fs;
use crate::internals::losses::{LossReport, Tally};
use crate::log::{Durability, JournalReplay};
use crate::logger;

/// The file's name in the data directory.
pub const FILE_NAME: &str = root_files::BOOT_ID;
const KERNELS: &str = "/proc/sys/kernel/random/boot_id";

/// Stands in the file from the replay of a damaged journal until all epochs are raised.
const JOURNAL_LOST: &str = "journal-lost";

/// Which partitions may end earlier than they did.
pub struct UncleanShutdown {
    has_lost_journal: bool,
    has_lost_cache: bool,
    /// Whether the last server is known to have run since the machine's last boot.
    pub is_same_boot: bool,
    /// Whether a partition could not be opened, and so has not got its new epoch.
    has_unopened: AtomicBool,
    /// The count of the losses in the report at the data directory's root.
    pub tally: Tally,
}

impl UncleanShutdown {
    /// Also reports the journals that could not be used.
    pub fn of(root: &Path, was_clean: bool, replay: &JournalReplay) -> UncleanShutdown {
        let last = read(&root.join(FILE_NAME));
        let has_lost_journal = replay.is_lossy() || last.as_deref() == Some(JOURNAL_LOST);
        let is_same_boot = last.is_some() && last == read(Path::new(KERNELS));
        let has_lost_cache = !was_clean && last.is_some() && !is_same_boot;
        if has_lost_journal {
            write(root, JOURNAL_LOST);
        }
        let mut report = LossReport::load(root);
        let kind = LossKind::Journal;
        let kept = replay.journals.iter().filter_map(|it| it.kept.clone());
        report.add(
            kept.map(|it| Loss { kind, kept_in: Some(it), ..Loss::default() }).collect(),
            None,
        );
        let has_unopened = AtomicBool::new(false);
        let tally = report.tally();
        UncleanShutdown { has_lost_journal, has_lost_cache, is_same_boot, has_unopened, tally }
    }

    /// Says what follows from a power cut. A lost journal is reported by its replay.
    pub fn warn_of_lost_cache(&self, is_member: bool) {
        if self.has_lost_cache && !self.has_lost_journal {
            let remedy = match is_member {
                true => "fetch them from their leaders again",
                false => "get a new leader epoch",
            };
            logger::warn!(
                "the machine went down under the last server: partitions in page-cache mode may \
                 lack their newest records, and {remedy}"
            );
        }
    }

    /// Whether partitions of this mode are among them.
    pub fn concerns(&self, mode: Durability) -> bool {
        self.has_lost_journal || (self.has_lost_cache && mode == Durability::PageCache)
    }

    /// A partition of the last run could not be opened. It counts if its records are in doubt.
    pub fn note_unopened(&self, mode: Durability) {
        self.has_unopened.fetch_or(self.concerns(mode), Ordering::Relaxed);
    }

    /// Notes this boot once all partitions were tried. If one in doubt is not open, the file stays
    /// as it is, so that the start which opens it knows of the loss too.
    pub fn record_boot_id(&self, root: &Path) {
        if !self.has_unopened.load(Ordering::Relaxed) {
            write(root, &read(Path::new(KERNELS)).unwrap_or_default());
        }
    }
}

fn read(path: &Path) -> Option<String> {
    // A damaged id is another boot's, not none.
    let bytes = fs::read(path).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim().to_owned())
}

fn write(root: &Path, word: &str) {
    let path = root.join(FILE_NAME);
    if read(&path).as_deref() != Some(word)
        && let Err(error) = replace(&path, format!("{word}\n").as_bytes())
    {
        logger::warn!("{error}");
    }
}
