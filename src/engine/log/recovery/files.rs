//! Blocking file operations over the [`Disk`] trait, for code that must read before it can decide.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::cut::Cut;
use super::report::OpenError;
use super::transactions::{CoordinatorLog, ReportDoubts};
use crate::disk::errors::is_failed_sync;
use crate::disk::plan::{Parts, Steps};
use crate::disk::{Disk, DiskError, FileId, Finished, Lane, Listed, Place, Plan, PlanTag, Step};
use crate::log::housekeeping::replace_steps;
use crate::units::{ByteCount, Position, usize_of};

/// The files of one partition directory.
pub(in crate::log) struct Files<'a> {
    pub disk: &'a mut dyn Disk,
    pub directory: Arc<Path>,
    pub owner: u32,
    /// How many [`FileId`]s have been assigned.
    pub count: u32,
    /// Files that are open, to be closed when recovery fails.
    pub open: Vec<FileId>,
    /// Whether a sync has failed: what the page cache holds may never reach the device.
    pub has_failed_sync: bool,
    /// The transaction coordinator's log, which is asked about lost markers.
    pub coordinator: Option<&'a CoordinatorLog>,
    /// The function that reports transactions in doubt before their markers are written.
    pub report_doubts: Option<ReportDoubts>,
    /// The damage at which the recovery of a replica has failed.
    pub damage: Option<Cut>,
    /// The number of plans of [`Files::start`] in flight, and the outcomes of the finished ones.
    started: (usize, Vec<Finished>),
}

impl<'a> Files<'a> {
    /// Gives access to a directory, with no file open yet. `owner` must be unique on this disk.
    pub fn new(disk: &'a mut dyn Disk, directory: Arc<Path>, owner: u32) -> Files<'a> {
        let open = Vec::new();
        Files {
            disk,
            directory,
            owner,
            count: 0,
            open,
            has_failed_sync: false,
            coordinator: None,
            report_doubts: None,
            damage: None,
            started: (0, Vec::new()),
        }
    }
}

impl Files<'_> {
    pub fn new_file(&mut self) -> FileId {
        let number = self.count;
        self.count = number.checked_add(1).expect("a log opens fewer than 2^32 files");
        FileId { owner: self.owner, number }
    }

    pub fn place(&self, name: &str) -> Place {
        Place { directory: self.directory.clone(), name: name.into() }
    }

    /// Runs the steps as one plan and waits for it.
    pub fn run(&mut self, steps: Steps) -> Result<Plan, OpenError> {
        let tag = PlanTag { owner: self.owner, lane: Lane::Housekeeping, number: 0 };
        let finished = self.run_while_others_in_flight(Plan { tag, steps });
        let done = finished.result.map_or_else(|it| it.step, |()| finished.plan.steps.len());
        for step in &finished.plan.steps[..done] {
            match step {
                Step::Create { file, .. } | Step::Open { file, .. } => self.open.push(*file),
                Step::Close { file } => self.open.retain(|it| it != file),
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
        self.started.0 += 1;
    }

    /// Waits for all steps of [`Files::start`] and returns their outcomes.
    pub fn finish_started(&mut self) -> Vec<Finished> {
        let (in_flight, mut over) = std::mem::take(&mut self.started);
        self.disk.enter();
        over.extend((0..in_flight).map(|_| self.disk.reap(true).expect("each has a plan")));
        over
    }

    fn run_while_others_in_flight(&mut self, plan: Plan) -> Finished {
        if self.started.0 == 0 {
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
            self.started.0 -= 1;
            self.started.1.push(finished);
        }
    }

    pub fn step(&mut self, step: Step) -> Result<(), OpenError> {
        self.run(Steps::from_iter([step])).map(drop)
    }

    pub fn list(&mut self) -> Result<Vec<Listed>, OpenError> {
        self.disk.list(&self.directory).map_err(|error| self.unlisted(error))
    }

    /// Lists the journals, the file with their count, and leftovers of both. It does not examine
    /// the partitions' folders.
    pub fn list_journals(&mut self) -> Result<Vec<Listed>, OpenError> {
        self.disk.list_with(&self.directory, "journal").map_err(|error| self.unlisted(error))
    }

    fn unlisted(&self, error: DiskError) -> OpenError {
        OpenError::Disk { what: format!("list {}", self.directory.display()), error }
    }

    pub fn open(&mut self, name: &str) -> Result<FileId, OpenError> {
        let file = self.new_file();
        let place = self.place(name);
        self.step(Step::Open { file, place })?;
        Ok(file)
    }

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

    /// Syncs a file and drops it from the page cache from `from` on, so that later reads show what
    /// the device has. After a failed sync the page cache has data that the device lacks, and
    /// another sync succeeds because it finds nothing to write.
    ///
    /// The file's length is set again too. No read shows that a failed sync has lost a truncation,
    /// and the removed bytes would return after a power cut.
    ///
    /// Direct reads would not depend on what the kernel drops, but not every file system has them,
    /// and all reads here would need aligned buffers.
    pub fn forget(
        &mut self,
        name: &str,
        from: Position,
        length: ByteCount,
    ) -> Result<(), OpenError> {
        let file = self.new_file();
        let place = self.place(name);
        let opened = [Step::Create { file, place }, Step::Truncate { file, length }];
        // A read-only file can have had no failed write by this server.
        let file =
            if self.is_permitted(Steps::from_iter(opened))? { file } else { self.open(name)? };
        // The sync comes first, because the kernel does not drop dirty pages.
        let forget = (from.0 < length.0).then_some(Step::Forget { file, from });
        let steps = [Step::Sync { file }].into_iter().chain(forget).chain([Step::Close { file }]);
        self.run(Steps::from_iter(steps)).map(drop)
    }

    /// Whether all of these files, which exist, may be written.
    pub fn are_writable(&mut self, names: &[String]) -> Result<bool, OpenError> {
        let steps = names.iter().flat_map(|name| {
            let file = self.new_file();
            let place = self.place(name);
            [Step::Create { file, place }, Step::Close { file }]
        });
        let steps = steps.collect();
        self.is_permitted(steps)
    }

    /// Sets a file's modification time. Returns `false` if that is denied: only its owner may do
    /// so.
    pub fn date(&mut self, name: &str, modified_ms: i64) -> Result<bool, OpenError> {
        let place = self.place(name);
        self.is_permitted(Steps::from_iter([Step::SetModified { place, modified_ms }]))
    }

    /// Runs the steps. Returns `false` if permission for one is denied.
    pub fn is_permitted(&mut self, steps: Steps) -> Result<bool, OpenError> {
        match self.run(steps) {
            Err(OpenError::Disk { error: DiskError::Denied(_), .. }) => Ok(false),
            ran => ran.map(|_| true),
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
        self.run(steps).map(drop)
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
        self.run(Steps::from_iter(steps)).map(drop)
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
            self.write(target, Position((at - from).0), bytes.freeze())?;
            at += ByteCount(length);
        }
        self.run(Steps::from_iter([Step::Sync { file: target }, Step::Close { file: target }]))
            .map(drop)
    }
}

const COPY_BYTES: u64 = 1 << 20;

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
