//! Starting: journals replayed and made, logs opened; cut short by the power now and then.

use uringlog::disk::Disk;
use uringlog::disk::sim::SimDisk;
use uringlog::log::manager::journal::{Conflict, Journal, JournalLayout, make, replay};
use uringlog::log::{JournalError, JournalReplay, Logs, OpenOptions, Opening, PartitionLog};

use crate::world::{DIRECTORY_ID, JOURNAL_OWNER, MAKER, Phase, World};

/// Why a start didn't come to its end.
#[derive(Debug)]
pub enum Stopped {
    /// The power went.
    Cut,
    /// The journals can't be replayed.
    Refused(JournalError),
}

impl World {
    /// Starts after whatever has happened. `is_clean`: all was closed in order.
    pub fn start(&mut self, is_clean: bool) -> Result<JournalReplay, Stopped> {
        self.disk.set_quota(None);
        self.disk.set_now(self.now);
        self.calm_faults();
        for slot in &mut self.slots {
            slot.is_open = false;
        }
        self.shards.clear();
        self.pending_opens.clear();
        self.reader = None;
        self.lent_readers.clear();
        let mut report = self.replay()?;
        self.make_journals()?;
        self.load_points();
        for slot in 0..self.slots.len() {
            self.open(slot, is_clean)?;
        }
        self.open_journals()?;
        report.journals.retain(|journal| 0 < journal.records || journal.damaged.is_some());
        Ok(report)
    }

    pub fn swap_disk(&mut self, change: impl FnOnce(SimDisk) -> SimDisk) {
        let empty = SimDisk::new(uringlog::disk::sim::SimOptions::default());
        self.disk = change(std::mem::replace(&mut self.disk, empty));
    }

    fn replay(&mut self) -> Result<JournalReplay, Stopped> {
        let nonce = self.nonces.next();
        let root = World::root();
        let shards = self.settings.shards;
        let replayed = replay(&mut self.disk, MAKER, &root, DIRECTORY_ID, shards, nonce);
        match replayed {
            Ok(_) if self.disk.is_crashed() => Err(Stopped::Cut),
            // As the library's engine, which serves all partitions or none.
            Ok(report) => match report.conflicts.first().cloned() {
                Some(Conflict { file: path, folder, offset, .. }) => {
                    let partition = folder.unwrap_or_default();
                    Err(Stopped::Refused(JournalError::Foreign { path, partition, offset }))
                }
                None => Ok(report),
            },
            Err(_) if self.disk.is_crashed() => Err(Stopped::Cut),
            Err(error) => Err(Stopped::Refused(error)),
        }
    }

    fn make_journals(&mut self) -> Result<(), Stopped> {
        if !self.settings.is_journaled {
            self.shards.push(Logs::default());
            return Ok(());
        }
        let root = World::root();
        let shards = self.settings.shards;
        let wanted =
            JournalLayout { directory: DIRECTORY_ID, shards, length: self.settings.journal_bytes };
        let nonces = &mut self.nonces;
        let made = make(&mut self.disk, MAKER, &root, wanted, &mut || nonces.next());
        let superblocks = match made {
            Ok(superblocks) => superblocks,
            Err(_) if self.disk.is_crashed() => return Err(Stopped::Cut),
            Err(error) => panic!("{error}"),
        };
        for (shard, superblock) in (0..shards).zip(superblocks) {
            let owner = JOURNAL_OWNER + shard;
            let place = World::journal_place(shard);
            let limit = self.settings.plan_bytes_max;
            let (journal, plan) = Journal::new(owner, place, superblock, limit);
            self.pending_opens.push(plan);
            self.pending_opens.extend(self.settings.cache.map(|_| journal.write_behind_plan()));
            let mut logs = Logs::new(Some(journal));
            if let Some(cache) = self.settings.cache {
                logs.write_behind(cache.limits);
                logs.limit_unwritten(cache.unwritten_max);
            }
            self.shards.push(logs);
        }
        Ok(())
    }

    fn open_journals(&mut self) -> Result<(), Stopped> {
        for plan in std::mem::take(&mut self.pending_opens) {
            let finished = self.disk.run(plan);
            if self.disk.is_crashed() {
                return Err(Stopped::Cut);
            }
            assert_eq!(finished.result, Ok(()));
        }
        Ok(())
    }

    fn open(&mut self, slot: usize, is_clean: bool) -> Result<(), Stopped> {
        let is_checkpointed = self.random.one_in(2);
        let name = format!("topic-{}", self.slots[slot].index);
        let listed = self.disk.list(&World::root()).map_err(|_| Stopped::Cut)?;
        let is_there = listed.iter().any(|entry| entry.name == name);
        if self.slots[slot].phase != Phase::Live {
            if is_there {
                self.clear_away(slot);
            }
            if self.disk.is_crashed() {
                return Err(Stopped::Cut);
            }
            self.slots[slot].phase = Phase::Gone;
            return Ok(());
        }
        let known = &self.slots[slot].known;
        let recovery_point = is_checkpointed.then_some(known.recovery_point);
        let how = Opening {
            clean: is_clean,
            recovery_point,
            log_start: Some(known.log_start),
            leader_epoch_bump: false,
        };
        let opened = if self.is_replicated {
            self.open_followed(slot, how)
        } else {
            let spec = self.spec(slot);
            let points = self.points_of(slot);
            PartitionLog::open(&mut self.disk, spec, OpenOptions::at(how, &points), self.now)
        };
        match opened {
            Ok(_) if self.disk.is_crashed() => Err(Stopped::Cut),
            Ok((log, report)) => {
                self.tell(|| format!("opened {name}: {report}"));
                assert!(!is_clean || !report.is_lossy(), "after a clean stop: {report}");
                let active = log.segments().last().expect("there is one").size;
                self.counts.tails +=
                    u64::from(!is_clean && !is_checkpointed && report.checked < active);
                self.insert(slot, log);
                Ok(())
            }
            Err(_) if self.disk.is_crashed() => Err(Stopped::Cut),
            Err(error) => panic!("{name}: {error}"),
        }
    }
}
