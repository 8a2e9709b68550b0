//! Which cluster the controllers belong to, and which node ids they have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::error::ObserverError;
use crate::client::{ControllerClient, ControllerError, ControllerFault, Controllers};
use crate::units::BrokerId;
use crate::wire::cluster::{DescribeControllers, DescribeVoters};
use crate::wire::error::ErrorCode;

/// Both requests need more rights than a broker does. Without them the `known` id has to do, which
/// every Fetch has the controller check, and the metadata log names the controllers that have run.
pub(super) async fn ask(
    controllers: &Arc<Controllers>,
    known: Option<String>,
    limit: Duration,
) -> Result<(String, BTreeSet<BrokerId>), ObserverError> {
    let mut client = ControllerClient::new(controllers.clone());
    let mut ids = BTreeSet::new();
    let cluster_id = match client.call(&DescribeControllers, limit).await? {
        Ok(facts) => {
            for node in &facts.controllers {
                controllers.note_endpoint(node);
                ids.insert(node.id);
            }
            facts.cluster_id
        }
        Err(ErrorCode::ClusterAuthorizationFailed) => known.ok_or(ObserverError::NoClusterId)?,
        Err(code) => {
            // The caller asks again.
            tokio::time::sleep(Duration::from_millis(100)).await;
            return Err(ControllerError::new(ControllerFault::NoneActive, not_ready(code)).into());
        }
    };
    let voters = client.call(&DescribeVoters, controllers.request_timeout()).await;
    ids.extend(voters.unwrap_or_default());
    Ok((cluster_id, ids))
}

/// A controller that has no metadata yet answers like one whose `metadata.version` is below 3.7.
fn not_ready(code: ErrorCode) -> String {
    let why = match code {
        ErrorCode::UnsupportedVersion => {
            "either no majority of the controllers runs, or the cluster is too old: then upgrade \
             its metadata.version to 3.9-IV0 or later with kafka-features"
        }
        _ => "the controllers are not ready",
    };
    format!("DescribeCluster gets {code}: {why}")
}
