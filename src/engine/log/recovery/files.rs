//! Blocking file operations over the [`Disk`] trait, for code that must read before it can decide.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::cut_files::Cut;
use super::report::OpenError;
use super::transactions::{CoordinatorLog, ReportDoubts};
use crate::disk::errors::is_failed_sync;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{Disk, DiskError, FileId, Finished, Lane, Listed, Place, Plan, PlanTag, Step};
use crate::log::segments::file_steps::replace_steps;
use crate::units::{ByteCount, Position, usize_of};

/// The most bytes that [`Files::copy`] reads and writes at a time.
const COPY_BYTES: u64 = 1 << 20;

/// The files of one partition directory.
pub(in crate::log) struct Files<'a> {
    pub disk: &'a mut dyn Disk,
    pub directory: Arc<Path>,
    /// The number that sets these files and plans apart from those of other users of the disk.
    pub owner: u32,
    /// The number of [`FileId`]s that have been assigned.
    pub count: u32,
    /// The open files, which [`Files::abandon`] closes when recovery fails.
    pub open: Vec<FileId>,
    /// Whether a sync has failed. Data in the page cache may then never reach the device.
    pub has_failed_sync: bool,
    /// The transaction coordinator's log, which is asked about lost markers.
    pub coordinator: Option<&'a CoordinatorLog>,
    /// The function that reports transactions in doubt before their markers are written.
    pub report_doubts: Option<ReportDoubts>,
    /// The damage at which the recovery of a replica has failed.
    pub damage: Option<Cut>,
    /// The number of plans of [`Files::start`] that are in flight.
    started_in_flight: usize,
    /// The outcomes of the plans of [`Files::start`] that have finished.
    started_outcomes: Vec<Finished>,
}

impl<'a> Files<'a> {
    /// Gives access to a directory, with no file open yet. `owner` must be unique on this disk.
    pub fn new(disk: &'a mut dyn Disk, directory: Arc<Path>, owner: u32) -> Files<'a> {
        Files {
            disk,
            directory,
            owner,
            count: 0,
            open: Vec::new(),
            has_failed_sync: false,
            coordinator: None,
            report_doubts: None,
            damage: None,
            started_in_flight: 0,
            started_outcomes: Vec::new(),
        }
    }
}

impl Files<'_> {
    /// Assigns the id for a file that a step is going to open.
    pub fn new_file(&mut self) -> FileId {
        let number = self.count;
        self.count = number.checked_add(1).expect("a log opens fewer than 2^32 files");
        FileId { owner: self.owner, number }
    }

    pub fn place(&self, name: &str) -> Place {
        Place { directory: self.directory.clone(), name: name.into() }
    }

    /// Runs the steps as one plan and waits for it. Returns the plan, whose buffers hold the bytes
    /// that were read.
    pub fn run(&mut self, steps: Steps) -> Result<Plan, OpenError> {
        let tag = PlanTag { owner: self.owner, lane: Lane::Housekeeping, number: 0 };
        let finished = self.submit_and_wait(Plan { tag, steps });

        // Even a failed plan may have opened or closed files.
        let completed_steps = match finished.result {
            Ok(()) => finished.plan.steps.len(),
            Err(failure) => failure.step,
        };
        for step in &finished.plan.steps[..completed_steps] {
            match step {
                Step::Create { file, .. } | Step::Open { file, .. } => self.open.push(*file),
                Step::Close { file } => self.open.retain(|open_file| open_file != file),
                _ => {}
            }
        }

        match finished.result {
            Ok(()) => Ok(finished.plan),
            Err(failure) => {
                let step = &finished.plan.steps[failure.step];
                self.has_failed_sync |= is_failed_sync(step, failure.error);
                let what = describe(step);
                Err(OpenError::Disk { what, error: failure.error })
            }
        }
    }

    /// Submits a step without waiting for it. The step must not open or close a file, and `number`
    /// must not be 0.
    pub fn start(&mut self, number: u64, step: Step) {
        assert!(number != 0, "that is the number of the plans that are waited for");
        let tag = PlanTag { owner: self.owner, lane: Lane::Housekeeping, number };
        self.disk.submit(Plan { tag, steps: Steps::from_iter([step]) });
        self.started_in_flight += 1;
    }

    /// Waits for all steps of [`Files::start`] and returns their outcomes.
    pub fn finish_started(&mut self) -> Vec<Finished> {
        let in_flight = std::mem::take(&mut self.started_in_flight);
        let mut outcomes = std::mem::take(&mut self.started_outcomes);
        self.disk.enter();
        for _ in 0..in_flight {
            let finished = self.disk.reap(true).expect("each has a plan");
            outcomes.push(finished);
        }
        outcomes
    }

