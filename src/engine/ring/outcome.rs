//! Decides from the completions of a chain whether its plan goes on or is over.
//!
//! A [`Member`] is the record of one entry of the chain. Its result is a count of bytes or a
//! negated errno, as the kernel reports it.

use rustix::io::Errno;

use crate::disk::aligned::whole_blocks;
use crate::disk::errors;
use crate::disk::{DiskError, Step, StepFailure};
use crate::ring::slots::{Member, Role, Slot};

/// The result of an entry that the kernel did not run, because another entry of its chain failed.
const CANCELED: i32 = -libc::ECANCELED;

/// The state of a plan after all completions of its chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChainOutcome {
    /// The plan goes on with another chain, which begins at the slot's progress.
    Again,
    /// The plan has ended with this result.
    Over(Result<(), StepFailure>),
}

/// Evaluates a chain whose completions have all arrived, and advances the slot's progress.
pub(crate) fn evaluate(slot: &mut Slot) -> ChainOutcome {
    for index in 0..slot.members.len() {
        if let Some(outcome) = evaluate_member(slot, index) {
            return outcome;
        }
    }
    if slot.progress.step < slot.plan.steps.len() {
        ChainOutcome::Again
    } else {
        ChainOutcome::Over(Ok(()))
    }
}

/// Applies the result of one member to the slot's progress. Returns the chain's outcome if the
/// chain stopped at this member.
fn evaluate_member(slot: &mut Slot, index: usize) -> Option<ChainOutcome> {
    let member = slot.members[index];
    let result = member.result.expect("all completions are in");
    if member.step < slot.progress.step {
        // An earlier member has completed the step, as a direct write does before its close.
        return None;
    }
    let Ok(bytes) = u64::try_from(result) else {
        return evaluate_error(slot, index, -result);
    };

    let requested_bytes = member.requested_bytes.unwrap_or(0);
    if requested_bytes == 0 {
        if member.ends_step {
            complete_step(slot);
        }
        return None;
    }
    if bytes == 0 {
        assert_rest_is_canceled(slot, index);
        return Some(fail_after_zero_bytes(slot));
    }

    // A direct load reads whole blocks, and so may get more than its range.
    let bytes = bytes.min(requested_bytes);
    let counted_bytes = bytes_that_count(&slot.plan.steps[member.step], &member, bytes);
    slot.progress.bytes_done += counted_bytes;
    if let Some(fault) = slot.injected_fault_of(member.step) {
        return Some(retry_or_fail(slot, fault.errno));
    }
    let awaits_sync = slot.members.get(index + 1).is_some_and(|next| next.role == Role::LinkedSync);
    if counted_bytes != requested_bytes || !(member.ends_step || awaits_sync) {
        assert_rest_is_canceled(slot, index);
        return Some(resume_step(slot, &member, counted_bytes));
    }
    if member.ends_step {
        complete_step(slot);
    }
    None
}

/// Handles a member that failed with `errno`. Returns `None` if the error is harmless.
fn evaluate_error(slot: &mut Slot, index: usize, errno: i32) -> Option<ChainOutcome> {
    let member = slot.members[index];
    let step = &slot.plan.steps[member.step];
    // The kernel cancels work for which it can start no worker, as under a limit on threads. That
    // work has not begun, so even a sync may be repeated.
    if slot.members[index..].iter().all(|member| member.result == Some(CANCELED)) {
        if member.role == Role::LinkedSync {
            // A system call would block the shard. `RWF_DSYNC` needs no worker of the ring, and
            // covers only its own bytes, so all of them are written again.
            slot.lacks_sync_worker = true;
            slot.progress.bytes_done = 0;
        } else {
            slot.lacks_worker = true;
        }
        return Some(ChainOutcome::Again);
    }
    if is_direct_refused(step, &member, errno) {
        assert_rest_is_canceled(slot, index);
        slot.buffered_step = Some(member.step);
        return Some(ChainOutcome::Again);
    }
    if errors::is_harmless(step, errno) {
        complete_step(slot);
        return None;
    }

    assert_rest_is_canceled(slot, index);
    let cause = root_cause(slot, index);
    Some(retry_or_fail(slot, cause))
}

