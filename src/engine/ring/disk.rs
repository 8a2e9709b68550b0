//! The ring disk, which submits plans to io_uring and collects their outcomes.
//!
//! A plan is an ordered list of file operations. It gets a *slot*, which owns its memory, and runs
//! as one or more *chains* of linked entries. To *push* an entry is to put it into the submission
//! queue. The kernel sees the entry only when it is *submitted*, by `io_uring_enter`.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use io_uring::squeue::Entry;
use io_uring::{IoUring, opcode};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use crate::disk::file_lock::FileLock;
use crate::disk::plain::list_directory;
use crate::disk::{
    Disk, DiskError, FileId, Finished, Lane, Listed, Plan, Step, StepFailure, thread_group,
};
use crate::logger;
use crate::ring::admission::{Admission, Class};
use crate::ring::buffers::Buffers;
use crate::ring::chain::{self, ChainContext};
use crate::ring::direct;
use crate::ring::durable::DurableWrites;
use crate::ring::error::RingError;
use crate::ring::fault_injection::StalledPlan;
use crate::ring::files::FileTable;
use crate::ring::inline::Inline;
use crate::ring::limits;
use crate::ring::links::Links;
use crate::ring::memlock::{self, Charge};
use crate::ring::outcome::{self, ChainOutcome};
use crate::ring::setup::{self, FileMode, NewRing, RingOptions, SetupFlags};
use crate::ring::slots::{Member, Role, Slots, Ticket};
use crate::sys::process::Process;
use crate::units::{u64_of, usize_of};

/// Counts the work that a ring has done since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RingCounters {
    /// Chains that were pushed. One plan may take several.
    pub chains: u64,
    /// Entries that were linked to a successor.
    pub linked_sqes: u64,
    /// All entries.
    pub sqes: u64,
    /// Calls of `io_uring_enter`.
    pub enters: u64,
    /// Syncs of files and of directories, except those of `durable_writes`.
    pub syncs: u64,
    /// The part of `syncs` that the thread pool carried out, on any core.
    pub offloaded_syncs: u64,
    /// Writes of [`Step::WriteDurable`]. One that is resumed after a short count counts again.
    pub durable_writes: u64,
    /// The part of `durable_writes` that came from a registered buffer.
    pub fixed_writes: u64,
    /// Writes of [`Step::WriteDirect`] that used `O_DIRECT`, and not the page cache.
    pub direct_writes: u64,
    /// The part of `direct_writes` that came from registered memory.
    pub direct_fixed_writes: u64,
    /// The bytes of all `direct_writes`.
    pub direct_bytes: u64,
    /// Writes and reads that moved fewer bytes than requested.
    pub short_writes: u64,
    /// Entries that were not complete when their `io_uring_enter` returned, because they went to a
    /// kernel worker or were linked after an entry that did. The count misses an entry whose worker
    /// finishes before the call returns.
    pub punts: u64,
    /// Plans that waited for a free slot.
    pub waited: u64,
    /// Plans that were written by system call instead of a chain.
    pub inline_plans: u64,
}

