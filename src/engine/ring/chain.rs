//! Turns the steps of a plan into a *chain*: submission queue entries that are linked, so that the
//! kernel runs them in order. Nothing here submits them.
//!
//! The entries hold raw pointers, and the plan's [`Slot`] owns all the memory that they point at.
//! The slot also gets a [`Member`] for each entry, from which the completion is interpreted later.

use std::ffi::CString;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use io_uring::squeue::{Entry, Flags};
use io_uring::{opcode, types};

use crate::disk::faults::{FaultHook, SyncFault, WriteFault};
use crate::disk::plain::{DIRECTORY_MODE, Deletion, FILE_MODE, parts_bytes, path_of, slices_from};
use crate::disk::{FileId, Place, Step, dirfd, errors};
use crate::ring::buffers::Buffers;
use crate::ring::direct::push_direct;
use crate::ring::durable::{DurableWrites, push_durable};
use crate::ring::files::{FileSlot, FileTable};
use crate::ring::links::Links;
use crate::ring::load::push_load;
use crate::ring::setup::FileMode;
use crate::ring::slots::{
    DeferredStep, InjectedShortWrite, KeptPath, Member, OffChain, Role, Slot, Ticket,
};
use crate::units::{ByteCount, u64_of, usize_of};

/// The most bytes that one entry moves. The kernel's own limit is a page below 2 GiB.
pub(super) const ENTRY_BYTES_MAX: u64 = 1 << 30;

/// The most entries that one step needs: an open, a sync or a direct transfer, and a close.
pub(crate) const STEP_ENTRIES_MAX: usize = 3;

/// The parts of a ring that [`build`] needs besides the slot.
pub(crate) struct ChainContext<'a> {
    pub(crate) files: &'a mut FileTable,
    pub(crate) mode: FileMode,
    pub(crate) links: Links,
    pub(crate) durable_writes: DurableWrites,
    /// The plan's slot in the file table for a file that a step opens and closes again.
    pub(crate) scratch: FileSlot,
    pub(crate) faults: Option<&'a FaultHook>,
    /// Whether the plan's syncs and deletions may go to the thread pool.
    pub(crate) may_offload: bool,
    /// The registered memory, which the kernel need not pin for each write.
    pub(crate) buffers: &'a Buffers,
    /// The most entries that a chain may have. It is at least [`STEP_ENTRIES_MAX`].
    pub(crate) entries_max: usize,
}

impl ChainContext<'_> {
    /// Returns the file's slot in the table, or fails the step if the file is not open.
    pub(super) fn file_slot(&self, file: FileId) -> Result<FileSlot, OffChain> {
        self.files.slot_of(file).ok_or(OffChain::Fail(errors::not_open()))
    }
}

/// Says whether a chain can go on after the entries of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AfterStep {
    /// The entries carry out the whole step, so the next step may be linked to them.
    Continue,
    /// The entries carry out only a part of the step, or the fault hook will make the step fail.
    EndChain,
}

/// Returns an upper bound for the number of entries that [`build`] would make now.
pub(crate) fn entries_bound(slot: &Slot, entries_max: usize) -> usize {
    let entries_per_step = slot.remaining_steps().iter().map(|step| match step {
        Step::SyncDirectory { .. } | Step::WriteDirect { .. } | Step::Load { .. } => {
            STEP_ENTRIES_MAX
        }
        Step::WriteDurable { .. } => 2,
        _ => 1,
    });
    entries_per_step.sum::<usize>().min(entries_max)
}

