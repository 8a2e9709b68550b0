//! Administration of transactions: describes them at coordinators and partitions, and ends them.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest, TopicName, TransactionalId, WriteTxnMarkersRequest,
};

use super::cluster::Client;
use super::connection::Connection;
use super::error::ClientError;
use super::groups::{CoordinatorKind, TopicPartition, text};
use super::resources::only;
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

const NOT_FOUND: i16 = ErrorCode::TransactionalIdNotFound.to_wire();
/// Ids that one request asks about.
const DESCRIBED_AT_ONCE: usize = 500;

/// A transactional id as its coordinator describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionDescription {
    /// The transactional id.
    pub id: String,
    /// The state of its latest transaction, in Kafka's words.
    pub state: String,
    /// The producer that holds the transactional id.
    pub producer_id: i64,
    /// That producer's epoch.
    pub producer_epoch: i16,
    /// The coordinator aborts a transaction that is open for longer.
    pub timeout_ms: i32,
    /// When its latest transaction began, by the coordinator's clock.
    pub started_ms: Option<i64>,
    /// The transaction's partitions that have no marker yet.
    pub partitions: Vec<TopicPartition>,
    /// Host and port of its coordinator.
    pub coordinator: String,
}

/// A transaction that has records in a partition and no marker yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    /// The partition.
    pub at: TopicPartition,
    /// The transaction's producer.
    pub producer_id: i64,
    /// The epoch that the partition knows of that producer.
    pub producer_epoch: i16,
    /// The epoch of the coordinator that wrote the producer's last marker; -1 without a marker.
    pub coordinator_epoch: i32,
    /// Offset of its first record.
    pub first_offset: i64,
}

impl Client {
    /// Lists the transactional ids of all brokers, sorted by name. Unless `states` is empty, only
    /// ids in one of those states are listed. Ids that the user may not describe are left out.
    ///
    /// # Errors
    /// [`ClientError`], even if only one broker can't be asked.
    pub async fn list_transactions(
        &self,
        states: &[&str],
    ) -> Result<Vec<TransactionDescription>, ClientError> {
        let what = "listing transactions".to_owned();
        self.retried(what, move || self.try_list_transactions(states)).await
    }

    async fn try_list_transactions(
        &self,
        states: &[&str],
    ) -> Result<Vec<TransactionDescription>, ClientError> {
        let filters = states.iter().map(|state| text(state)).collect();
        let request = ListTransactionsRequest::default().with_state_filters(filters);
        let mut all = Vec::new();
        for broker in self.metadata(Some(&[])).await?.brokers {
            let connection = self.broker(broker.id).await?;
            let response = connection.ask(&request).await?;
            let what = || format!("list the transactions of broker {}", broker.id);
            ClientError::check(response.error_code, what)?;
            for listed in response.transaction_states.chunks(DESCRIBED_AT_ONCE) {
                let ids = listed.iter().map(|listing| listing.transactional_id.clone()).collect();
                all.extend(describe_at(&connection, ids).await?);
            }
        }
        // A transaction may have changed its state between the two requests.
        all.retain(|transaction| states.is_empty() || states.contains(&transaction.state.as_str()));
        all.dyn_sort_by(|left, right| left.id.cmp(&right.id));
        all.dedup_by(|left, right| left.id == right.id);
        Ok(all)
    }