/// A [`Disk`] on one io_uring. It must be used on the thread that created it.
pub struct RingDisk {
    pub(super) ring: IoUring,
    _charge: Charge,
    /// A forked child shares the ring's descriptor, but has none of its queues.
    owner: Process,
    pub(super) files: FileTable,
    pub(super) counters: RingCounters,
    /// Whether the ring is being dropped, so that no new work is pushed.
    pub(super) is_shutting_down: bool,
    /// The number of entries that are pushed but not yet submitted.
    pub(super) unsubmitted: usize,
    /// The capacity of the submission queue.
    pub(super) sq_entries: usize,
    /// The capacity of the completion queue.
    pub(super) cq_entries: usize,
    pub(super) mode: FileMode,
    pub(super) links: Links,
    /// This is `None` until the journal's device is known.
    pub(super) durable_writes: Option<DurableWrites>,
    pub(super) flags: SetupFlags,
    /// The descriptors of the table's files that were opened by system call.
    pub(super) descriptors: FxHashMap<FileId, Arc<OwnedFd>>,
    /// The result that [`RingDisk::lend`] waits for: a descriptor or a negated errno.
    pub(super) lend_result: Option<i32>,
    pub(super) inline: Inline,
    /// The locks are dropped after `inline`, whose thread pool may still be writing.
    pub(super) locks: FxHashMap<FileId, FileLock>,
    pub(super) buffers: Buffers,
    pub(super) slots: Slots,
    pub(super) admission: Admission,
    /// The plans that wait for a free slot, oldest first.
    pub(super) waiting_plans: VecDeque<Plan>,
    /// The slots of newly submitted plans, which [`Disk::enter`] starts.
    pub(super) ready_slots: VecDeque<usize>,
    /// The slots whose next chain need not wait for [`Disk::enter`]. Their plans have begun, or
    /// have already waited for a slot.
    pub(super) continuing_slots: VecDeque<usize>,
    /// The plans whose sync a test's fault hook stalls or delays.
    pub(super) stalled_plans: Vec<StalledPlan>,
    pub(super) is_fault_timer_running: bool,
    pub(super) finished: VecDeque<Finished>,
    /// The number of chain entries in the kernel. It never exceeds `cq_entries`.
    pub(super) entries_in_kernel: usize,
    /// Whether the completion queue had no room for the chains of some of `ready_slots`. If so,
    /// [`Disk::reap`] pushes them.
    pub(super) is_short_of_room: bool,
    pub(super) options: RingOptions,
    /// An empty vector whose memory is reused for building each chain.
    spare_entries: Vec<Entry>,
    /// The completions that have left the kernel's queue, and have not been handled yet.
    completions: VecDeque<Completion>,
    /// With `SINGLE_ISSUER` the kernel refuses calls from other threads.
    not_send: PhantomData<*const ()>,
}

/// A copy of a completion queue entry.
struct Completion {
    user_data: u64,
    result: i32,
}

impl RingDisk {
    /// Creates a ring on this thread. Where memory is short, its queues are shorter than asked for.
    ///
    /// # Errors
    /// The error names what was refused, the likely cause, and the remedy.
    pub fn new(options: RingOptions) -> Result<RingDisk, RingError> {
        let mut options = options.fitted(limits::nofile());
        let wanted_entries = options.entries;
        let new_ring = setup::create_fitting_ring(&mut options)?;
        if options.entries < wanted_entries {
            logger::warn!("{}", memlock::shortened_warning(options.entries));
        }
        Ok(RingDisk::from_ring(new_ring, options))
    }

    /// Creates a ring that opens, truncates and closes files by system calls, as
    /// [`RingDisk::new`] does on kernels before 6.9.
    ///
    /// # Errors
    /// As [`RingDisk::new`].
    pub fn with_registered_files(options: RingOptions) -> Result<RingDisk, RingError> {
        let mut disk = RingDisk::new(options)?;
        disk.mode = FileMode::Registered;
        Ok(disk)
    }

    fn from_ring(new_ring: NewRing, options: RingOptions) -> RingDisk {
        let slots_max = usize_of(u64::from(options.entries));
        let parameters = new_ring.ring.params();
        let sq_entries = usize_of(u64::from(parameters.sq_entries()));
        let cq_entries = usize_of(u64::from(parameters.cq_entries()));
        RingDisk {
            ring: new_ring.ring,
            _charge: new_ring.charge,
            owner: Process::current(),
            files: FileTable::new(options.files_max, options.entries),
            counters: RingCounters::default(),
            is_shutting_down: false,
            unsubmitted: 0,
            sq_entries,
            cq_entries,
            mode: new_ring.mode,
            links: new_ring.links,
            durable_writes: None,
            flags: new_ring.flags,
            descriptors: FxHashMap::default(),
            lend_result: None,
            inline: Inline::default(),
            locks: FxHashMap::default(),
            buffers: Buffers::default(),
            slots: Slots::new(slots_max),
            admission: Admission::new(usize_of(u64::from(options.workers_bounded))),
            waiting_plans: VecDeque::new(),
            ready_slots: VecDeque::new(),
            continuing_slots: VecDeque::new(),
            stalled_plans: Vec::new(),
            is_fault_timer_running: false,
            finished: VecDeque::new(),
            entries_in_kernel: 0,
            is_short_of_room: false,
            options,
            spare_entries: Vec::new(),
            completions: VecDeque::new(),
            not_send: PhantomData,
        }
    }

