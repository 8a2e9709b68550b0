//! Sends the directory assignments that [`crate::replica::assignment`] asks for.
//!
//! This task follows the observer's images, not those of the shards. So a replica that has failed
//! leaves the ISR at once, however busy the shards are. A replica is *sound* if it has neither
//! failed nor has to fetch lost records again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::broker::cluster::agent::{Agent, CallError};
use crate::broker::cluster::eligibility::Eligibility;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::state::Shared;
use crate::client::ControllerClient;
use crate::format::properties::DirectoryId;
use crate::logger;
use crate::replica::assignment::{
    Assignments, Directory, Health, Leader, Replica, ReplicaId, withdraw,
};
use crate::units::PartitionId;
use crate::wire::cluster::{AssignReplicasToDirs, Assignment};

/// Sends assignments, beginning when the shards have finished their recovery. Once the controller
/// knows which replicas are sound, this task lets the node be unfenced.
pub(super) async fn run(agent: &Agent, shared: &Shared) {
    let mut images = agent.images.subscribe();
    let mut failures = agent.membership.failed();
    let mut assigner = Assigner::new(agent, shared);
    let mut hangs = agent.membership.disk.hangs();
    let mut eligibility = Eligibility::default();
    let mut is_starting = true;
    let mut has_health_changed = true;
    let mut last_image: Option<Arc<Image>> = None;
    loop {
        let image = images.borrow_and_update().as_ref().map(|published| published.image.clone());
        let image = image.expect("the shards have recovered with one");
        let is_new_image = last_image.as_ref().is_none_or(|last| !Arc::ptr_eq(last, &image));
        has_health_changed |= failures.has_changed().unwrap_or(false);
        if has_health_changed || is_new_image {
            let failed = failures.borrow_and_update().clone();
            assigner.follow(&image, &failed);
            eligibility.follow(agent, &image, &failed);
        }
        last_image = Some(image.clone());
        has_health_changed = false;

        assigner.send(&image).await;
        if is_starting && assigner.assignments.is_settled() {
            let has_loss = agent.membership.take_loss() || !failures.borrow().is_empty();
            agent.update(|state| state.lifecycle.note_recovered(has_loss, agent.now_ms()));
            is_starting = false;
        }

        let due_ms = assigner.assignments.due_ms().unwrap_or(u64::MAX);
        tokio::select! {
            _ = images.changed() => {}
            _ = hangs.changed() => has_health_changed = true,
            _ = failures.changed() => has_health_changed = true,
            () = agent.sleep_until(due_ms) => {}
        }
    }
}

/// Tells the controller in which directory each of this node's replicas is. A replica that is not
/// sound is assigned to the directory LOST, which takes it out of the ISR.
struct Assigner<'a> {
    agent: &'a Agent,
    shared: &'a Shared,
    client: ControllerClient,
    assignments: Assignments,
    /// The partitions that had no leader because their replica here is not sound.
    leaderless: BTreeSet<ReplicaId>,
    /// Whether the last request has failed. Only the first failure in a row is logged.
    is_failing: bool,
}

impl<'a> Assigner<'a> {
    fn new(agent: &'a Agent, shared: &'a Shared) -> Assigner<'a> {
        Assigner {
            agent,
            shared,
            client: ControllerClient::new(agent.membership.controllers.clone()),
            assignments: Assignments::default(),
            leaderless: BTreeSet::new(),
            is_failing: false,
        }
    }

    /// Passes the current state of this node's replicas to the state machine.
    fn follow(&mut self, image: &Arc<Image>, failed: &BTreeMap<ReplicaId, Health>) {
        let mut replicas = Vec::new();
        for topic in image.topics() {
            for number in topic.partitions() {
                let health = failed.get(&(topic.id, number)).copied().unwrap_or(Health::Sound);
                if let Some(replica) = describe(self.shared, image, topic, number, health) {
                    replicas.push(replica);
                }
            }
        }
        self.log_leaderless(image, &replicas);

        let disk = &self.agent.membership.disk;
        let mut wants_fence = false;
        if disk.is_hung() {
            disk.set_image(image.clone());
            wants_fence = withdraw(&mut replicas);
        }
        self.agent.update(|state| state.lifecycle.want_fence(wants_fence));
        self.assignments.follow(replicas);
    }

    /// Logs the partitions that newly lack a leader because their replica here is not sound.
    fn log_leaderless(&mut self, image: &Image, replicas: &[Replica]) {
        let mut leaderless = BTreeSet::new();
        for replica in replicas {
            let would_lead = replica.leader == Leader::None && replica.is_next_leader;
            if would_lead && replica.health != Health::Sound {
                leaderless.insert(replica.id);
            }
        }
        if let Some(names) = summarize_new(image, &leaderless, &self.leaderless) {
            logger::error!(
                "no leader for {names}: the replica here has failed, and no other is known to be \
                 complete; see Healing in docs/cluster-operations.md"
            );
        }
        self.leaderless = leaderless;
    }

    /// Sends the request that is due, if there is one.
    async fn send(&mut self, image: &Image) {
        let changes = self.assignments.request(self.agent.now_ms());
        if changes.is_empty() {
            return;
        }

        let mut assignments = Vec::new();
        for &((topic_id, partition), directory) in &changes {
            let directory = match directory {
                Directory::Lost => DirectoryId::LOST,
                Directory::Own => {
                    let Some(topic) = image.topic_by_id(topic_id) else { continue };
                    self.shared.log_dir_of(&topic.name, partition).id()
                }
            };
            assignments.push(Assignment { directory, topic: topic_id, partition });
        }
        let membership = &self.agent.membership;
        let request = AssignReplicasToDirs {
            broker: self.shared.node,
            broker_epoch: membership.broker_epoch(),
            assignments: &assignments,
        };
        let response = self.client.call(&request, membership.controllers.request_timeout()).await;

        match CallError::flatten(response) {
            Ok(_) => {
                self.assignments.complete(&changes, self.agent.now_ms());
                self.is_failing = false;
            }
            Err(error) => {
                self.assignments.back_off(self.agent.now_ms());
                if !self.is_failing {
                    logger::warn!("replicas can't be given up or taken back yet: {error}");
                }
                self.is_failing = true;
            }
        }
    }
}

/// Describes this node's replica of a partition, if the image gives it one.
pub(super) fn describe(
    shared: &Shared,
    image: &Image,
    topic: &Topic,
    number: PartitionId,
    health: Health,
) -> Option<Replica> {
    let node = shared.node;
    let registration = topic.registration(number)?;
    let directory = match registration.directory_of(node)? {
        DirectoryId::LOST => Some(Directory::Lost),
        id if id == shared.log_dir_of(&topic.name, number).id() => Some(Directory::Own),
        _ => None,
    };
    let election = registration.election();
    let is_active =
        image.broker(node).is_some_and(|broker| !broker.is_fenced && !broker.is_shutting_down);
    Some(Replica::new((topic.id, number), election, node, is_active, directory, health))
}

/// Names the first partition of `now` that is not in `before`, and counts the others.
fn summarize_new(
    image: &Image,
    now: &BTreeSet<ReplicaId>,
    before: &BTreeSet<ReplicaId>,
) -> Option<String> {
    let mut added = now.difference(before);
    let (topic, partition) = added.next()?;
    let name = &image.topic_by_id(*topic)?.name;
    match added.count() {
        0 => Some(format!("{name}-{partition}")),
        more => Some(format!("{name}-{partition} and {more} more")),
    }
}