/// Fills `entries` with the next chain of a slot's plan.
///
/// # Errors
/// The plan's next step gets no entry. The error says what the caller must do with that step.
pub(crate) fn build(
    slot_index: usize,
    slot: &mut Slot,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<(), OffChain> {
    assert!(entries.is_empty());
    assert_eq!(slot.pending, 0, "one chain of a plan at a time");
    slot.members.clear();
    slot.paths.clear();
    slot.vectors.clear();
    // Entries point into `vectors`, so it gets its full capacity before the first entry is made.
    slot.vectors.reserve(count_vectors(&slot.plan.steps));

    for step in slot.progress.step..slot.plan.steps.len() {
        if context.entries_max < entries.len() + STEP_ENTRIES_MAX {
            break;
        }
        if let Some(action) = off_chain_action(slot, step, context) {
            if entries.is_empty() {
                return Err(action);
            }
            slot.deferred = Some(DeferredStep { step, action });
            break;
        }

        let must_be_last = context.links.ends_chain(&slot.plan.steps[step]);
        match push_step(slot, step, context, entries) {
            Ok(AfterStep::Continue) if !must_be_last => {}
            Ok(_) => break,
            Err(action) if entries.is_empty() => return Err(action),
            // The earlier steps run first, and the next chain tries this step again.
            Err(_) => break,
        }
    }

    link(slot_index, slot, entries);
    Ok(())
}

/// Links the entries into a chain, and gives each its ticket.
fn link(slot_index: usize, slot: &mut Slot, entries: &mut [Entry]) {
    assert_eq!(slot.members.len(), entries.len());
    let last = entries.len() - 1;
    for (member, entry) in entries.iter_mut().enumerate() {
        entry.set_user_data(Ticket::Chain { slot: slot_index, member }.encode());
        if member != last {
            // `flags` keeps the flags that the entry already has, such as `FIXED_FILE`.
            *entry = entry.clone().flags(Flags::IO_LINK);
        }
    }
    slot.pending = entries.len();
}

/// Decides whether a step is handled outside any chain. Each step is shown to the fault hook, and
/// offered to the thread pool, only once.
fn off_chain_action(slot: &mut Slot, step: usize, context: &ChainContext<'_>) -> Option<OffChain> {
    if let Some(deferred) = slot.deferred.take_if(|deferred| deferred.step == step) {
        return Some(deferred.action);
    }

    if let Some(faults) = context.faults
        && slot.faults_checked_until <= step
    {
        slot.faults_checked_until = step + 1;
        if let Some(action) = inject_fault(slot, step, faults) {
            return Some(action);
        }
    }

    let operation = &slot.plan.steps[step];
    let suits_pool = matches!(operation, Step::Sync { .. }) || Deletion::includes(operation);
    if suits_pool && context.may_offload && slot.offered_step != Some(step) {
        slot.offered_step = Some(step);
        return Some(OffChain::Offload);
    }

    (slot.lacks_worker || needs_syscall(operation, context.mode)).then_some(OffChain::Syscall)
}

/// Asks a test's fault hook about a step. A write that still moves some bytes keeps its entry, so
/// its fault is noted in the slot and not returned.
fn inject_fault(slot: &mut Slot, step: usize, faults: &FaultHook) -> Option<OffChain> {
    match &slot.plan.steps[step] {
        Step::Write { .. } | Step::WriteDirect { .. } => match faults.before_write() {
            WriteFault::None => None,
            WriteFault::Short { bytes: 0, errno } => Some(OffChain::Fail(errors::classify(errno))),
            WriteFault::Short { bytes, errno } => {
                slot.injected_fault = Some(InjectedShortWrite { step, bytes, errno });
                None
            }
        },
        // A durable write counts as a sync here. Once the hook has let it pass, `push_durable` asks
        // the hook about it again, as a write.
        Step::Sync { .. } | Step::WriteDurable { .. } => match faults.before_sync() {
            SyncFault::None => None,
            SyncFault::Stall => Some(OffChain::Stall),
            SyncFault::Delay(delay) => Some(OffChain::Delay(delay)),
            SyncFault::Fail(errno) => Some(OffChain::Fail(errors::classify(errno))),
        },
        _ => None,
    }
}

/// Whether the ring has no operation for this step.
fn needs_syscall(step: &Step, mode: FileMode) -> bool {
    match step {
        Step::SetModified { .. } | Step::Lock { .. } => true,
        Step::Create { .. }
        | Step::Open { .. }
        | Step::OpenDirect { .. }
        | Step::Close { .. }
        | Step::Allocate { .. }
        | Step::Truncate { .. } => mode == FileMode::Registered,
        _ => false,
    }
}

/// Appends the entries of one step to `entries`, and their members to the slot.
fn push_step(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    match &slot.plan.steps[step] {
        Step::Write { .. } => push_write(slot, step, context, entries),
        Step::WriteDirect { .. } => push_direct(slot, step, context, entries),
        Step::WriteDurable { .. } => push_durable(slot, step, context, entries),
        Step::Read { .. } => push_read(slot, step, context, entries),
        Step::Load { .. } => push_load(slot, step, context, entries),
        Step::SyncDirectory { .. } => {
            push_sync_directory(slot, step, context.scratch, entries);
            Ok(AfterStep::Continue)
        }
        _ => {
            let SingleEntry { entry, file_slot } = single_entry(slot, step, context)?;
            slot.members.push(Member {
                ends_step: true,
                pinned_file: file_slot,
                ..Member::new(step, Role::Operation)
            });
            if let Some(file_slot) = file_slot {
                context.files.pin(file_slot);
            }
            entries.push(entry);
            Ok(AfterStep::Continue)
        }
    }
}

/// The only entry of a step that happens as a whole or not at all.
struct SingleEntry {
    entry: Entry,
    /// The slot of the file table that the entry names.
    file_slot: Option<FileSlot>,
}

impl SingleEntry {
    fn on_file(entry: Entry, file_slot: FileSlot) -> SingleEntry {
        SingleEntry { entry, file_slot: Some(file_slot) }
    }

    fn on_path(entry: Entry) -> SingleEntry {
        SingleEntry { entry, file_slot: None }
    }
}

fn single_entry(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
) -> Result<SingleEntry, OffChain> {
    let paths = &mut slot.paths;
    match &slot.plan.steps[step] {
        Step::Create { file, place } => {
            open_entry(*file, place, libc::O_RDWR | libc::O_CREAT, paths, context)
        }
        Step::Open { file, place } => {
            let is_read_only = slot.read_only_step == Some(step);
            let access = if is_read_only { libc::O_RDONLY } else { libc::O_RDWR };
            open_entry(*file, place, access, paths, context)
        }
        Step::OpenDirect { file, place } => {
            open_entry(*file, place, libc::O_RDWR | libc::O_DIRECT, paths, context)
        }
        Step::Allocate { file, length } | Step::Truncate { file, length } => {
            let file_slot = context.file_slot(*file)?;
            let truncate = opcode::Ftruncate::new(types::Fixed(file_slot), length.0);
            Ok(SingleEntry::on_file(truncate.build(), file_slot))
        }
        Step::Sync { file } => {
            let file_slot = context.file_slot(*file)?;
            Ok(SingleEntry::on_file(sync_entry(file_slot), file_slot))
        }
        Step::Forget { file, .. } => {
            let file_slot = context.file_slot(*file)?;
            // A length of 0 reaches to the end of the file.
            let evict = opcode::Fadvise::new(types::Fixed(file_slot), 0, libc::POSIX_FADV_DONTNEED);
            Ok(SingleEntry::on_file(evict.build(), file_slot))
        }
        Step::Close { file } => {
            let file_slot = context.file_slot(*file)?;
            let close = opcode::Close::new(types::Fixed(file_slot));
            Ok(SingleEntry::on_file(close.build(), file_slot))
        }
        Step::CreateDirectory { place } => {
            let raw = keep_path(paths, &path_of(place));
            let mkdir = opcode::MkDirAt::new(raw.directory, raw.path).mode(DIRECTORY_MODE);
            Ok(SingleEntry::on_path(mkdir.build()))
        }
        Step::Rename { from, to } => {
            let old = keep_path(paths, &path_of(from));
            let new = keep_path(paths, &path_of(to));
            let rename = opcode::RenameAt::new(old.directory, old.path, new.directory, new.path);
            Ok(SingleEntry::on_path(rename.build()))
        }
        Step::Remove { place } => {
            let raw = keep_path(paths, &path_of(place));
            let unlink = opcode::UnlinkAt::new(raw.directory, raw.path);
            Ok(SingleEntry::on_path(unlink.build()))
        }
        Step::RemoveDirectory { place } => {
            let raw = keep_path(paths, &path_of(place));
            let rmdir = opcode::UnlinkAt::new(raw.directory, raw.path).flags(libc::AT_REMOVEDIR);
            Ok(SingleEntry::on_path(rmdir.build()))
        }
        Step::SetModified { .. } | Step::Lock { .. } => unreachable!("no operation of the ring's"),
        Step::Write { .. }
        | Step::WriteDirect { .. }
        | Step::WriteDurable { .. }
        | Step::Read { .. }
        | Step::Load { .. }
        | Step::SyncDirectory { .. } => unreachable!("these have functions of their own"),
    }
}

/// Makes an `fdatasync`.
pub(super) fn sync_entry(file: FileSlot) -> Entry {
    opcode::Fsync::new(types::Fixed(file)).flags(types::FsyncFlags::DATASYNC).build()
}

/// Reserves a slot in the file table, and makes the entry that opens the file into that slot.
fn open_entry(
    file: FileId,
    place: &Place,
    flags: i32,
    paths: &mut Vec<KeptPath>,
    context: &mut ChainContext<'_>,
) -> Result<SingleEntry, OffChain> {
    let file_slot = context.files.reserve(file).ok_or(OffChain::Fail(errors::table_full()))?;
    let raw = keep_path(paths, &path_of(place));
    // `O_CLOEXEC` is left out, because a file in the table has no descriptor to inherit.
    let entry = opcode::OpenAt::new(raw.directory, raw.path)
        .flags(flags)
        .mode(FILE_MODE)
        .file_index(Some(destination(file_slot)))
        .build();
    Ok(SingleEntry::on_file(entry, file_slot))
}

fn push_write(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    let Step::Write { file, at, parts } = &slot.plan.steps[step] else { unreachable!("a write") };
    let file_slot = context.file_slot(*file)?;

    let bytes_done = slot.bytes_done_of(step);
    let position = *at + ByteCount(bytes_done);
    let bytes_left = parts_bytes(parts) - bytes_done;
    let mut bytes_max = bytes_left.min(ENTRY_BYTES_MAX);
    let fault = slot.injected_fault_of(step);
    if let Some(fault) = fault {
        bytes_max = bytes_max.min(fault.bytes);
    }

    let vectors = keep_vectors(&mut slot.vectors, parts, bytes_done, bytes_max);
    let requested_bytes = total_bytes(vectors);
    let ends_step = requested_bytes == bytes_left;
    entries.push(write_entry(file_slot, position.0, vectors));
    slot.members.push(Member {
        requested_bytes: Some(requested_bytes),
        ends_step,
        pinned_file: Some(file_slot),
        ..Member::new(step, Role::Operation)
    });
    context.files.pin(file_slot);

    if ends_step && fault.is_none() { Ok(AfterStep::Continue) } else { Ok(AfterStep::EndChain) }
}

/// Makes a `WRITE` for a single vector, and otherwise a `WRITEV`. The vectors and their bytes must
/// belong to the plan's slot.
pub(super) fn write_entry(file: FileSlot, at: u64, vectors: &[libc::iovec]) -> Entry {
    if let [vector] = vectors {
        let length = u32::try_from(vector.iov_len).expect("an entry moves at most 1 GiB");
        let start = vector.iov_base.cast_const().cast();
        opcode::Write::new(types::Fixed(file), start, length).offset(at).build()
    } else {
        let count = u32::try_from(vectors.len()).expect("at most IOV_MAX parts");
        opcode::Writev::new(types::Fixed(file), vectors.as_ptr(), count).offset(at).build()
    }
}

fn push_read(
    slot: &mut Slot,
    step: usize,
    context: &mut ChainContext<'_>,
    entries: &mut Vec<Entry>,
) -> Result<AfterStep, OffChain> {
    let bytes_done = slot.bytes_done_of(step);
    let Step::Read { file, at, bytes } = &mut slot.plan.steps[step] else { unreachable!("a read") };
    let file_slot = context.file_slot(*file)?;

    let position = *at + ByteCount(bytes_done);
    let unfilled = &mut bytes[usize_of(bytes_done)..];
    let bytes_left = u64_of(unfilled.len());
    let requested_bytes = bytes_left.min(ENTRY_BYTES_MAX);
    let ends_step = requested_bytes == bytes_left;

    let length = u32::try_from(requested_bytes).expect("an entry moves at most 1 GiB");
    let read = opcode::Read::new(types::Fixed(file_slot), unfilled.as_mut_ptr(), length);
    entries.push(read.offset(position.0).build());
    slot.members.push(Member {
        requested_bytes: Some(requested_bytes),
        ends_step,
        pinned_file: Some(file_slot),
        ..Member::new(step, Role::Operation)
    });
    context.files.pin(file_slot);

    if ends_step { Ok(AfterStep::Continue) } else { Ok(AfterStep::EndChain) }
}

/// Opens the directory, syncs it and closes it. A plan syncs one directory after the other, so its
/// one scratch slot serves them all.
fn push_sync_directory(slot: &mut Slot, step: usize, scratch: FileSlot, entries: &mut Vec<Entry>) {
    let Step::SyncDirectory { directory } = &slot.plan.steps[step] else {
        unreachable!("a directory's sync")
    };
    let flags = libc::O_RDONLY | libc::O_DIRECTORY;
    let open = open_scratch_entry(&mut slot.paths, directory, flags, scratch);
    entries.push(open);
    entries.push(opcode::Fsync::new(types::Fixed(scratch)).build());
    entries.push(opcode::Close::new(types::Fixed(scratch)).build());
    slot.members.extend([
        Member::new(step, Role::OpenScratch),
        Member::new(step, Role::Operation),
        Member { ends_step: true, ..Member::new(step, Role::CloseScratch) },
    ]);
}

/// Makes the entry that opens `path` into the scratch slot, and keeps the path in `paths`.
pub(super) fn open_scratch_entry(
    paths: &mut Vec<KeptPath>,
    path: &Path,
    flags: i32,
    scratch: FileSlot,
) -> Entry {
    let raw = keep_path(paths, path);
    opcode::OpenAt::new(raw.directory, raw.path)
        .flags(flags)
        .file_index(Some(destination(scratch)))
        .build()
}

fn destination(slot: FileSlot) -> types::DestinationSlot {
    types::DestinationSlot::try_from_slot_target(slot).expect("a table has fewer than 2^32 files")
}

/// A path in the form that an entry takes. It is valid for as long as its [`KeptPath`] lives.
struct RawPath {
    directory: types::Fd,
    path: *const libc::c_char,
}

/// Stores a path and its directory in a slot's `paths`, where they outlive the chain.
fn keep_path(paths: &mut Vec<KeptPath>, path: &Path) -> RawPath {
    let resolved = dirfd::resolve(path);
    let path_bytes = resolved.path.as_os_str().as_bytes();
    let c_path = CString::new(path_bytes).expect("paths have no NUL inside");
    let directory = types::Fd(resolved.descriptor().as_raw_fd());
    // The string's bytes are on the heap, so they stay where they are when `paths` grows.
    let raw = RawPath { directory, path: c_path.as_ptr() };
    paths.push(KeptPath { _directory: resolved, _path: c_path });
    raw
}

/// Returns the number of I/O vectors that these steps need at most.
fn count_vectors(steps: &[Step]) -> usize {
    let parts_per_step = steps.iter().map(|step| match step {
        Step::Write { parts, .. } => parts.len(),
        Step::WriteDirect { parts, .. } => parts.len(),
        Step::Load { load, .. } => load.buffers.count(),
        _ => 0,
    });
    parts_per_step.sum()
}

/// Appends the I/O vectors of one entry to a slot's `vectors`, and returns the new ones.
///
/// They begin `bytes_done` bytes into `parts` and cover up to `bytes_max` bytes. They cover less if
/// there are more parts than one entry takes.
pub(super) fn keep_vectors<'a>(
    vectors: &'a mut Vec<libc::iovec>,
    parts: &[impl AsRef<[u8]>],
    bytes_done: u64,
    bytes_max: u64,
) -> &'a [libc::iovec] {
    let first_new = vectors.len();
    let slices = slices_from(parts, bytes_done, bytes_max);
    assert!(first_new + slices.len() <= vectors.capacity(), "entries point into this memory");
    vectors.extend(slices.iter().map(|slice| libc::iovec {
        iov_base: slice.as_ptr().cast_mut().cast(),
        iov_len: slice.len(),
    }));
    &vectors[first_new..]
}

