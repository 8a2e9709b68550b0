//! The entry of a [`Step::WriteDurable`]: direct, in place, and complete when the bytes are on the
//! device. The commit journal writes its records this way.

use io_uring::squeue::Entry;
use io_uring::{opcode, types};

use crate::disk::Step;
use crate::disk::aligned::{check_alignment, whole_blocks};
use crate::disk::errors;
use crate::disk::faults::WriteFault;
use crate::ring::chain::{ENTRY_BYTES_MAX, Means, done_of, fixed, pin};
use crate::ring::files::FileSlot;
use crate::ring::slots::{Member, OffChain, Slot};
use crate::units::{ByteCount, u64_of, usize_of};

/// Pushes the one entry of a durable write. `Ok(true)`: only a part of it. The chain ends with it
/// in any case.
pub(super) fn push_durable(
    slot: &mut Slot,
    step: usize,
    means: &mut Means<'_>,
    entries: &mut Vec<Entry>,
) -> Result<bool, OffChain> {
    ask_about_bytes(slot, step, means);
    let done = done_of(slot, step);
    let Step::WriteDurable { file, at, buffer } = &slot.plan.steps[step] else {
        unreachable!("a durable write")
    };
    let fixed = fixed(*file, means)?;
    check_alignment(*at).map_err(OffChain::Fail)?;
    let cut = slot.cut.filter(|(cut_step, ..)| *cut_step == step);
    let bytes_max = cut.map_or(ENTRY_BYTES_MAX, |(_, bytes, _)| whole_blocks(bytes));
    if let Some((_, _, errno)) = cut.filter(|_| bytes_max == 0) {
        return Err(OffChain::Fail(errors::classify(errno)));
    }
    let rest = &buffer.bytes()[usize_of(done)..];
    let wanted = u64_of(rest.len()).min(bytes_max);
    let bytes = &rest[..usize_of(wanted.min(ENTRY_BYTES_MAX))];
    entries.push(entry(fixed, (*at + ByteCount(done)).0, bytes, means.buffers.number_of(buffer)));
    let is_whole = bytes.len() == rest.len();
    slot.members.push(Member {
        wanted: Some(u64_of(bytes.len())),
        ends_step: is_whole,
        ..Member::on(step, Some(fixed))
    });
    pin(means.files, Some(fixed));
    Ok(!is_whole)
}

/// The bytes must stay where they are until the entry's completion: they belong to the slot's plan.
fn entry(file: FileSlot, at: u64, bytes: &[u8], number: Option<u16>) -> Entry {
    let length = u32::try_from(bytes.len()).expect("an entry moves at most 1 GiB");
    let file = types::Fixed(file);
    let start = bytes.as_ptr();
    match number {
        Some(number) => opcode::WriteFixed::new(file, start, length, number)
            .offset(at)
            .rw_flags(libc::RWF_DSYNC)
            .build(),
        None => {
            opcode::Write::new(file, start, length).offset(at).rw_flags(libc::RWF_DSYNC).build()
        }
    }
}

/// Asks the fault hook once, when nothing holds the write any more.
fn ask_about_bytes(slot: &mut Slot, step: usize, means: &Means<'_>) {
    let Some(faults) = means.faults.filter(|_| slot.asked_bytes <= step) else { return };
    slot.asked_bytes = step + 1;
    if let WriteFault::Short { bytes, errno } = faults.before_write() {
        slot.cut = Some((step, bytes, errno));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Aligned, BLOCK_BYTES};

    /// Words of an entry; `rw_flags` is the eighth (`struct io_uring_sqe`).
    fn words(entry: &Entry) -> [u32; 16] {
        // SAFETY: an entry of 64 bytes is plain words, owned by the caller and only copied.
        unsafe { std::mem::transmute_copy(entry) }
    }

    #[test]
    fn every_durable_write_carries_the_flag_that_makes_it_one() {
        let mut buffer = Aligned::new(2 * BLOCK_BYTES);
        buffer.set_length(2 * BLOCK_BYTES);
        let flag = u32::try_from(libc::RWF_DSYNC).expect("a small flag");
        for (number, code) in [(None, opcode::Write::CODE), (Some(3), opcode::WriteFixed::CODE)] {
            let entry = entry(7, 1 << 33, buffer.bytes(), number);
            assert_eq!(entry.get_opcode(), u32::from(code));
            let words = words(&entry);
            assert_eq!((words[1], words[3], words[6], words[7]), (7, 2, 8192, flag));
        }
    }
}