/// Whether a direct write or load should go through the page cache instead. If the path can't be
/// opened, the reason does not matter: the file itself is open.
fn is_direct_refused(step: &Step, member: &Member, errno: i32) -> bool {
    match member.role {
        Role::OpenScratch => matches!(step, Step::WriteDirect { .. } | Step::Load { .. }),
        Role::WriteScratch { .. } | Role::ReadScratch => errno == Errno::INVAL.raw_os_error(),
        Role::Operation | Role::LinkedSync | Role::CloseScratch => false,
    }
}

/// Returns the part of the moved `bytes` that counts as progress. Direct I/O can't resume inside a
/// block, so only its whole blocks count.
fn bytes_that_count(step: &Step, member: &Member, bytes: u64) -> u64 {
    let is_direct = matches!(step, Step::WriteDurable { .. })
        || matches!(member.role, Role::WriteScratch { .. });
    if is_direct { whole_blocks(bytes) } else { bytes }
}

/// Lets a step that is partly done go on in the next chain. The step fails if it has moved less
/// than a block too many times.
fn resume_step(slot: &mut Slot, member: &Member, counted_bytes: u64) -> ChainOutcome {
    if counted_bytes == 0 {
        slot.retries += 1;
    }
    if slot.retries <= errors::TRANSIENT_RETRIES_MAX {
        return ChainOutcome::Again;
    }
    fail_step(slot, member.step, errors::input_output())
}

/// Checks the guarantee of a plan: no step has run after the member that failed or was short.
///
/// Later members of the same step are exempt, such as the close of a directory whose sync failed.
/// If the failed member was itself canceled, a later member holds the cause (see [`root_cause`]).
fn assert_rest_is_canceled(slot: &Slot, failed_index: usize) {
    let failed = slot.members[failed_index];
    if failed.result == Some(CANCELED) {
        return;
    }
    for member in &slot.members[failed_index + 1..] {
        if member.step != failed.step {
            assert!(member.result == Some(CANCELED), "{member:?} ran behind {failed:?}");
        }
    }
}

fn complete_step(slot: &mut Slot) {
    slot.progress.step += 1;
    slot.progress.bytes_done = 0;
}

/// Fails a step whose entry moved nothing. A read has then reached the end of the file, and a write
/// has met a device that takes no more.
fn fail_after_zero_bytes(slot: &Slot) -> ChainOutcome {
    let error = match slot.next_step() {
        Step::Read { .. } | Step::Load { .. } => DiskError::UnexpectedEnd,
        _ => errors::input_output(),
    };
    fail_step(slot, slot.progress.step, error)
}

/// Returns the errno that made a member fail.
///
/// If the kernel rejects an entry before the chain begins, it cancels the whole chain, including
/// the earlier entries. The cause is then the result of a later member.
fn root_cause(slot: &Slot, failed_index: usize) -> i32 {
    for member in &slot.members[failed_index..] {
        if let Some(result) = member.result
            && result < 0
            && result != CANCELED
        {
            return -result;
        }
    }
    libc::ECANCELED
}

/// Decides whether the plan's next step, which has failed with `errno`, gets another attempt.
fn retry_or_fail(slot: &mut Slot, errno: i32) -> ChainOutcome {
    let step_index = slot.progress.step;
    let step = slot.next_step();
    let error = errors::classify(errno);

    let is_denied_open = matches!(step, Step::Open { .. }) && matches!(error, DiskError::Denied(_));
    if is_denied_open && slot.read_only_step != Some(step_index) {
        slot.read_only_step = Some(step_index);
        return ChainOutcome::Again;
    }
    if errors::is_retried(step, slot.progress.bytes_done, error, slot.retries) {
        slot.retries += 1;
        return ChainOutcome::Again;
    }
    fail_step(slot, step_index, error)
}

fn fail_step(slot: &Slot, step_index: usize, error: DiskError) -> ChainOutcome {
    let step = &slot.plan.steps[step_index];
    let failure = errors::failure(step_index, step, slot.progress.bytes_done, error);
    ChainOutcome::Over(Err(failure))
}
