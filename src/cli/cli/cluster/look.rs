//! The state of a cluster's replicas, as far as Kafka's protocol tells it.
//!
//! No request asks a leader about its followers. So each broker is asked where its own logs end,
//! and a second time if a replica is out of sync: one that has moved is catching up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;

use super::contact::Contact;
use super::{retention_pauses, within, within_limit};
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

/// Between the two looks; longer than a follower's pause after an error.
const PAUSE: Duration = Duration::from_millis(1_500);
const MIN_ISR: &str = "min.insync.replicas";
const THROTTLED: [&str; 2] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];
const RATES: [&str; 2] =
    ["follower.replication.throttled.rate", "leader.replication.throttled.rate"];

/// What was found.
pub struct Look {
    pub cluster: ClusterDescription,
    pub quorum: Quorum,
    /// What could not be asked.
    pub failures: Vec<String>,
    assignments: BTreeMap<TopicPartition, Assignment>,
    reassignments: BTreeMap<TopicPartition, Reassignment>,
    /// By topic and name; only those that were needed.
    settings: BTreeMap<(String, String), String>,
    /// The brokers that have a throttle, with the name of its setting.
    rates: BTreeSet<(i32, String)>,
    /// The unfenced brokers that were seen not to fetch the metadata log.
    stale: BTreeSet<i32>,
    before: Ends,
    ends: Ends,
}

/// By broker, unless it is fenced: the ends of its logs, or why it has not told them.
type Ends = BTreeMap<i32, Result<OwnEnds, ClientError>>;
type OwnEnds = BTreeMap<TopicPartition, Result<i64, ClientError>>;

impl Look {
    /// Only the brokers and the partitions are a must; a user may lack the rights for the rest.
    pub async fn take(contact: &Contact) -> Result<Look, ClientError> {
        let client = &contact.client;
        let mut look =
            Look { quorum: contact.quorum.clone(), ..Look::read_placements(client).await? };
        look.name_active_controller();
        look.ask_reassignments(contact).await;
        look.ends = look.ask_ends(client).await;
        if look.assignments.values().any(|it| it.in_sync.len() < it.replicas.len()) {
            tokio::join!(look.ask_settings(client), tokio::time::sleep(PAUSE));
            let again = look.ask_ends(client).await;
            look.before = std::mem::replace(&mut look.ends, again);
        } else if look.ends.values().any(Result::is_err) {
            look.ask_settings(client).await;
        }
        Ok(look)
    }

    /// Takes a look on which a script may act. Each node first has to show that it runs, and the
    /// ISRs are read after that, from a broker whose metadata is current.
    pub async fn confirm(contact: &Contact) -> Result<Look, ClientError> {
        let client = &contact.client;
        let first = within("partitions", Look::read_placements(client)).await?;
        let unfenced = first.cluster.brokers.iter().filter(|it| !it.fenced);
        let unfenced = Vec::from_iter(unfenced.map(|it| it.id));
        let (ends, quorum) =
            tokio::join!(first.ask_ends(client), contact.confirmed_quorum(&unfenced));
        let is_stale = |id: &i32| matches!(&quorum, Quorum::Led(it) if !it.is_current(*id));
        let stale = BTreeSet::from_iter(unfenced.into_iter().filter(is_stale));
        let mut look = Look { quorum, stale, ends, ..first };
        look.ask_reassignments(contact).await;
        let current = look.ends.iter().find(|(id, it)| it.is_ok() && !look.stale.contains(*id));
        let source = match current {
            Some((id, _)) => look.connection(client, *id).await?,
            None => client.any_connection().await?,
        };
        let source = Client::over(source, None, client.options().clone());
        let Look { cluster, assignments, .. } =
            within("partitions", Look::read_placements(&source)).await?;
        let topics = BTreeSet::from_iter(assignments.keys().map(|it| it.topic.as_str()));
        let topics = Vec::from_iter(topics);
        let settings = within("settings", source.settings_of_topics(&topics, &[MIN_ISR])).await?;
        look.ends.retain(|id, _| cluster.brokers.iter().any(|it| it.id == *id && !it.fenced));
        Ok(Look { cluster, assignments, settings, ..look })
    }

