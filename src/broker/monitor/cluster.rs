//! The metrics and `/status` of a cluster's member: its standing with the controllers, its
//! replicas, and the partitions of the whole cluster.
//!
//! A standalone server shows nothing of this.

use serde_json::{Value, json};

use crate::broker::state::membership::{MemberStatus, Membership};
use crate::config::RetentionPause;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::listing::and_more;
use crate::monitor::overview;
use crate::monitor::placement::{self, Condition, Node, Placement, TROUBLES};
use crate::monitor::quorum::Quorum;
use crate::monitor::replicas::{COUNTERS, Replica, ReplicaState};
use crate::monitor::survey::{Row, Survey, Topics};
use crate::monitor::verdict::ClusterState;
use crate::units::BrokerId;

/// This broker as a member of a cluster, at the time of a survey.
pub(super) struct Member<'a> {
    survey: &'a Survey,
    membership: &'a Membership,
    status: MemberStatus,
    /// The partitions of which this broker has a replica.
    hosted: &'a Topics<'a>,
    /// All brokers of the cluster.
    nodes: Vec<Node>,
    /// All partitions of the cluster.
    placements: Vec<Placement<'a>>,
}

/// One of this broker's replicas, with its partition.
struct LocalReplica<'a> {
    row: &'a Row<'a>,
    replica: &'a Replica,
}

