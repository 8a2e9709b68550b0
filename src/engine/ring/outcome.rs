//! Decides from the completions of a chain whether its plan goes on or is over.

use rustix::io::Errno;

use crate::disk::aligned::whole_blocks;
use crate::disk::errors;
use crate::disk::{DiskError, Step, StepFailure};
use crate::ring::slots::{Member, Role, Slot};

/// The state of a plan after all completions of its chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChainOutcome {
    /// The plan goes on from the slot's progress.
    Again,
    /// The plan has ended with this result.
    Over(Result<(), StepFailure>),
}

/// Judges a chain whose completions are all in. Moves the slot's progress.
pub(crate) fn judge(slot: &mut Slot) -> ChainOutcome {
    for index in 0..slot.members.len() {
        let member = slot.members[index];
        let result = member.result.expect("all completions are in");
        let step = &slot.plan.steps[member.step];
        match u32::try_from(result) {
            // The write before it has ended the step.
            _ if member.step < slot.progress.step => {}
            Err(_) if is_direct_refused(step, &member, -result) => {
                assert_rest_is_canceled(slot, index);
                slot.buffered = Some(member.step);
                return ChainOutcome::Again;
            }
            Err(_) if errors::is_fine(step, -result) => advance(slot),
            Err(_) => {
                assert_rest_is_canceled(slot, index);
                return failed(slot, cause(slot, index));
            }
            Ok(_) if member.wanted.is_none_or(|wanted| wanted == 0) => {
                if member.ends_step {
                    advance(slot);
                }
            }
            Ok(0) => {
                assert_rest_is_canceled(slot, index);
                return ended(slot);
            }
            Ok(bytes) => {
                let moved = moved(step, &member, u64::from(bytes));
                slot.progress.done += moved;
                if let Some((_, _, errno)) = slot.cut.filter(|(step, ..)| *step == member.step) {
                    return failed(slot, errno);
                }
                if !member.ends_step || Some(moved) != member.wanted {
                    assert_rest_is_canceled(slot, index);
                    return again(slot, &member, moved);
                }
                advance(slot);
            }
        }
    }
    if slot.progress.step < slot.plan.steps.len() {
        ChainOutcome::Again
    } else {
        ChainOutcome::Over(Ok(()))
    }
}

/// Whether a direct write should go through the page cache instead. Whatever keeps the name from
/// being opened, the file itself is open and can take the bytes.
fn is_direct_refused(step: &Step, member: &Member, errno: i32) -> bool {
    match member.role {
        Role::OpenScratch => matches!(step, Step::WriteDirect { .. }),
        Role::WriteScratch { .. } => errno == Errno::INVAL.raw_os_error(),
        Role::Operation | Role::CloseScratch => false,
    }
}

/// How much of a step `bytes` carry out. Direct I/O can't resume inside a block, so only its whole
/// blocks count.
fn moved(step: &Step, member: &Member, bytes: u64) -> u64 {
    match (step, member.role) {
        (Step::WriteDurable { .. }, _) | (_, Role::WriteScratch { .. }) => whole_blocks(bytes),
        _ => bytes,
    }
}

/// A step of which a part is done goes on; one that gets no block through again and again fails.
fn again(slot: &mut Slot, member: &Member, moved: u64) -> ChainOutcome {
    if moved == 0 {
        slot.retries += 1;
    }
    if slot.retries <= errors::TRANSIENT_RETRIES_MAX {
        return ChainOutcome::Again;
    }
    let step = &slot.plan.steps[member.step];
    let done = slot.progress.done;
    ChainOutcome::Over(Err(errors::failure(member.step, step, done, errors::input_output())))
}

/// The promise of a plan, checked: nothing behind a failure ran. Other members of the same step are
/// the closing of a directory whose sync failed.
fn assert_rest_is_canceled(slot: &Slot, index: usize) {
    let canceled = Some(-Errno::CANCELED.raw_os_error());
    let failed = slot.members[index];
    for member in slot.members[index + 1..].iter().filter(|it| it.step != failed.step) {
        let is_culprit = member.result != canceled && failed.result == canceled;
        assert!(member.result == canceled || is_culprit, "{member:?} ran behind {failed:?}");
    }
}

fn advance(slot: &mut Slot) {
    slot.progress.step += 1;
    slot.progress.done = 0;
}

/// A write or read that moved nothing: the end of the file, or a device that takes no more.
fn ended(slot: &Slot) -> ChainOutcome {
    let step = &slot.plan.steps[slot.progress.step];
    let error = match step {
        Step::Read { .. } => DiskError::UnexpectedEnd,
        _ => errors::input_output(),
    };
    ChainOutcome::Over(Err(errors::failure(slot.progress.step, step, slot.progress.done, error)))
}

/// The errno behind a failed member. An entry that the kernel finds fault with before the chain
/// begins cancels all of it, those in front included; then the culprit is further back.
fn cause(slot: &Slot, index: usize) -> i32 {
    let canceled = -Errno::CANCELED.raw_os_error();
    let results = slot.members[index..].iter().filter_map(|member| member.result);
    let mut failures = results.filter(|result| *result < 0);
    failures.find(|result| *result != canceled).map_or(-canceled, |result| -result)
}

fn failed(slot: &mut Slot, errno: i32) -> ChainOutcome {
    let index = slot.progress.step;
    let done = slot.progress.done;
    let step = &slot.plan.steps[index];
    let error = errors::classify(errno);
    let is_denied = matches!((step, error), (Step::Open { .. }, DiskError::Denied(_)));
    if is_denied && slot.read_only.replace(index) != Some(index) {
        return ChainOutcome::Again;
    }
    if errors::is_retried(step, done, error, slot.retries) {
        slot.retries += 1;
        return ChainOutcome::Again;
    }
    ChainOutcome::Over(Err(errors::failure(index, step, done, error)))
}