    /// A topic that the user may not describe. Lists of topics leave it out without a word, but
    /// the brokers' log directories name it.
    pub async fn hidden_topic(&self, client: &Client) -> Option<String> {
        let ask = |id: i32| async move {
            let own =
                Client::over(self.connection(client, id).await?, None, client.options().clone());
            own.log_directories(id).await
        };
        let answering = self.ends.iter().filter(|(_, it)| it.is_ok());
        let found = join_all(answering.map(|(id, _)| within("directories", ask(*id)))).await;
        let stored = found.iter().flatten().flatten().flat_map(|it| &it.partitions);
        let unlisted = stored.filter(|(at, _)| !self.assignments.contains_key(at));
        let names = Vec::from_iter(BTreeSet::from_iter(unlisted.map(|(at, _)| at.topic.as_str())));
        // An unlisted topic may also have been created or deleted a moment ago.
        let topics = within("topics", client.metadata(Some(&names))).await.ok()?.topics;
        let denied = ErrorCode::TopicAuthorizationFailed.to_wire();
        topics.into_iter().find(|it| it.error_code == denied).map(|it| it.name)
    }

    pub fn nodes(&self) -> Vec<Node> {
        let node = |it: &crate::client::Node| {
            let state = match self.ends.get(&it.id) {
                None if it.fenced => "fenced",
                // The broker was unfenced during the look, and has not been checked.
                None => "stale",
                Some(Err(_)) => "unreachable",
                Some(Ok(_)) if self.stale.contains(&it.id) => "stale",
                Some(Ok(_)) => "up",
            };
            let address = Some(it.address.clone());
            let rack = it.rack.clone();
            Node { id: it.id, address, advertised: Vec::new(), rack, state }
        };
        self.cluster.brokers.iter().map(node).collect()
    }

