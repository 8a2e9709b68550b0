//! Produces to and fetches from a partition's current leader.

use bytes::Bytes;

use super::cluster::Client;
use super::cluster_admin::milliseconds;
use super::connection::{Answering, Connection};
use super::error::ClientError;
use super::fetch::{FetchFrom, FetchLimits, Fetched, decode_fetched, encode_fetch};
use super::produce::{Acks, Produced, decode_produced, encode_produce};

/// The most batches that an idempotent producer may have in flight to a partition. A leader
/// recognizes duplicates of only that many.
pub const UNACKNOWLEDGED_MAX: usize = 5;

/// The destination of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Target<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition.
    pub partition: i32,
    /// The replicas that must have the batch before the leader responds.
    pub acks: Acks,
}

/// A batch whose Produce request is in flight.
pub struct SentBatch {
    /// The connection that the batch was sent on.
    pub connection: Connection,
    version: i16,
    acks: Acks,
    response: Answering,
}

impl Client {
    /// Sends one batch to the partition's leader and waits for its response; with [`Acks::None`]
    /// only until it is handed to the connection.
    ///
    /// A batch is sent again if its leader has changed or the connection broke. It may then be
    /// stored twice, unless it carries a producer id and sequence number. Concurrent calls retry
    /// independently, so a batch that was sent again may be stored after a later one. Use
    /// [`Client::try_produce`] to keep the order.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the broker's code and message, or the failure to reach it.
    pub async fn produce(&self, to: Target<'_>, batch: Bytes) -> Result<Produced, ClientError> {
        let what = format!("producing to partition {} of topic {:?}", to.partition, to.topic);
        self.retried(what, move || self.try_produce(to, batch.clone())).await
    }

    /// Sends one batch once.
    ///
    /// # Errors
    /// As [`Client::produce`]; the error says whether another try may succeed.
    pub async fn try_produce(&self, to: Target<'_>, batch: Bytes) -> Result<Produced, ClientError> {
        self.send_batch(to, batch, self.timeout_ms()).await?.acknowledged().await
    }

    /// Sends one batch to its partition's leader without waiting for the response. `timeout_ms` is
    /// the time that the leader gets for replication.
    #[doc(hidden)]
    pub async fn send_batch(
        &self,
        to: Target<'_>,
        batch: Bytes,
        timeout_ms: i32,
    ) -> Result<SentBatch, ClientError> {
        let Target { topic, partition, acks } = to;
        let connection = self.leader(topic, partition).await?;
        let request = encode_produce(&connection, (topic, partition), batch, (acks, timeout_ms))?;
        let version = request.header.version;
        let response = connection.send(request).await?;
        Ok(SentBatch { connection, version, acks, response })
    }

    /// Reads the available records of one partition. If there are none, the response is empty and
    /// comes after `wait_max_ms`.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the broker's code (1 for an offset out of range), or the
    /// failure to reach the broker.
    pub async fn fetch(
        &self,
        from: &FetchFrom,
        limits: FetchLimits,
    ) -> Result<Fetched, ClientError> {
        let what = format!("fetching from partition {} of {:?}", from.partition, from.topic);
        self.retried(what, move || self.try_fetch(from, limits)).await
    }

    async fn try_fetch(
        &self,
        from: &FetchFrom,
        limits: FetchLimits,
    ) -> Result<Fetched, ClientError> {
        let connection = self.leader(&from.topic, from.partition).await?;
        let fetched = connection.fetch(std::slice::from_ref(from), limits).await?;
        let partition = fetched.into_iter().find(|fetched| fetched.partition == from.partition);
        let Some(partition) = partition else {
            let why = "it says nothing of the partition asked for".to_owned();
            return Err(ClientError::Lost { address: connection.address().to_owned(), why });
        };
        partition.check()?;
        Ok(partition)
    }

    /// The client's timeout, as a Produce request carries it.
    #[doc(hidden)]
    pub fn timeout_ms(&self) -> i32 {
        milliseconds(self.options().timeout)
    }
}

impl SentBatch {
    /// Waits for the leader's response. With [`Acks::None`] it returns at once.
    #[doc(hidden)]
    pub async fn acknowledged(self) -> Result<Produced, ClientError> {
        let body = self.response.body().await?;
        match self.acks {
            Acks::None => Ok(Produced::UNKNOWN),
            Acks::Leader | Acks::All => decode_produced(&self.connection, self.version, body),
        }
    }
}

impl Connection {
    /// Sends one Fetch and waits for its response, in which single partitions may have errors.
    #[doc(hidden)]
    pub async fn fetch(
        &self,
        from: &[FetchFrom],
        limits: FetchLimits,
    ) -> Result<Vec<Fetched>, ClientError> {
        let request = encode_fetch(self, from, limits)?;
        let version = request.header.version;
        decode_fetched(self, version, self.exchange(request).await?)
    }
}
