//! Finds out which operations break their link when they fail, by making each of them fail.
//!
//! A failed entry should *break its link*: it should cancel the entries that are linked after it.
//! For some operations the kernel forgets to mark the failure, and the rest of the chain runs on.
//! On Linux 6.18 these are `FSYNC`, `FTRUNCATE` and `RENAMEAT`. Such an operation must be the last
//! of its chain. (`MKDIRAT` and `UNLINKAT` end their chains anyway.) The behaviour is tested on the
//! running kernel, and never guessed from its version.

use std::ffi::CStr;
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, OwnedFd};

use io_uring::squeue::{Entry, Flags};
use io_uring::{IoUring, opcode, types};
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::Errno;

use crate::disk::{Step, errors};
use crate::ring::error::{RingError, remedy};
use crate::ring::limits::is_file_size_limited;
use crate::ring::setup::errno_of;

/// Says for each operation whether its failure cancels the entries that are linked after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Links {
    /// A failed `OPENAT` cancels them.
    pub open: bool,
    /// A failed `FTRUNCATE` cancels them.
    pub truncate: bool,
    /// A failed `FSYNC` cancels them.
    pub sync: bool,
    /// A failed `RENAMEAT` cancels them.
    pub rename: bool,
    /// A failed `CLOSE` cancels them.
    pub close: bool,
    /// A short `READ` or `WRITE` cancels them.
    pub short: bool,
}

const ABSENT_PATH: &CStr = c"/absent-by-intent/absent";
const CWD: types::Fd = types::Fd(libc::AT_FDCWD);

impl Links {
    /// Tests the kernel. The ring must be idle, and slot 0 of its file table must be empty.
    /// `has_truncate` says whether the kernel has `FTRUNCATE` at all.
    pub(crate) fn find(ring: &mut IoUring, has_truncate: bool) -> Result<Links, RingError> {
        // An eventfd can be neither synced nor truncated.
        let event = eventfd(0, EventfdFlags::CLOEXEC).map_err(|errno| {
            self_test_error(format!("no eventfd can be made (errno {})", errno.raw_os_error()))
        })?;
        let descriptor = types::Fd(event.as_raw_fd());
        let path = ABSENT_PATH.as_ptr();

        let open = opcode::OpenAt::new(CWD, path).build();
        let truncate = opcode::Ftruncate::new(descriptor, 0).build();
        let sync = opcode::Fsync::new(descriptor).build();
        let rename = opcode::RenameAt::new(CWD, path, CWD, path).build();
        let close = opcode::Close::new(types::Fixed(0)).build();
        Ok(Links {
            open: failure_breaks_link(ring, open)?,
            truncate: has_truncate && failure_breaks_link(ring, truncate)?,
            sync: failure_breaks_link(ring, sync)?,
            rename: failure_breaks_link(ring, rename)?,
            close: failure_breaks_link(ring, close)?,
            short: short_read_breaks_link(ring, &event)?,
        })
    }

    /// Whether this step must be the last of its chain.
    pub(crate) fn ends_chain(&self, step: &Step) -> bool {
        match step {
            Step::Create { .. } | Step::Open { .. } | Step::OpenDirect { .. } => !self.open,
            Step::Allocate { .. } | Step::Truncate { .. } => !self.truncate,
            Step::Sync { .. } => !self.sync,
            // The rename of an index or a snapshot to `.deleted` may fail harmlessly, and must then
            // cancel nothing.
            Step::Rename { .. } => !self.rename || errors::deletes_side_file(step),
            Step::Close { .. } => !self.close,
            // The kernel may take a write that this limit has cut short for a whole one, and run
            // the rest of the chain. `prlimit` can set the limit at any time.
            Step::Write { .. } | Step::WriteDirect { .. } if is_file_size_limited() => true,
            Step::Write { .. } | Step::Read { .. } => !self.short,
            Step::WriteDirect { .. } => !(self.open && self.short),
            // A short count may end inside a block, and must be evaluated before anything follows.
            Step::WriteDurable { .. } => true,
            // The read of the file's last block is short, and cancels what follows it.
            Step::Load { .. } => true,
            // This step is so rare that `Links::find` does not test its operation.
            Step::Forget { .. } => true,
            // These steps are never part of a chain.
            Step::SetModified { .. } | Step::Lock { .. } => true,
            // These steps may fail harmlessly, and must then cancel nothing.
            Step::CreateDirectory { .. } | Step::Remove { .. } | Step::RemoveDirectory { .. } => {
                true
            }
            // The step's last entry closes the directory, which may run even after a failed sync.
            Step::SyncDirectory { .. } => !self.sync,
        }
    }
}

