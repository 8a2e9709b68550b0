//! Detects losses that leave no trace in a partition: whole batches at its end that are gone with
//! the page cache or with a journal. A consumer may have read those batches, and only a new leader
//! epoch tells it that they are gone.
//!
//! A killed process loses neither the page cache nor a journal, so the next start need not write to
//! each partition. The file `boot-id` tells a kill from a crash of the machine. It names the boot
//! of the machine during which the last server became ready.
//!
//! The start after a power cut may lack the option that chose the page-cache mode, so a server in
//! that mode leaves a marker.
//!
//! A restore loses all that happened after its backup. A restored directory has no `boot-id` until
//! a server has opened all its partitions.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::broker::files::directory::replace;
use crate::format::root_files;
use crate::internals::fs;
use crate::internals::losses::{LossReport, Tally};
use crate::log::{Durability, JournalReplay};
use crate::logger;

/// The file's name in the data directory.
pub const FILE_NAME: &str = root_files::BOOT_ID;
/// The kernel's id of the current boot.
const KERNEL_BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// The file holds this word from the replay of a damaged journal until all epochs are raised.
const JOURNAL_LOST: &str = "journal-lost";

/// Knows which partitions may have lost their newest records since the last run.
pub struct UncleanShutdown {
    has_lost_journal: bool,
    has_lost_cache: bool,
    /// Whether an earlier server was in the page-cache mode, and this one is not.
    has_left_page_cache: bool,
    /// Whether the last server is known to have run since the machine's last boot.
    pub is_same_boot: bool,
    /// Whether the directory was restored from a backup, and no server has become ready on it.
    pub is_restored: bool,
    /// Whether a partition in doubt could not be opened, and so has not got its new epoch.
    has_unopened: AtomicBool,
    /// The count of the losses in the report at the data directory's root.
    pub tally: Tally,
}

impl UncleanShutdown {
    /// Finds out what may have been lost, and adds the unusable journals to the report of losses.
    pub fn of(root: &Path, was_clean: bool, replay: &JournalReplay) -> UncleanShutdown {
        let last_boot = read_word(&root.join(FILE_NAME));
        let has_lost_journal = replay.is_lossy() || last_boot.as_deref() == Some(JOURNAL_LOST);
        let is_same_boot = last_boot.is_some() && last_boot == current_boot_id();
        let is_restored = last_boot.is_none() && fs::exists(root.join(root_files::BACKUP_MANIFEST));
        let has_lost_cache = !was_clean && (last_boot.is_some() || is_restored) && !is_same_boot;
        if has_lost_journal {
            write_word(root, JOURNAL_LOST);
        }

        let mut report = LossReport::load(root);
        report.add_journals(replay.journals.iter().filter_map(|journal| journal.kept.clone()));

        UncleanShutdown {
            has_lost_journal,
            has_lost_cache,
            is_same_boot,
            is_restored,
            has_left_page_cache: false,
            has_unopened: AtomicBool::new(false),
            tally: report.tally(),
        }
    }

    /// Compares this server's default mode with the marker, and leaves the marker if it is needed.
    pub fn note_mode(&mut self, root: &Path, mode: Durability) {
        let marker = root.join(root_files::PAGE_CACHE_MODE);
        let has_marker = fs::exists(&marker);
        self.has_left_page_cache = has_marker && mode == Durability::Device;
        if !has_marker
            && mode == Durability::PageCache
            && let Err(error) = replace(&marker, b"")
        {
            logger::warn!("{error}");
        }
    }

    /// Logs the consequences of a power cut. A lost journal is reported by its replay instead.
    pub fn warn_of_lost_cache(&self, is_member: bool) {
        if !self.has_lost_cache || self.has_lost_journal {
            return;
        }
        let remedy = if is_member {
            "fetch them from their leaders again"
        } else {
            "get a new leader epoch"
        };
        logger::warn!(
            "the machine went down under the last server: partitions in page-cache mode may \
             lack their newest records, and {remedy}"
        );
    }

    /// Whether partitions with this mode of durability may have lost records.
    pub fn concerns(&self, mode: Durability) -> bool {
        let was_cached = mode == Durability::PageCache || self.has_left_page_cache;
        self.has_lost_journal || (self.has_lost_cache && was_cached)
    }

    /// Notes that a partition of the last run could not be opened. That matters only if the
    /// partition may have lost records.
    pub fn note_unopened(&self, mode: Durability) {
        if self.is_restored || self.concerns(mode) {
            self.has_unopened.store(true, Ordering::Relaxed);
        }
    }

    /// Writes the current boot's id, once all partitions have been tried. If a partition in doubt
    /// is not open, the file stays as it is, so that the start that opens it knows of the loss too.
    pub fn record_boot_id(&self, root: &Path) {
        if self.has_unopened.load(Ordering::Relaxed) {
            return;
        }
        write_word(root, &current_boot_id().unwrap_or_default());
        if self.has_left_page_cache {
            // A marker that stays only makes the next power cut raise epochs needlessly.
            let _ = fs::remove_file(root.join(root_files::PAGE_CACHE_MODE));
        }
    }
}

fn current_boot_id() -> Option<String> {
    read_word(Path::new(KERNEL_BOOT_ID_PATH))
}

fn read_word(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    // The conversion is lossy, so that a damaged id counts as another boot's and not as missing.
    let text = String::from_utf8_lossy(&bytes);
    Some(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Replaces `boot-id`, unless it has this word already. A failure is only logged.
fn write_word(root: &Path, word: &str) {
    let path = root.join(FILE_NAME);
    if read_word(&path).as_deref() == Some(word) {
        return;
    }
    if let Err(error) = replace(&path, format!("{word}\n").as_bytes()) {
        logger::warn!("{error}");
    }
}
