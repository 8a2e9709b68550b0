//! Sends the registrations and heartbeats that [`crate::replica::lifecycle`] asks for.

use std::time::{Duration, Instant};

use crate::broker::cluster::admission::WaitReasons;
use crate::broker::cluster::agent::{Agent, CallError};
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::files::marks::RUN_ID_BYTES;
use crate::broker::metadata::features::SUPPORTED;
use crate::broker::state::outage::Outage;
use crate::broker::tiering;
use crate::client::ControllerClient;
use crate::config::ServerConfig;
use crate::format::clean_shutdown::EPOCH_NONE;
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::lifecycle::{
    Action, End, Heartbeat, HeartbeatOutcome, Registration, RegistrationOutcome,
};
use crate::units::{BrokerId, TopicId};
use crate::wire::cluster::{
    BrokerHeartbeat, BrokerRegistration, HeartbeatResponse, Listener, SupportedFeature,
};
use crate::wire::error::ErrorCode;
use crate::wire::topics::NodeEndpoint;

/// Builds the registration request, with a new incarnation id and one address for each listener.
pub(super) fn request(
    config: &ServerConfig,
    endpoints: &[NodeEndpoint],
    cluster_id: &str,
    directories: Vec<DirectoryId>,
) -> BrokerRegistration {
    let listeners = config.listeners.iter().zip(endpoints).map(|(listener, endpoint)| Listener {
        name: listener.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        // Kafka's ids are 0 for PLAINTEXT, 1 for SSL, 2 for SASL_PLAINTEXT and 3 for SASL_SSL.
        security_protocol: 2 * i16::from(listener.protocol.has_sasl)
            + i16::from(listener.protocol.has_tls),
    });
    let feature = |(name, min, max): (&str, _, _)| SupportedFeature { name: name.into(), min, max };
    // An extra feature in the registration tells the other brokers which bucket this node uses.
    let bucket = config.remote().map(|remote| feature((&tiering::feature_of(&remote), 0, 1)));
    BrokerRegistration {
        broker: config.node_id,
        cluster_id: cluster_id.to_owned(),
        incarnation: TopicId::random().0,
        listeners: listeners.collect(),
        features: SUPPORTED.map(feature).into_iter().chain(bucket).collect(),
        rack: config.cluster.as_ref().and_then(|cluster| cluster.rack.clone()),
        directories,
        previous_broker_epoch: EPOCH_NONE,
    }
}

/// Runs until the lifecycle has ended.
pub(super) async fn run(agent: &Agent) {
    let mut sender = Sender {
        agent,
        client: ControllerClient::new(agent.membership.controllers.clone()),
        incarnation_number: 0,
        incarnation_id: TopicId::random().0,
        reasons: WaitReasons::default(),
        last_reason: String::new(),
        outage: Outage::default(),
    };
    let end = loop {
        let action = agent.state().lifecycle.poll(agent.now_ms());
        match action {
            Action::Register(registration) => sender.register(registration).await,
            Action::Heartbeat(heartbeat) => sender.send_heartbeat(heartbeat).await,
            Action::WaitUntil(ms) => tokio::select! {
                () = agent.sleep_until(ms) => {}
                () = agent.lifecycle_wakeup.notified() => {}
            },
            Action::End(end) => break end,
        }
    };
    sender.report_end(end);
}

struct Sender<'a> {
    agent: &'a Agent,
    client: ControllerClient,
    /// The lifecycle's number for the incarnation of the last registration.
    incarnation_number: u8,
    /// The random id that stands for `incarnation_number`.
    incarnation_id: [u8; 16],
    reasons: WaitReasons,
    /// The reason why the last registration was not accepted.
    last_reason: String,
    outage: Outage,
}

