//! Which cluster the controllers belong to, and which node ids they have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::error::ObserverError;
use crate::client::{ControllerClient, ControllerError, ControllerFault, Controllers};
use crate::units::BrokerId;
use crate::wire::cluster::{DescribeControllers, DescribeVoters};
use crate::wire::error::ErrorCode;

/// How long a controller that has just been elected may take to load its metadata.
const LOADING_MAX: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(100);

/// Returns the cluster's id and its voters, of which there are none if the controllers don't say.
///
/// Both requests need more rights than a broker does. Without them the `known` id has to do, which
/// every Fetch has the controller check, and the metadata log names the controllers that have run.
pub(super) async fn ask(
    controllers: &Arc<Controllers>,
    known: Option<String>,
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
                break known.ok_or(ObserverError::NoClusterId)?;
            }
            Err(code) => {
                tokio::time::sleep(PAUSE).await;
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
        tokio::time::sleep(PAUSE).await;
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
    let why = match code {
        ErrorCode::UnsupportedVersion => {
            "either no majority of the controllers runs, or the cluster is too old: then upgrade \
             its metadata.version to 3.9-IV0 or later with kafka-features"
        }
        _ => "the controllers are not ready",
    };
    let text = format!("DescribeCluster gets {code}: {why}");
    ControllerError::new(ControllerFault::NoneActive, text).into()
}
