//! The entries of a [`Step::WriteDurable`]. Such a write bypasses the page cache, overwrites blocks
//! in place, and completes only when the bytes are on the device. The commit journal writes its
//! records this way.

use std::path::Path;

use io_uring::squeue::Entry;
use io_uring::{opcode, types};

use crate::disk::aligned::{check_alignment, whole_blocks};
use crate::disk::faults::WriteFault;
use crate::disk::plain::path_of;
use crate::disk::{Plan, Step, device, errors};
use crate::ring::chain::{AfterStep, ChainContext, ENTRY_BYTES_MAX, sync_entry};
use crate::ring::disk::RingDisk;
use crate::ring::files::FileSlot;
use crate::ring::slots::{InjectedShortWrite, Member, OffChain, Role, Slot};
use crate::units::{ByteCount, u64_of, usize_of};

/// The way in which a ring makes a write durable. Both ways are durable on every device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DurableWrites {
    /// One write with `RWF_DSYNC`. If the device needs a flush after it, the kernel leaves that to
    /// a worker of the system, which on a busy core runs only at the next tick.
    Single,
    /// A write and a linked `fdatasync`. The sync runs on a worker of the ring, which belongs to
    /// the process and so gets a busy core as soon as the process's other threads would.
    Linked,
}

impl DurableWrites {
    /// The faster way for this file. An unknown device may need a flush.
    pub fn best_for(file: &Path) -> DurableWrites {
        if device::writes_through(file) { DurableWrites::Single } else { DurableWrites::Linked }
    }
}

impl RingDisk {
    /// Makes all further durable writes in this way, whatever their device.
    pub fn write_durably(&mut self, way: DurableWrites) {
        self.durable_writes = Some(way);
    }

    /// Prepares the ring for a journal's records, if this plan opens the journal.
    pub(super) fn note_journal(&mut self, plan: &Plan) {
        for step in &plan.steps {
            let Step::OpenDirect { place, .. } = step else { continue };
            self.durable_writes.get_or_insert_with(|| DurableWrites::best_for(&path_of(place)));
            self.admission.note_journal();
        }
    }
}

/// Appends the entries of a durable write. The caller ends the chain after them, even if they cover
/// the whole step.
pub(super) fn push_durable(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    inject_write_fault(slot, step, context);
    let Step::WriteDurable { file, at, buffer } = &slot.plan.steps[step] else {
        unreachable!("a durable write")
    };
    let file_slot = context.file_slot(*file)?;
    check_alignment(*at).map_err(OffChain::Fail)?;

    let mut bytes_max = ENTRY_BYTES_MAX;
    if let Some(fault) = slot.injected_fault_of(step) {
        bytes_max = bytes_max.min(whole_blocks(fault.bytes));
        if bytes_max == 0 {
            return Err(OffChain::Fail(errors::classify(fault.errno)));
        }
    }

    let bytes_done = slot.bytes_done_of(step);
    let position = *at + ByteCount(bytes_done);
    let unwritten = &buffer.bytes()[usize_of(bytes_done)..];
    let requested_bytes = u64_of(unwritten.len()).min(bytes_max);
    let bytes = &unwritten[..usize_of(requested_bytes)];
    let is_last_write = bytes.len() == unwritten.len();

    let way = if slot.lacks_sync_worker { DurableWrites::Single } else { context.durable_writes };
    let buffer_number = context.buffers.number_of(buffer);
    entries.push(write_entry(way, file_slot, position.0, bytes, buffer_number));
    slot.members.push(Member {
        requested_bytes: Some(requested_bytes),
        ends_step: is_last_write && way == DurableWrites::Single,
        pinned_file: Some(file_slot),
        ..Member::new(step, Role::Operation)
    });
    context.files.pin(file_slot);

    // The sync after the last write also covers those of earlier chains.
    if is_last_write && way == DurableWrites::Linked {
        entries.push(sync_entry(file_slot));
        slot.members.push(Member { ends_step: true, ..Member::new(step, Role::LinkedSync) });
    }
    Ok(AfterStep::EndChain)
}

/// Makes the write. The bytes must stay where they are until the entry's completion, so they must
/// belong to the slot's plan.
fn write_entry(
    way: DurableWrites,
    file: FileSlot,
    at: u64,
    bytes: &[u8],
    buffer_number: Option<u16>,
) -> Entry {
    let length = u32::try_from(bytes.len()).expect("an entry moves at most 1 GiB");
    let file = types::Fixed(file);
    let start = bytes.as_ptr();
    let flags = match way {
        DurableWrites::Single => libc::RWF_DSYNC,
        DurableWrites::Linked => 0,
    };
    match buffer_number {
        Some(number) => {
            opcode::WriteFixed::new(file, start, length, number).offset(at).rw_flags(flags).build()
        }
        None => opcode::Write::new(file, start, length).offset(at).rw_flags(flags).build(),
    }
}

/// Asks a test's fault hook whether to cut the write short. That happens once for each step, when
/// the hook no longer holds the step back as a sync.
fn inject_write_fault(slot: &mut Slot, step: usize, context: &ChainContext<'_>) {
    let Some(faults) = context.faults else { return };
    if step < slot.durable_faults_checked_until {
        return;
    }
    slot.durable_faults_checked_until = step + 1;
    if let WriteFault::Short { bytes, errno } = faults.before_write() {
        slot.injected_fault = Some(InjectedShortWrite { step, bytes, errno });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Aligned, BLOCK_BYTES};

    /// Returns the words of an entry, of which `rw_flags` is the eighth (`struct io_uring_sqe`).
    fn words(entry: &Entry) -> [u32; 16] {
        // SAFETY: an entry of 64 bytes is plain words, owned by the caller and only copied.
        unsafe { std::mem::transmute_copy(entry) }
    }

    #[test]
    fn a_single_write_carries_the_flag_that_makes_it_durable() {
        let mut buffer = Aligned::new(2 * BLOCK_BYTES);
        buffer.set_length(2 * BLOCK_BYTES);
        let flag = u32::try_from(libc::RWF_DSYNC).expect("a small flag");
        for (number, code) in [(None, opcode::Write::CODE), (Some(3), opcode::WriteFixed::CODE)] {
            let entry = write_entry(DurableWrites::Single, 7, 1 << 33, buffer.bytes(), number);
            assert_eq!(entry.get_opcode(), u32::from(code));
            let words = words(&entry);
            assert_eq!((words[1], words[3], words[6], words[7]), (7, 2, 8192, flag));
        }
    }
}
