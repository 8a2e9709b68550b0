//! The kinds of entry in the queues to other brokers, and how each kind is sent.

use std::time::Duration;

use crate::client::{ClientError, Peer};
use crate::coordinator::transactions::{TRANSACTION_PARTITIONS_MAX, TopicPartition};
use crate::format::share_state::{ShareKey, StateOperation};
use crate::wire::StrBytes;
use crate::wire::cluster::{PartitionErrors, StateCall, TxnEntry, TxnRequest};
use crate::wire::error::ErrorCode;
use crate::wire::share_state::{Item, ShareStateRequest, StateOutcome};
use crate::wire::versions::api::{
    DELETE_SHARE_GROUP_STATE as DELETE, INITIALIZE_SHARE_GROUP_STATE as INITIALIZE,
    READ_SHARE_GROUP_STATE as READ, READ_SHARE_GROUP_STATE_SUMMARY as SUMMARY,
    WRITE_SHARE_GROUP_STATE as WRITE,
};

/// The outcome when the other broker has not responded. That broker may still have acted.
pub const UNANSWERED: ErrorCode = ErrorCode::NetworkException;

/// A part of a request to another broker.
pub trait CallEntry: Sized + 'static {
    /// Identifies an entry in the response. A request has each id once.
    type Id: Ord;
    /// An entry's part of the response.
    type Outcome;

    /// Names the request in the log.
    const NAME: &'static str;
    /// Names the connections in their client id.
    const PURPOSE: &'static str;
    /// The limit on the sum of the entries' sizes. A request with a single entry may exceed it.
    const SIZE_MAX: usize;

    /// The entry's id.
    fn id(&self) -> Self::Id;

    /// The number of the entry's array elements.
    fn size(&self) -> usize;

    /// Sends one request with at least one entry, and returns the outcomes in the same order.
    fn send(
        entries: Vec<Self>,
        peer: &Peer,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<Self::Outcome>, ClientError>>;

    /// Whether the outcome says that this broker lacks the right to send the request.
    fn is_denied(outcome: &Self::Outcome) -> bool;
}

/// An operation for a share coordinator. The entries of a request have one group and one API.
pub struct StateEntry {
    /// The share-partition.
    pub key: ShareKey,
    /// The operation.
    pub operation: StateOperation,
}

impl<E: TxnEntry + 'static> CallEntry for E {
    type Id = E::Key;
    /// The error code of each partition.
    type Outcome = Vec<ErrorCode>;

    const NAME: &'static str = E::API.name;
    const PURPOSE: &'static str = "transactions";
    const SIZE_MAX: usize = TRANSACTION_PARTITIONS_MAX;

    fn id(&self) -> E::Key {
        self.key()
    }

    fn size(&self) -> usize {
        self.partitions().len()
    }

    async fn send(
        entries: Vec<E>,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Vec<Vec<ErrorCode>>, ClientError> {
        let response = peer.call(&TxnRequest(&entries), timeout).await?;

        let code_of = |entry: &E, partition: &TopicPartition| match &response {
            Ok(transactions) => error_of(transactions.get(&entry.key()), partition),
            Err(code) => *code,
        };
        let mut outcomes = Vec::with_capacity(entries.len());
        for entry in &entries {
            let codes = entry.partitions().iter().map(|partition| code_of(entry, partition));
            outcomes.push(codes.collect());
        }
        Ok(outcomes)
    }

    fn is_denied(codes: &Vec<ErrorCode>) -> bool {
        codes.contains(&ErrorCode::ClusterAuthorizationFailed)
    }
}

impl CallEntry for StateEntry {
    type Id = ShareKey;
    type Outcome = StateOutcome;

    const NAME: &'static str = "a request for share state";
    const PURPOSE: &'static str = "shares";
    const SIZE_MAX: usize = 4096;

    fn id(&self) -> ShareKey {
        self.key.clone()
    }

    fn size(&self) -> usize {
        /// The number of states that fit into one response if each has the largest size.
        const READS_MAX: usize = 16;
        match &self.operation {
            StateOperation::Write(change) => 1 + change.batches.len(),
            StateOperation::Read(_) => Self::SIZE_MAX / READS_MAX,
            StateOperation::Initialize(_) | StateOperation::Delete | StateOperation::Summarize => 1,
        }
    }

    async fn send(
        entries: Vec<StateEntry>,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Vec<StateOutcome>, ClientError> {
        let group = entries[0].key.group.clone();
        let items = entries.into_iter().map(|StateEntry { key, operation }| Item {
            topic: key.topic,
            number: key.partition.0.cast_signed(),
            value: operation,
        });
        let request = &ShareStateRequest { group, items: items.collect(), has_empty_topic: false };

        let mut response = match request.items[0].value {
            StateOperation::Initialize(_) => {
                peer.call(&StateCall::<INITIALIZE>(request), timeout).await?
            }
            StateOperation::Read(_) => peer.call(&StateCall::<READ>(request), timeout).await?,
            StateOperation::Write(_) => peer.call(&StateCall::<WRITE>(request), timeout).await?,
            StateOperation::Delete => peer.call(&StateCall::<DELETE>(request), timeout).await?,
            StateOperation::Summarize => peer.call(&StateCall::<SUMMARY>(request), timeout).await?,
        };

        // The response may list the partitions in any order, or leave some out.
        let mut outcomes = Vec::with_capacity(request.items.len());
        for sent in &request.items {
            let index = response.iter().position(|received| {
                received.topic == sent.topic && received.number == sent.number
            });
            let outcome = match index {
                Some(index) => response.swap_remove(index).value,
                None => Err(UNANSWERED),
            };
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn is_denied(outcome: &StateOutcome) -> bool {
        *outcome == Err(ErrorCode::ClusterAuthorizationFailed)
    }
}

fn error_of(errors: Option<&PartitionErrors>, partition: &TopicPartition) -> ErrorCode {
    let key = (StrBytes::from_string(partition.topic.to_string()), partition.partition);
    let code = errors.and_then(|errors| errors.get(&key));
    code.copied().unwrap_or(UNANSWERED)
}
