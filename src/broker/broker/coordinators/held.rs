//! Answers and effects that wait for the records before them, and what their clients are told when
//! those can't be written.

use tokio::sync::oneshot;

use crate::broker::coordinators::memory::Charge;
use crate::coordinator::Coordinator;
use crate::log::AppendError;
use crate::wire::error::ErrorCode;

/// Where the response to a request goes.
pub type Answered<C> = oneshot::Sender<Result<<C as Coordinator>::Response, ErrorCode>>;

/// What one event has led to.
pub struct Held<C: Coordinator> {
    pub responses: Vec<(Answered<C>, C::Response)>,
    pub effects: Vec<C::Effect>,
    /// Counts the event's records for as long as somebody waits for them.
    pub _unwritten: Charge,
}

impl<C: Coordinator> Held<C> {
    /// Sends an error in the place of each response. The effects stay.
    pub fn refuse(&mut self, code: ErrorCode) {
        self.responses.drain(..).for_each(|(answered, _)| drop(answered.send(Err(code))));
    }
}

/// Whether the log refuses one producer, so that everybody else's state is right.
pub fn is_producers_fault(error: &AppendError) -> bool {
    matches!(
        error,
        AppendError::InvalidProducerEpoch { .. }
            | AppendError::InvalidTxnState { .. }
            | AppendError::CoordinatorFenced { .. }
            | AppendError::TooManyProducers { .. }
            | AppendError::OutOfOrderSequence { .. }
    )
}

/// What a client is told when a record can't be written
/// (`CoordinatorOperationExceptionHelper`): to look for the coordinator and try again, unless it
/// was the record's fault.
pub fn refusal_of(error: &AppendError) -> ErrorCode {
    match error {
        _ if error.is_not_leader() => ErrorCode::NotCoordinator,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::Offline { .. } | AppendError::NoSpace { .. } => {
            ErrorCode::CoordinatorNotAvailable
        }
        AppendError::CorruptMessage(_)
        | AppendError::MessageTooLarge { .. }
        | AppendError::RecordListTooLarge { .. }
        | AppendError::DecompressedTooLarge { .. }
        | AppendError::InvalidTimestamp(_)
        | AppendError::TooManyProducers { .. }
        | AppendError::OutOfOrderSequence { .. }
        | AppendError::UnsupportedCompression(_)
        | AppendError::InvalidBatch(_)
        | AppendError::InvalidRecord(_) => ErrorCode::UnknownServerError,
    }
}
