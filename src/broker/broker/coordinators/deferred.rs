//! Responses and effects that wait until earlier records are committed, and the errors that clients
//! get when those records can't be written.

use tokio::sync::oneshot;

use crate::broker::coordinators::memory::Charge;
use crate::coordinator::Coordinator;
use crate::log::AppendError;
use crate::wire::error::ErrorCode;

/// Delivers the response to a request.
pub type ResponseSender<C> = oneshot::Sender<Result<<C as Coordinator>::Response, ErrorCode>>;

/// The responses and effects of one event.
pub struct Deferred<C: Coordinator> {
    pub responses: Vec<(ResponseSender<C>, C::Response)>,
    pub effects: Vec<C::Effect>,
    /// Charges the memory pool with the event's records for as long as anything waits for them.
    pub _unwritten: Charge,
}

impl<C: Coordinator> Deferred<C> {
    pub fn is_empty(&self) -> bool {
        self.responses.is_empty() && self.effects.is_empty()
    }

    /// Sends an error in the place of each response. The effects stay.
    pub fn refuse(&mut self, code: ErrorCode) {
        for (sender, _) in self.responses.drain(..) {
            drop(sender.send(Err(code)));
        }
    }
}

/// Whether the log has only refused one producer. The coordinator's state is still right then.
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

/// The error that a client gets when a record can't be written, as in Kafka's
/// `CoordinatorOperationExceptionHelper`. Unless the record was at fault, the error makes the
/// client look for the coordinator and try again.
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
