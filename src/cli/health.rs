//! `uringlog health`: whether a broker serves, as an exit status.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::json;

use super::args;
use super::command::CommandError;
use crate::client::{ClientError, Cluster};

/// Asks the broker for its metadata. Only the address that was given is used: from inside a
/// container the advertised one often leads nowhere.
///
/// # Errors
/// [`CommandError::Client`] when no answer comes in time.
pub async fn run(options: &args::Health, out: &mut impl Write) -> Result<(), CommandError> {
    let (output, server) = (options.server.output(), &options.server.server);
    let address = &server.bootstrap;
    let (start, after) = (Instant::now(), Duration::from_millis(options.timeout.0.unsigned_abs()));
    let answer = tokio::time::timeout(after, ask(server)).await.unwrap_or_else(|_| {
        let (what, last) = (format!("asking {address}"), "no answer came".to_owned());
        Err(ClientError::Timeout { what, after, last })
    });
    let took = start.elapsed();
    let json = json!({
        "healthy": answer.is_ok(),
        "address": address,
        "cluster_id": answer.as_ref().ok().map(|cluster| &cluster.id),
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

async fn ask(server: &args::Bootstrap) -> Result<Cluster, ClientError> {
    server.connect().await?.metadata(Some(&[])).await
}
