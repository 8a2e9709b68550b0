//! A member of a cluster in metrics and `/status`: its state with the controllers, its replicas,
//! and the partitions of the whole cluster.
//!
//! A standalone server shows nothing of this.

use serde_json::{Value, json};

use crate::broker::state::membership::{MemberStatus, Membership};
use crate::config::RetentionPause;
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::overview;
use crate::monitor::placement::{self, Condition, Node, Placement, TROUBLES};
use crate::monitor::quorum::Quorum;
use crate::monitor::replicas::{COUNTERS, Replica, ReplicaState};
use crate::monitor::survey::{Row, Survey, Topics};
use crate::monitor::verdict::ClusterState;
use crate::units::BrokerId;

/// A survey of a member.
pub(super) struct Member<'a> {
    survey: &'a Survey,
    membership: &'a Membership,
    status: MemberStatus,
    held: &'a Topics<'a>,
    nodes: Vec<Node>,
    placements: Vec<Placement<'a>>,
}

impl<'a> Member<'a> {
    pub fn of(survey: &'a Survey, held: &'a Topics<'a>) -> Option<Member<'a>> {
        let membership = survey.shared.cluster.as_deref()?;
        let (nodes, placements) = survey.newest().map_or_else(Default::default, |it| {
            (
                overview::nodes(&it.image, &it.config, &survey.remote.unreachable),
                overview::placements(&it.image, &it.config, held),
            )
        });
        let status = membership.status().clone();
        Some(Member { survey, membership, status, held, nodes, placements })
    }

    pub fn write(&self, out: &mut Exposition) {
        let help = "1 unless the controller's last answer said that this broker is unfenced.";
        out.single("uringlog_cluster_fenced", help, Some(u8::from(!self.status.is_unfenced)));
        let help = "1 while the data directory's disk does not answer.";
        out.single("uringlog_disk_hung", help, Some(u8::from(self.membership.disk.is_hung())));
        let help = "1 while default retention waits for a broker that has never answered.";
        out.single(
            "uringlog_retention_paused",
            help,
            Some(u8::from(self.retention_pause().is_some())),
        );
        let help = "The epoch of this broker's registration.";
        out.single("uringlog_cluster_broker_epoch", help, Some(self.membership.broker_epoch()));
        let help = "The offset after the last metadata record that is applied.";
        out.single("uringlog_cluster_metadata_offset", help, Some(self.status.applied_end));
        let help = "Time since a controller last accepted a heartbeat.";
        out.single("uringlog_cluster_heartbeat_age_seconds", help, self.heartbeat_age());
        let states = ReplicaState::ALL.map(|it| (Labels::of("state", it.name()), it));
        out.family("uringlog_replicas", "Replicas on this broker, by state.", &states, |it| {
            Some(self.in_state(*it).count())
        });
        let help = "The largest lag of any replica behind its leader's high watermark.";
        out.single("uringlog_max_replica_lag_records", help, Some(self.largest_lag()));
        let help = "Size of the files that keep committed records which followers have cut.";
        out.single("uringlog_replica_truncated_bytes", help, Some(self.truncated_bytes()));
        for (at, (name, _, help, _)) in COUNTERS.iter().enumerate() {
            out.single(&format!("uringlog_{name}_total"), help, Some(self.total(at)));
        }
        self.write_led(out);
        self.write_whole(out);
        self.write_quorum(out);
    }

    /// As Kafka's metrics of the same names: the sum over all brokers is the cluster's figure.
    fn write_led(&self, out: &mut Exposition) {
        let count = |condition| Some(self.led().filter(|it| it.is(condition)).count());
        out.single(
            "uringlog_leaders",
            "Partitions that this broker leads.",
            Some(self.led().count()),
        );
        let help = "Those with a replica outside the ISR that is not being added.";
        out.single("uringlog_under_replicated_partitions", help, count(Condition::UnderReplicated));
        let help = "Those with fewer replicas in sync than min.insync.replicas.";
        out.single("uringlog_under_min_isr_partitions", help, count(Condition::UnderMinIsr));
        let help = "The largest lag of any of their followers.";
        out.single("uringlog_max_follower_lag_records", help, Some(self.largest_follower_lag()));
    }

    fn write_whole(&self, out: &mut Exposition) {
        for condition in TROUBLES {
            let name = format!("uringlog_cluster_{}_partitions", condition.name());
            let count = self.placements.iter().filter(|it| it.is(condition)).count();
            out.single(&name, "Such partitions in the whole cluster.", Some(count));
        }
        let single = self.placements.iter().filter(|it| it.replicas.len() == 1).count();
        let help = "Partitions with one replica in the whole cluster.";
        out.single("uringlog_cluster_single_replica_partitions", help, Some(single));
        // The metric goes by the registrations, so that all members say the same.
        let registered = |it: &Node| if it.state == "unreachable" { "up" } else { it.state };
        let states = ["up", "shutting_down", "fenced"].map(|it| (Labels::of("state", it), it));
        out.family("uringlog_cluster_brokers", "Registered brokers, by state.", &states, |state| {
            Some(self.nodes.iter().filter(|it| registered(it) == *state).count())
        });
        let kinds = self.survey.unserved().kinds().map(|(it, has)| (Labels::of("kind", it), has));
        let help = "1 if the cluster has groups of a kind that this broker does not serve.";
        out.family("uringlog_cluster_unserved_groups", help, &kinds, |has| Some(u8::from(*has)));
    }

    fn write_quorum(&self, out: &mut Exposition) {
        let quorum = &self.survey.remote.quorum;
        let help = "1 if an active controller answers, and a majority of the voters fetches.";
        out.single("uringlog_cluster_quorum_up", help, quorum.is_up().map(u8::from));
        let voters = quorum.controllers(&self.nodes).into_iter().filter(|it| it.is_voter());
        let voters = Vec::from_iter(voters.map(|it| (Labels::of("voter", it.id), it)));
        let help = "1 if the controller votes and keeps up with the active one.";
        out.family("uringlog_cluster_voter_up", help, &voters, |it| Some(u8::from(it.is_up())));
        let help = "Offsets that the voter's metadata log is behind the active controller's.";
        out.family("uringlog_cluster_voter_lag_records", help, &voters, |it| it.lag);
    }

    /// For `/status`, with at most `limit` of the partitions that are wanted.
    pub fn json(&self, is_wanted: impl Fn(&Placement<'_>) -> bool, limit: usize) -> Value {
        let replicas = ReplicaState::ALL.map(|it| (it.name(), self.in_state(it).count()));
        let (listed, omitted) =
            placement::worst(self.placements.iter().filter(|it| is_wanted(it)), limit);
        let controller = self.membership.controllers.active();
        let mut json = placement::summary(&self.nodes, &self.placements);
        for (at, node) in self.nodes.iter().enumerate() {
            json["brokers"][at]["page"] = json!(self.survey.remote.pages.get(&BrokerId(node.id)));
        }
        for (key, value) in [
            ("health", json!(self.state().health().name())),
            ("quorum", self.survey.remote.quorum.json(&self.nodes)),
            ("fenced", json!(!self.status.is_unfenced)),
            ("broker_epoch", json!(self.membership.broker_epoch())),
            ("metadata_offset", json!(self.status.applied_end.0)),
            ("controller", json!(controller.as_ref().map(|it| &it.address))),
            ("controller_id", json!(controller.as_ref().map(|it| it.id.0))),
            ("heartbeat_age_seconds", json!(self.heartbeat_age())),
            ("replica_count", json!(replicas.iter().map(|it| it.1).sum::<usize>())),
            ("replicas", Value::from_iter(replicas)),
            ("max_replica_lag", json!(self.largest_lag())),
            ("leaders", json!(self.led().count())),
            ("max_follower_lag", json!(self.largest_follower_lag())),
            ("partitions", Value::from_iter(listed.into_iter().map(Placement::json))),
            ("partitions_omitted", json!(omitted)),
        ] {
            json[key] = value;
        }
        for (at, (_, key, ..)) in COUNTERS.iter().enumerate() {
            json[*key] = self.total(at).into();
        }
        json
    }

    /// A sentence for each kind of problem, with its remedy.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.state().problems();
        problems.extend(self.status.heartbeat_failure.as_ref().map(|why| {
            format!("Heartbeats fail ({why}). The controllers fence a broker that they don't hear.")
        }));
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
        for (state, word, remedy) in [
            (ReplicaState::Healing, "Healing", "It is fetched again once another broker leads."),
            (ReplicaState::OutOfSync, "Not in sync", "It joins the ISR when it has caught up."),
        ] {
            let named = first_of(self.in_state(state));
            problems.extend(named.map(|it| format!("{word}: {it}. {remedy}")));
        }
        if let bytes @ 1.. = self.truncated_bytes() {
            problems.push(format!(
                "Committed records were cut because a leader lacked them. The *.truncated files in \
                 the data directory keep {bytes} bytes of them; read these files with uringlog \
                 dump, and then move them away."
            ));
        }
        let stalled = self.in_state(ReplicaState::InSync).filter(|(_, it)| it.reason.is_some());
        problems.extend(first_of(stalled).map(|it| format!("Not being fetched: {it}.")));
        problems.extend(self.survey.unserved().problems("this broker"));
        problems
    }

    /// Risks that are no failures, a sentence each.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.state().warnings();
        if matches!(self.survey.remote.quorum, Quorum::Denied) {
            let text = "The controllers are not monitored: allow this broker's principal to \
                        Describe the cluster.";
            warnings.push(text.to_owned());
        }
        warnings.extend(self.retention_pause().map(|pause| pause.to_string()));
        warnings
    }

