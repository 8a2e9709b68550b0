//! Keeps each plan in flight, with all the memory that the kernel may still touch for it.
//!
//! A plan runs as one or more *chains* of linked submission queue entries. Its [`Slot`] records how
//! much of the plan is done. Each entry carries a [`Ticket`], which leads its completion back to
//! the slot.

use std::ffi::CString;
use std::time::Duration;

use smallvec::SmallVec;

use crate::disk::dirfd::At;
use crate::disk::{DiskError, Plan, Step};
use crate::ring::admission::Class;
use crate::ring::files::FileSlot;
use crate::units::{u64_of, usize_of};

/// A plan in flight. The slot owns the buffers, paths and vectors that the entries of its current
/// chain point at, until the last completion of that chain.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) plan: Plan,
    pub(crate) progress: Progress,
    /// One member for each entry of the latest chain.
    pub(crate) members: SmallVec<Member, 8>,
    /// The number of members whose completion is still to come.
    pub(crate) pending: usize,
    /// The class in which admission control counts the current chain.
    pub(super) class: Option<Class>,
    /// The paths that the entries point at.
    pub(crate) paths: Vec<KeptPath>,
    /// The I/O vectors that the entries point at. They must not be reallocated during a chain.
    pub(crate) vectors: Vec<libc::iovec>,
    /// The number of times that the plan was retried after a transient failure.
    pub(crate) retries: u32,
    /// Whether the kernel could start no worker for a chain, so that system calls run the rest.
    pub(crate) lacks_worker: bool,
    /// Whether it could start none for a [`Role::LinkedSync`], so that the write carries its sync.
    pub(crate) lacks_sync_worker: bool,
    /// The [`Step::Open`] that was denied for writing, and is retried for reading.
    pub(crate) read_only_step: Option<usize>,
    /// The step whose direct I/O was refused, and that goes through the page cache instead.
    pub(crate) buffered_step: Option<usize>,
    /// The fault hook has been asked about the steps before this index.
    pub(crate) faults_checked_until: usize,
    /// The fault hook has been asked whether to shorten the durable writes before this index.
    pub(crate) durable_faults_checked_until: usize,
    /// The latest step that was offered to the thread pool. If the pool declines, this field keeps
    /// the step from being offered again, so the ring runs it.
    pub(crate) offered_step: Option<usize>,
    /// The step that follows the latest chain, if that step has to run outside any chain.
    pub(crate) deferred: Option<DeferredStep>,
    pub(crate) injected_fault: Option<InjectedShortWrite>,
}

/// The point up to which a plan has been carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    /// The index of the first step that is not complete.
    pub(crate) step: usize,
    /// The bytes that this step has already written or read.
    pub(crate) bytes_done: u64,
}

/// Owns the directory's descriptor and the path by which an entry names a file, so that both stay
/// valid while the kernel uses them.
#[derive(Debug)]
pub(crate) struct KeptPath {
    pub(crate) _directory: At,
    pub(crate) _path: CString,
}

/// A step that runs outside any chain, once the steps before it are complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeferredStep {
    pub(crate) step: usize,
    pub(crate) action: OffChain,
}

/// A write that a test's fault hook cuts short.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InjectedShortWrite {
    pub(crate) step: usize,
    /// The number of bytes that the step still writes.
    pub(crate) bytes: u64,
    /// The error that the step then fails with.
    pub(crate) errno: i32,
}

/// The record of one entry of a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Member {
    /// The index of the step that the entry carries out, in whole or in part.
    pub(crate) step: usize,
    /// The number of bytes that the entry should move, if it is a write or a read.
    pub(crate) requested_bytes: Option<u64>,
    /// Whether the step is complete once this entry has fully succeeded.
    pub(crate) ends_step: bool,
    pub(crate) role: Role,
    /// The slot of the file table that the entry pins.
    pub(crate) pinned_file: Option<FileSlot>,
    /// The result in the entry's completion, once that has arrived.
    pub(crate) result: Option<i32>,
}