    /// Runs a plan to its end. Keeps the outcomes of the started plans that finish meanwhile.
    fn submit_and_wait(&mut self, plan: Plan) -> Finished {
        if self.started_in_flight == 0 {
            return self.disk.run(plan);
        }
        let tag = plan.tag;
        self.disk.submit(plan);
        self.disk.enter();
        loop {
            let finished = self.disk.reap(true).expect("a plan was just submitted");
            if finished.plan.tag == tag {
                return finished;
            }
            self.started_in_flight -= 1;
            self.started_outcomes.push(finished);
        }
    }

    /// Runs a single step and waits for it.
    pub fn step(&mut self, step: Step) -> Result<(), OpenError> {
        self.run(Steps::from_iter([step]))?;
        Ok(())
    }

    /// Lists the directory, sorted by name.
    pub fn list(&mut self) -> Result<Vec<Listed>, OpenError> {
        self.disk.list(&self.directory).map_err(|error| self.listing_error(error))
    }

    /// Lists the commit journals, the file with their count, and leftovers of both. The partitions'
    /// directories are not examined.
    pub fn list_journals(&mut self) -> Result<Vec<Listed>, OpenError> {
        self.disk.list_with(&self.directory, "journal").map_err(|error| self.listing_error(error))
    }

    fn listing_error(&self, error: DiskError) -> OpenError {
        OpenError::Disk { what: format!("list {}", self.directory.display()), error }
    }

    /// Opens an existing file.
    pub fn open(&mut self, name: &str) -> Result<FileId, OpenError> {
        let file = self.new_file();
        let place = self.place(name);
        self.step(Step::Open { file, place })?;
        Ok(file)
    }

    /// Opens a file for writing, and creates it if it is missing. An existing file keeps its bytes.
    pub fn create(&mut self, name: &str) -> Result<FileId, OpenError> {
        let file = self.new_file();
        let place = self.place(name);
        self.step(Step::Create { file, place })?;
        Ok(file)
    }

    pub fn close(&mut self, file: FileId) -> Result<(), OpenError> {
        self.step(Step::Close { file })
    }

    /// Fills all of `buffer` with the file's bytes from `at` on.
    pub fn read(
        &mut self,
        file: FileId,
        at: Position,
        buffer: BytesMut,
    ) -> Result<BytesMut, OpenError> {
        let mut plan = self.run(Steps::from_iter([Step::Read { file, at, bytes: buffer }]))?;
        let Some(Step::Read { bytes, .. }) = plan.steps.pop() else {
            unreachable!("the plan comes back as it went")
        };
        Ok(bytes)
    }

    /// Opens a file, reads `length` bytes from `at` on, and closes it.
    pub fn read_range(&mut self, name: &str, at: u64, length: u64) -> Result<BytesMut, OpenError> {
        if length == 0 {
            return Ok(BytesMut::new());
        }
        let file = self.new_file();
        let place = self.place(name);
        let bytes = BytesMut::zeroed(usize_of(length));
        let mut plan = self.run(Steps::from_iter([
            Step::Open { file, place },
            Step::Read { file, at: Position(at), bytes },
            Step::Close { file },
        ]))?;
        let Step::Read { bytes, .. } = plan.steps.swap_remove(1) else {
            unreachable!("the plan comes back as it went")
        };
        Ok(bytes)
    }