impl<'a> Member<'a> {
    /// Returns `None` on a standalone server.
    pub fn of(survey: &'a Survey, hosted: &'a Topics<'a>) -> Option<Member<'a>> {
        let membership = survey.shared.cluster.as_deref()?;
        let mut nodes = Vec::new();
        let mut placements = Vec::new();
        if let Some(census) = survey.newest_census() {
            nodes = overview::nodes(&census.image, &census.config, &survey.remote.unreachable);
            placements = overview::placements(&census.image, &census.config, hosted);
        }
        let status = membership.status().clone();
        Some(Member { survey, membership, status, hosted, nodes, placements })
    }

    /// Writes all metrics of a member.
    pub fn write(&self, out: &mut Exposition) {
        self.write_membership(out);
        self.write_replicas(out);
        self.write_led_partitions(out);
        self.write_whole_cluster(out);
        self.write_quorum(out);
    }

    fn write_membership(&self, out: &mut Exposition) {
        let help = "1 unless the controller's last answer said that this broker is unfenced.";
        out.single("uringlog_cluster_fenced", help, Some(u8::from(!self.status.is_unfenced)));
        let help = "1 while the data directory's disk does not answer.";
        out.single("uringlog_disk_hung", help, Some(u8::from(self.membership.disk.is_hung())));
        let help = "1 while default retention waits for a broker that has never answered.";
        let is_paused = self.retention_pause().is_some();
        out.single("uringlog_retention_paused", help, Some(u8::from(is_paused)));
        let help = "The epoch of this broker's registration.";
        out.single("uringlog_cluster_broker_epoch", help, Some(self.membership.broker_epoch()));
        let help = "The offset after the last metadata record that is applied.";
        out.single("uringlog_cluster_metadata_offset", help, Some(self.status.applied_end));
        let help = "Time since a controller last accepted a heartbeat.";
        out.single("uringlog_cluster_heartbeat_age_seconds", help, self.heartbeat_age());
    }

    fn write_replicas(&self, out: &mut Exposition) {
        let states = ReplicaState::ALL.map(|state| (Labels::of("state", state.name()), state));
        out.family("uringlog_replicas", "Replicas on this broker, by state.", &states, |state| {
            Some(self.replicas_in_state(*state).count())
        });
        let help = "The largest lag of any replica behind its leader's high watermark.";
        out.single("uringlog_max_replica_lag_records", help, Some(self.largest_lag()));
        let help = "Size of the files that keep committed records which followers have cut.";
        out.single("uringlog_replica_truncated_bytes", help, Some(self.truncated_bytes()));
        for (index, counter) in COUNTERS.iter().enumerate() {
            let name = format!("uringlog_{}_total", counter.metric_name);
            out.single(&name, counter.help, Some(self.counter_total(index)));
        }
    }

    /// These count only the partitions that this broker leads, as Kafka's metrics of the same names
    /// do. So the sum over all brokers is the cluster's figure.
    fn write_led_partitions(&self, out: &mut Exposition) {
        let count = |condition| {
            Some(self.led_partitions().filter(|partition| partition.is(condition)).count())
        };
        let help = "Partitions that this broker leads.";
        out.single("uringlog_leaders", help, Some(self.led_partitions().count()));
        let help = "Partitions led here with a replica outside the ISR that is not being added.";
        out.single("uringlog_under_replicated_partitions", help, count(Condition::UnderReplicated));
        let help = "Partitions led here with fewer replicas in sync than min.insync.replicas.";
        out.single("uringlog_under_min_isr_partitions", help, count(Condition::UnderMinIsr));
        let help = "The largest lag of any follower of a partition led here.";
        out.single("uringlog_max_follower_lag_records", help, Some(self.largest_follower_lag()));
    }

    fn write_whole_cluster(&self, out: &mut Exposition) {
        for condition in TROUBLES {
            let name = format!("uringlog_cluster_{}_partitions", condition.name());
            let count = self.placements.iter().filter(|partition| partition.is(condition)).count();
            let help = format!("Partitions in the whole cluster that are {}.", condition.name());
            out.single(&name, &help, Some(count));
        }
        let unreplicated = self.placements.iter().filter(|partition| partition.replicas.len() == 1);
        let help = "Partitions with one replica in the whole cluster.";
        out.single("uringlog_cluster_single_replica_partitions", help, Some(unreplicated.count()));

        // The metric goes by the registrations, so that all members say the same.
        let registered_state =
            |node: &Node| if node.state == "unreachable" { "up" } else { node.state };
        let states =
            ["up", "shutting_down", "fenced"].map(|state| (Labels::of("state", state), state));
        out.family("uringlog_cluster_brokers", "Registered brokers, by state.", &states, |state| {
            Some(self.nodes.iter().filter(|node| registered_state(node) == *state).count())
        });

        let kinds = self.survey.unserved().kinds();
        let series =
            kinds.map(|(kind, is_present)| (Labels::of("kind", kind), u8::from(is_present)));
        let help = "1 if the cluster has groups of a kind that this broker does not serve.";
        out.family("uringlog_cluster_unserved_groups", help, &series, |value| Some(*value));
    }

    fn write_quorum(&self, out: &mut Exposition) {
        let quorum = &self.survey.remote.quorum;
        let help = "1 if an active controller answers, and a majority of the voters fetches.";
        out.single("uringlog_cluster_quorum_up", help, quorum.is_up().map(u8::from));
        let voters: Vec<_> = quorum
            .controllers(&self.nodes)
            .into_iter()
            .filter(|controller| controller.is_voter())
            .map(|voter| (Labels::of("voter", voter.id), voter))
            .collect();
        let help = "1 if the controller votes and keeps up with the active one.";
        out.family("uringlog_cluster_voter_up", help, &voters, |voter| {
            Some(u8::from(voter.is_up()))
        });
        let help = "Offsets that the voter's metadata log is behind the active controller's.";
        out.family("uringlog_cluster_voter_lag_records", help, &voters, |voter| voter.lag);
    }

    /// For `/status`, with at most `limit` of the partitions that are wanted.
    /// Describes the member for `/status`. Lists at most `limit` of the partitions that are wanted.
    pub fn json(&self, is_wanted: impl Fn(&Placement<'_>) -> bool, limit: usize) -> Value {
        let replicas_by_state =
            ReplicaState::ALL.map(|state| (state.name(), self.replicas_in_state(state).count()));
        let replica_count: usize = replicas_by_state.iter().map(|(_, count)| count).sum();
        let wanted_partitions = self.placements.iter().filter(|partition| is_wanted(partition));
        let (listed, omitted) = placement::worst(wanted_partitions, limit);
        let controller = self.membership.controllers.active();

        let mut json = placement::summary(&self.nodes, &self.placements);
        for (index, node) in self.nodes.iter().enumerate() {
            let page = self.survey.remote.pages.get(&BrokerId(node.id));
            json["brokers"][index]["page"] = json!(page);
        }
        json["health"] = json!(self.cluster_state().health().name());
        json["quorum"] = self.survey.remote.quorum.json(&self.nodes);
        json["fenced"] = json!(!self.status.is_unfenced);
        json["broker_epoch"] = json!(self.membership.broker_epoch());
        json["metadata_offset"] = json!(self.status.applied_end.0);
        json["controller"] = json!(controller.as_ref().map(|controller| &controller.address));
        json["controller_id"] = json!(controller.as_ref().map(|controller| controller.id.0));
        json["heartbeat_age_seconds"] = json!(self.heartbeat_age());
        json["replica_count"] = json!(replica_count);
        json["replicas"] = replicas_by_state.into_iter().collect();
        json["max_replica_lag"] = json!(self.largest_lag());
        json["leaders"] = json!(self.led_partitions().count());
        json["max_follower_lag"] = json!(self.largest_follower_lag());
        json["partitions"] = listed.into_iter().map(Placement::json).collect();
        json["partitions_omitted"] = json!(omitted);
        for (index, counter) in COUNTERS.iter().enumerate() {
            json[counter.status_key] = self.counter_total(index).into();
        }
        json
    }

    /// A sentence for each kind of problem, with its remedy.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.cluster_state().problems();
        if let Some(failure) = &self.status.heartbeat_failure {
            problems.push(format!(
                "Heartbeats fail ({failure}). The controllers fence a broker that they don't hear."
            ));
        }
        if self.membership.disk.is_hung() {
            let text = "The disk hangs. Until it answers, this broker leads only partitions that \
                        have no other replica in sync. Check the disk.";
            problems.push(text.to_owned());
        }
        if !self.status.is_unfenced {
            let text =
                "Fenced: this broker leads nothing, joins no ISR, and clients are not told of it.";
            problems.push(text.to_owned());
        }
        for (state, title, remedy) in [
            (ReplicaState::Healing, "Healing", "It is fetched again once another broker leads."),
            (ReplicaState::OutOfSync, "Not in sync", "It joins the ISR when it has caught up."),
        ] {
            if let Some(replicas) = name_first(self.replicas_in_state(state)) {
                problems.push(format!("{title}: {replicas}. {remedy}"));
            }
        }
        let bytes = self.truncated_bytes();
        if bytes != 0 {
            problems.push(format!(
                "Committed records were cut because a leader lacked them. The *.truncated files in \
                 the data directory keep {bytes} bytes of them; read these files with `uringlog \
                 dump DIR/*.truncated --print-data-log`, and then move them away."
            ));
        }
        let in_sync = self.replicas_in_state(ReplicaState::InSync);
        let not_fetching = in_sync.filter(|local| local.replica.reason.is_some());
        if let Some(replicas) = name_first(not_fetching) {
            problems.push(format!("Not being fetched: {replicas}."));
        }
        problems.extend(self.survey.unserved().problems("this broker"));
        problems
    }

    /// A sentence for each risk that is not a failure.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.cluster_state().warnings();
        if matches!(self.survey.remote.quorum, Quorum::Denied) {
            let text = "The controllers are not monitored: allow this broker's principal to \
                        Describe the cluster.";
            warnings.push(text.to_owned());
        }
        warnings.extend(self.retention_pause().map(|pause| pause.to_string()));
        warnings
    }

