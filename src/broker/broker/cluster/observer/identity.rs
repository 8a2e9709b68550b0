//! Asks the controllers for their cluster's id and for their node ids.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::error::ObserverError;
use crate::client::{ControllerClient, ControllerError, ControllerFault, Controllers};
use crate::units::BrokerId;
use crate::wire::cluster::{DescribeControllers, DescribeVoters};
use crate::wire::error::ErrorCode;

/// The time that a controller which has just been elected may take to load its metadata.
const LOADING_MAX: Duration = Duration::from_secs(10);

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Returns the cluster's id and its voters. The set of voters is empty if the controllers do not
/// name them.
///
/// Both requests need more rights than a broker otherwise does. Without those rights, `known_id` is
/// used, which the controller checks in every Fetch. The metadata log then names the controllers
/// that have run.
pub(super) async fn ask(
    controllers: &Arc<Controllers>,
    known_id: Option<String>,
    limit: Duration,
) -> Result<(String, BTreeSet<BrokerId>), ObserverError> {
    let mut client = ControllerClient::new(controllers.clone());
    let began = Instant::now();
    let cluster_id = loop {
        match client.call(&DescribeControllers, limit).await? {
            Ok(facts) => {
                for node in &facts.controllers {
                    controllers.note_endpoint(node);
                }
                break facts.cluster_id;
            }
            Err(ErrorCode::ClusterAuthorizationFailed) => {
                break known_id.ok_or(ObserverError::NoClusterId)?;
            }
            Err(code) => {
                tokio::time::sleep(RETRY_AFTER).await;
                if controllers.active().is_none() {
                    return Err(no_election());
                }
                if LOADING_MAX <= began.elapsed() {
                    return Err(not_ready(code));
                }
            }
        }
    };

    let voters = client.call(&DescribeVoters, limit.max(controllers.request_timeout())).await?;
    // A controller without a leader names no voters either.
    if voters.is_empty() && controllers.active().is_none() {
        tokio::time::sleep(RETRY_AFTER).await;
        return Err(no_election());
    }
    Ok((cluster_id, voters.into_iter().collect()))
}

fn no_election() -> ObserverError {
    let text = "the controllers are waiting for an election, for which a majority has to run";
    ControllerError::new(ControllerFault::NoneActive, text.to_owned()).into()
}

/// A controller that has no metadata yet answers like one whose `metadata.version` is below 3.7.
fn not_ready(code: ErrorCode) -> ObserverError {
    let explanation = match code {
        ErrorCode::UnsupportedVersion => {
            "either no majority of the controllers runs, or the cluster is too old: then upgrade \
             its metadata.version to 3.9-IV0 or later with kafka-features"
        }
        _ => "the controllers are not ready",
    };
    let text = format!("DescribeCluster gets {code}: {explanation}");
    ControllerError::new(ControllerFault::NoneActive, text).into()
}