    /// The ring's descriptor, which is readable when completions wait.
    ///
    /// When it becomes readable, and after [`Disk::enter`], call [`Disk::reap`] until it returns
    /// nothing. An edge-triggered waiter is not woken again for outcomes that were collected.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        // SAFETY: `self.ring` owns the descriptor, and the borrow of `self` keeps it open.
        unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }
    }

    /// Limits the chains in flight that no client waits for, if the ring has a journal.
    pub(crate) fn limit_background_chains(&mut self, chains: usize) {
        self.admission.limit_background(chains);
    }

    /// The number of journal records in flight for which a kernel worker is kept free.
    pub(crate) fn records_max(&self) -> usize {
        self.admission.records_max()
    }

    /// The counts of the ring's work so far.
    pub fn counters(&self) -> RingCounters {
        self.counters
    }

    /// The number of files that the ring's table can hold.
    pub fn files_max(&self) -> usize {
        usize_of(u64::from(self.options.files_max))
    }

    /// The number of open files.
    pub fn files_open(&self) -> usize {
        self.files.len()
    }

    /// Whether all steps run inside chains. Otherwise this kernel lacks an operation, and system
    /// calls open, truncate and close files between chains.
    pub fn is_all_in_chains(&self) -> bool {
        self.mode == FileMode::Direct
    }

    /// The operations whose failure cancels the rest of a chain on this kernel.
    pub fn links(&self) -> Links {
        self.links
    }

    /// The flags that the kernel granted.
    pub fn flags(&self) -> SetupFlags {
        self.flags
    }

    /// The number of plans that have not finished.
    pub fn in_flight(&self) -> usize {
        self.slots.in_use() + self.waiting_plans.len() + self.inline.plans.len()
    }

    /// Whether completions were collected that only [`Disk::reap`] will act on.
    pub(crate) fn has_collected(&self) -> bool {
        !self.finished.is_empty() || !self.continuing_slots.is_empty()
    }

    /// Pushes entries that must be submitted together. If the queue has no room for all of them,
    /// the earlier entries are submitted first.
    pub(super) fn push(&mut self, entries: &[Entry]) {
        assert!(entries.len() <= self.sq_entries);
        if self.sq_entries - self.unsubmitted < entries.len() {
            self.submit_and_wait(0);
        }
        // SAFETY: the entries point into memory that a slot owns, and that neither moves nor is
        // freed before the last completion of these entries (see `Slot`). There are two
        // exceptions. `start_fault_timer` has a timespec on its stack, and submits its entry before
        // it returns. `send_all` borrows its bytes and sockets until the last send has completed.
        unsafe { self.ring.submission().push_multiple(entries) }.expect("room was made");
        self.unsubmitted += entries.len();
        self.counters.sqes += u64_of(entries.len());
    }

    /// Submits all pushed entries, and waits for `completions_min` completions.
    pub(super) fn submit_and_wait(&mut self, completions_min: usize) {
        let completions_before = self.ring.completion().len();
        loop {
            self.counters.enters += 1;
            match self.ring.submit_and_wait(completions_min) {
                Ok(submitted) => {
                    // A partial submission could split a chain, whose tail would then run even if
                    // its head failed.
                    assert!(
                        self.unsubmitted <= submitted,
                        "the kernel took only a part of the queue"
                    );
                    break;
                }
                Err(error) => match Errno::from_io_error(&error) {
                    // A signal interrupted the wait, after the kernel had taken the entries.
                    Some(Errno::INTR) if self.ring.submission().is_empty() => break,
                    Some(Errno::INTR) => {}
                    // The kernel took nothing: it is out of memory, or completions have piled up.
                    Some(Errno::AGAIN | Errno::BUSY) => self.drain_completion_queue(),
                    _ => panic!("io_uring_enter failed: {error}"),
                },
            }
        }

        if completions_min == 0 {
            let completed_at_once = self.ring.completion().len().saturating_sub(completions_before);
            self.counters.punts += u64_of(self.unsubmitted.saturating_sub(completed_at_once));
        }
        self.unsubmitted = 0;
    }

    /// Moves completions from the queue that is shared with the kernel to `self.completions`.
    fn drain_completion_queue(&mut self) {
        let queue = self.ring.completion();
        self.completions.extend(
            queue.map(|entry| Completion { user_data: entry.user_data(), result: entry.result() }),
        );
    }

    /// Passes the index and result of each completed send to `take`, and returns their number. All
    /// other completions stay for [`RingDisk::handle_completions`].
    pub(super) fn take_send_results(&mut self, mut take: impl FnMut(usize, i32)) -> usize {
        self.drain_completion_queue();
        let count_before = self.completions.len();
        self.completions.retain(|completion| {
            let Ticket::Send { index } = Ticket::decode(completion.user_data) else { return true };
            take(index, completion.result);
            false
        });
        count_before - self.completions.len()
    }

    /// Handles all completions that have arrived. They are dequeued one by one, so that a panic
    /// leaves the rest for [`Drop`].
    pub(super) fn handle_completions(&mut self) {
        loop {
            self.drain_completion_queue();
            while let Some(completion) = self.completions.pop_front() {
                self.dispatch(Ticket::decode(completion.user_data), completion.result);
            }
            // Entries outside the chains can overflow the completion queue. The excess completions
            // wait in the kernel and wake nobody. Only `io_uring_enter` brings them into the queue
            // (`IORING_FEAT_NODROP`).
            if self.ring.submission().cq_overflow() {
                self.submit_and_wait(0);
            } else if self.ring.completion().is_empty() {
                return;
            }
        }
    }

    fn dispatch(&mut self, ticket: Ticket, result: i32) {
        match ticket {
            // No plan goes on once the ring is being dropped. After a panic, none could.
            Ticket::Chain { .. } if self.is_shutting_down => self.entries_in_kernel -= 1,
            Ticket::Eventfd | Ticket::FaultTimer if self.is_shutting_down => {}
            Ticket::Chain { slot, member } => self.complete_member(slot, member, result),
            Ticket::FaultTimer => self.fault_timer_expired(),
            Ticket::Lend => self.lend_result = Some(result),
            Ticket::Eventfd => self.reap_offloaded(),
            Ticket::Wake => {}
            Ticket::Send { .. } => unreachable!("`send_all` takes these completions"),
        }
    }

    fn complete_member(&mut self, slot_index: usize, member: usize, result: i32) {
        self.entries_in_kernel -= 1;
        let slot = self.slots.get(slot_index);
        let earlier_result = slot.members[member].result.replace(result);
        assert_eq!(earlier_result, None, "an entry completes once");
        slot.pending -= 1;
        if slot.pending == 0 {
            self.complete_chain(slot_index);
        }
    }

    fn complete_chain(&mut self, slot_index: usize) {
        self.update_file_table(slot_index);
        let slot = self.slots.get(slot_index);
        if let Some(class) = slot.class.take() {
            self.admission.end(class);
        }

        if slot.members.iter().any(Member::is_short) {
            self.counters.short_writes += 1;
        }
        direct::count_writes(&slot.members, &mut self.counters);

        match outcome::evaluate(slot) {
            ChainOutcome::Again => self.continuing_slots.push_back(slot_index),
            ChainOutcome::Over(result) => self.finish(slot_index, result),
        }
    }

    /// Brings `self.files` in line with the changes that a chain has made to the kernel's table.
    fn update_file_table(&mut self, slot_index: usize) {
        let slot = self.slots.get(slot_index);
        let mut is_scratch_open = false;
        for member in &slot.members {
            let succeeded = member.result.is_some_and(|result| 0 <= result);
            match &slot.plan.steps[member.step] {
                Step::Create { file, .. }
                | Step::Open { file, .. }
                | Step::OpenDirect { file, .. }
                    if !succeeded =>
                {
                    self.files.release(*file);
                }
                Step::Close { file } if succeeded => {
                    self.files.release(*file);
                    self.descriptors.remove(file);
                    self.inline.forget(*file);
                    self.locks.remove(file);
                }
                _ => {}
            }
            match member.role {
                Role::OpenScratch if succeeded => is_scratch_open = true,
                Role::CloseScratch if succeeded => is_scratch_open = false,
                _ => {}
            }
            if let Some(file_slot) = member.pinned_file {
                self.files.unpin(file_slot);
            }
        }

        // A failure between the open and the close of the scratch slot has canceled the close.
        if is_scratch_open {
            let scratch = self.files.scratch_of(slot_index);
            let emptied = self.ring.submitter().register_files_update(scratch, &[-1]);
            emptied.expect("a slot of the table can be emptied");
        }
    }

    /// Queues a plan's outcome, and gives its slot to the plan that has waited longest.
    pub(super) fn finish(&mut self, slot_index: usize, result: Result<(), StepFailure>) {
        let slot = self.slots.remove(slot_index);
        self.finished.push_back(Finished { plan: slot.plan, result });
        if let Some(plan) = self.waiting_plans.pop_front() {
            let new_index = self.slots.insert(plan);
            self.continuing_slots.push_back(new_index);
        }
    }

    /// Pushes the next chain of a slot, or queues the slot for a kernel worker. Returns `false` if
    /// it did neither, because the completion queue has no room for the chain.
    fn try_start(&mut self, slot_index: usize) -> bool {
        if let Some(class) = Class::of(self.slots.get(slot_index))
            && self.admission.is_limited()
        {
            self.admission.enqueue(class, slot_index);
            return true;
        }
        self.try_push_chain(slot_index)
    }

    /// Pushes the next chain of a slot. Returns `false` instead if the chain's completions might
    /// not fit into the completion queue.
    fn try_push_chain(&mut self, slot_index: usize) -> bool {
        let entries_max = self.sq_entries.min(self.cq_entries);
        let entries_needed = chain::entries_bound(self.slots.get(slot_index), entries_max);
        if self.cq_entries < self.entries_in_kernel + entries_needed {
            return false;
        }
        self.push_chain(slot_index, entries_max);
        true
    }

    /// Builds and pushes the next chain of a slot. If the plan's next step can't be part of a
    /// chain, that step is handled instead.
    fn push_chain(&mut self, slot_index: usize, entries_max: usize) {
        let mut entries = std::mem::take(&mut self.spare_entries);
        let scratch = self.files.scratch_of(slot_index);
        let slot = self.slots.get(slot_index);
        let is_housekeeping = slot.plan.tag.lane == Lane::Housekeeping;
        let mut context = ChainContext {
            files: &mut self.files,
            mode: self.mode,
            links: self.links,
            durable_writes: self.durable_writes.unwrap_or(DurableWrites::Linked),
            scratch,
            faults: self.options.faults.as_ref(),
            may_offload: is_housekeeping && self.inline.pool.is_some(),
            buffers: &self.buffers,
            entries_max,
        };

        match chain::build(slot_index, slot, &mut context, &mut entries) {
            Ok(()) => {
                slot.class = Class::of(slot);
                if let Some(class) = slot.class {
                    self.admission.begin(class);
                }
                self.count_chain(slot_index, &entries);
                self.push(&entries);
                self.entries_in_kernel += entries.len();
            }
            Err(action) => self.run_off_chain(slot_index, action),
        }

        entries.clear();
        self.spare_entries = entries;
    }

    fn count_chain(&mut self, slot_index: usize, entries: &[Entry]) {
        let has_opcode = |entry: &Entry, code: u8| entry.get_opcode() == u32::from(code);
        let durable_write = self.slots.get(slot_index).durable_write();
        let other_entries = &entries[..durable_write.unwrap_or(entries.len())];
        let syncs = other_entries.iter().filter(|entry| has_opcode(entry, opcode::Fsync::CODE));
        self.counters.syncs += u64_of(syncs.count());

        if let Some(index) = durable_write {
            self.counters.durable_writes += 1;
            if has_opcode(&entries[index], opcode::WriteFixed::CODE) {
                self.counters.fixed_writes += 1;
            }
        }
        self.counters.chains += 1;
        self.counters.linked_sqes += u64_of(entries.len() - 1);
    }

    /// Pushes the chains of `continuing_slots`, and those for which a kernel worker is free now.
    pub(super) fn push_continuing(&mut self) {
        // A step that runs outside a chain may put its slot back into `continuing_slots` at once,
        // so that queue is emptied again after each admission.
        loop {
            while let Some(slot_index) = self.continuing_slots.pop_front() {
                if !self.try_start(slot_index) {
                    self.continuing_slots.push_front(slot_index);
                    return;
                }
            }

            let Some(slot_index) = self.admission.admit() else { return };
            if !self.try_push_chain(slot_index) {
                let slot = self.slots.get(slot_index);
                let class = Class::of(slot).expect("it had one when it was queued");
                self.admission.put_back(class, slot_index);
                return;
            }
        }
    }

    /// Pushes the chains of all slots that can start. Plans that have begun go before new ones.
    fn push_ready(&mut self) {
        self.push_continuing();
        while let Some(slot_index) = self.ready_slots.pop_front() {
            if !self.try_start(slot_index) {
                self.is_short_of_room = true;
                self.ready_slots.push_front(slot_index);
                return;
            }
        }
        self.is_short_of_room = false;
        // Some of the new plans may have been queued for a worker that is free.
        self.push_continuing();
    }

    /// Waits until the kernel has completed all chains that were pushed.
    fn wait_for_kernel(&mut self) {
        self.handle_completions();
        while self.entries_in_kernel != 0 {
            self.submit_and_wait(1);
            self.handle_completions();
        }
    }

    pub(super) fn submit_pushed(&mut self) {
        if self.unsubmitted != 0 {
            self.submit_and_wait(0);
        }
    }
}

