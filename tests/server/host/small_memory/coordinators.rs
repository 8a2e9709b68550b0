//! Groups, offsets and transactions that grow until they are refused, and the starts after that.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, InitProducerIdResponse,
    JoinGroupRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName, TransactionalId,
    TxnOffsetCommitRequest,
};

use super::{advised_budget, grow_until_refused, name, problems};
use crate::size::sized;
use crate::support::cgroup::Cgroup;
use crate::support::client::{Client, text};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const NOT_AVAILABLE: i16 = 15;
const INVALID_COMMIT_OFFSET_SIZE: i16 = 28;
const POLICY_VIOLATION: i16 = 44;

const PARTITIONS: i32 = 100;
const COMMIT: i16 = 2;
const GROUPS_WARNING: &str = "of a limit: groups, members and offsets have used";

/// What each group commits.
#[derive(Clone, Copy, Debug)]
pub struct Commits {
    name_bytes: usize,
    partitions: i32,
    metadata_bytes: usize,
}

const PLAIN: Commits = Commits { name_bytes: 10, partitions: PARTITIONS, metadata_bytes: 0 };
pub const WITH_METADATA: Commits = Commits { metadata_bytes: 4000, ..PLAIN };
const WITH_LONG_NAMES: Commits = Commits { name_bytes: 30_000, partitions: 30, ..PLAIN };

impl Commits {
    fn group(self, number: usize) -> GroupId {
        GroupId(text(&name(number, self.name_bytes)))
    }

    fn request(self, number: usize) -> OffsetCommitRequest {
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_metadata(Some(text(&"m".repeat(self.metadata_bytes))));
        let partitions = (0..self.partitions).map(|at| partition.clone().with_partition_index(at));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text("topic")))
            .with_partitions(partitions.collect());
        OffsetCommitRequest::default().with_group_id(self.group(number)).with_topics(vec![topic])
    }

    pub fn commit(self, client: &mut Client, number: usize) -> i16 {
        client.call(&self.request(number), COMMIT).topics[0].partitions[0].error_code
    }

    /// Waits until each of so many groups is loaded, and checks that it has all its offsets.
    fn assert_stored(self, broker: &Broker, groups: usize) {
        let mut client = broker.connect();
        for number in 0..groups {
            let request =
                OffsetFetchRequest::default().with_group_id(self.group(number)).with_topics(None);
            let response = wait::for_some("the group is loaded", || {
                Some(client.call(&request, 3)).filter(|response| response.error_code == 0)
            });
            assert_eq!(Ok(response.topics[0].partitions.len()), self.partitions.try_into());
        }
    }
}

fn mebibytes() -> u64 {
    sized(64, 128)
}

fn launch() -> Launch {
    let launch = Launch::new("auto").set("group.initial.rebalance.delay.ms=0");
    launch.set("offsets.topic.num.partitions=8").set("transaction.state.log.num.partitions=2")
}

/// Creates the topic, and waits for the groups' coordinators.
fn prepare(broker: &Broker) -> Client {
    let mut client = broker.connect();
    client.create("topic", PARTITIONS, &[]);
    let request = FindCoordinatorRequest::default().with_key(text("group"));
    wait::until("there is a coordinator", || client.call(&request, 1).error_code == 0);
    wait::until("all coordinators are loaded", || {
        let request = |number| OffsetFetchRequest::default().with_group_id(PLAIN.group(number));
        (0..50).all(|number| client.call(&request(number), 3).error_code == 0)
    });
    client
}

fn init_producer(client: &mut Client, id: &str) -> InitProducerIdResponse {
    let find = FindCoordinatorRequest::default().with_key(text(id)).with_key_type(1);
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(id))))
        .with_transaction_timeout_ms(600_000);
    wait::for_some("the coordinator answers", || {
        client.call(&find, 1);
        Some(client.call(&request, 1)).filter(|response| !(14..=16).contains(&response.error_code))
    })
}

fn join(client: &mut Client, group: GroupId, metadata_bytes: usize) -> i16 {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(Bytes::from(vec![b'm'; metadata_bytes]));
    let request = JoinGroupRequest::default()
        .with_group_id(group)
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(text("other"))
        .with_protocols(vec![protocol]);
    client.call(&request, 3).error_code
}

