//! `uringlog cluster unregister`: the controller forgets a broker that is gone for good.
//!
//! The controller would forget any broker, so the checks are made here.

use std::io::Write;

use serde_json::json;

use super::args::maintenance::Unregister;
use super::cluster::retention_pauses;
use super::command::CommandError;
use super::output::{self, plural};
use super::propagation;
use crate::wire::error::ErrorCode;

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(options: &Unregister, out: &mut impl Write) -> Result<(), CommandError> {
    let client = options.server.server.connect().await?;
    let id = options.id;
    let brokers = client.describe_cluster().await?.brokers;
    let mut held = client.assignments().await?;
    held.retain(|_, assignment| assignment.replicas.contains(&id));
    let mut objections = Vec::new();
    if let Some(at) = held.keys().next() {
        objections.push(format!(
            "broker {id} still has {}, such as {}-{}; move them with `uringlog cluster reassign \
             --without {id}`",
            plural(held.len(), "replica"),
            at.topic,
            at.partition
        ));
    }
    if brokers.iter().any(|broker| broker.id == id && !broker.fenced) {
        objections.push(format!(
            "broker {id} is running; stop it, and wait until `uringlog cluster` shows it as fenced"
        ));
    }
    if !objections.is_empty() && !options.force {
        let text = format!("{}\n  --force unregisters it all the same", objections.join("\n  "));
        return Err(CommandError::Usage(text));
    }
    // Before Kafka 4.0 fenced brokers are not listed, so only the controller knows every id.
    client.unregister(id).await.map_err(|error| match error.code() {
        Some(ErrorCode::BrokerIdNotRegistered) => CommandError::Usage(format!(
            "there is no broker {id}; `uringlog cluster describe` lists them"
        )),
        _ => error.into(),
    })?;
    if !held.is_empty() {
        // The first objection is the one about the broker's replicas.
        output::say(&format!("warning: {}", objections[0]));
    }
    propagation::wait(async || {
        Ok(client.describe_cluster().await?.brokers.iter().all(|broker| broker.id != id))
    })
    .await;
    let running: Vec<_> = brokers
        .iter()
        .filter(|broker| broker.id != id && !broker.fenced)
        .map(|broker| broker.id)
        .collect();
    let pauses = retention_pauses::ask(&running, async |id| client.broker(id).await).await;
    for pause in &pauses {
        output::say(&format!("warning: {pause}"));
    }
    let json = json!({"unregistered": id, "replicas": held.len(), "warnings": pauses});
    options.server.output().line(out, &format!("unregistered broker {id}"), &json)
}
