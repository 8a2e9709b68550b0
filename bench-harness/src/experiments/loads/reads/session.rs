//! A consumer with a fetch session (KIP-227), which uringlog's client lacks.

use std::ops::Range;

use bytes::BytesMut;
use uringlog::client::{Connection, ConnectionOptions, FetchLimits, Fetched, decode_fetched};
use uringlog::units::ByteCount;
use uringlog::wire::versions::api;
use uringlog::wire::write::Writer;

use crate::engines::server::Server;
use crate::engines::server::tls::Certificate;
use crate::experiments::load::socket::Socket;
use crate::failure::ExperimentError;

/// The first version with sessions.
const VERSION: i16 = 7;
/// The session's id follows the throttle time and the error code of a response.
const SESSION_ID_AT: usize = size_of::<i32>() + size_of::<i16>();
/// The epoch that ends a session.
const FINAL_EPOCH: i32 = -1;

/// A session for some partitions of one topic.
pub struct Session {
    /// All fetches use this socket, which keeps its buffer.
    socket: Socket,
    /// The client's decoder names this connection's broker in its errors.
    connection: Connection,
    topic: String,
    id: i32,
    epoch: i32,
    /// The limit of a partition in one response.
    fetch_bytes: i32,
    /// The positions that the next request names.
    moved: Vec<Position>,
}

/// The next offset to read from a partition.
#[derive(Clone, Copy)]
pub struct Position {
    pub partition: i32,
    pub offset: i64,
}

impl Session {
    /// Makes a session, and returns it with the ends of its partitions. The caller has to
    /// [`seek`](Session::seek) in each of them. With a certificate it fetches over TLS.
    pub async fn open(
        server: &Server,
        certificate: Option<&Certificate>,
        topic: &str,
        partitions: Range<i32>,
        fetch_bytes: i32,
    ) -> Result<(Session, Vec<Position>), ExperimentError> {
        let connection = Connection::open(&server.address, &ConnectionOptions::default()).await?;
        let security = certificate.map(Certificate::client_security).transpose()?;
        let tls = security.and_then(|security| security.tls());
        let socket = Socket::open(server.address_for(certificate), tls.as_deref()).await?;
        let moved = partitions.map(|partition| Position { partition, offset: 0 }).collect();
        let topic = topic.to_owned();
        // The first response is wanted only for its high watermarks.
        let mut session =
            Session { socket, connection, topic, id: 0, epoch: 0, fetch_bytes: 1, moved };
        let fetched = session.exchange(0).await?;
        if session.id == 0 {
            return Err(ExperimentError::Wrong("the server has made no fetch session".to_owned()));
        }
        session.fetch_bytes = fetch_bytes;
        let end = |one: &Fetched| Position { partition: one.partition, offset: one.high_watermark };
        Ok((session, fetched.iter().map(end).collect()))
    }

    /// Sets the offset that the next fetch reads a partition from.
    pub fn seek(&mut self, position: Position) {
        self.moved.push(position);
    }

    /// Moves to the start of a partition, in place of any position that has not been sent yet.
    pub fn rewind(&mut self, partition: i32) {
        self.moved.retain(|position| position.partition != partition);
        self.seek(Position { partition, offset: 0 });
    }

    /// Waits for records, and returns the partitions that have news.
    pub async fn fetch(&mut self) -> Result<Vec<Fetched>, ExperimentError> {
        self.exchange(FetchLimits::default().wait_max_ms).await
    }

    /// Ends the session, which would otherwise keep one of the server's slots for minutes.
    pub async fn close(mut self) -> Result<(), ExperimentError> {
        self.epoch = FINAL_EPOCH;
        self.moved.clear();
        // A fetch may still wait on the session's socket.
        self.socket = Socket::open(self.connection.address(), None).await?;
        self.exchange(0).await.map(drop)
    }

    async fn exchange(&mut self, wait_max_ms: i32) -> Result<Vec<Fetched>, ExperimentError> {
        // Only one fetch is in flight, so its epoch can serve as its correlation id.
        let correlation_id = self.epoch;
        let request = self.encode(correlation_id, wait_max_ms);
        self.moved.clear();
        self.epoch += 1;
        self.socket.send(&request).await?;
        let body = self.socket.receive(correlation_id).await?;
        let id = body.get(SESSION_ID_AT..).and_then(<[u8]>::first_chunk);
        self.id = id.copied().map_or(0, i32::from_be_bytes);
        let fetched = decode_fetched(&self.connection, VERSION, body)?;
        fetched.iter().try_for_each(Fetched::check)?;
        Ok(fetched)
    }

    fn encode(&self, correlation_id: i32, wait_max_ms: i32) -> BytesMut {
        const FIXED_BYTES: usize = 64;
        const PARTITION_BYTES: usize = 24;
        let limits = FetchLimits::default();
        let capacity = FIXED_BYTES + self.topic.len() + PARTITION_BYTES * self.moved.len();
        let mut writer = Writer::new(false, capacity);
        // The frame's size is filled in at the end.
        writer.i32(0);
        writer.i16(api::FETCH);
        writer.i16(VERSION);
        writer.i32(correlation_id);
        writer.text(Some("bench-harness"));
        // A consumer has no replica id.
        writer.i32(-1);
        writer.i32(wait_max_ms);
        writer.i32(limits.bytes_min);
        writer.i32(limits.bytes_max);
        // It reads uncommitted records too.
        writer.i8(0);
        writer.i32(self.id);
        writer.i32(self.epoch);
        writer.array(Some(usize::from(!self.moved.is_empty())));
        if !self.moved.is_empty() {
            writer.text(Some(&self.topic));
            writer.array(Some(self.moved.len()));
        }
        for position in &self.moved {
            writer.i32(position.partition);
            writer.i64(position.offset);
            // Only followers have a log start.
            writer.i64(-1);
            writer.i32(self.fetch_bytes);
        }
        // No partition leaves the session.
        writer.array(Some(0));
        writer.finish(ByteCount(0)).expect("a request is far below 2 GiB")
    }
}