fn assert_warned(broker: &Broker, line: &str, on_page: &str) {
    wait::until("the log warns", || broker.output().contains(line));
    assert!(problems(broker).contains(on_page), "{}", problems(broker));
}

#[test]
fn offsets_are_refused_at_their_share_and_load_again() {
    for commits in [PLAIN, WITH_METADATA, WITH_LONG_NAMES] {
        let Some(cgroup) = Cgroup::limited(mebibytes()) else { return };
        let broker = cgroup.around(launch()).start();
        let mut client = prepare(&broker);
        let (groups, code) = grow_until_refused(|number| commits.commit(&mut client, number));
        assert!([NOT_AVAILABLE, INVALID_COMMIT_OFFSET_SIZE].contains(&code), "{code}");
        assert!(10 < groups, "{groups} groups with {commits:?}");
        assert_warned(&broker, GROUPS_WARNING, "bytes of memory for groups");
        assert_eq!(commits.commit(&mut client, 0), 0, "a group goes on committing");
        assert_eq!(join(&mut client, commits.group(1), 100), 0, "a group gets a member");

        let broker = broker.kill().start();
        commits.assert_stored(&broker, groups);
        let mut client = broker.connect();
        assert_eq!(commits.commit(&mut client, groups), code);
        let unused = Vec::from_iter((2..6).map(|number| commits.group(number)));
        client.call(&DeleteGroupsRequest::default().with_groups_names(unused), 1);
        assert_eq!(commits.commit(&mut client, groups), 0, "deleting groups makes room");
    }
}

#[test]
fn the_offsets_of_an_open_transaction_are_refused_at_the_share() {
    let Some(cgroup) = Cgroup::limited(mebibytes()) else { return };
    let broker = cgroup.around(launch()).start();
    let mut client = prepare(&broker);
    let producer = init_producer(&mut client, "id");
    let partition = TxnOffsetCommitRequestPartition::default()
        .with_committed_metadata(Some(text(&"m".repeat(4000))));
    let partitions = (0..PARTITIONS).map(|at| partition.clone().with_partition_index(at));
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(TopicName(text("topic")))
        .with_partitions(partitions.collect());
    let (groups, code) = grow_until_refused(|number| {
        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(TransactionalId(text("id")))
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_group_id(PLAIN.group(number));
        assert_eq!(client.call(&add, 1).error_code, 0);
        let commit = TxnOffsetCommitRequest::default()
            .with_transactional_id(add.transactional_id)
            .with_producer_id(add.producer_id)
            .with_producer_epoch(add.producer_epoch)
            .with_group_id(add.group_id)
            .with_topics(vec![topic.clone()]);
        client.call(&commit, 2).topics[0].partitions[0].error_code
    });
    assert_eq!(code, NOT_AVAILABLE);
    assert!(10 < groups, "{groups}");
    assert_warned(&broker, GROUPS_WARNING, "bytes of memory for groups");
}

#[test]
fn members_with_large_metadata_are_refused_at_the_share() {
    let Some(cgroup) = Cgroup::limited(mebibytes()) else { return };
    let broker = cgroup.around(launch()).start();
    let mut client = prepare(&broker);
    let (members, code) =
        grow_until_refused(|number| join(&mut client, PLAIN.group(number), 500_000));
    assert_eq!(code, NOT_AVAILABLE);
    assert!(20 < members, "{members}");
    assert_warned(&broker, GROUPS_WARNING, "bytes of memory for groups");
}

#[test]
fn members_with_large_subscriptions_are_refused_at_the_share() {
    let Some(cgroup) = Cgroup::limited(mebibytes()) else { return };
    let broker = cgroup.around(launch()).start();
    let mut client = prepare(&broker);
    let names = (0..1000).map(|number| name(number, 200)).chain(["topic".to_owned()]);
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(600_000)
        .with_subscribed_topic_names(Some(names.map(|name| TopicName(text(&name))).collect()))
        .with_topic_partitions(Some(Vec::new()));
    let (members, code) = grow_until_refused(|number| {
        client.call(&request.clone().with_group_id(PLAIN.group(number)), 1).error_code
    });
    assert_eq!(code, NOT_AVAILABLE);
    assert!(5 < members, "{members}");
    assert_warned(&broker, GROUPS_WARNING, "bytes of memory for groups");
}

