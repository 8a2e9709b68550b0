//! Asks brokers whether their default retention is paused.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::with_timeout;
use crate::client::Resource;
use crate::client::{ClientError, Connection};
use crate::config::RetentionPause;

/// Returns the brokers' warnings about paused retention, without duplicates. Apache Kafka has no
/// such pauses, and a broker that does not respond is reported by the other checks.
pub async fn ask(
    brokers: &[i32],
    connect: impl AsyncFn(i32) -> Result<Connection, ClientError>,
) -> Vec<String> {
    let read_warning = async |broker| {
        let connection = connect(broker).await?;
        connection.named_setting(&Resource::Broker(Some(broker)), RetentionPause::NAME).await
    };
    let requests = brokers.iter().map(|&broker| with_timeout("settings", read_warning(broker)));

    let mut warnings = BTreeSet::new();
    for response in join_all(requests).await {
        if let Ok(Some(warning)) = response {
            warnings.insert(warning);
        }
    }
    warnings.into_iter().collect()
}
