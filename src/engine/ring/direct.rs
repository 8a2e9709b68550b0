//! The entries of a [`Step::WriteDirect`]: open the file with `O_DIRECT`, write, close.
//!
//! The three are linked to each other and to the steps that follow, so a direct write, the buffered
//! remainder, both index writes and the sync are one chain. The file is opened into the plan's
//! *scratch slot*, a slot of the ring's file table for temporary use, which takes no descriptor.
//!
//! A file in the table can be opened a second time only by its path. So the path is used only while
//! it leads to the same inode. Otherwise the bytes go to the open file, through the page cache.

use io_uring::squeue::Entry;
use io_uring::{opcode, types};

use crate::disk::aligned::whole_blocks;
use crate::disk::dirfd::Inode;
use crate::disk::plain::{parts_bytes, path_of};
use crate::disk::{Plan, Step, errors};
use crate::ring::chain::{
    AfterStep, ChainContext, ENTRY_BYTES_MAX, keep_vectors, open_scratch_entry, total_bytes,
    write_entry,
};
use crate::ring::disk::{RingCounters, RingDisk};
use crate::ring::files::FileSlot;
use crate::ring::slots::{Member, OffChain, Role, Slot};
use crate::units::ByteCount;

impl RingDisk {
    /// Notes the inode of each file that the plan writes directly, unless it is known already.
    ///
    /// A file that the plan itself opens is skipped. Its path is as reliable for the write as it is
    /// for that open.
    pub(super) fn identify_direct_files(&mut self, plan: &Plan) {
        for step in &plan.steps {
            let Step::WriteDirect { file, .. } = *step else { continue };
            let Some(file_slot) = self.files.slot_of(file) else { continue };
            if self.files.inode_of(file_slot).is_some() {
                continue;
            }
            let Ok(descriptor) = self.lend(file) else { continue };
            if let Ok(inode) = Inode::of(descriptor) {
                self.files.note_inode(file_slot, inode);
            }
        }
    }
}

/// Appends the entries for the bytes of a direct write that are not written yet.
pub(super) fn push_direct(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    let Step::WriteDirect { file, place, at, parts } = &slot.plan.steps[step] else {
        unreachable!("a direct write")
    };
    let file_slot = context.file_slot(*file)?;

    let mut bytes_max = ENTRY_BYTES_MAX;
    let fault = slot.injected_fault_of(step);
    if let Some(fault) = fault {
        bytes_max = bytes_max.min(whole_blocks(fault.bytes));
        if bytes_max == 0 {
            return Err(OffChain::Fail(errors::classify(fault.errno)));
        }
    }

    let bytes_done = slot.bytes_done_of(step);
    let position = *at + ByteCount(bytes_done);
    let bytes_left = parts_bytes(parts) - bytes_done;
    let vectors = keep_vectors(&mut slot.vectors, parts, bytes_done, bytes_left.min(bytes_max));
    let requested_bytes = total_bytes(vectors);
    let ends_step = requested_bytes == bytes_left;
    let write_member = Member {
        requested_bytes: Some(requested_bytes),
        ends_step,
        ..Member::new(step, Role::Operation)
    };

    let path = path_of(place);
    let was_refused = slot.buffered_step == Some(step);
    let is_replaced = || match context.files.inode_of(file_slot) {
        Some(open_inode) => Inode::at(&path) != Ok(open_inode),
        None => false,
    };
    if was_refused || is_replaced() {
        entries.push(write_entry(file_slot, position.0, vectors));
        slot.members.push(Member { pinned_file: Some(file_slot), ..write_member });
        context.files.pin(file_slot);
    } else {
        let scratch = context.scratch;
        let buffer_number = context.buffers.number_of_blocks(parts);
        let flags = libc::O_WRONLY | libc::O_DIRECT;
        let open = open_scratch_entry(&mut slot.paths, &path, flags, scratch);
        entries.push(open);
        entries.push(direct_write_entry(scratch, position.0, vectors, buffer_number));
        entries.push(opcode::Close::new(types::Fixed(scratch)).build());

        let role = Role::WriteScratch { is_fixed: buffer_number.is_some() };
        slot.members.extend([
            Member::new(step, Role::OpenScratch),
            Member { role, ..write_member },
            Member::new(step, Role::CloseScratch),
        ]);
    }

    if ends_step && fault.is_none() { Ok(AfterStep::Continue) } else { Ok(AfterStep::EndChain) }
}

/// Makes a `WRITE_FIXED` for a single vector in a registered buffer, and otherwise an ordinary
/// write. The vectors and their bytes must belong to the plan's slot.
fn direct_write_entry(
    file: FileSlot,
    at: u64,
    vectors: &[libc::iovec],
    buffer_number: Option<u16>,
) -> Entry {
    if let Some(number) = buffer_number
        && let [vector] = vectors
    {
        let length = u32::try_from(vector.iov_len).expect("an entry moves at most 1 GiB");
        let start = vector.iov_base.cast_const().cast();
        return opcode::WriteFixed::new(types::Fixed(file), start, length, number)
            .offset(at)
            .build();
    }
    write_entry(file, at, vectors)
}

/// Counts the direct writes of a finished chain.
pub(super) fn count_writes(members: &[Member], counters: &mut RingCounters) {
    for member in members {
        if let Role::WriteScratch { is_fixed } = member.role
            && let Some(bytes) = member.result
            && 0 < bytes
        {
            counters.direct_writes += 1;
            counters.direct_fixed_writes += u64::from(is_fixed);
            counters.direct_bytes += u64::from(bytes.unsigned_abs());
        }
    }
}