impl Disk for RingDisk {
    fn submit(&mut self, mut plan: Plan) {
        assert!(!plan.steps.is_empty(), "a plan has at least one step");
        // Pending appends are written before a housekeeping plan begins. Otherwise that plan's sync
        // would reach the device together with the journal's record, which responses wait for.
        if plan.tag.lane == Lane::Housekeeping && !self.inline.plans.is_empty() {
            self.enter();
        }

        self.note_journal(&plan);
        self.buffers.register_journal_buffers(&self.ring, &mut plan);
        self.buffers.register_mappings(&self.ring, &plan);
        self.identify_direct_files(&plan);

        let runs_inline = self.prepare_inline(&plan);
        if runs_inline {
            self.inline.plans.push_back(plan);
        } else if self.slots.has_free() {
            let slot_index = self.slots.insert(plan);
            self.ready_slots.push_back(slot_index);
        } else {
            self.counters.waited += 1;
            self.waiting_plans.push_back(plan);
        }
    }

    fn enter(&mut self) {
        self.push_ready();
        if !self.finished.is_empty() {
            // The descriptor must also become readable for plans that ended without the kernel.
            self.push(&[opcode::Nop::new().build().user_data(Ticket::Wake.encode())]);
        }
        self.submit_pushed();
        // Inline writes come last, so that the device works on the journal's record meanwhile.
        self.run_inline();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        self.run_inline();
        loop {
            self.handle_completions();
            if wait || self.is_short_of_room {
                self.push_ready();
            } else {
                self.push_continuing();
            }

            let finished = self.finished.pop_front();
            if finished.is_some() || !wait || self.in_flight() == 0 {
                self.submit_pushed();
                return finished;
            }
            self.submit_and_wait(1);
        }
    }

