//! Validates a change of broker settings before it goes to the controller, which does not validate
//! it.
//!
//! Some of Kafka's rules depend on a broker's file, plugins and version. So every running Apache
//! broker is asked about a change of the cluster's defaults, and the change fails if any of them
//! refuses it.

use crate::broker::cluster::single_call;
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::features::{METADATA_VERSION, METADATA_VERSION_MIN};
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::config::ClusterChange;
use crate::format::kraft::BrokerRegistration;
use crate::wire::cluster::{ConfigChange, ValidateDefaults};
use crate::wire::error::ErrorCode;
use futures_util::future::join_all;

/// The result of asking one Apache broker to validate a change.
enum Verdict {
    Accepted,
    Refused(Refusal),
    /// The broker has not validated the change, for this reason.
    Missing(String),
}

/// Validates a change. `operations` is the same change in the form of IncrementalAlterConfigs.
///
/// # Errors
/// INVALID_REQUEST, or an Apache broker's refusal.
pub async fn validate(
    shared: &Shared,
    image: &Image,
    change: ClusterChange<'_>,
    operations: &[ConfigChange],
) -> Result<(), Refusal> {
    let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
    change.check().map_err(|error| invalid(error.to_string()))?;
    let only_deletes = change.written.is_empty();
    let mut requests = Vec::new();
    if change.is_for_all {
        for broker in image.brokers().filter(|broker| is_apache(broker)) {
            requests.push(verdict_of(shared, broker, operations, only_deletes));
        }
    }

    let mut is_accepted = false;
    let mut missing_reason = None;
    for verdict in join_all(requests).await {
        match verdict {
            Verdict::Accepted => is_accepted = true,
            Verdict::Refused(refusal) => return Err(refusal),
            Verdict::Missing(reason) => missing_reason = Some(reason),
        }
    }
    if is_accepted {
        return Ok(());
    }
    // No Apache broker has validated the change, so this node's own rules have to do.
    let is_verdict_missing = missing_reason.is_some();
    change.check_alone(is_verdict_missing).map_err(|error| match missing_reason {
        Some(reason) => invalid(format!("{error}; {reason}")),
        None => invalid(error.to_string()),
    })
}

/// Whether a broker runs Apache Kafka, which registers with support for older metadata than any
/// release of this server.
pub fn is_apache(broker: &BrokerRegistration) -> bool {
    let mut features = broker.features.iter();
    features.any(|(name, min, _)| name == METADATA_VERSION && *min < METADATA_VERSION_MIN)
}

async fn verdict_of(
    shared: &Shared,
    broker: &BrokerRegistration,
    operations: &[ConfigChange],
    only_deletes: bool,
) -> Verdict {
    let verdict = ask(shared, broker, operations).await;
    if only_deletes && matches!(verdict, Verdict::Refused(_)) {
        // A broker that refuses even an empty change has bad values stored. It must remain
        // possible to delete those.
        if let Verdict::Refused(_) = ask(shared, broker, &[]).await {
            return Verdict::Accepted;
        }
    }
    verdict
}

async fn ask(shared: &Shared, broker: &BrokerRegistration, operations: &[ConfigChange]) -> Verdict {
    let missing =
        |reason: &str| Verdict::Missing(format!("broker {} can't be asked: {reason}", broker.id));
    if broker.is_fenced {
        return missing("it is fenced");
    }
    match single_call::call(shared, broker, &ValidateDefaults(operations)).await {
        Ok((ErrorCode::None, _)) => Verdict::Accepted,
        Ok((code @ (ErrorCode::InvalidRequest | ErrorCode::InvalidConfig), message)) => {
            Verdict::Refused(Refusal::new(code, message.as_str()))
        }
        Ok((ErrorCode::ClusterAuthorizationFailed, _)) => {
            missing("this broker's principal needs ALTER_CONFIGS on the cluster")
        }
        Ok((code, _)) => missing(&format!("it answers {code}")),
        Err(error) => missing(&error.to_string()),
    }
}