    pub fn placements(&self) -> Vec<Placement<'_>> {
        let mut all = Vec::with_capacity(self.assignments.len());
        for (at, assignment) in &self.assignments {
            let replica = |broker: &i32| self.replica(at, assignment, *broker);
            all.push(Placement {
                topic: &at.topic,
                partition: at.partition,
                leader: Some(assignment.leader).filter(|it| 0 <= *it),
                min_isr: self.setting(at, MIN_ISR).and_then(|it| it.parse().ok()),
                replicas: assignment.replicas.iter().map(replica).collect(),
            });
        }
        all
    }

    /// The warnings about paused retention, from the brokers that have answered so far.
    pub async fn retention_pauses(&self, client: &Client) -> Vec<String> {
        let answering = self.ends.iter().filter(|(_, ends)| ends.is_ok());
        let ids = Vec::from_iter(answering.map(|(id, _)| *id));
        retention_pauses::ask(&ids, async |id| self.connection(client, id).await).await
    }

    /// The warnings about share groups and streams groups, if a broker does not serve them.
    pub async fn unserved(&mut self, client: &Client) -> Vec<String> {
        let mut lacking = Vec::new();
        let mut outdated = Vec::new();
        let mut unserved = Unserved::default();
        for (id, _) in self.ends.iter().filter(|(_, it)| it.is_ok()) {
            let Ok(connection) = self.connection(client, *id).await else { continue };
            let lacks = |api| connection.spoken().iter().all(|(key, ..)| *key != api);
            outdated.extend(lacks(api::SHARE_FETCH).then(|| id.to_string()));
            if lacks(STREAMS_GROUP_HEARTBEAT) {
                lacking.push(id.to_string());
                continue;
            }
            let groups = within("groups", client.groups_at(*id)).await;
            let what = format!("the streams groups of broker {id} are unknown");
            let groups = or_note(groups, &what, &mut self.failures);
            groups.iter().for_each(|it| unserved.add(&it.id, &it.kind));
        }
        let named = |ids: &[String]| match ids {
            [] => None,
            [one] => Some(format!("broker {one}")),
            several => Some(format!("brokers {}", several.join(", "))),
        };
        let has_shares =
            self.assignments.keys().any(|it| it.topic == Kind::ShareState.topic_name());
        let shares = named(&outdated).filter(|_| has_shares).map(|who| {
            format!(
                "Share groups are in use and not served by {who}: their consumers stall or fail \
                 there. Upgrade {who}."
            )
        });
        let streams = named(&lacking).map(|who| unserved.problems(&who)).unwrap_or_default();
        shares.into_iter().chain(streams).collect()
    }

    async fn read_placements(client: &Client) -> Result<Look, ClientError> {
        let assignments = client.assignments().await?;
        let cluster = client.describe_cluster().await?;
        let (quorum, failures, reassignments, settings) = Default::default();
        let (rates, stale, before, ends) = Default::default();
        Ok(Look {
            cluster,
            quorum,
            failures,
            assignments,
            reassignments,
            settings,
            rates,
            stale,
            before,
            ends,
        })
    }

    fn name_active_controller(&mut self) {
        let why = match &self.quorum {
            Quorum::Led(progress) => {
                self.cluster.controller = progress.leader();
                return;
            }
            Quorum::Unknown => return,
            // A standalone server is its own, whether or not the user may ask.
            Quorum::Denied if self.cluster.brokers.len() == 1 => return,
            Quorum::Denied => "the user lacks Describe on the cluster",
            Quorum::Silent(why) => why.as_str(),
        };
        self.failures.push(format!("the active controller is unknown: {why}"));
        self.cluster.controller = -1;
    }

    /// Only an active controller could answer.
    async fn ask_reassignments(&mut self, contact: &Contact) {
        if self.quorum.is_up() != Some(false) {
            let asking = contact.client.reassignments();
            let found = within_limit(contact.patience, "reassignments", asking).await;
            self.reassignments = or_note(found, "reassignments are unknown", &mut self.failures);
        }
    }

    /// A lone broker is the one that has answered. From inside its container, the address that it
    /// advertises often leads nowhere.
    async fn connection(&self, client: &Client, broker: i32) -> Result<Connection, ClientError> {
        match self.cluster.brokers.len() {
            1 => client.any_connection().await,
            _ => client.broker(broker).await,
        }
    }

    async fn ask_ends(&self, client: &Client) -> Ends {
        let ask = async |broker: i32| -> Result<OwnEnds, ClientError> {
            let held = self.assignments.iter().filter(|(_, it)| it.replicas.contains(&broker));
            let held = Vec::from_iter(held.map(|(at, _)| at.clone()));
            let connection = self.connection(client, broker).await?;
            let asking = lookup_at(&connection, &held, timestamp::LATEST, Asker::Debugger);
            let found = within("offsets", asking).await?;
            Ok(found.into_iter().map(|(at, it)| (at, it.map(|it| it.offset))).collect())
        };
        let ask = &ask;
        let unfenced = self.cluster.brokers.iter().filter(|it| !it.fenced).map(|it| it.id);
        let responses = unfenced.map(|id| async move { (id, ask(id).await) });
        join_all(responses).await.into_iter().collect()
    }

    async fn ask_settings(&mut self, client: &Client) {
        let is_silent = |id: &i32| self.ends.get(id).is_none_or(Result::is_err);
        let short = self.assignments.iter().filter(|(_, it)| {
            it.in_sync.len() < it.replicas.len() || it.in_sync.iter().any(is_silent)
        });
        let topics = Vec::from_iter(BTreeSet::from_iter(short.map(|(at, _)| at.topic.as_str())));
        let names = [MIN_ISR, THROTTLED[0], THROTTLED[1]];
        let found = within("settings", client.settings_of_topics(&topics, &names)).await;
        self.settings = or_note(found, "min.insync.replicas is unknown", &mut self.failures);
        if self.settings.iter().all(|((_, name), value)| name == MIN_ISR || value.is_empty()) {
            return;
        }
        for (id, _) in self.ends.iter().filter(|(_, it)| it.is_ok()) {
            let found = within("settings", client.settings(&Resource::Broker(Some(*id)))).await;
            let set = found.unwrap_or_default().into_iter().filter(|it| !it.is_default());
            self.rates.extend(set.filter(|it| RATES.contains(&&*it.name)).map(|it| (*id, it.name)));
        }
    }

    fn replica(&self, at: &TopicPartition, assignment: &Assignment, broker: i32) -> Replica {
        let ends = end(&self.ends, assignment.leader, at).zip(end(&self.ends, broker, at));
        let lag = ends.map(|(leader, own)| u64::try_from(leader.saturating_sub(own)).unwrap_or(0));
        let moving = self.reassignments.get(at);
        let why = || self.why(at, assignment, broker, lag);
        // A standalone server keeps a failed replica in its ISR.
        let own = self.ends.get(&broker).and_then(|it| it.as_ref().ok()?.get(at)?.as_ref().err());
        let has_failed = own.is_some_and(|it| it.code() == Some(ErrorCode::KafkaStorageError));
        Replica {
            broker,
            why: (has_failed || !assignment.in_sync.contains(&broker)).then(why),
            is_eligible: assignment.eligible.contains(&broker),
            is_adding: moving.is_some_and(|(adding, _)| adding.contains(&broker)),
            is_removing: moving.is_some_and(|(_, removing)| removing.contains(&broker)),
            lag,
            fetched_ms_ago: None,
        }
    }

    fn why(&self, at: &TopicPartition, of: &Assignment, broker: i32, lag: Option<u64>) -> Why {
        let is_registered = self.cluster.brokers.iter().any(|it| it.id == broker);
        let own = match self.ends.get(&broker) {
            None if is_registered => return Why::Seen(OutOfSync::Fenced),
            None => return Why::Seen(OutOfSync::Unregistered),
            Some(_) if of.offline.contains(&broker) => return Why::Seen(OutOfSync::Offline),
            Some(_) if of.leader < 0 => return Why::NoLeader,
            Some(Err(error)) => {
                return Why::Hindered(
                    "unreachable",
                    format!("its broker does not answer: {error}"),
                );
            }
            Some(Ok(ends)) => ends.get(at).and_then(|it| it.as_ref().err()),
        };
        let has_moved = end(&self.before, broker, at) != end(&self.ends, broker, at);
        match own {
            Some(it) if it.code() == Some(ErrorCode::KafkaStorageError) => {
                Why::Seen(OutOfSync::Offline)
            }
            Some(error) => Why::Hindered("unknown", format!("its broker tells no offset: {error}")),
            None if self.before.is_empty() => Why::Unknown,
            None if lag == Some(0) && !has_moved => {
                let text = "it has all records, but does not fetch or has yet to be added";
                Why::Hindered("not_added", text.to_owned())
            }
            None if self.is_throttled(at, [broker, of.leader]) => Why::Throttled,
            None if has_moved => Why::Seen(OutOfSync::CatchingUp),
            None => Why::Seen(OutOfSync::NotFetching),
        }
    }

    /// `brokers` are the follower and the leader.
    fn is_throttled(&self, at: &TopicPartition, brokers: [i32; 2]) -> bool {
        THROTTLED.into_iter().zip(RATES).zip(brokers).any(|((list, rate), broker)| {
            let is_listed = |it: &str| placement::lists(it, at.partition.into(), broker);
            self.rates.contains(&(broker, rate.to_owned()))
                && self.setting(at, list).is_some_and(is_listed)
        })
    }

    fn setting(&self, at: &TopicPartition, name: &str) -> Option<&str> {
        self.settings.get(&(at.topic.clone(), name.to_owned())).map(String::as_str)
    }
}

fn end(ends: &Ends, broker: i32, at: &TopicPartition) -> Option<i64> {
    ends.get(&broker)?.as_ref().ok()?.get(at)?.as_ref().ok().copied()
}

fn or_note<T: Default>(found: Result<T, ClientError>, what: &str, notes: &mut Vec<String>) -> T {
    found.inspect_err(|error| notes.push(format!("{what}: {error}"))).unwrap_or_default()
}
