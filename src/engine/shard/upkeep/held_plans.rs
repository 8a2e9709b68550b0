//! Connects a shard's plans with the scheduler of its directory.
//!
//! Most plans start at once, and are only counted as foreground. A housekeeping plan that reads a
//! cold `.log`, as the cleaner's do, is *held* until that range is loaded. Beside durable appends,
//! the cleaner's output so far is written back first. Its sync would otherwise put a whole segment
//! into the device's queue.
//!
//! A held plan blocks the later plans of its log. So it starts as soon as an append waits for it or
//! for space, and after [`HOLD_MAX`] in any case.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::disk::plain::{parts_bytes, path_of};
use crate::disk::scheduler::{Class, Meter, REQUEST_BYTES_MIN, Request, Scheduler};
use crate::disk::{
    DiskError, FileId, Finished, Lane, Place, Plan, PlanTag, Step, errors, fs, page_cache,
};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::ring::sync_range;
use crate::shard::engine::{Core, on};
use crate::shard::read_ahead::PlannedRead;
use crate::shard::supervision;
use crate::units::u64_of;

/// This bounds the delay of all else that may wait for a held plan, such as a deletion.
const HOLD_MAX: Duration = Duration::from_millis(500);
/// The cleaner's output is written back in multiples of this size, so that no page goes twice.
const WRITEBACK_BYTES_MIN: u64 = 256 << 10;

/// A shard's side of the scheduler.
pub(super) struct Scheduling {
    scheduler: Arc<Scheduler>,
    pub meter: Arc<Meter>,
    /// The one synced append whose latency is being measured, and the time of its submission.
    timed: Cell<Option<(PlanTag, u64)>>,
    /// Tells the held plans to look whether an append waits for them.
    pub turn_ended: Notify,
    output: RefCell<Option<Rc<Output>>>,
}

/// The segment that the cleaner is writing.
struct Output {
    file: FileId,
    place: Place,
    written_back_to: Cell<u64>,
}

impl Scheduling {
    pub fn new(scheduler: Arc<Scheduler>) -> Scheduling {
        Scheduling {
            meter: scheduler.add_shard(),
            scheduler,
            timed: Cell::new(None),
            turn_ended: Notify::new(),
            output: RefCell::default(),
        }
    }

    pub fn note_submission(&self, plan: &Plan) {
        if plan.tag.lane == Lane::Append
            && self.timed.get().is_none()
            && plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }))
        {
            self.timed.set(Some((plan.tag, self.scheduler.now_us())));
        }
    }

    pub fn note_completion(&self, Finished { plan, result }: &Finished) {
        if let Some((tag, submitted_us)) = self.timed.get()
            && tag == plan.tag
        {
            self.timed.set(None);
            if result.is_ok() {
                let now_us = self.scheduler.now_us();
                self.meter.add_latency(now_us - submitted_us, now_us);
            }
        }
        if matches!(plan.tag.lane, Lane::Append | Lane::WriteOut) {
            self.meter.add_bytes(written_bytes(plan));
        }
    }

    /// Returns the cleaner's output and its length, if the plan writes to it.
    fn output_of(&self, plan: &Plan) -> Option<(Rc<Output>, u64)> {
        let mut output = self.output.borrow_mut();
        for step in &plan.steps {
            match (step, &*output) {
                (Step::Create { file, place }, _) if is_cleaned_log(place) => {
                    let place = place.clone();
                    *output =
                        Some(Rc::new(Output { file: *file, place, written_back_to: Cell::new(0) }));
                }
                (Step::Write { file, at, .. }, Some(output)) if *file == output.file => {
                    return Some((output.clone(), at.0 - at.0 % WRITEBACK_BYTES_MIN));
                }
                _ => {}
            }
        }
        None
    }
}

impl Core {
    /// The scheduler of the engine's directory.
    pub fn scheduler(&self) -> &Arc<Scheduler> {
        &self.scheduling.scheduler
    }

    /// Submits a plan of a log or of the journal, at once or when the scheduler permits.
    pub(super) fn schedule(self: &Rc<Self>, plan: Plan) {
        match plan.tag.lane {
            Lane::Housekeeping => self.schedule_housekeeping(plan),
            Lane::Append | Lane::Read | Lane::WriteOut => self.submit(plan),
        }
    }

