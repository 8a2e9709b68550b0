//! The state of a cluster's replicas, as far as Kafka's protocol tells it.
//!
//! No request asks a leader about its followers. So each broker is asked for the end offsets of its
//! own logs. If a replica is out of sync, the brokers are asked a second time: a replica whose end
//! offset has moved is catching up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;

use super::contact::Contact;
use super::{retention_pauses, with_timeout, with_timeout_of};
use crate::broker::coordinators::Kind;
use crate::client::placement::{Assignment, Reassignment};
use crate::client::{
    Asker, Client, ClientError, ClusterDescription, Connection, Resource, TopicPartition,
    lookup_at, timestamp,
};
use crate::monitor::placement::{self, Node, Placement, Replica, Why};
use crate::monitor::quorum::Quorum;
use crate::monitor::unserved::{STREAMS_GROUP_HEARTBEAT, Unserved};
use crate::replica::leader::OutOfSync;
use crate::wire::error::ErrorCode;
use crate::wire::versions::api;

/// The pause between the two requests for end offsets. It is longer than a follower's pause after
/// an error.
const PAUSE: Duration = Duration::from_millis(1_500);
const MIN_ISR: &str = "min.insync.replicas";

/// The names of the settings that throttle one side of replication.
struct Throttle {
    /// The topic's setting that lists the throttled replicas.
    replicas: &'static str,
    /// The broker's setting that limits the rate.
    rate: &'static str,
}

const FOLLOWER_THROTTLE: Throttle = Throttle {
    replicas: "follower.replication.throttled.replicas",
    rate: "follower.replication.throttled.rate",
};
const LEADER_THROTTLE: Throttle = Throttle {
    replicas: "leader.replication.throttled.replicas",
    rate: "leader.replication.throttled.rate",
};

/// The responses of a cluster about its brokers and replicas.
pub struct Observation {
    pub cluster: ClusterDescription,
    pub quorum: Quorum,
    /// A sentence for each piece of information that could not be read.
    pub failures: Vec<String>,
    assignments: BTreeMap<TopicPartition, Assignment>,
    reassignments: BTreeMap<TopicPartition, Reassignment>,
    /// The values of settings, by topic and name. Only the settings that are needed are read.
    topic_settings: BTreeMap<(String, String), String>,
    /// The brokers that have a throttled rate, each with the name of the setting.
    throttled_rates: BTreeSet<(i32, String)>,
    /// The unfenced brokers that were seen not to fetch the metadata log.
    stale_brokers: BTreeSet<i32>,
    /// The end offsets before the pause. The map is empty if the brokers were asked only once.
    earlier_log_ends: LogEndsByBroker,
    log_ends: LogEndsByBroker,
}

/// For each unfenced broker, the end offsets of its logs or the error of the whole request.
type LogEndsByBroker = BTreeMap<i32, Result<LogEnds, ClientError>>;
/// For each replica of one broker, the log end offset or the error of that partition.
type LogEnds = BTreeMap<TopicPartition, Result<i64, ClientError>>;

impl Observation {
    /// Observes the cluster. Only the lists of brokers and partitions are required, because a user
    /// may lack the rights for the rest.
    pub async fn take(contact: &Contact) -> Result<Observation, ClientError> {
        let client = &contact.client;
        let mut observation = Observation::read_placements(client).await?;
        observation.quorum = contact.quorum.clone();
        observation.set_active_controller();
        observation.read_reassignments(contact).await;
        observation.log_ends = observation.request_log_ends(client).await;

        if observation.assignments.values().any(is_under_replicated) {
            tokio::join!(observation.read_settings(client), tokio::time::sleep(PAUSE));
            let later_log_ends = observation.request_log_ends(client).await;
            observation.earlier_log_ends = observation.log_ends;
            observation.log_ends = later_log_ends;
        } else if observation.log_ends.values().any(Result::is_err) {
            observation.read_settings(client).await;
        }
        Ok(observation)
    }

