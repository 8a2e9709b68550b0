//! The entries of a [`Step::WriteDirect`]: open the file with `O_DIRECT`, write, close.
//!
//! The three are linked to each other and to the steps that follow, so a direct write, the buffered
//! remainder, both index writes and the sync are one chain. The file is opened into the plan's
//! scratch slot of the file table, which takes no descriptor.
//!
//! A file of the table can't be opened a second time except by its name. So the name is used only
//! while it leads to the same inode; otherwise the bytes go to the open file, buffered.

use io_uring::squeue::Entry;
use io_uring::{opcode, types};

use crate::disk::aligned::whole_blocks;
use crate::disk::dirfd::Inode;
use crate::disk::plain::{parts_bytes, path_of};
use crate::disk::{Plan, Step, errors};
use crate::ring::chain::{
    ENTRY_BYTES_MAX, Means, done_of, fixed, open_scratch, pin, vectors_from, write_entry,
};
use crate::ring::disk::{RingCounters, RingDisk};
use crate::ring::slots::{Member, OffChain, Role, Slot};
use crate::units::ByteCount;

impl RingDisk {
    /// Finds out, once for each file, which inodes a plan's direct writes are meant for. That fails
    /// for a file which the plan itself opens, and then its name is as good as the open file.
    pub(super) fn identify_direct_files(&mut self, plan: &Plan) {
        for step in &plan.steps {
            if let Step::WriteDirect { file, .. } = *step
                && let Some(slot) = self.files.slot_of(file)
                && self.files.inode_of(slot).is_none()
                && let Some(inode) = self.lend(file).ok().and_then(|it| Inode::of(it).ok())
            {
                self.files.note_inode(slot, inode);
            }
        }
    }
}

/// Pushes the entries for what is left of a direct write. `Ok(true)`: the chain must end here.
pub(super) fn push_direct(
    slot: &mut Slot,
    step: usize,
    means: &mut Means<'_>,
    entries: &mut Vec<Entry>,
) -> Result<bool, OffChain> {
    let done = done_of(slot, step);
    let Step::WriteDirect { file, place, at, parts } = &slot.plan.steps[step] else {
        unreachable!("a direct write")
    };
    let file = fixed(*file, means)?;
    let cut = slot.cut.filter(|(cut_step, ..)| *cut_step == step);
    let bytes_max = cut.map_or(u64::MAX, |(_, bytes, _)| whole_blocks(bytes)).min(ENTRY_BYTES_MAX);
    if let Some((_, _, errno)) = cut.filter(|_| bytes_max == 0) {
        return Err(OffChain::Fail(errors::classify(errno)));
    }
    let at = (*at + ByteCount(done)).0;
    let rest = parts_bytes(parts) - done;
    let (vectors, wanted) = vectors_from(parts, done, rest.min(bytes_max), &mut slot.vectors);
    let write =
        Member { wanted: Some(wanted), ..Member::new(step, Role::Operation, wanted == rest) };
    let path = path_of(place);
    let is_replaced = || means.files.inode_of(file).is_some_and(|it| Inode::at(&path) != Ok(it));
    if slot.buffered == Some(step) || is_replaced() {
        entries.push(write_entry(file, at, vectors));
        slot.members.push(Member { pins: Some(file), ..write });
        pin(means.files, Some(file));
    } else {
        let scratch = means.scratch;
        let flags = libc::O_WRONLY | libc::O_DIRECT;
        let number = means.buffers.number_of_blocks(parts);
        entries.push(open_scratch(&mut slot.paths, &path, flags, scratch));
        entries.push(match (number, vectors) {
            (Some(number), [one]) => {
                let length = u32::try_from(one.iov_len).expect("an entry moves at most 1 GiB");
                let start = one.iov_base.cast_const().cast();
                opcode::WriteFixed::new(types::Fixed(scratch), start, length, number)
                    .offset(at)
                    .build()
            }
            _ => write_entry(scratch, at, vectors),
        });
        entries.push(opcode::Close::new(types::Fixed(scratch)).build());
        slot.members.extend([
            Member::new(step, Role::OpenScratch, false),
            Member { role: Role::WriteScratch { is_fixed: number.is_some() }, ..write },
            Member::new(step, Role::CloseScratch, false),
        ]);
    }
    Ok(!write.ends_step || cut.is_some())
}

/// Counts the direct writes of a finished chain.
pub(super) fn count(members: &[Member], counters: &mut RingCounters) {
    for member in members {
        if let (Role::WriteScratch { is_fixed }, Some(bytes @ 1..)) = (member.role, member.result) {
            counters.direct_writes += 1;
            counters.direct_fixed_writes += u64::from(is_fixed);
            counters.direct_bytes += u64::from(bytes.unsigned_abs());
        }
    }
}
