//! Before the registration: the node reads the cluster's metadata, and has
//! [`crate::replica::admission`] judge it. Nothing on disk changes here.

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

/// How long the node waits before it says why.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Different reasons for one wait that are logged.
const REASONS_MAX: usize = 8;

/// The reasons for a wait, of which each is logged once.
#[derive(Default)]
pub(super) struct Reasons(Vec<String>);

impl Reasons {
    pub fn say(&mut self, reason: &str) {
        if self.0.len() < REASONS_MAX && !self.0.iter().any(|it| it == reason) {
            logger::warn!("waiting to join the cluster: {reason}");
            self.0.push(reason.to_owned());
        }
    }
}

/// The node as its settings describe it.
pub(super) fn applicant<'a>(config: &'a ServerConfig, cluster: &'a ClusterConfig) -> Applicant<'a> {
    Applicant {
        node: config.node_id,
        cluster_id: config.cluster_id.as_deref(),
        inter_broker_listener: &cluster.inter_broker_listener,
        handles_acls: config.authorizer.is_some() || cluster.ignores_acls,
        features: &SUPPORTED,
    }
}

/// Describes the cluster with this id. An image does not say which controllers still vote.
pub(super) fn facts(id: &str, image: &Image) -> ClusterFacts {
    let broker = |it: &BrokerRegistration| BrokerFacts {
        id: it.id,
        epoch: it.epoch,
        directories: it.directories.to_vec(),
        listeners: it.endpoints.iter().map(|it| it.name.clone()).collect(),
        is_active: !it.is_fenced && !it.is_shutting_down,
    };
    ClusterFacts {
        id: id.to_owned(),
        controllers: Vec::new(),
        brokers: image.brokers().map(broker).collect(),
        features: image.features().clone().into_iter().collect(),
        has_acls: 0 < image.acls().count(),
    }
}

/// Reads the metadata log up to its high watermark, and waits for controllers if it has to.
pub(super) async fn observe(
    observer: &mut Observer,
    applicant: &Applicant<'_>,
    directory: &DirectoryFacts,
    ms: u64,
) -> Result<Observed, ClusterFault> {
    let began = Instant::now();
    let mut reasons = Reasons::default();
    loop {
        let outcome = observer.observe_once(SILENT_WAIT_MAX).await;
        // Another cluster's metadata log in the directory fails in ways that would mislead.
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
        if Duration::from_millis(ms) <= began.elapsed() {
            return Err(ClusterFault::TimedOut { ms, reason });
        }
        reasons.say(&reason);
    }
}

/// An authorizer without ACLs leaves no trace in the metadata log, and by default refuses all but
/// super users. So a node that has none asks what the controller allows one of its clients.
pub(super) async fn check_open_to_clients(
    controllers: &Arc<Controllers>,
    config: &ServerConfig,
    ms: u64,
) -> Result<(), ClusterFault> {
    let is_anonymous = config.listeners.iter().all(|it| it.protocol == SecurityProtocol::default());
    let principal_name = if is_anonymous { "ANONYMOUS" } else { "uringlog-any-client" };
    let address = Ipv4Addr::LOCALHOST.into();
    let request = DescribeVotersAs(Origin { principal_type: "User", principal_name, address });
    let mut client = ControllerClient::new(controllers.clone());
    match client.call(&request, Duration::from_millis(ms)).await {
        Ok(Ok(ErrorCode::None)) => Ok(()),
        Ok(Ok(ErrorCode::ClusterAuthorizationFailed)) => Err(NotAdmitted::Authorizer.into()),
        Ok(Ok(code) | Err(code)) => Err(ClusterFault::Controllers(format!(
            "the controller answers {code} when asked whether it checks rights; start again, or \
             set authorizer.class.name or {}=true",
            ClusterConfig::IGNORE_ACLS
        ))),
        Err(error) => Err(ClusterFault::TimedOut { ms, reason: error.to_string() }),
    }
}