/// The part that an entry plays in its step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// The step's own operation.
    Operation,
    /// Makes the write before it durable, as the second entry of a [`Step::WriteDurable`].
    LinkedSync,
    /// Opens a path into the plan's *scratch slot*, which is a slot of the file table for a file
    /// that a step opens and closes again.
    OpenScratch,
    /// Writes to the scratch slot with `O_DIRECT`, from a registered buffer if `is_fixed`.
    WriteScratch { is_fixed: bool },
    /// Reads from the file in the scratch slot.
    ReadScratch,
    /// Empties the scratch slot.
    CloseScratch,
}

impl Member {
    /// An entry that moves no bytes, pins no file and does not end its step.
    pub(crate) fn new(step: usize, role: Role) -> Member {
        Member {
            step,
            requested_bytes: None,
            ends_step: false,
            role,
            pinned_file: None,
            result: None,
        }
    }

    /// Whether the entry has completed without an error, but moved fewer bytes than requested.
    pub(crate) fn is_short(&self) -> bool {
        let Some(requested_bytes) = self.requested_bytes else { return false };
        let Some(result) = self.result else { return false };
        u64::try_from(result).is_ok_and(|moved_bytes| moved_bytes < requested_bytes)
    }
}

/// The treatment of a step that gets no entry in a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OffChain {
    /// The step fails without being submitted.
    Fail(DiskError),
    /// The step waits until the fault hook releases it.
    Stall,
    /// The step waits for the time that the fault hook has set.
    Delay(Duration),
    /// A system call carries the step out.
    Syscall,
    /// The step is offered to the thread pool, which accepts a deletion or a long sync.
    Offload,
}

impl Slot {
    fn new(plan: Plan, vectors: Vec<libc::iovec>) -> Slot {
        Slot {
            plan,
            progress: Progress::default(),
            members: SmallVec::new(),
            pending: 0,
            class: None,
            paths: Vec::new(),
            vectors,
            retries: 0,
            lacks_worker: false,
            lacks_sync_worker: false,
            read_only_step: None,
            buffered_step: None,
            faults_checked_until: 0,
            durable_faults_checked_until: 0,
            offered_step: None,
            deferred: None,
            injected_fault: None,
        }
    }

    /// The first step that is not complete. The plan must have one.
    pub(crate) fn next_step(&self) -> &Step {
        &self.plan.steps[self.progress.step]
    }

    /// The steps that are not complete.
    pub(crate) fn remaining_steps(&self) -> &[Step] {
        &self.plan.steps[self.progress.step..]
    }

    /// The bytes that earlier chains have moved for one of the remaining steps.
    pub(crate) fn bytes_done_of(&self, step: usize) -> u64 {
        if self.progress.step == step { self.progress.bytes_done } else { 0 }
    }

    /// Returns the fault that cuts this step short, if the fault hook has injected one.
    pub(crate) fn injected_fault_of(&self, step: usize) -> Option<InjectedShortWrite> {
        self.injected_fault.filter(|fault| fault.step == step)
    }

    /// The index of the current chain's entry that writes a [`Step::WriteDurable`], if it has one.
    pub(crate) fn durable_write(&self) -> Option<usize> {
        let is_durable = |step| matches!(self.plan.steps[step], Step::WriteDurable { .. });
        self.members.iter().position(|member| is_durable(member.step))
    }
}

/// A ring's slots. Their number is fixed.
#[derive(Debug)]
pub(crate) struct Slots {
    slots: Vec<Option<Slot>>,
    /// The indexes of the empty slots.
    free: Vec<usize>,
    /// The I/O vectors of finished plans, whose memory new plans reuse.
    spare_vectors: Vec<Vec<libc::iovec>>,
}

impl Slots {
    pub(crate) fn new(slots_max: usize) -> Slots {
        Slots {
            slots: std::iter::repeat_with(|| None).take(slots_max).collect(),
            free: (0..slots_max).rev().collect(),
            spare_vectors: Vec::new(),
        }
    }

