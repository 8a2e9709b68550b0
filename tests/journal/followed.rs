//! What a replica's log should hold, and how a log is compared with that.

use std::path::Path;

use uringlog::format::batch::BatchHeader;
use uringlog::log::replication::epochs::LeaderEpochs;
use uringlog::log::{Cursors, LogState};
use uringlog::units::{LeaderEpoch, Offset, usize_of};

use crate::leader::Led;
use crate::state::batches;
use crate::truncations::Truncating;
use crate::world::World;

pub const EPOCHS_NAME: &str = "leader-epoch-checkpoint";

/// A batch of a leader.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch {
    pub base: Offset,
    /// The offset after its last one.
    pub end: Offset,
    pub epoch: LeaderEpoch,
    pub bytes: Vec<u8>,
}

/// A partition's lines in Kafka's checkpoint files.
#[derive(Clone, Copy, Default, Debug)]
pub struct Checkpoint {
    pub recovery_point: Offset,
    pub log_start: Offset,
    pub high_watermark: Offset,
}

/// One replica.
#[derive(Default)]
pub struct Followed {
    /// All that were appended and not cut, also before the log start.
    pub batches: Vec<Batch>,
    /// The batches that end up to here must survive a power cut.
    pub stored: Offset,
    /// No reader gets a batch that ends after it.
    pub committed: Offset,
    /// The highest since the last truncation.
    pub log_start: Offset,
    pub checkpoint: Checkpoint,
    pub truncating: Option<Truncating>,
    /// Counts only while the log leads.
    pub led: Option<Led>,
    /// Whether a cut has begun and not succeeded: the old log's cursors say nothing any more.
    pub is_cut_open: bool,
    /// Whether a crash may leave it empty at any offset.
    pub is_restarting: bool,
    /// What the last truncation has cut, last first. The next leader may have the same.
    pub cut_off: Vec<Batch>,
}

impl Batch {
    pub fn of(header: &BatchHeader, bytes: &[u8]) -> Batch {
        let base = header.base().expect("stored");
        let last = header.last_offset().expect("stored");
        Batch { base, end: last + 1, epoch: header.leader_epoch, bytes: bytes.to_vec() }
    }

    /// All of a `.log`, or of a range of one.
    pub fn all_in(log: &[u8]) -> Vec<Batch> {
        let batch = |(at, header, _): (usize, BatchHeader, &[u8])| {
            Batch::of(&header, &log[at..][..usize_of(header.size.0)])
        };
        let all = Vec::from_iter(batches(log).map(batch));
        assert_eq!(
            all.iter().map(|batch| batch.bytes.len()).sum::<usize>(),
            log.len(),
            "only batches"
        );
        all
    }
}

impl Checkpoint {
    pub fn of(Cursors { recovery_point, log_start, high_watermark, .. }: Cursors) -> Checkpoint {
        Checkpoint { recovery_point, log_start, high_watermark }
    }
}

impl Followed {
    /// Returns the batches that end after this offset.
    pub fn cut(&mut self, end: Offset) -> Vec<Batch> {
        self.stored = self.stored.min(end);
        self.committed = self.committed.min(end);
        self.batches.split_off(self.batches.partition_point(|batch| batch.end <= end))
    }

    /// They are some of its batches, byte for byte, and none is missing between them.
    pub fn assert_has(&self, found: &[Batch]) {
        let Some(first) = found.first() else { return };
        let known = self.batches.iter().skip_while(|batch| batch.base < first.base).map(Some);
        for (found, known) in found.iter().zip(known.chain(std::iter::repeat(None))) {
            assert!(Some(found) == known, "offset {} was cut, or follows a hole", found.base);
        }
    }
}

impl World {
    /// Takes in what the log says of itself.
    pub fn note_replica(&mut self, slot: usize) {
        self.note_leader(slot);
        let log = self.log(slot).expect("it is open");
        let cursors = log.cursors();
        let is_serving = log.state() == LogState::Serving;
        assert!(cursors.high_watermark <= log.stored_end(), "{cursors:?}");
        let is_page_cache = self.is_page_cache();
        let stored = if is_page_cache { cursors.durable_end } else { log.stored_end() };
        let followed = &mut self.slots[slot].followed;
        followed.log_start = followed.log_start.max(cursors.log_start);
        if followed.is_cut_open {
            return;
        }
        assert!(cursors.high_watermark <= followed.committed.max(cursors.log_start), "{cursors:?}");
        followed.stored = followed.stored.max(stored);
        if is_serving {
            // A resume has dropped what a failed plan had.
            followed.cut(cursors.next);
        }
        // Beside an older log start, deleted segments that were never flushed would count as holes.
        if is_page_cache && followed.truncating.is_none() {
            followed.checkpoint.log_start = cursors.log_start;
        }
    }

    /// After a start: what is stored is there, and nothing that was cut.
    pub fn check_replica(&mut self, slot: usize) {
        let cursors = self.log(slot).expect("it was opened").cursors();
        self.check_followed_files(slot);
        let followed = &mut self.slots[slot].followed;
        assert!(followed.is_restarting || cursors.log_start <= followed.log_start, "{cursors:?}");
        let lost = followed
            .batches
            .iter()
            .find(|batch| cursors.log_end.max(followed.log_start) < batch.end);
        assert!(
            lost.is_none_or(|lost| followed.stored < lost.end),
            "{} was stored: {cursors:?}",
            followed.stored
        );
        assert!(cursors.high_watermark <= followed.committed.max(cursors.log_start), "{cursors:?}");
        followed.cut(cursors.log_end);
        followed.stored = cursors.durable_end;
        followed.log_start = cursors.log_start;
        followed.committed = followed.committed.max(cursors.log_start);
        followed.truncating = None;
        followed.is_cut_open = false;
        followed.is_restarting = false;
    }

    /// For a log whose files have everything: they, its epochs and its producers are as its batches
    /// say.
    pub fn check_followed_files(&self, slot: usize) {
        let log = self.log(slot).expect("it is open");
        let files = self.log_files(slot);
        let cursors = log.cursors();
        let followed = &self.slots[slot].followed;
        assert_eq!(
            Vec::from_iter(files.keys().copied()),
            Vec::from_iter(log.segments().map(|segment| segment.base.0))
        );
        let found = Vec::from_iter(files.values().flat_map(|bytes| Batch::all_in(bytes)));
        followed.assert_has(&found);
        let is_in_log =
            |batch: &&Batch| cursors.log_start < batch.end && batch.end <= cursors.log_end;
        let readable = Vec::from_iter(found.iter().filter(is_in_log));
        assert_eq!(
            readable.len(),
            followed.batches.iter().filter(is_in_log).count(),
            "{cursors:?}"
        );
        assert_eq!(readable.last().map_or(cursors.log_start, |batch| batch.end), cursors.log_end);
        for batch in &readable {
            let epoch = log.epoch_of(batch.base.max(cursors.log_start));
            assert_eq!(epoch, Some(batch.epoch), "of offset {}", batch.base);
        }
        assert!(readable.last().is_none_or(|batch| Some(batch.epoch) == log.last_epoch()));
        self.check_indexes(slot, &files);
        if self.has_producers {
            self.check_producers(slot, &files);
        }
    }

    /// The epochs as a power cut would leave them.
    pub fn durable_epochs(&self, slot: usize) -> LeaderEpochs {
        let path = Path::join(&self.slots[slot].directory, EPOCHS_NAME);
        let text = self.disk.durable_bytes(&path).expect("the file is durable");
        LeaderEpochs::from_text(&text).expect("it is whole")
    }
}