    /// Observes the cluster so that a script may act on the result. Each node first has to show
    /// that it is running. The ISRs are read after that, from a broker whose metadata is current.
    pub async fn take_confirmed(contact: &Contact) -> Result<Observation, ClientError> {
        let client = &contact.client;
        let initial = with_timeout("partitions", Observation::read_placements(client)).await?;
        let unfenced: Vec<i32> = initial.unfenced_brokers().collect();
        let (log_ends, quorum) =
            tokio::join!(initial.request_log_ends(client), contact.confirmed_quorum(&unfenced));
        let stale_brokers = if let Quorum::Led(progress) = &quorum {
            unfenced.into_iter().filter(|&id| !progress.is_current(id)).collect()
        } else {
            BTreeSet::new()
        };
        let mut observation = Observation { quorum, stale_brokers, log_ends, ..initial };
        observation.read_reassignments(contact).await;

        // Read the placements again, through a single broker that is up to date.
        let current_broker =
            observation.responding_brokers().find(|id| !observation.stale_brokers.contains(id));
        let connection = match current_broker {
            Some(id) => observation.connection(client, id).await?,
            None => client.any_connection().await?,
        };
        let source = Client::over(connection, None, client.options().clone());
        let latest = with_timeout("partitions", Observation::read_placements(&source)).await?;
        observation.cluster = latest.cluster;
        observation.assignments = latest.assignments;

        let topics = topics_of(observation.assignments.keys());
        observation.topic_settings =
            with_timeout("settings", source.settings_of_topics(&topics, &[MIN_ISR])).await?;

        let still_unfenced: Vec<i32> = observation.unfenced_brokers().collect();
        observation.log_ends.retain(|id, _| still_unfenced.contains(id));
        Ok(observation)
    }

    /// Returns a topic that the user may not describe. Lists of topics silently leave such a topic
    /// out, but the brokers' log directories name it.
    pub async fn hidden_topic(&self, client: &Client) -> Option<String> {
        let directories_of = |id: i32| async move {
            let connection = self.connection(client, id).await?;
            let broker_client = Client::over(connection, None, client.options().clone());
            broker_client.log_directories(id).await
        };
        let requests =
            self.responding_brokers().map(|id| with_timeout("directories", directories_of(id)));
        let responses = join_all(requests).await;

        let mut unlisted = Vec::new();
        for response in &responses {
            let Ok(directories) = response else { continue };
            for (partition, _) in directories.iter().flat_map(|directory| &directory.partitions) {
                if !self.assignments.contains_key(partition) {
                    unlisted.push(partition);
                }
            }
        }

        // An unlisted topic may also have been created or deleted a moment ago.
        let names = topics_of(unlisted);
        let metadata = with_timeout("topics", client.metadata(Some(&names))).await.ok()?;
        let denied = ErrorCode::TopicAuthorizationFailed.to_wire();
        let topic = metadata.topics.into_iter().find(|topic| topic.error_code == denied)?;
        Some(topic.name)
    }

    pub fn nodes(&self) -> Vec<Node> {
        let mut nodes = Vec::new();
        for broker in &self.cluster.brokers {
            let state = match self.log_ends.get(&broker.id) {
                None if broker.fenced => "fenced",
                // The broker was unfenced during the observation, and has not been checked.
                None => "stale",
                Some(Err(_)) => "unreachable",
                Some(Ok(_)) if self.stale_brokers.contains(&broker.id) => "stale",
                Some(Ok(_)) => "up",
            };
            nodes.push(Node {
                id: broker.id,
                address: Some(broker.address.clone()),
                advertised: Vec::new(),
                rack: broker.rack.clone(),
                state,
            });
        }
        nodes
    }

