//! A broker's connection to another node of its cluster: a leader or a controller.

use std::time::Duration;

use bytes::BytesMut;

use super::connection::{Connection, ConnectionOptions, Encoded, Receiving};
use super::error::ClientError;
use super::login;
use super::read_ahead::ReadAhead;
use super::security::Security;
use crate::wire::cluster::{self, Call};
use crate::wire::versions::{ApiRange, api};

/// A connection for the requests of [`crate::wire::cluster`], one at a time.
///
/// A call that fails or is cancelled ends the connection, so a late response is never read.
#[derive(Debug)]
pub struct Peer(Connection);

/// An encoded request of any type.
pub(super) struct Request {
    api: ApiRange,
    frame: Encoded,
    response_bytes_max: i32,
}

/// A response that has not been decoded yet.
pub(super) struct Response {
    version: i16,
    body: BytesMut,
}

impl Peer {
    /// Connects and logs in.
    ///
    /// # Errors
    /// As [`Connection::open_secured`]; [`ClientError::Refused`] also if the listener wants a
    /// login and `security` has none.
    pub async fn open(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
    ) -> Result<Peer, ClientError> {
        let receiving = Receiving::Ahead(ReadAhead::new());
        let connection = Connection::open_with(address, options, security, receiving).await?;
        if security.sasl.is_none() && connection.speaks(api::SASL_HANDSHAKE) {
            let demand =
                tokio::time::timeout(options.connect_timeout, login::demand(&connection)).await;
            let late = |_| timeout(format!("connecting to {address}"), options.connect_timeout);
            let demand = demand.map_err(late)?;
            if let Some(refusal) = demand? {
                return Err(refusal);
            }
        }
        Ok(Peer(connection))
    }

    /// Host and port.
    pub fn address(&self) -> &str {
        self.0.address()
    }

    /// The APIs that the node speaks: number, lowest and highest version.
    pub fn spoken(&self) -> &[(i16, i16, i16)] {
        self.0.spoken()
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Sends a request and waits for its response, for `limit` at most.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`], [`ClientError::Lost`], [`ClientError::Timeout`],
    /// [`ClientError::Wire`]. An error code is part of the response.
    pub async fn call<C: Call>(
        &self,
        call: &C,
        limit: Duration,
    ) -> Result<C::Response, ClientError> {
        let response = self.exchange(self.encode(call)?, limit).await?;
        self.decode::<C>(response)
    }

    pub(super) fn encode<C: Call>(&self, call: &C) -> Result<Request, ClientError> {
        let version = self.version(&ApiRange { max: call.version_max(), ..C::API })?;
        let header = self.0.header_in(C::API.key, version);
        let frame = cluster::encode(&header, call).map_err(ClientError::Encode)?;
        let frame = Encoded::whole(header, frame);
        Ok(Request { api: C::API, frame, response_bytes_max: call.response_bytes_max() })
    }

    pub(super) async fn exchange(
        &self,
        request: Request,
        limit: Duration,
    ) -> Result<Response, ClientError> {
        let Request { api, frame, response_bytes_max } = request;
        let version = frame.header.version;
        let has_tags = api.response_header_has_tags(version);
        let body =
            async { self.0.send_limited(frame, has_tags, response_bytes_max).await?.body().await };
        let late = |_| timeout(format!("{} at {}", api.name, self.address()), limit);
        let outcome = tokio::time::timeout(limit, body).await.map_err(late)?;
        Ok(Response { version, body: outcome? })
    }

    pub(super) fn decode<C: Call>(&self, response: Response) -> Result<C::Response, ClientError> {
        cluster::decode::<C>(response.body, response.version).map_err(|error| self.0.wrong(error))
    }

    /// The highest version that both sides know.
    pub(super) fn version(&self, ours: &ApiRange) -> Result<i16, ClientError> {
        let theirs = self.spoken().iter().find(|(key, _, _)| *key == ours.key);
        let ApiRange { name, min, max, .. } = *ours;
        let api = match theirs.copied() {
            None => format!("{name} at all"),
            Some((_, _, highest)) if highest < min => {
                format!("{name} {min}, only up to {highest}: it is too old, so upgrade Kafka")
            }
            Some((_, lowest, _)) if max < lowest => {
                format!("{name} {max}, only from {lowest}: it is too new, so upgrade uringlog")
            }
            Some((_, _, highest)) => return Ok(highest.min(max)),
        };
        Err(ClientError::Unsupported { address: self.address().to_owned(), api })
    }
}

fn timeout(what: String, after: Duration) -> ClientError {
    ClientError::Timeout { what, after, last: String::new() }
}