    fn retention_pause(&self) -> Option<RetentionPause> {
        let census = self.survey.newest_census()?;
        self.survey.shared.retention_pause(&census.image, &census.config)
    }

    fn cluster_state(&self) -> ClusterState<'_> {
        ClusterState::of(&self.nodes, &self.placements, &self.survey.remote.quorum)
    }

    fn led_partitions(&self) -> impl Iterator<Item = &Placement<'a>> {
        let this_broker = self.survey.shared.node.0;
        self.placements.iter().filter(move |partition| partition.leader == Some(this_broker))
    }

    fn replicas(&self) -> impl Iterator<Item = LocalReplica<'a>> + use<'a> {
        self.hosted.values().flatten().filter_map(|row| {
            let replica = row.figures.replica.as_deref()?;
            Some(LocalReplica { row, replica })
        })
    }

    fn replicas_in_state(
        &self,
        state: ReplicaState,
    ) -> impl Iterator<Item = LocalReplica<'a>> + use<'a> {
        self.replicas().filter(move |local| local.replica.state == state)
    }

    fn truncated_bytes(&self) -> u64 {
        self.membership.truncated.bytes().unwrap_or_default().0
    }

    fn largest_lag(&self) -> u64 {
        self.replicas().filter_map(|local| local.replica.lag).max().unwrap_or(0)
    }

    fn largest_follower_lag(&self) -> u64 {
        let followers = self.replicas().flat_map(|local| &local.replica.followers);
        followers.filter_map(|follower| follower.lag).max().unwrap_or(0)
    }

    /// The sum over all shards of the counter at this index of [`COUNTERS`].
    fn counter_total(&self, index: usize) -> u64 {
        self.survey.censuses().map(|census| census.replication[index]).sum()
    }

    fn heartbeat_age(&self) -> Option<f64> {
        self.status.heartbeat_at.map(|at| at.elapsed().as_secs_f64())
    }
}

/// Names the first replica and the reason for its state, and counts the other replicas.
fn name_first<'a>(mut replicas: impl Iterator<Item = LocalReplica<'a>>) -> Option<String> {
    let LocalReplica { row, replica } = replicas.next()?;
    let mut text = format!("{}-{}", row.topic.name, row.number);
    if let Some(cause) = replica.explanation() {
        text += &format!(" ({cause})");
    } else if let Some(lag) = replica.lag {
        text += &format!(" ({lag} records behind)");
    }
    Some(text + &and_more(replicas.count()))
}
