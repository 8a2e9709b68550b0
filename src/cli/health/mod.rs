//! `uringlog health`: whether a broker serves, as an exit status.

mod probe;
mod target;

use std::io::Write;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataRequest;
use serde_json::json;

use self::target::{Lock, Target};
use super::args;
use super::command::CommandError;
use crate::client::{ClientError, Connection, ConnectionOptions};

/// Asks the broker for its metadata or, without a login on a locked port, for what it tells
/// anybody. The advertised address is not used: from inside a container it often leads nowhere.
///
/// # Errors
/// [`CommandError::Client`] when no answer comes in time.
pub async fn run(options: &args::Health, out: &mut impl Write) -> Result<(), CommandError> {
    let (output, Target { server, lock }) = (options.server.output(), Target::of(options));
    let address = &server.bootstrap;
    let (start, after) = (Instant::now(), Duration::from_millis(options.timeout.0.unsigned_abs()));
    let answer = tokio::time::timeout(after, ask(&server, lock)).await.unwrap_or_else(|_| {
        let (what, last) = (format!("asking {address}"), "no answer came".to_owned());
        Err(ClientError::Timeout { what, after, last })
    });
    let took = start.elapsed();
    let json = json!({
        "healthy": answer.is_ok(),
        "address": address,
        "cluster_id": answer.as_ref().ok(),
        "seconds": took.as_secs_f64(),
        "error": answer.as_ref().err().map(ToString::to_string),
    });
    if answer.is_ok() || output.json {
        let line = format!("healthy: {address} answered in {} ms", took.as_millis());
        // The verdict is the exit status, whether anybody reads this or not.
        let _ = output.line(out, &line, &json);
    }
    Ok(answer.map(drop)?)
}

/// The cluster's id, which a locked port doesn't tell.
async fn ask(server: &args::Bootstrap, lock: Lock) -> Result<Option<String>, ClientError> {
    let address = &server.bootstrap;
    let probed = match lock {
        Lock::Unknown => return ask_unknown(server).await,
        Lock::Sasl => probe::plain(address).await,
        Lock::Tls => probe::tls(address).await,
        Lock::Certificate => probe::silent(address).await,
    };
    probed.map_err(|source| ClientError::Connect { address: address.clone(), source })?;
    Ok(None)
}

async fn ask_unknown(server: &args::Bootstrap) -> Result<Option<String>, ClientError> {
    if server.command_config.is_none() && is_locked_and_served(&server.bootstrap).await {
        return Ok(None);
    }
    Ok(server.connect().await?.metadata(Some(&[])).await?.id)
}

/// TLS ends a plain connection at its first request, and SASL at the first that needs a login.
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
