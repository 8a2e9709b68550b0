//! Before the node registers, it reads the cluster's metadata, and [`crate::replica::admission`]
//! decides whether it may join. Nothing on disk changes here.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::observer::{Observed, Observer};
use crate::broker::metadata::features::SUPPORTED;
use crate::broker::metadata::image::Image;
use crate::client::{ControllerClient, Controllers};
use crate::config::{ClusterConfig, ServerConfig};
use crate::format::kraft::BrokerRegistration;
use crate::logger;
use crate::replica::admission::{
    Applicant, BrokerFacts, ClusterFacts, DirectoryFacts, NotAdmitted,
};
use crate::security::protocol::SecurityProtocol;
use crate::wire::cluster::{DescribeVotersAs, Origin};
use crate::wire::error::ErrorCode;

/// The time that the node waits for the controllers before it logs the reason.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum number of different reasons that are logged during one wait.
const REASONS_MAX: usize = 8;

/// Logs each reason for waiting to join the cluster once.
#[derive(Default)]
pub(super) struct WaitReasons {
    logged: Vec<String>,
}

impl WaitReasons {
    pub fn log_once(&mut self, reason: &str) {
        let is_new = self.logged.iter().all(|logged| logged != reason);
        if is_new && self.logged.len() < REASONS_MAX {
            logger::warn!("waiting to join the cluster: {reason}");
            self.logged.push(reason.to_owned());
        }
    }
}

/// Describes this node by its settings, for the admission checks.
pub(super) fn applicant<'a>(config: &'a ServerConfig, cluster: &'a ClusterConfig) -> Applicant<'a> {
    Applicant {
        node: config.node_id,
        cluster_id: config.cluster_id.as_deref(),
        inter_broker_listener: &cluster.inter_broker_listener,
        handles_acls: config.authorizer.is_some() || cluster.ignores_acls,
        features: &SUPPORTED,
    }
}

/// Describes the cluster with this id. The list of controllers stays empty, because an image does
/// not say which controllers still vote.
pub(super) fn facts(id: &str, image: &Image) -> ClusterFacts {
    let broker_facts = |broker: &BrokerRegistration| BrokerFacts {
        id: broker.id,
        epoch: broker.epoch,
        directories: broker.directories.to_vec(),
        listeners: broker.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect(),
        is_active: !broker.is_fenced && !broker.is_shutting_down,
    };
    ClusterFacts {
        id: id.to_owned(),
        controllers: Vec::new(),
        brokers: image.brokers().map(broker_facts).collect(),
        features: image.features().clone().into_iter().collect(),
        has_acls: 0 < image.acls().count(),
    }
}

/// Reads the metadata log up to its high watermark, and waits for controllers if it has to.
pub(super) async fn observe(
    observer: &mut Observer,
    applicant: &Applicant<'_>,
    directory: &DirectoryFacts,
    timeout_ms: u64,
) -> Result<Observed, ClusterFault> {
    let began = Instant::now();
    let mut reasons = WaitReasons::default();
    loop {
        let outcome = observer.observe_once(SILENT_WAIT_MAX).await;
        // The cluster id is checked first. If the directory has another cluster's metadata log,
        // the error in `outcome` would mislead the operator.
        if let Some(id) = observer.cluster_id() {
            applicant.check_cluster_id(directory, id)?;
        }
        let reason = match outcome {
            Ok(observed) => return Ok(observed),
            Err(error) if error.is_permanent() => {
                return Err(ClusterFault::Controllers(error.to_string()));
            }
            Err(error) => error.to_string(),
        };

        if Duration::from_millis(timeout_ms) <= began.elapsed() {
            return Err(ClusterFault::TimedOut { ms: timeout_ms, reason });
        }
        reasons.log_once(&reason);
    }
}

/// Fails if the controllers have an authorizer. An authorizer without ACLs leaves no trace in the
/// metadata log, and by default refuses all but super users. So a node that has no authorizer
/// itself sends the controller a request in the name of an ordinary client.
pub(super) async fn check_open_to_clients(
    controllers: &Arc<Controllers>,
    config: &ServerConfig,
    timeout_ms: u64,
) -> Result<(), ClusterFault> {
    let is_anonymous =
        config.listeners.iter().all(|listener| listener.protocol == SecurityProtocol::default());
    let principal_name = if is_anonymous { "ANONYMOUS" } else { "uringlog-any-client" };
    let address = Ipv4Addr::LOCALHOST.into();
    let request = DescribeVotersAs(Origin { principal_type: "User", principal_name, address });
    let mut client = ControllerClient::new(controllers.clone());
    match client.call(&request, Duration::from_millis(timeout_ms)).await {
        Ok(Ok(ErrorCode::None)) => Ok(()),
        Ok(Ok(ErrorCode::ClusterAuthorizationFailed)) => Err(NotAdmitted::Authorizer.into()),
        Ok(Ok(code) | Err(code)) => Err(ClusterFault::Controllers(format!(
            "the controller answers {code} when asked whether it checks rights; start again, or \
             set authorizer.class.name or {}=true",
            ClusterConfig::IGNORE_ACLS
        ))),
        Err(error) => Err(ClusterFault::TimedOut { ms: timeout_ms, reason: error.to_string() }),
    }
}