    fn schedule_housekeeping(self: &Rc<Self>, plan: Plan) {
        let read = self.planned_read(&plan);
        let loaded = read.and_then(|read| self.begin_load(&read, read.descriptor.clone()));
        let output = self.scheduling.output_of(&plan);
        let dirty = output.filter(|(output, end)| {
            output.written_back_to.get() < *end && self.scheduler().has_appends()
        });
        if loaded.is_none() && dirty.is_none() {
            return self.submit(plan);
        }
        let core = self.clone();
        self.hold(plan, async move {
            if let Some((output, end)) = dirty {
                core.write_back(&output, end).await;
            }
            if let Some(loaded) = loaded {
                loaded.await;
            }
        });
    }

    /// Submits a plan when `preparation` has ended, or when the plan has become urgent.
    fn hold(self: &Rc<Self>, plan: Plan, preparation: impl Future<Output = ()> + 'static) {
        let core = self.clone();
        supervision::spawn(async move {
            let urgency = async {
                while !core.is_awaited(plan.tag.owner) {
                    core.scheduling.turn_ended.notified().await;
                }
            };
            tokio::select! {
                biased;
                () = urgency => {}
                _ = tokio::time::timeout(HOLD_MAX, preparation) => {}
            }
            core.submit(plan);
            core.enter_and_reap();
        });
    }

    /// Whether appends, or a stop, wait for the plans of this log or for the space that they free.
    fn is_awaited(&self, number: u32) -> bool {
        let is_disk_full = self.setup().is_some_and(|setup| setup.directory.reserve.is_disk_full());
        is_disk_full || self.is_stopped() || self.logs.borrow().is_awaited(number)
    }

    /// Describes the plan's first long read, if it has one.
    fn planned_read(&self, plan: &Plan) -> Option<PlannedRead> {
        let (file, range) = plan.steps.iter().find_map(long_read)?;
        let opening = plan.steps.iter().find_map(|step| match step {
            Step::Open { file: opened, place } if *opened == file => Some(place),
            _ => None,
        });
        let descriptor = match opening {
            Some(place) => open(place).ok()?,
            None => self.descriptor(file)?,
        };
        page_cache::stop_read_ahead(descriptor.as_fd());
        let length = u64::try_from(rustix::fs::fstat(&descriptor).ok()?.st_size).ok()?;
        let touched_end = range.end.min(length);
        Some(PlannedRead {
            file,
            descriptor,
            range,
            touched_end,
            stored_end: length,
            inflow: 0,
            is_awaited: false,
            presence: OnceCell::new(),
        })
    }

    /// Writes the cleaner's output back up to `end`. The file is opened anew, because the kernel
    /// reports a failed write once to each open file, and the cleaner's own sync must still see it.
    async fn write_back(&self, output: &Output, end: u64) {
        let Ok(descriptor) = open(&output.place) else { return };
        while output.written_back_to.get() < end {
            let start = output.written_back_to.get();
            let request = Request { bytes: end - start, class: Class::Ordinary };
            let permit = self.scheduler().acquire(request).await;
            let piece = start..start + permit.bytes();
            output.written_back_to.set(piece.end);
            let descriptor = descriptor.clone();
            let write = move || permit.write_back(&descriptor, piece, sync_range);
            let _ = on(&self.read_ahead.loaders, write).await;
        }
    }
}

/// The load that a plan's writes put on the device, now or when they are written back.
pub(super) fn written_bytes(plan: &Plan) -> u64 {
    let bytes_of = |step: &Step| match step {
        Step::Write { parts, .. } => parts_bytes(parts),
        Step::WriteDirect { parts, .. } => parts_bytes(parts),
        Step::WriteDurable { buffer, .. } => u64_of(buffer.length()).max(REQUEST_BYTES_MIN),
        Step::Sync { .. } => REQUEST_BYTES_MIN,
        _ => 0,
    };
    plan.steps.iter().map(bytes_of).sum()
}

fn long_read(step: &Step) -> Option<(FileId, Range<u64>)> {
    let Step::Read { file, at, bytes } = step else { return None };
    let length = u64_of(bytes.len());
    (REQUEST_BYTES_MIN / 2 <= length).then_some((*file, at.0..at.0 + length))
}

fn is_cleaned_log(place: &Place) -> bool {
    SegmentFile::parse(&place.name)
        .is_some_and(|file| file.kind == FileKind::Log && file.suffix == Suffix::Cleaned)
}

/// Opens a file for reading.
pub(super) fn open(place: &Place) -> Result<Arc<OwnedFd>, DiskError> {
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK;
    let file = fs::open_flags(path_of(place), flags).map_err(errors::of_errno)?;
    Ok(Arc::new(file.into()))
}