    /// Whether [`Slots::insert`] would find room.
    pub(crate) fn has_free(&self) -> bool {
        !self.free.is_empty()
    }

    /// Puts a plan into a free slot, and returns the slot's index.
    pub(crate) fn insert(&mut self, plan: Plan) -> usize {
        let index = self.free.pop().expect("a free slot was seen");
        let vectors = self.spare_vectors.pop().unwrap_or_default();
        self.slots[index] = Some(Slot::new(plan, vectors));
        index
    }

    pub(crate) fn get(&mut self, index: usize) -> &mut Slot {
        self.slots[index].as_mut().expect("only slots in use are named")
    }

    /// Takes a plan out. None of its entries may be left in the kernel.
    pub(crate) fn remove(&mut self, index: usize) -> Slot {
        let mut slot = self.slots[index].take().expect("only slots in use are named");
        assert_eq!(slot.pending, 0, "the kernel still holds the buffers of this slot");
        let vectors = std::mem::take(&mut slot.vectors);
        self.spare_vectors.push(vectors);
        self.free.push(index);
        slot
    }

    pub(crate) fn in_use(&self) -> usize {
        self.slots.len() - self.free.len()
    }
}

/// Identifies an entry. The kernel copies it from the entry's `user_data` to the completion's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ticket {
    /// A member of a slot's chain.
    Chain { slot: usize, member: usize },
    /// The timer for plans that the fault hook stalls or delays.
    FaultTimer,
    /// A no-op that only makes the ring's descriptor readable.
    Wake,
    /// The request for an ordinary descriptor of a file in the table.
    Lend,
    /// The poll of the eventfd that the thread pool signals when it has finished a step.
    Eventfd,
    /// One send of a batch.
    Send { index: usize },
}

// From its highest bit down, `user_data` has 8 bits for the kind of ticket, 32 for the index of the
// slot or send, and 24 for the index of the member.
const KIND_SHIFT: u32 = 56;
const INDEX_SHIFT: u32 = 24;
const MEMBER_MASK: u64 = (1 << INDEX_SHIFT) - 1;
const INDEX_MASK: u64 = (1 << (KIND_SHIFT - INDEX_SHIFT)) - 1;

impl Ticket {
    pub(crate) fn encode(self) -> u64 {
        let (kind, index, member) = match self {
            Ticket::Chain { slot, member } => (1_u64, slot, member),
            Ticket::FaultTimer => (2, 0, 0),
            Ticket::Wake => (3, 0, 0),
            Ticket::Lend => (4, 0, 0),
            Ticket::Eventfd => (5, 0, 0),
            Ticket::Send { index } => (6, index, 0),
        };
        assert!(u64_of(index) <= INDEX_MASK);
        assert!(u64_of(member) <= MEMBER_MASK);
        (kind << KIND_SHIFT) | (u64_of(index) << INDEX_SHIFT) | u64_of(member)
    }

    /// # Panics
    /// On a number that [`Ticket::encode`] doesn't produce.
    pub(crate) fn decode(user_data: u64) -> Ticket {
        let kind = user_data >> KIND_SHIFT;
        let index = usize_of((user_data >> INDEX_SHIFT) & INDEX_MASK);
        let member = usize_of(user_data & MEMBER_MASK);
        match kind {
            1 => Ticket::Chain { slot: index, member },
            2 => Ticket::FaultTimer,
            3 => Ticket::Wake,
            4 => Ticket::Lend,
            5 => Ticket::Eventfd,
            6 => Ticket::Send { index },
            _ => panic!("the kernel returned a ticket of unknown kind {kind}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tickets_come_back_as_they_went() {
        for ticket in [
            Ticket::Chain { slot: 1023, member: 77 },
            Ticket::FaultTimer,
            Ticket::Wake,
            Ticket::Eventfd,
        ] {
            assert_eq!(Ticket::decode(ticket.encode()), ticket);
        }
    }
}
