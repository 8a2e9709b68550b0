//! `uringlog health`: whether a broker serves, as an exit status.

mod probe;
mod target;

use std::io::Write;
use std::time::{Duration, Instant};

use futures_util::future::select_ok;
use kafka_protocol::messages::MetadataRequest;
use serde_json::json;

pub(super) use self::target::has_own_server;
use self::target::{Lock, Target};
use super::args;
use super::command::CommandError;
use crate::client::{Client, ClientError, Connection, ConnectionOptions};
use crate::net::HEALTH_CLIENT_ID;
use crate::wire::error::ErrorCode;

/// The time for which an address of a list is tried alone, before the next one is tried in
/// parallel.
pub(super) const HEAD_START: Duration = Duration::from_millis(250);

/// Asks the broker for its metadata. A port that demands TLS or a login is called *locked*; without
/// credentials, such a port is only probed. The advertised address is not used, because it is often
/// unreachable from inside a container.
///
/// # Errors
/// [`CommandError::Client`] when no response comes in time.
pub async fn run(options: &args::Health, out: &mut impl Write) -> Result<(), CommandError> {
    let output = options.server.output();
    let Target { server, lock } = Target::of(options);
    let address = &server.bootstrap;
    let start = Instant::now();
    let after = Duration::from_millis(options.timeout.0.unsigned_abs());
    let response = tokio::time::timeout(after, ask_any(&server, lock)).await.unwrap_or_else(|_| {
        let what = format!("asking {address}");
        let last = "no answer came".to_owned();
        Err(ClientError::Timeout { what, after, last })
    });
    let took = start.elapsed();
    let address = response.as_ref().map_or(address.as_str(), |broker| broker.address);
    let json = json!({
        "healthy": response.is_ok(),
        "address": address,
        "cluster_id": response.as_ref().ok().map(|broker| &broker.cluster_id),
        "seconds": took.as_secs_f64(),
        "error": response.as_ref().err().map(ToString::to_string),
    });
    if response.is_ok() || output.json {
        let line = format!("healthy: {address} answered in {} ms", took.as_millis());
        // The exit status carries the verdict, so a failure to print is ignored.
        let _ = output.line(out, &line, &json);
    }
    Ok(response.map(drop)?)
}

/// The broker that has answered.
struct RespondingBroker<'a> {
    address: &'a str,
    /// The id is `None` if the port is locked.
    cluster_id: Option<String>,
}

async fn ask_any(
    server: &args::Bootstrap,
    lock: Lock,
) -> Result<RespondingBroker<'_>, ClientError> {
    let (mut options, security) = server.settings()?;
    HEALTH_CLIENT_ID.clone_into(&mut options.connection.client_id);
    let options = &options;
    let security = &security;
    let attempts =
        server.bootstrap.split(',').map(str::trim).zip(0_u32..).map(|(address, place)| {
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * place).await;
                if !server.has_settings() && probe_locked(address, lock).await? {
                    return Ok(RespondingBroker { address, cluster_id: None });
                }
                let client =
                    Client::connect_secured(address, options.clone(), security.clone()).await?;
                client
                    .metadata(Some(&[]))
                    .await
                    .map(|cluster| RespondingBroker { address, cluster_id: cluster.id })
            })
        });
    match select_ok(attempts).await {
        Ok((response, _)) => Ok(response),
        Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
            let address = server.bootstrap.clone();
            Err(ClientError::Connect { address, source: probe::awaits_topics() })
        }
        Err(error) => Err(error),
    }
}

/// Whether the port is locked and served. Fails if it is known to be locked, and is not served.
async fn probe_locked(address: &str, lock: Lock) -> Result<bool, ClientError> {
    let probed = match lock {
        Lock::Unknown => return Ok(is_locked_and_served(address).await),
        Lock::Sasl => probe::plain(address).await,
        Lock::Tls => probe::tls(address).await,
        Lock::Certificate => probe::silent(address).await,
    };
    probed.map_err(|source| ClientError::Connect { address: address.to_owned(), source })?;
    Ok(true)
}

/// Detects a locked port by the way it closes a plain connection: a TLS port closes it at the first
/// request, and a SASL port at the first request that needs a login.
async fn is_locked_and_served(address: &str) -> bool {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    match Connection::open(address, &ConnectionOptions::default()).await {
        Ok(connection) => {
            matches!(connection.call(&request).await, Err(ClientError::Lost { .. }))
                && probe::plain(address).await.is_ok()
        }
        Err(ClientError::Lost { .. }) => probe::tls(address).await.is_ok(),
        Err(_) => false,
    }
}

/// Whether the port completes a TLS handshake, or demands a certificate for that.
pub(super) async fn speaks_tls(address: &str) -> bool {
    let limit = ConnectionOptions::default().connect_timeout;
    matches!(tokio::time::timeout(limit, probe::tls(address)).await, Ok(Ok(())))
}