    fn unregister_dropped(&mut self) {
        self.buffers.unregister_dropped(&self.ring);
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        list_directory(directory)
    }
}

impl std::fmt::Debug for RingDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RingDisk")
            .field("in_flight", &self.in_flight())
            .field("counters", &self.counters)
            .finish_non_exhaustive()
    }
}

impl Drop for RingDisk {
    /// Waits for all chains in the kernel, because their buffers must outlive them.
    /// Plans that are not in the kernel are abandoned.
    fn drop(&mut self) {
        if !self.owner.is_current() {
            return;
        }
        self.is_shutting_down = true;
        if thread_group::contain_panic(|| self.wait_for_kernel()).is_none() {
            // The kernel may still use the plans' memory, so it is never freed. The locks make the
            // next replay wait for the last write.
            std::mem::forget(std::mem::replace(&mut self.slots, Slots::new(1)));
            for (_, lock) in self.locks.drain() {
                lock.abandon();
            }
            return;
        }

        // The kernel would close the files only some time after the ring, but their directory may
        // be unmounted next.
        let _ = self.ring.submitter().unregister_files();
        // The pinned pages are released at once too. The call fails if there are none.
        let _ = self.ring.submitter().unregister_buffers();

        if let Some(faults) = &self.options.faults {
            for stalled in &self.stalled_plans {
                if stalled.until.is_none() {
                    faults.sync_goes_on();
                }
            }
        }
    }
}
