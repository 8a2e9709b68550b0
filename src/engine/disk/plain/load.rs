//! Carries out [`Step::Load`](crate::disk::Step::Load) with ordinary system calls.

use std::os::fd::OwnedFd;

use rustix::io::{Errno, preadv, retry_on_intr};

use super::direct::reopen_direct;
use crate::disk::plan::Load;
use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::units::u64_of;

/// Fills the load's buffers. This blocks, unless the page cache has the range.
pub(crate) fn load(file: &OwnedFd, load: &mut Load) -> Result<(), DiskError> {
    let mut done = 0;
    if let Some(direct_file) = load.direct.as_ref().and_then(|place| reopen_direct(file, place)) {
        let mut blocks = load.buffers.vectors(0..load.length.next_multiple_of(BLOCK_BYTES));
        match retry_on_intr(|| preadv(&direct_file, &mut blocks, load.at.0)) {
            Ok(count) => done = count,
            Err(Errno::INVAL) => {}
            Err(errno) => return Err(errors::of_errno(errno)),
        }
    }

    while done < load.length {
        let mut unfilled = load.buffers.vectors(done..load.length);
        let at = load.at.0 + u64_of(done);
        match retry_on_intr(|| preadv(file, &mut unfilled, at)).map_err(errors::of_errno)? {
            0 => return Err(DiskError::UnexpectedEnd),
            count => done += count,
        }
    }
    Ok(())
}