impl Sender<'_> {
    async fn register(&mut self, Registration { incarnation, previous_epoch }: Registration) {
        if self.incarnation_number != incarnation {
            self.incarnation_number = incarnation;
            self.incarnation_id = TopicId::random().0;
        }
        let registration = &self.agent.registration;
        let membership = &self.agent.membership;
        let mut request = BrokerRegistration {
            incarnation: self.incarnation_id,
            previous_broker_epoch: previous_epoch,
            ..registration.clone()
        };
        // All incarnations of one run of the process begin with that run's id.
        let run_id = &registration.incarnation[..RUN_ID_BYTES];
        request.incarnation[..RUN_ID_BYTES].copy_from_slice(run_id);
        let response = self.client.call(&request, membership.controllers.request_timeout()).await;

        let is_id_taken = matches!(response, Ok(Err(ErrorCode::DuplicateBrokerRegistration)));
        // A running node is only waiting for the end of its own session.
        let awaits_own_session = is_id_taken && self.agent.state().is_serving;
        // After every restart the id is taken until the session of the last run has ended.
        let awaits_last_run =
            is_id_taken && self.agent.now_ms() < 2 * self.agent.config.session_timeout_ms;
        let (outcome, reason) = match response {
            Ok(Ok(epoch)) => (RegistrationOutcome::Accepted(epoch), String::new()),
            Ok(Err(code)) => refusal(code, request.broker),
            Err(error) if error.is_permanent() => (RegistrationOutcome::Refused, error.to_string()),
            Err(error) => (RegistrationOutcome::Unknown, error.to_string()),
        };

        match outcome {
            RegistrationOutcome::Accepted(epoch) => {
                let id = request.broker;
                let cluster = &request.cluster_id;
                let is_clean = previous_epoch != EPOCH_NONE;
                logger::info!(epoch, is_clean, "registered as broker {id} of cluster {cluster}");
                membership.note_registration(epoch);
            }
            RegistrationOutcome::Refused => {}
            RegistrationOutcome::Deferred if awaits_own_session => {}
            RegistrationOutcome::Deferred if awaits_last_run => {
                if reason != self.last_reason {
                    logger::info!("waiting to join the cluster: {reason}");
                }
            }
            RegistrationOutcome::Deferred | RegistrationOutcome::Unknown => {
                self.reasons.log_once(&reason)
            }
        }
        self.last_reason = reason;
        self.agent
            .update(|state| state.lifecycle.complete_registration(outcome, self.agent.now_ms()));
    }

    async fn send_heartbeat(&mut self, heartbeat: Heartbeat) {
        let agent = self.agent;
        let broker = agent.registration.broker;
        let request = BrokerHeartbeat {
            broker,
            broker_epoch: heartbeat.broker_epoch,
            metadata_offset: heartbeat.metadata_offset,
            wants_fence: heartbeat.wants_fence,
            wants_shutdown: heartbeat.wants_shutdown,
            offline_directories: Vec::new(),
            cordoned_directories: agent.state().cordoned.clone(),
        };
        // A heartbeat that times out closes its connection, so the limit includes the time to
        // connect. If the next heartbeat had to fit TLS and SASL into one interval as well, a
        // controller that was slow once would stay too slow for good.
        let interval = Duration::from_millis(agent.config.heartbeat_interval_ms);
        let limit = interval + self.client.time_to_connect();
        let response = self.client.call(&request, limit).await;
        let outcome = match response {
            Ok(Ok(HeartbeatResponse { is_fenced, should_shut_down, .. })) => {
                HeartbeatOutcome::Accepted { is_fenced, should_shut_down }
            }
            Ok(Err(ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered)) => {
                HeartbeatOutcome::StaleEpoch
            }
            Ok(Err(_)) | Err(_) => HeartbeatOutcome::Failed,
        };
        self.record_heartbeat(CallError::flatten(response));

        let newest = agent.images.borrow();
        agent.update(|state| {
            if let Some(newest) = &*newest {
                let epoch = newest.image.broker(broker).map(|registered| registered.epoch);
                state.lifecycle.observe(newest.end, epoch);
            }
            state.lifecycle.complete_heartbeat(outcome, agent.now_ms());
        });
    }

    /// Keeps a heartbeat's response for monitoring, and logs failures.
    fn record_heartbeat(&mut self, response: Result<HeartbeatResponse, CallError>) {
        let mut status = self.agent.membership.status();
        match response {
            Ok(response) => {
                if self.outage.end() {
                    logger::info!("heartbeats are answered again");
                }
                status.is_unfenced = !response.is_fenced;
                status.heartbeat_at = Some(Instant::now());
                status.heartbeat_failure = None;
            }
            Err(error) => {
                self.outage.fail(&format!("a heartbeat has failed: {error}"));
                status.heartbeat_failure = Some(error.to_string());
            }
        }
    }

    fn report_end(self, end: End) {
        let Sender { agent, last_reason: reason, .. } = self;
        let node = agent.registration.broker;
        let ms = agent.config.registration_timeout_ms;
        match end {
            End::Stopped => {}
            End::ShutdownTimedOut => logger::warn!(
                "no controller has agreed to the stop in time; the node stays in the ISRs until \
                 its session ends"
            ),
            End::Refused => agent.fail(ClusterFault::Controllers(reason)),
            End::RegistrationTimedOut => agent.fail(ClusterFault::TimedOut { ms, reason }),
            End::Unregistered => agent.fail(ClusterFault::Unregistered(node)),
            End::Replaced => agent.fail(ClusterFault::Replaced(node)),
        }
    }
}

/// Classifies and explains the error code of a registration. The admission checks rule out most of
/// these errors, so they mean that the cluster has changed since.
fn refusal(code: ErrorCode, node: BrokerId) -> (RegistrationOutcome, String) {
    use RegistrationOutcome::{Deferred, Refused, Unknown};
    let (outcome, meaning) = match code {
        ErrorCode::DuplicateBrokerRegistration => {
            let reason = format!(
                "node id {node} is taken until its session ends, which takes a few seconds after a \
                 restart; if another broker runs with this id, choose another --node-id"
            );
            return (Deferred, reason);
        }
        ErrorCode::ClusterAuthorizationFailed => {
            (Deferred, "this node's principal needs CLUSTER_ACTION on the cluster")
        }
        ErrorCode::InconsistentClusterId => (Refused, "it has another cluster id"),
        ErrorCode::UnsupportedVersion => {
            (Refused, "a feature is at a level that this node lacks; see kafka-features describe")
        }
        ErrorCode::InvalidRegistration => {
            (Refused, "the data directory may be a copy of another broker's; use an empty one")
        }
        _ => (Unknown, "its log may say why"),
    };
    (outcome, format!("the controller answers the registration with {code}: {meaning}"))
}