    pub fn placements(&self) -> Vec<Placement<'_>> {
        let mut placements = Vec::with_capacity(self.assignments.len());
        for (partition, assignment) in &self.assignments {
            let replica_on = |&broker: &i32| self.replica(partition, assignment, broker);
            let min_isr = self.topic_setting(partition, MIN_ISR);
            placements.push(Placement {
                topic: &partition.topic,
                partition: partition.partition,
                leader: if assignment.leader < 0 { None } else { Some(assignment.leader) },
                min_isr: min_isr.and_then(|value| value.parse().ok()),
                replicas: assignment.replicas.iter().map(replica_on).collect(),
            });
        }
        placements
    }

    /// Returns the warnings about paused retention, from the brokers that have responded so far.
    pub async fn retention_pauses(&self, client: &Client) -> Vec<String> {
        let brokers: Vec<i32> = self.responding_brokers().collect();
        retention_pauses::ask(&brokers, async |id| self.connection(client, id).await).await
    }

    /// Returns warnings about the share groups and streams groups that a broker does not serve.
    pub async fn unserved_groups(&mut self, client: &Client) -> Vec<String> {
        let mut without_share_groups = Vec::new();
        let mut without_streams_groups = Vec::new();
        let mut streams_groups = Unserved::default();
        let brokers: Vec<i32> = self.responding_brokers().collect();
        for id in brokers {
            let Ok(connection) = self.connection(client, id).await else { continue };
            let lacks = |api| connection.spoken().iter().all(|(key, ..)| *key != api);
            if lacks(api::SHARE_FETCH) {
                without_share_groups.push(id);
            }
            if lacks(STREAMS_GROUP_HEARTBEAT) {
                without_streams_groups.push(id);
                continue;
            }
            match with_timeout("groups", client.groups_at(id)).await {
                Ok(groups) => {
                    for group in &groups {
                        streams_groups.add(&group.id, &group.kind);
                    }
                }
                Err(error) => {
                    let failure = format!("the streams groups of broker {id} are unknown: {error}");
                    self.failures.push(failure);
                }
            }
        }

        let mut warnings = Vec::new();
        let state_topic = Kind::ShareState.topic_name();
        let has_share_groups =
            self.assignments.keys().any(|partition| partition.topic == state_topic);
        if has_share_groups && let Some(brokers) = name_brokers(&without_share_groups) {
            warnings.push(format!(
                "Share groups are in use and not served by {brokers}: their consumers stall or \
                 fail there. Upgrade {brokers}."
            ));
        }
        if let Some(brokers) = name_brokers(&without_streams_groups) {
            warnings.extend(streams_groups.problems(&brokers));
        }
        warnings
    }

    /// Returns an observation that has only the brokers and the partitions' assignments.
    async fn read_placements(client: &Client) -> Result<Observation, ClientError> {
        let assignments = client.assignments().await?;
        let cluster = client.describe_cluster().await?;
        Ok(Observation {
            cluster,
            quorum: Quorum::Unknown,
            failures: Vec::new(),
            assignments,
            reassignments: BTreeMap::new(),
            topic_settings: BTreeMap::new(),
            throttled_rates: BTreeSet::new(),
            stale_brokers: BTreeSet::new(),
            earlier_log_ends: BTreeMap::new(),
            log_ends: BTreeMap::new(),
        })
    }

    fn unfenced_brokers(&self) -> impl Iterator<Item = i32> {
        self.cluster.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id)
    }

    /// The brokers that have responded to the last request for end offsets.
    fn responding_brokers(&self) -> impl Iterator<Item = i32> {
        self.log_ends.iter().filter(|(_, response)| response.is_ok()).map(|(&id, _)| id)
    }

    /// Sets the cluster's controller to the leader of the quorum, or to -1 if that is unknown.
    fn set_active_controller(&mut self) {
        let reason = match &self.quorum {
            Quorum::Led(progress) => {
                self.cluster.controller = progress.leader();
                return;
            }
            Quorum::Unknown => return,
            // A standalone server is its own controller, whether or not the user may ask.
            Quorum::Denied if self.cluster.brokers.len() == 1 => return,
            Quorum::Denied => "the user lacks Describe on the cluster",
            Quorum::Silent(reason) => reason.as_str(),
        };
        self.failures.push(format!("the active controller is unknown: {reason}"));
        self.cluster.controller = -1;
    }

    async fn read_reassignments(&mut self, contact: &Contact) {
        // Only an active controller can list the reassignments.
        if self.quorum.is_up() == Some(false) {
            return;
        }
        let request = contact.client.reassignments();
        match with_timeout_of(contact.relay_timeout, "reassignments", request).await {
            Ok(reassignments) => self.reassignments = reassignments,
            Err(error) => self.failures.push(format!("reassignments are unknown: {error}")),
        }
    }

    async fn connection(&self, client: &Client, broker: i32) -> Result<Connection, ClientError> {
        if self.cluster.brokers.len() == 1 {
            // The client already reaches the only broker. From inside that broker's container, the
            // advertised address often leads nowhere.
            return client.any_connection().await;
        }
        client.broker(broker).await
    }

    /// Asks all unfenced brokers at once for the end offsets of their logs.
    async fn request_log_ends(&self, client: &Client) -> LogEndsByBroker {
        let requests = self
            .unfenced_brokers()
            .map(|id| async move { (id, self.request_log_ends_of(client, id).await) });
        join_all(requests).await.into_iter().collect()
    }

    async fn request_log_ends_of(
        &self,
        client: &Client,
        broker: i32,
    ) -> Result<LogEnds, ClientError> {
        let mut partitions = Vec::new();
        for (partition, assignment) in &self.assignments {
            if assignment.replicas.contains(&broker) {
                partitions.push(partition.clone());
            }
        }

        let connection = self.connection(client, broker).await?;
        let request = lookup_at(&connection, &partitions, timestamp::LATEST, Asker::Debugger);
        let mut log_ends = LogEnds::new();
        for (partition, result) in with_timeout("offsets", request).await? {
            log_ends.insert(partition, result.map(|end| end.offset));
        }
        Ok(log_ends)
    }

    /// Reads the settings of the topics that have a replica out of sync or on a broker that does
    /// not respond. If one of these topics throttles replicas, also reads the brokers' rates.
    async fn read_settings(&mut self, client: &Client) {
        let is_silent = |id: &i32| self.log_ends.get(id).is_none_or(Result::is_err);
        let mut degraded = Vec::new();
        for (partition, assignment) in &self.assignments {
            if is_under_replicated(assignment) || assignment.in_sync.iter().any(is_silent) {
                degraded.push(partition);
            }
        }

        let topics = topics_of(degraded);
        let names = [MIN_ISR, FOLLOWER_THROTTLE.replicas, LEADER_THROTTLE.replicas];
        match with_timeout("settings", client.settings_of_topics(&topics, &names)).await {
            Ok(settings) => self.topic_settings = settings,
            Err(error) => self.failures.push(format!("min.insync.replicas is unknown: {error}")),
        }

        let has_throttled_replicas = self
            .topic_settings
            .iter()
            .any(|((_, name), value)| name != MIN_ISR && !value.is_empty());
        if has_throttled_replicas {
            self.read_throttled_rates(client).await;
        }
    }

    async fn read_throttled_rates(&mut self, client: &Client) {
        let brokers: Vec<i32> = self.responding_brokers().collect();
        for id in brokers {
            let resource = Resource::Broker(Some(id));
            let response = with_timeout("settings", client.settings(&resource)).await;
            for setting in response.unwrap_or_default() {
                let is_rate =
                    setting.name == FOLLOWER_THROTTLE.rate || setting.name == LEADER_THROTTLE.rate;
                if is_rate && !setting.is_default() {
                    self.throttled_rates.insert((id, setting.name));
                }
            }
        }
    }

    fn replica(&self, partition: &TopicPartition, assignment: &Assignment, broker: i32) -> Replica {
        let leader_end = log_end(&self.log_ends, assignment.leader, partition);
        let replica_end = log_end(&self.log_ends, broker, partition);
        let lag = leader_end.zip(replica_end).map(|(leader_end, replica_end)| {
            u64::try_from(leader_end.saturating_sub(replica_end)).unwrap_or(0)
        });

        // A standalone server keeps a failed replica in its ISR.
        let has_failed = self.partition_error(broker, partition).is_some_and(is_storage_error);
        let why = if has_failed || !assignment.in_sync.contains(&broker) {
            Some(self.why_out_of_sync(partition, assignment, broker, lag))
        } else {
            None
        };

        let reassignment = self.reassignments.get(partition);
        Replica {
            broker,
            why,
            is_eligible: assignment.eligible.contains(&broker),
            is_adding: reassignment.is_some_and(|(adding, _)| adding.contains(&broker)),
            is_removing: reassignment.is_some_and(|(_, removing)| removing.contains(&broker)),
            lag,
            fetched_ms_ago: None,
        }
    }

    fn why_out_of_sync(
        &self,
        partition: &TopicPartition,
        assignment: &Assignment,
        broker: i32,
        lag: Option<u64>,
    ) -> Why {
        let Some(response) = self.log_ends.get(&broker) else {
            let is_registered = self.cluster.brokers.iter().any(|node| node.id == broker);
            let cause = if is_registered { OutOfSync::Fenced } else { OutOfSync::Unregistered };
            return Why::Seen(cause);
        };
        if assignment.offline.contains(&broker) {
            return Why::Seen(OutOfSync::Offline);
        }
        if assignment.leader < 0 {
            return Why::NoLeader;
        }
        if let Err(error) = response {
            return Why::Hindered("unreachable", format!("its broker does not answer: {error}"));
        }
        if let Some(error) = self.partition_error(broker, partition) {
            if is_storage_error(error) {
                return Why::Seen(OutOfSync::Offline);
            }
            return Why::Hindered("unknown", format!("its broker tells no offset: {error}"));
        }

        // The remaining causes are told apart by comparing the two responses.
        if self.earlier_log_ends.is_empty() {
            return Why::Unknown;
        }
        let earlier_end = log_end(&self.earlier_log_ends, broker, partition);
        let has_moved = earlier_end != log_end(&self.log_ends, broker, partition);
        if lag == Some(0) && !has_moved {
            let text = "it has all records, but does not fetch or has yet to be added";
            Why::Hindered("not_added", text.to_owned())
        } else if self.is_throttled(&FOLLOWER_THROTTLE, partition, broker)
            || self.is_throttled(&LEADER_THROTTLE, partition, assignment.leader)
        {
            Why::Throttled
        } else if has_moved {
            Why::Seen(OutOfSync::CatchingUp)
        } else {
            Why::Seen(OutOfSync::NotFetching)
        }
    }

    /// The error that a broker has returned in place of the partition's end offset.
    fn partition_error(&self, broker: i32, partition: &TopicPartition) -> Option<&ClientError> {
        let log_ends = self.log_ends.get(&broker)?.as_ref().ok()?;
        log_ends.get(partition)?.as_ref().err()
    }

    /// Whether the broker has a rate and the topic lists the broker's replica.
    fn is_throttled(&self, throttle: &Throttle, partition: &TopicPartition, broker: i32) -> bool {
        if !self.throttled_rates.contains(&(broker, throttle.rate.to_owned())) {
            return false;
        }
        let replicas = self.topic_setting(partition, throttle.replicas);
        replicas.is_some_and(|list| placement::lists(list, partition.partition.into(), broker))
    }

    fn topic_setting(&self, partition: &TopicPartition, name: &str) -> Option<&str> {
        let key = (partition.topic.clone(), name.to_owned());
        self.topic_settings.get(&key).map(String::as_str)
    }
}

fn log_end(responses: &LogEndsByBroker, broker: i32, partition: &TopicPartition) -> Option<i64> {
    let log_ends = responses.get(&broker)?.as_ref().ok()?;
    log_ends.get(partition)?.as_ref().ok().copied()
}

fn is_under_replicated(assignment: &Assignment) -> bool {
    assignment.in_sync.len() < assignment.replicas.len()
}

fn is_storage_error(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::KafkaStorageError)
}

/// Returns the topics of the partitions, sorted and without duplicates.
fn topics_of<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<&'a str> {
    let topics: BTreeSet<&str> =
        partitions.into_iter().map(|partition| partition.topic.as_str()).collect();
    topics.into_iter().collect()
}

/// Returns words such as "broker 1" or "brokers 1, 2".
fn name_brokers(ids: &[i32]) -> Option<String> {
    let ids: Vec<String> = ids.iter().map(i32::to_string).collect();
    match ids.as_slice() {
        [] => None,
        [id] => Some(format!("broker {id}")),
        _ => Some(format!("brokers {}", ids.join(", "))),
    }
}