    fn retention_pause(&self) -> Option<RetentionPause> {
        let census = self.survey.newest()?;
        self.survey.shared.retention_pause(&census.image, &census.config)
    }

    fn state(&self) -> ClusterState<'_> {
        ClusterState::of(&self.nodes, &self.placements, &self.survey.remote.quorum)
    }

    fn led(&self) -> impl Iterator<Item = &Placement<'a>> {
        self.placements.iter().filter(|it| it.leader == Some(self.survey.shared.node.0))
    }

    fn replicas(&self) -> impl Iterator<Item = (&'a Row<'a>, &'a Replica)> + use<'a> {
        self.held.values().flatten().filter_map(|row| Some((row, row.figures.replica.as_deref()?)))
    }

    fn in_state(
        &self,
        state: ReplicaState,
    ) -> impl Iterator<Item = (&'a Row<'a>, &'a Replica)> + use<'a> {
        self.replicas().filter(move |(_, it)| it.state == state)
    }

    fn truncated_bytes(&self) -> u64 {
        self.membership.truncated.bytes().unwrap_or_default().0
    }

    fn largest_lag(&self) -> u64 {
        self.replicas().filter_map(|(_, it)| it.lag).max().unwrap_or(0)
    }

    fn largest_follower_lag(&self) -> u64 {
        self.replicas().flat_map(|(_, it)| &it.followers).filter_map(|it| it.lag).max().unwrap_or(0)
    }

    fn total(&self, counter: usize) -> u64 {
        self.survey.censuses().map(|(.., it)| it.replication[counter]).sum()
    }

    fn heartbeat_age(&self) -> Option<f64> {
        self.status.heartbeat_at.map(|at| at.elapsed().as_secs_f64())
    }
}

/// The first by its name and what it waits for, and how many more there are.
fn first_of<'a>(mut all: impl Iterator<Item = (&'a Row<'a>, &'a Replica)>) -> Option<String> {
    let (Row { topic, number, .. }, replica) = all.next()?;
    let behind = || replica.lag.map(|lag| format!("{lag} records behind"));
    let why = replica.why().or_else(behind).map_or(String::new(), |why| format!(" ({why})"));
    Some(match all.count() {
        0 => format!("{}-{number}{why}", topic.name),
        more => format!("{}-{number}{why} and {more} more", topic.name),
    })
}
