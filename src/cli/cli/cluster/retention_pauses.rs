//! Asks brokers whether their default retention is paused.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::within;
use crate::client::{ClientError, Connection};
use crate::config::RetentionPause;

/// The brokers' sentences about their pauses, each once. Apache Kafka has no pauses, and a broker
/// that does not answer is reported by the other checks.
pub async fn ask(
    brokers: &[i32],
    connect: impl AsyncFn(i32) -> Result<Connection, ClientError>,
) -> Vec<String> {
    let ask_one =
        async |broker| connect(broker).await?.named_setting(broker, RetentionPause::NAME).await;
    let responses =
        join_all(brokers.iter().map(|broker| within("settings", ask_one(*broker)))).await;
    let sentences = BTreeSet::from_iter(responses.into_iter().flatten().flatten());
    Vec::from_iter(sentences)
}
