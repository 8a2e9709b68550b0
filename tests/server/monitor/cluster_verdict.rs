//! The verdict on a cluster, for described brokers, partitions and voters.

use uringlog::format::properties::DirectoryId;
use uringlog::monitor::placement::{Node, Placement, Replica, Why};
use uringlog::monitor::quorum::{Progress, Quorum};
use uringlog::monitor::verdict::{ClusterState, Health};
use uringlog::units::{BrokerId, Offset};
use uringlog::wire::cluster::{DescribedQuorum, QuorumReplica};

const NOW_MS: i64 = 1_000_000;

struct Cluster {
    brokers: Vec<Node>,
    partitions: Vec<Placement<'static>>,
    quorum: Quorum,
}

impl Cluster {
    /// The brokers 1 to 3 with 54 partitions, and the controllers 101 to 103.
    fn of(states: [&'static str; 3], isr: &[i32]) -> Cluster {
        let broker = |(id, state): (i32, &'static str)| Node {
            id,
            address: Some(format!("k{id}:9092")),
            advertised: Vec::new(),
            rack: None,
            state,
        };
        let replica = |broker: i32| {
            let why = (!isr.contains(&broker)).then_some(Why::Unknown);
            Replica { broker, why, ..Replica::default() }
        };
        let partition = |partition: i32| Placement {
            topic: "t",
            partition,
            leader: isr.first().copied(),
            min_isr: Some(2),
            replicas: (1..=3).map(replica).collect(),
        };
        Cluster {
            brokers: (1..).zip(states).map(broker).collect(),
            partitions: (0..54).map(partition).collect(),
            quorum: Quorum::Led(Progress::of(response([0, -100, -400]))),
        }
    }

    fn whole() -> Cluster {
        Cluster::of(["up"; 3], &[1, 2, 3])
    }

    fn with(progress: Progress) -> Cluster {
        Cluster { quorum: Quorum::Led(progress), ..Cluster::whole() }
    }

    fn state(&self) -> ClusterState<'_> {
        ClusterState::of(&self.brokers, &self.partitions, &self.quorum)
    }

    #[track_caller]
    fn check(&self, health: Health, headline: &str, safe: &[i32]) {
        let state = self.state();
        assert_eq!(state.health(), health);
        assert_eq!(state.problems().first().map_or("", String::as_str), headline);
        let found = state.node_ids().into_iter().filter(|node| state.objections(*node).is_empty());
        assert_eq!(Vec::from_iter(found), safe);
    }
}

/// The voters have last fetched at these times after `NOW_MS`. The log grows by 2 offsets a second.
fn response(times_ms: [i64; 3]) -> DescribedQuorum {
    let voter = |(id, ms): (i32, i64)| QuorumReplica {
        id: BrokerId(id),
        directory: Some(DirectoryId([1; 16])),
        end: Offset::from_wire((NOW_MS + ms) / 500),
        fetched_ms: Some(NOW_MS + ms),
        caught_up_ms: Some(NOW_MS + ms),
    };
    let voters = (101..).zip(times_ms).map(voter).collect();
    DescribedQuorum { leader: BrokerId(101), voters, observers: vec![], endpoints: vec![] }
}

#[test]
fn a_dead_broker_counts_before_and_after_it_is_fenced() {
    Cluster::whole().check(Health::Whole, "", &[1, 2, 3, 101, 102, 103]);
    for (state, isr, cause) in [
        ("fenced", &[1, 3][..], "is down"),
        ("unreachable", &[1, 2, 3][..], "does not answer"),
        ("stale", &[1, 2, 3][..], "does not follow the controllers"),
        ("up", &[1, 3][..], "is not in sync"),
    ] {
        let headline = format!("Broker 2 {cause}; 54 partitions have 2 of 3 replicas.");
        Cluster::of(["up", state, "up"], isr).check(
            Health::Degraded,
            &headline,
            &[2, 101, 102, 103],
        );
    }
    let headline = "Brokers 2 and 3 are down; 54 partitions have 1 of 3 replicas, too few for \
                    writes with acks=all.";
    let cluster = Cluster::of(["up", "fenced", "fenced"], &[1]);
    cluster.check(Health::RefusingWrites, headline, &[2, 3, 101, 102, 103]);
}

#[test]
fn a_voter_that_does_not_keep_up_makes_the_others_indispensable() {
    let check = |progress: Progress, cause: &str| {
        let headline = format!("Controller 103 {cause}; the quorum has 2 of 3 voters.");
        Cluster::with(progress).check(Health::Degraded, &headline, &[1, 2, 3, 103]);
    };
    let mut dead = response([0, 0, -60_000]);
    assert_eq!(Quorum::Led(Progress::of(dead.clone())).controllers(&[])[2].lag, Some(120));
    check(Progress::of(dead.clone()), "is down");
    // The voter died before the first response, and the leader has answered its last fetch since.
    check(Progress::of(response([0; 3])).followed_by(response([4_000, 3_900, 450])), "is down");
    let mut behind = dead.clone();
    behind.voters[2].fetched_ms = Some(NOW_MS);
    check(Progress::of(behind), "lags");
    let directory = Some(DirectoryId([2; 16]));
    dead.observers.push(QuorumReplica { directory, ..response([0; 3]).voters[2] });
    check(Progress::of(dead), "has lost its directory");
}

#[test]
fn without_a_quorum_no_node_is_safe_to_restart() {
    let alone = Cluster::with(Progress::of(response([0, -9_000, -9_000])));
    let headline = "Controllers 102 and 103 are down; the quorum has 1 of 3 voters.";
    alone.check(Health::RefusingWrites, headline, &[]);
    let silent = Cluster { quorum: Quorum::Silent("timeout".to_owned()), ..Cluster::whole() };
    silent.check(Health::RefusingWrites, "No active controller answers.", &[]);
}

#[test]
fn one_replica_is_a_warning_and_a_new_one_is_no_failure() {
    let mut cluster = Cluster::whole();
    let adding =
        Replica { broker: 3, why: Some(Why::Unknown), is_adding: true, ..Replica::default() };
    cluster.partitions[0].replicas[2] = adding;
    cluster.check(Health::Whole, "", &[3, 101, 102, 103]);
    cluster.partitions[0].topic = "lone";
    cluster.partitions[0].replicas.truncate(1);
    cluster.check(Health::Whole, "", &[2, 3, 101, 102, 103]);
    let warning = cluster.state().warnings().concat();
    assert!(warning.starts_with("1 partition has one replica"), "{warning}");
    assert!(warning.ends_with("reassign --replicas 3 --min-isr 2 --topic=lone"), "{warning}");
}

#[test]
fn an_unknown_minimum_matters_only_without_a_replica() {
    let mut cluster = Cluster::whole();
    cluster.partitions[7].min_isr = None;
    let undecided = [None, Some(101), Some(1)].map(|node| cluster.state().undecided_topic(node));
    assert_eq!(undecided, [None, None, Some("t")]);
}

#[test]
fn an_address_is_shared_on_any_listener_but_not_with_a_fenced_broker() {
    let mut cluster = Cluster::of(["up", "up", "fenced"], &[1, 2]);
    cluster.brokers.iter_mut().for_each(|broker| broker.advertised.push("gateway:9094".to_owned()));
    let headline = cluster.state().problems().remove(0);
    let expected = "; brokers 1 and 2 advertise the same address, gateway:9094;";
    assert!(headline.contains(expected), "{headline}");
}