/// Runs an entry that is bound to fail, and returns whether that cancels the entry after it.
fn failure_breaks_link(ring: &mut IoUring, entry: Entry) -> Result<bool, RingError> {
    let LinkTest { result, is_link_broken } = run_with_linked_nop(ring, entry)?;
    if 0 <= result {
        return Err(self_test_error(format!("an entry that must fail returned {result}")));
    }
    // An entry for which the kernel could start no worker has not run, and so has shown nothing.
    if result == -Errno::CANCELED.raw_os_error() {
        crate::threads::note_limit();
        return Ok(false);
    }
    Ok(is_link_broken)
}

/// Asks an eventfd for 16 bytes, of which it has only 8, and returns whether that short read
/// cancels the entry after it.
fn short_read_breaks_link(ring: &mut IoUring, event: &OwnedFd) -> Result<bool, RingError> {
    rustix::io::write(event, &1_u64.to_ne_bytes())
        .map_err(|errno| self_test_error(format!("eventfd refuses a write: {errno}")))?;

    // The buffer is leaked if `io_uring_enter` fails, because the read may still be in the kernel.
    let mut buffer = ManuallyDrop::new(Box::new([0_u8; 16]));
    let length = u32::try_from(buffer.len()).expect("16");
    let read = opcode::Read::new(types::Fd(event.as_raw_fd()), buffer.as_mut_ptr(), length);
    let LinkTest { result, is_link_broken } = run_with_linked_nop(ring, read.build())?;
    drop(ManuallyDrop::into_inner(buffer));

    if result != 8 {
        return Err(self_test_error(format!("a read of an eventfd returned {result}")));
    }
    Ok(is_link_broken)
}

/// The outcome of [`run_with_linked_nop`].
struct LinkTest {
    /// The result of the entry under test.
    result: i32,
    /// Whether the kernel canceled the no-op.
    is_link_broken: bool,
}

/// Runs an entry with a no-op linked after it, and waits for both completions.
fn run_with_linked_nop(ring: &mut IoUring, entry: Entry) -> Result<LinkTest, RingError> {
    const ENTRY_USER_DATA: u64 = 0;
    const NOP_USER_DATA: u64 = 1;
    let pair = [
        entry.flags(Flags::IO_LINK).user_data(ENTRY_USER_DATA),
        opcode::Nop::new().build().user_data(NOP_USER_DATA),
    ];
    // SAFETY: the memory that the entries point at is static, or the caller frees it only after
    // this function has returned `Ok`, which it does after both completions.
    unsafe { ring.submission().push_multiple(&pair) }.expect("the ring is idle");

    let mut entry_result = None;
    let mut nop_result = None;
    loop {
        if let Err(error) = ring.submit_and_wait(1) {
            let errno = errno_of(&error);
            if errno != Errno::INTR.raw_os_error() {
                let remedy = remedy(errno).to_owned();
                return Err(RingError::Register { what: "to run entries", errno, remedy });
            }
        }
        for completion in ring.completion() {
            if completion.user_data() == NOP_USER_DATA {
                nop_result = Some(completion.result());
            } else {
                entry_result = Some(completion.result());
            }
        }
        if let Some(result) = entry_result
            && let Some(nop_result) = nop_result
        {
            let is_link_broken = nop_result == -Errno::CANCELED.raw_os_error();
            return Ok(LinkTest { result, is_link_broken });
        }
    }
}

fn self_test_error(found: String) -> RingError {
    RingError::SelfTest { test: "links", found }
}
