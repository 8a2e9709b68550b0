//! Delays housekeeping plans while the scheduler of the directory prepares for them.
//!
//! All other plans start at once. A housekeeping plan that reads a cold `.log`, as the cleaner's
//! do, is *delayed* until that range is loaded. Beside durable appends, the cleaner's output so far
//! is written back first. Its sync would otherwise put a whole segment into the device's queue.
//!
//! A delayed plan blocks the later plans of its log. So it starts as soon as an append waits for it
//! or for space, and after [`DELAY_MAX`] in any case.

use std::cell::Cell;
use std::future::Future;
use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use super::Upkeep;
use crate::disk::scheduler::{Class, REQUEST_BYTES_MIN, Request, SequentialReader};
use crate::disk::{FileId, Lane, Place, Plan, Step};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::ring::sync_range;
use crate::shard::reading::open_to_read;
use crate::shard::runtime::{on, supervision};
use crate::units::u64_of;

/// This bounds the delay of all else that may wait for a delayed plan, such as a deletion.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// The cleaner's output is written back in multiples of this size, so that no page goes twice.
const WRITEBACK_BYTES_MIN: u64 = 256 << 10;

/// The file that a log's housekeeping has read last.
pub(super) struct Input {
    file: FileId,
    reader: SequentialReader,
}

/// The segment that the cleaner is writing.
pub(super) struct Output {
    file: FileId,
    place: Place,
    written_back_to: Cell<u64>,
}

impl Upkeep {
    /// Returns the cleaner's output and its length, if the plan writes to it.
    fn output_of(&self, plan: &Plan) -> Option<(Rc<Output>, u64)> {
        let mut output = self.cleaner_output.borrow_mut();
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

    /// Submits a plan of a log or of the journal, at once or when the scheduler permits.
    pub(crate) fn schedule(self: &Rc<Self>, plan: Plan) {
        match plan.tag.lane {
            Lane::Housekeeping => self.schedule_housekeeping(plan),
            Lane::Append | Lane::Read | Lane::WriteOut => self.runner.submit(plan),
        }
    }

    fn schedule_housekeeping(self: &Rc<Self>, plan: Plan) {
        let loaded = self.load_input(&plan);
        let output = self.output_of(&plan);
        let dirty = output.filter(|(output, end)| {
            output.written_back_to.get() < *end && self.runner.scheduler().has_appends()
        });
        if loaded.is_none() && dirty.is_none() {
            return self.runner.submit(plan);
        }
        let upkeep = self.clone();
        self.delay(plan, async move {
            if let Some((output, end)) = dirty {
                upkeep.write_back(&output, end).await;
            }
            if let Some(loaded) = loaded {
                loaded.await;
            }
        });
    }

    /// Submits a plan when `preparation` has ended, or when the plan has become urgent.
    fn delay(self: &Rc<Self>, plan: Plan, preparation: impl Future<Output = ()> + 'static) {
        let upkeep = self.clone();
        supervision::spawn(async move {
            let urgency = async {
                while !upkeep.is_awaited(plan.tag.owner) {
                    upkeep.runner.until_turn_ends().await;
                }
            };
            tokio::select! {
                biased;
                () = urgency => {}
                _ = tokio::time::timeout(DELAY_MAX, preparation) => {}
            }
            upkeep.runner.submit(plan);
            upkeep.runner.enter_and_reap();
        });
    }

    /// Whether appends, or a stop, wait for the plans of this log or for the space that they free.
    fn is_awaited(&self, number: u32) -> bool {
        let is_disk_full = self.host.reserve().is_some_and(|reserve| reserve.is_disk_full());
        is_disk_full || self.partitions.is_stopped() || self.partitions.logs().is_awaited(number)
    }

    /// Returns the future that loads the plan's first long read, and the bytes that are likely to
    /// follow it, unless the page cache has them.
    fn load_input(&self, plan: &Plan) -> Option<impl Future<Output = ()> + use<>> {
        let (file, range) = plan.steps.iter().find_map(long_read)?;
        let opening = plan.steps.iter().find_map(|step| match step {
            Step::Open { file: opened, place } if *opened == file => Some(place),
            _ => None,
        });
        let descriptor = match opening {
            Some(place) => open_to_read(place).ok()?,
            None => self.reading.descriptor(file)?,
        };
        let length = u64::try_from(rustix::fs::fstat(&descriptor).ok()?.st_size).ok()?;
        let cell = self.partitions.cell(plan.tag.owner)?;
        let scheduler = self.runner.scheduler().clone();
        let input = match cell.upkeep.input.take() {
            Some(input) if input.file == file => input,
            Some(_) | None => {
                let reader = SequentialReader::new(scheduler.clone(), Class::Ordinary, length);
                Box::new(Input { file, reader })
            }
        };
        let absent = input.reader.advance(descriptor.as_fd(), range);
        cell.upkeep.input.set(Some(input));
        let absent = absent?;

        // Consumers must not take the bytes that come from the device now for checked.
        self.reading.reader(&cell).end_trust();
        let reading = self.reading.clone();
        let load = move || scheduler.load(descriptor.as_fd(), Class::Ordinary, absent);
        Some(async move { on(reading.loaders(), load).await })
    }

    /// Writes the cleaner's output back up to `end`. The file is opened anew, because the kernel
    /// reports a failed write once to each open file, and the cleaner's own sync must still see it.
    async fn write_back(&self, output: &Output, end: u64) {
        let Ok(descriptor) = open_to_read(&output.place) else { return };
        while output.written_back_to.get() < end {
            let start = output.written_back_to.get();
            let request = Request { bytes: end - start, class: Class::Ordinary };
            let permit = self.runner.scheduler().acquire(request).await;
            let piece = start..start + permit.bytes();
            output.written_back_to.set(piece.end);
            let descriptor = descriptor.clone();
            let write = move || permit.write_back(&descriptor, piece, sync_range);
            let _ = on(self.reading.loaders(), write).await;
        }
    }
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
