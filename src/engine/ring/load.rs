//! The entries of a [`Step::Load`]. A direct load is a chain that opens the file with `O_DIRECT`
//! into the plan's scratch slot, reads, and closes it. Any other load is one read of the open file.

use io_uring::squeue::{Entry, Flags};
use io_uring::{opcode, types};

use crate::disk::plain::path_of;
use crate::disk::{BLOCK_BYTES, Step};
use crate::ring::chain::{AfterStep, ChainContext, open_scratch_entry};
use crate::ring::slots::{Member, OffChain, Role, Slot};
use crate::units::{u64_of, usize_of};

/// Appends the entries for the bytes of a load that are not read yet.
pub(super) fn push_load(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    let bytes_done = slot.bytes_done_of(step);
    let is_fallback = 0 < bytes_done || slot.buffered_step == Some(step);
    let Step::Load { file, load } = &mut slot.plan.steps[step] else { unreachable!("a load") };
    let file_slot = context.file_slot(*file)?;
    let direct = load.direct.as_ref().filter(|_place| !is_fallback);

    let end = match direct {
        Some(_) => load.length.next_multiple_of(BLOCK_BYTES),
        None => load.length,
    };
    let first_vector = slot.vectors.len();
    for mut vector in load.buffers.vectors(usize_of(bytes_done)..end) {
        assert!(slot.vectors.len() < slot.vectors.capacity(), "entries point into this memory");
        let iov_len = vector.len();
        slot.vectors.push(libc::iovec { iov_base: vector.as_mut_ptr().cast(), iov_len });
    }
    let vectors = &slot.vectors[first_vector..];
    let count = u32::try_from(vectors.len()).expect("at most IOV_MAX buffers");
    // A worker makes the read, because even one that must not wait may read the file's extents
    // from the device, and one through the page cache may reclaim memory.
    let read_from = |source| {
        let read = opcode::Readv::new(types::Fixed(source), vectors.as_ptr(), count);
        read.offset(load.at.0 + bytes_done).build().flags(Flags::ASYNC)
    };
    let read_member = Member {
        requested_bytes: Some(u64_of(load.length) - bytes_done),
        ends_step: true,
        ..Member::new(step, Role::Operation)
    };

    let Some(place) = direct else {
        entries.push(read_from(file_slot));
        slot.members.push(Member { pinned_file: Some(file_slot), ..read_member });
        context.files.pin(file_slot);
        return Ok(AfterStep::Continue);
    };
    let scratch = context.scratch;
    let flags = libc::O_RDONLY | libc::O_DIRECT;
    entries.push(open_scratch_entry(&mut slot.paths, &path_of(place), flags, scratch));
    entries.push(read_from(scratch));
    entries.push(opcode::Close::new(types::Fixed(scratch)).build());
    slot.members.extend([
        Member::new(step, Role::OpenScratch),
        Member { role: Role::ReadScratch, ..read_member },
        Member::new(step, Role::CloseScratch),
    ]);
    Ok(AfterStep::Continue)
}