    /// A transactional id; `None` when its coordinator doesn't know it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<Option<TransactionDescription>, ClientError> {
        let describe = move || async move {
            let connection = self.try_coordinator_of(CoordinatorKind::Transaction, id).await?;
            Ok(describe_at(&connection, vec![TransactionalId(text(id))]).await?.pop())
        };
        self.retried(format!("describing transactional id {id:?}"), describe).await
    }

    /// Takes a transactional id from the producer that was described, which the coordinator then
    /// refuses. An open transaction is aborted first, and a decided one keeps its outcome.
    ///
    /// # Errors
    /// [`ErrorCode::ConcurrentTransactions`] while a transaction is being ended, also by this call;
    /// [`ErrorCode::ProducerFenced`] when the id has another producer or epoch by now; other
    /// [`ClientError`]s.
    pub async fn fence_producer(&self, held: &TransactionDescription) -> Result<(), ClientError> {
        let id = held.id.as_str();
        let request = &InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(held.timeout_ms)
            .with_producer_id(held.producer_id.into())
            .with_producer_epoch(held.producer_epoch);
        let fence = move || async move {
            let connection = self.try_coordinator_of(CoordinatorKind::Transaction, id).await?;
            let response = connection.call(request).await?;
            ClientError::check(response.error_code, || format!("fence the producer of {id:?}"))
        };
        self.retried(format!("fencing the producer of {id:?}"), fence).await
    }

    /// The open transactions of a partition, oldest first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn open_transactions(
        &self,
        at: &TopicPartition,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let what = format!("describing the producers of {}-{}", at.topic, at.partition);
        self.retried_elsewhere(what, move || self.try_open_transactions(at)).await
    }

    async fn try_open_transactions(
        &self,
        at: &TopicPartition,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let connection = self.leader(&at.topic, at.partition).await?;
        let wanted = TopicRequest::default()
            .with_name(TopicName(text(&at.topic)))
            .with_partition_indexes(vec![at.partition]);
        let request = DescribeProducersRequest::default().with_topics(vec![wanted]);
        let topic = only(&connection, connection.ask(&request).await?.topics, "topics")?;
        let found = only(&connection, topic.partitions, "partitions")?;
        let what = || format!("describe the producers of {}-{}", at.topic, at.partition);
        ClientError::check_message(found.error_code, found.error_message.as_deref(), what)?;
        let open =
            found.active_producers.iter().filter(|producer| 0 <= producer.current_txn_start_offset);
        let mut open: Vec<_> = open
            .map(|producer| OpenTransaction {
                at: at.clone(),
                producer_id: producer.producer_id.0,
                // Epochs have 16 bits everywhere but in this response.
                producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(-1),
                coordinator_epoch: producer.coordinator_epoch,
                first_offset: producer.current_txn_start_offset,
            })
            .collect();
        open.dyn_sort_by_key(|transaction| transaction.first_offset);
        Ok(open)
    }

    /// Writes an abort marker to one partition, without the coordinator. That is only safe for a
    /// transaction that no coordinator knows: any other could still commit in its other partitions.
    /// It is tried once, since a second marker could end the producer's next transaction.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn write_abort_marker(&self, open: &OpenTransaction) -> Result<(), ClientError> {
        let TopicPartition { topic, partition } = &open.at;
        let connection = self.leader(topic, *partition).await?;
        let wanted = WritableTxnMarkerTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partition_indexes(vec![*partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(open.producer_id.into())
            .with_producer_epoch(open.producer_epoch)
            .with_transaction_result(false)
            .with_coordinator_epoch(open.coordinator_epoch.max(0))
            .with_topics(vec![wanted]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let marker = only(&connection, connection.ask(&request).await?.markers, "markers")?;
        let partitions = only(&connection, marker.topics, "topics")?.partitions;
        let code = only(&connection, partitions, "partitions")?.error_code;
        ClientError::check(code, || format!("write an abort marker to {topic}-{partition}"))
    }
}

/// Describes transactional ids at their coordinator. Unknown ids are left out.
async fn describe_at(
    connection: &Connection,
    ids: Vec<TransactionalId>,
) -> Result<Vec<TransactionDescription>, ClientError> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let response = connection.ask(&request).await?;
    let known = response.transaction_states.iter().filter(|state| state.error_code != NOT_FOUND);
    known.map(|state| description(connection, state)).collect()
}

fn description(
    connection: &Connection,
    state: &TransactionState,
) -> Result<TransactionDescription, ClientError> {
    let id = state.transactional_id.0.to_string();
    ClientError::check(state.error_code, || format!("describe transactional id {id:?}"))?;
    let mut partitions = Vec::new();
    for topic in &state.topics {
        partitions.extend(topic.partitions.iter().map(|at| TopicPartition::new(&topic.topic, *at)));
    }
    partitions.dyn_sort();
    Ok(TransactionDescription {
        id,
        state: state.transaction_state.to_string(),
        producer_id: state.producer_id.0,
        producer_epoch: state.producer_epoch,
        timeout_ms: state.transaction_timeout_ms,
        started_ms: (0 <= state.transaction_start_time_ms)
            .then_some(state.transaction_start_time_ms),
        partitions,
        coordinator: connection.address().to_owned(),
    })
}
