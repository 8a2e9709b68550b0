//! Validates a change of broker settings before it goes to the controller, which doesn't.
//!
//! Some of Kafka's rules depend on a broker's file, plugins and version. So every running Apache
//! broker is asked about a change of the cluster's defaults, and one refusal refuses it.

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

enum Verdict {
    Accepted,
    Refused(Refusal),
    /// The reason why the broker has not judged the change.
    Missing(String),
}

/// Validates a change, which `operations` has in the form of IncrementalAlterConfigs.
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
    change.check().map_err(|it| invalid(it.to_string()))?;
    let concerned = image.brokers().filter(|it| change.is_for_all && is_apache(it));
    let only_deletes = change.written.is_empty();
    let mut is_accepted = false;
    let mut missing = None;
    for verdict in join_all(concerned.map(|it| judge(shared, it, operations, only_deletes))).await {
        match verdict {
            Verdict::Accepted => is_accepted = true,
            Verdict::Refused(refusal) => return Err(refusal),
            Verdict::Missing(why) => missing = Some(why),
        }
    }
    if is_accepted {
        return Ok(());
    }
    change.check_alone(missing.is_some()).map_err(|error| match missing {
        Some(why) => invalid(format!("{error}; {why}")),
        None => invalid(error.to_string()),
    })
}

/// Apache Kafka registers with support for older metadata than any release of this server.
pub fn is_apache(broker: &BrokerRegistration) -> bool {
    let mut features = broker.features.iter();
    features.any(|(name, min, _)| name == METADATA_VERSION && *min < METADATA_VERSION_MIN)
}

async fn judge(
    shared: &Shared,
    broker: &BrokerRegistration,
    operations: &[ConfigChange],
    only_deletes: bool,
) -> Verdict {
    let verdict = ask(shared, broker, operations).await;
    // A broker that refuses even an empty change has bad values stored, which must be deletable.
    let is_repair = only_deletes
        && matches!(verdict, Verdict::Refused(_))
        && matches!(ask(shared, broker, &[]).await, Verdict::Refused(_));
    if is_repair { Verdict::Accepted } else { verdict }
}

async fn ask(shared: &Shared, broker: &BrokerRegistration, operations: &[ConfigChange]) -> Verdict {
    let missing =
        |why: &str| Verdict::Missing(format!("broker {} can't be asked: {why}", broker.id));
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
        Err(why) => missing(&why),
    }
}