    pub fn write(&mut self, file: FileId, at: Position, bytes: Bytes) -> Result<(), OpenError> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.step(Step::Write { file, at, parts: Parts::from_iter([bytes]) })
    }

    /// Syncs a file, and evicts its bytes at and after `from` from the page cache, so that later
    /// reads show what the device has. After a failed sync the page cache has data that the device
    /// lacks, and another sync succeeds because it finds nothing to write.
    ///
    /// The file's length is set again too. No read shows that a failed sync has lost a truncation,
    /// and the removed bytes would return after a power cut.
    ///
    /// Direct reads would not depend on what the kernel evicts, but not every file system has them,
    /// and all reads here would need aligned buffers.
    pub fn sync_and_evict(
        &mut self,
        name: &str,
        from: Position,
        length: ByteCount,
    ) -> Result<(), OpenError> {
        let mut file = self.new_file();
        let place = self.place(name);
        let set_length = [Step::Create { file, place }, Step::Truncate { file, length }];
        let is_writable = self.run_if_permitted(Steps::from_iter(set_length))?;
        if !is_writable {
            // This server cannot have had a failed write to a read-only file.
            file = self.open(name)?;
        }

        // The sync comes first, because the kernel does not evict dirty pages.
        let mut steps = Steps::from_iter([Step::Sync { file }]);
        if from.0 < length.0 {
            steps.push(Step::Forget { file, from });
        }
        steps.push(Step::Close { file });
        self.run(steps)?;
        Ok(())
    }

    /// Whether all of these files may be written. The files must exist.
    pub fn are_writable(&mut self, names: &[String]) -> Result<bool, OpenError> {
        let mut steps = Steps::new();
        for name in names {
            let file = self.new_file();
            let place = self.place(name);
            steps.push(Step::Create { file, place });
            steps.push(Step::Close { file });
        }
        self.run_if_permitted(steps)
    }

    /// Sets a file's modification time. Returns `false` if permission is denied, because only the
    /// file's owner may set the time.
    pub fn set_modified(&mut self, name: &str, modified_ms: i64) -> Result<bool, OpenError> {
        let place = self.place(name);
        self.run_if_permitted(Steps::from_iter([Step::SetModified { place, modified_ms }]))
    }

    /// Runs the steps. Returns `false` if permission for one of them is denied.
    fn run_if_permitted(&mut self, steps: Steps) -> Result<bool, OpenError> {
        match self.run(steps) {
            Ok(_) => Ok(true),
            Err(OpenError::Disk { error: DiskError::Denied(_), .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Closes all open files. Errors are ignored, since the disk may have failed already.
    pub fn abandon(&mut self) {
        self.finish_started();
        for file in std::mem::take(&mut self.open) {
            let _ = self.close(file);
        }
    }

    /// Replaces a small file atomically.
    pub fn replace(&mut self, name: &str, text: Vec<u8>) -> Result<(), OpenError> {
        let file = self.new_file();
        let steps = replace_steps(file, &self.directory.clone(), name, text);
        self.run(steps)?;
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> Result<(), OpenError> {
        let place = self.place(name);
        self.step(Step::Remove { place })
    }

    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), OpenError> {
        let from = self.place(from);
        let to = self.place(to);
        self.step(Step::Rename { from, to })
    }

    pub fn sync_directory(&mut self) -> Result<(), OpenError> {
        let directory = self.directory.clone();
        self.step(Step::SyncDirectory { directory })
    }

    /// Truncates an open file and syncs it.
    pub fn truncate(&mut self, file: FileId, length: ByteCount) -> Result<(), OpenError> {
        let steps = [Step::Truncate { file, length }, Step::Sync { file }];
        self.run(Steps::from_iter(steps))?;
        Ok(())
    }

    /// Copies `[from, to)` of an open file to the file `name`, overwriting it. Syncs the copy, but
    /// not the directory.
    pub fn copy(
        &mut self,
        source: FileId,
        from: Position,
        to: Position,
        name: &str,
    ) -> Result<(), OpenError> {
        let target = self.create(name)?;
        self.step(Step::Truncate { file: target, length: ByteCount(0) })?;
        let mut at = from;
        while at < to {
            let length = (to - at).0.min(COPY_BYTES);
            let bytes = self.read(source, at, BytesMut::zeroed(usize_of(length)))?;
            let target_at = Position((at - from).0);
            self.write(target, target_at, bytes.freeze())?;
            at += ByteCount(length);
        }

        let steps = [Step::Sync { file: target }, Step::Close { file: target }];
        self.run(Steps::from_iter(steps))?;
        Ok(())
    }
}

/// Names a step for an error message.
fn describe(step: &Step) -> String {
    match step {
        Step::CreateDirectory { place } => format!("create directory {}", place.name),
        Step::Create { place, .. } => format!("open {} for writing", place.name),
        Step::Open { place, .. } => format!("open {}", place.name),
        Step::OpenDirect { place, .. } => format!("open {} for direct writing", place.name),
        Step::Allocate { length, .. } => format!("extend a file to {length} bytes"),
        Step::Write { at, .. } => format!("write at {at}"),
        Step::WriteDirect { at, .. } => format!("write directly at {at}"),
        Step::Lock { .. } => "lock a file".to_owned(),
        Step::WriteDurable { at, .. } => format!("write durably at {at}"),
        Step::Read { at, .. } => format!("read at {at}"),
        Step::Load { load, .. } => format!("read at {}", load.at),
        Step::Truncate { length, .. } => format!("truncate a file to {length} bytes"),
        Step::Sync { .. } => "sync a file".to_owned(),
        Step::Forget { .. } => "drop a file from the page cache".to_owned(),
        Step::SetModified { place, .. } => format!("set the time of {}", place.name),
        Step::Rename { from, to } => format!("rename {} to {}", from.name, to.name),
        Step::Remove { place } => format!("remove {}", place.name),
        Step::RemoveDirectory { place } => format!("remove directory {}", place.name),
        Step::SyncDirectory { directory } => format!("sync directory {}", directory.display()),
        Step::Close { .. } => "close a file".to_owned(),
    }
}