#[test]
fn long_transactional_ids_are_refused_at_their_share_and_load_again() {
    let Some(cgroup) = Cgroup::limited(mebibytes()) else { return };
    let broker = cgroup.around(launch()).start();
    let mut client = broker.connect();
    let (ids, code) =
        grow_until_refused(|number| init_producer(&mut client, &name(number, 30_000)).error_code);
    assert_eq!(code, POLICY_VIOLATION);
    assert!(100 < ids, "{ids}");
    assert_warned(&broker, "transactional ids have used", "memory for transactional ids");
    let broker = broker.kill().start();
    assert_eq!(init_producer(&mut broker.connect(), &name(ids - 1, 30_000)).producer_epoch, 1);
}

/// An unfinished request, which a setting allows to be large, fills most of the memory first.
#[test]
fn no_state_grows_in_a_process_that_is_nearly_full() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let broker = cgroup.around(launch()).set("socket.request.max.bytes=50000000").start();
    let mut client = prepare(&broker);
    let mut sender = broker.connect();
    sender.send(&50_000_000_i32.to_be_bytes()).expect("it is sent");
    sender.send(&vec![0; 39_000_000]).expect("the server reads");
    let (members, code) =
        grow_until_refused(|number| join(&mut client, PLAIN.group(number), 15_000));
    assert_eq!(code, NOT_AVAILABLE);
    assert!(members < 500, "{members} members fill the groups' share");
    assert!(problems(&broker).contains("bytes of memory in use"), "{}", problems(&broker));
    drop(sender);
    wait::until("there is room again", || join(&mut client, PLAIN.group(members), 15_000) == 0);
}

#[test]
fn commits_are_repeated_later_while_too_many_wait_for_the_disk() {
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let launch = disk.launch("uring", "data").journal(false).set("offsets.topic.num.partitions=1");
    let broker = cgroup.around(launch).start();
    let mut first = prepare(&broker);
    assert_eq!(WITH_LONG_NAMES.commit(&mut first, 0), 0);
    let request = WITH_LONG_NAMES.request(0);
    let mut clients = Vec::from_iter((0..100).map(|_| broker.connect()));
    let stall = disk.fail("stall sync . 0");
    for client in &mut clients {
        client.post(&request, COMMIT).expect("it is sent");
    }
    // The shard has read those requests when it has answered one that came after them.
    broker.connect().end("topic", 0);
    drop(stall);
    let codes = Vec::from_iter(clients.iter_mut().map(|client| {
        let response = client.collect::<OffsetCommitRequest>(COMMIT).expect("an answer");
        response.topics[0].partitions[0].error_code
    }));
    assert!(codes.iter().all(|code| [0, NOT_AVAILABLE].contains(code)), "{codes:?}");
    assert!(codes.contains(&NOT_AVAILABLE), "{codes:?}");
    assert_eq!(WITH_LONG_NAMES.commit(&mut first, 0), 0);
}

#[test]
fn offsets_beyond_the_budget_are_kept_and_the_needed_budget_loads_them() {
    const GROUPS: usize = 200;
    let Some(cgroup) = Cgroup::limited(64) else { return };
    let unlimited = launch();
    let broker = unlimited.clone().set("uringlog.memory.bytes.max=0").start();
    let mut client = prepare(&broker);
    for number in 0..GROUPS {
        assert_eq!(WITH_METADATA.commit(&mut client, number), 0);
    }
    broker.stop();

    let broker = cgroup.around(unlimited.clone()).start();
    let needed = wait::for_some("the log names a budget", || advised_budget(&broker.output()));
    assert!((160 << 20..=256 << 20).contains(&needed), "{}", broker.output());
    assert!(problems(&broker).contains("need a memory budget of"), "{}", problems(&broker));
    assert_eq!(broker.connect().accepted("topic", 0, batch::of(&["value"])), 0);
    broker.stop();

    let broker = unlimited.set(&format!("uringlog.memory.bytes.max={needed}")).start();
    WITH_METADATA.assert_stored(&broker, GROUPS);
    assert_eq!(join(&mut broker.connect(), PLAIN.group(0), 100), 0, "a loaded group gets a member");
}