pub(super) fn total_bytes(vectors: &[libc::iovec]) -> u64 {
    vectors.iter().map(|vector| u64_of(vector.iov_len)).sum()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::{Bytes, BytesMut};

    use super::*;
    use crate::disk::{Aligned, BLOCK_BYTES, DiskError, Lane, Plan, PlanTag, StepFailure};
    use crate::ring::outcome::{ChainOutcome, evaluate};
    use crate::ring::slots::Slots;
    use crate::units::Position;

    const FILE: FileId = FileId { owner: 1, number: 1 };
    const CANCELED: i32 = -libc::ECANCELED;

    fn write() -> Step {
        let parts = [Bytes::from_static(b"0123"), Bytes::from_static(b"456789")];
        Step::Write { file: FILE, at: Position(0), parts: parts.into_iter().collect() }
    }

    fn read() -> Step {
        Step::Read { file: FILE, at: Position(0), bytes: BytesMut::zeroed(10) }
    }

    fn rename() -> Step {
        let place = || Place { directory: Arc::from(Path::new("/")), name: "a".into() };
        Step::Rename { from: place(), to: place() }
    }

    /// Builds the first chain of a plan and completes it with `results`. Returns the outcome, the
    /// index of the next step, and the bytes of that step that are done.
    fn run_first_chain(steps: Vec<Step>, results: &[i32]) -> (ChainOutcome, usize, u64) {
        run_chains(DurableWrites::Single, steps, &[results])
    }

    /// Like [`run_first_chain`], for as many chains as there are results.
    fn run_chains(
        durable_writes: DurableWrites,
        steps: Vec<Step>,
        chains: &[&[i32]],
    ) -> (ChainOutcome, usize, u64) {
        let mut slots = Slots::new(1);
        let tag = PlanTag { owner: 1, lane: Lane::Append, number: 0 };
        slots.insert(Plan { tag, steps: steps.into() });
        let mut files = FileTable::new(4, 1);
        files.reserve(FILE).expect("a slot");
        let links = Links {
            open: true,
            truncate: true,
            sync: false,
            rename: true,
            close: true,
            short: true,
        };
        let mut context = ChainContext {
            files: &mut files,
            mode: FileMode::Direct,
            links,
            durable_writes,
            scratch: 4,
            faults: None,
            may_offload: false,
            buffers: &Buffers::default(),
            entries_max: 8,
        };
        let slot = slots.get(0);
        let mut outcome = ChainOutcome::Again;
        for results in chains {
            assert_eq!(outcome, ChainOutcome::Again);
            let mut entries = Vec::new();
            build(0, slot, &mut context, &mut entries).expect("no detour");
            assert_eq!(entries.len(), results.len(), "{entries:?}");
            for (member, result) in slot.members.iter_mut().zip(*results) {
                member.result = Some(*result);
            }
            slot.pending = 0;
            outcome = evaluate(slot);
        }
        (outcome, slot.progress.step, slot.progress.bytes_done)
    }

    fn over(step: usize, partial: bool, error: DiskError) -> ChainOutcome {
        ChainOutcome::Over(Err(StepFailure { step, partial, error }))
    }

    #[test]
    fn a_whole_chain_is_a_whole_plan() {
        let steps = vec![write(), read(), Step::Sync { file: FILE }];
        assert_eq!(run_first_chain(steps, &[10, 10, 0]), (ChainOutcome::Over(Ok(())), 3, 0));
    }

    /// Pitfall H4: the rest of a short write is submitted again, and lands after the sync.
    #[test]
    fn a_short_write_goes_on_behind_what_was_written() {
        let steps = vec![rename(), write(), Step::Sync { file: FILE }];
        assert_eq!(run_first_chain(steps, &[0, 7, CANCELED]), (ChainOutcome::Again, 1, 7));
        assert_eq!(run_first_chain(vec![write()], &[0]).0, over(0, false, errors::input_output()));
        assert_eq!(run_first_chain(vec![read()], &[0]).0, over(0, false, DiskError::UnexpectedEnd));
    }

    #[test]
    fn a_passing_failure_is_tried_again_unless_it_is_a_sync() {
        let steps = vec![write(), Step::Sync { file: FILE }];
        assert_eq!(run_first_chain(steps, &[-libc::EAGAIN, CANCELED]), (ChainOutcome::Again, 0, 0));
        let steps = vec![write(), Step::Sync { file: FILE }];
        let transient = DiskError::Transient(libc::EINTR);
        assert_eq!(run_first_chain(steps, &[10, -libc::EINTR]).0, over(1, true, transient));
    }

    /// Some kernels report an interrupted operation with `ERESTARTSYS` or one of its like.
    #[test]
    fn a_restart_code_is_an_interruption_and_no_fault_of_the_disk() {
        for code in [512, 513, 514, 516] {
            for step in [write(), read()] {
                assert_eq!(
                    run_first_chain(vec![step], &[-code]),
                    (ChainOutcome::Again, 0, 0),
                    "{code}"
                );
            }
        }
    }

    #[test]
    fn work_that_got_no_worker_is_submitted_again() {
        let steps = || vec![write(), Step::Sync { file: FILE }];
        assert_eq!(run_first_chain(steps(), &[CANCELED, CANCELED]), (ChainOutcome::Again, 0, 0));
        assert_eq!(run_first_chain(steps(), &[10, CANCELED]), (ChainOutcome::Again, 1, 0));
    }

    #[test]
    fn the_culprit_is_found_behind_canceled_entries() {
        let steps = vec![write(), rename()];
        let outcome = run_first_chain(steps, &[CANCELED, -libc::EINVAL]).0;
        assert_eq!(outcome, over(0, false, DiskError::Io(libc::EINVAL)));
    }

    #[test]
    fn a_sync_that_breaks_no_link_ends_its_chain() {
        let steps = vec![write(), Step::Sync { file: FILE }, rename()];
        assert_eq!(run_first_chain(steps, &[10, 0]), (ChainOutcome::Again, 2, 0));
    }

    fn durable(blocks: usize) -> Step {
        let mut buffer = Box::new(Aligned::new(blocks * BLOCK_BYTES));
        buffer.set_length(blocks * BLOCK_BYTES);
        Step::WriteDurable { file: FILE, at: Position(4096), buffer }
    }

    #[test]
    fn a_short_durable_write_goes_on_at_a_block() {
        assert_eq!(run_first_chain(vec![durable(3)], &[12288]), (ChainOutcome::Over(Ok(())), 1, 0));
        assert_eq!(run_first_chain(vec![durable(3)], &[9000]), (ChainOutcome::Again, 0, 8192));
        assert_eq!(run_first_chain(vec![durable(3)], &[512]), (ChainOutcome::Again, 0, 0));
        assert_eq!(
            run_first_chain(vec![durable(3)], &[0]).0,
            over(0, true, errors::input_output())
        );
    }

    #[test]
    fn a_durable_write_ends_its_chain_and_is_never_tried_again() {
        let outcome = run_first_chain(vec![write(), durable(1), rename()], &[10, 4096]);
        assert_eq!(outcome, (ChainOutcome::Again, 2, 0));
        let transient = DiskError::Transient(libc::EAGAIN);
        assert_eq!(run_first_chain(vec![durable(1)], &[-libc::EAGAIN]).0, over(0, true, transient));
    }

    #[test]
    fn a_linked_write_is_durable_only_after_all_its_bytes_and_then_its_sync() {
        let check = |chains: &[&[i32]]| run_chains(DurableWrites::Linked, vec![durable(3)], chains);
        let durable = (ChainOutcome::Over(Ok(())), 1, 0);
        let failed = over(0, true, errors::input_output());
        assert_eq!(check(&[&[12288, 0]]), durable);
        assert_eq!(check(&[&[12288, -libc::EIO]]).0, failed);
        assert_eq!(check(&[&[-libc::EIO, CANCELED]]).0, failed);
        assert_eq!(check(&[&[0, CANCELED]]).0, failed);
        // A sync says nothing about a write that was short or has failed, even if the link held.
        for sync in [CANCELED, 0] {
            assert_eq!(check(&[&[9000, sync]]), (ChainOutcome::Again, 0, 8192));
            assert_eq!(check(&[&[9000, sync], &[4096, 0]]), durable);
            assert_eq!(check(&[&[-libc::EIO, sync]]).0, failed);
        }
        let transient = DiskError::Transient(libc::EINTR);
        assert_eq!(check(&[&[12288, -libc::EINTR]]).0, over(0, true, transient));
    }

    #[test]
    fn a_linked_sync_that_got_no_worker_gives_way_to_a_single_write_of_all_bytes() {
        let chains: &[&[i32]] = &[&[8192, CANCELED], &[4096, CANCELED], &[12288]];
        let check = |count| run_chains(DurableWrites::Linked, vec![durable(3)], &chains[..count]);
        assert_eq!(check(2), (ChainOutcome::Again, 0, 0));
        assert_eq!(check(3), (ChainOutcome::Over(Ok(())), 1, 0));
    }

    #[test]
    #[should_panic(expected = "ran behind")]
    fn a_link_that_did_not_hold_stops_everything() {
        run_first_chain(vec![rename(), write()], &[-libc::ENOENT, 10]);
    }
}
