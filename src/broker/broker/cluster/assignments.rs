//! Sends the directory assignments that [`crate::replica::assignment`] asks for.
//!
//! It follows the observer's images, not those of the shards: a replica that has failed leaves
//! the ISR at once, however busy they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::broker::cluster::agent::Agent;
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

/// Runs from the end of the recovery on. Once the controller knows which replicas are sound, it
/// lets the node be unfenced.
pub(super) async fn run(agent: &Agent, shared: &Shared) {
    let mut images = agent.images.subscribe();
    let mut failed = agent.membership.failed();
    let mut assigner = Assigner::new(agent, shared);
    let mut hangs = agent.membership.disk.hangs();
    let mut eligibility = Eligibility::default();
    let mut is_starting = true;
    let mut has_failures_changed = true;
    let mut known: Option<Arc<Image>> = None;
    loop {
        let image = images.borrow_and_update().as_ref().map(|it| it.image.clone());
        let image = image.expect("the shards have recovered with one");
        has_failures_changed |= failed.has_changed().unwrap_or(false);
        if has_failures_changed || known.as_ref().is_none_or(|it| !Arc::ptr_eq(it, &image)) {
            let failed = failed.borrow_and_update().clone();
            assigner.follow(&image, &failed);
            eligibility.follow(agent, &image, &failed);
        }
        known = Some(image.clone());
        has_failures_changed = false;
        assigner.send(&image).await;
        if is_starting && assigner.assignments.is_settled() {
            let has_loss = agent.membership.take_loss() || !failed.borrow().is_empty();
            agent.update(|it| it.lifecycle.note_recovered(has_loss, agent.now_ms()));
            is_starting = false;
        }
        tokio::select! {
            _ = images.changed() => {}
            _ = hangs.changed() => has_failures_changed = true,
            _ = failed.changed() => has_failures_changed = true,
            () = agent.sleep_until(assigner.assignments.due_ms().unwrap_or(u64::MAX)) => {}
        }
    }
}

struct Assigner<'a> {
    agent: &'a Agent,
    shared: &'a Shared,
    client: ControllerClient,
    assignments: Assignments,
    /// The partitions that had no leader because their replica here is not sound.
    leaderless: BTreeSet<ReplicaId>,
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

    fn follow(&mut self, image: &Arc<Image>, failed: &BTreeMap<ReplicaId, Health>) {
        let mut replicas = Vec::new();
        for topic in image.topics() {
            replicas.extend(topic.partitions().filter_map(|number| {
                let health = failed.get(&(topic.id, number)).copied().unwrap_or(Health::Sound);
                describe(self.shared, image, topic, number, health)
            }));
        }
        let is_missed = |it: &&Replica| it.health != Health::Sound && it.is_next_leader;
        let leaderless = replicas.iter().filter(|it| it.leader == Leader::None).filter(is_missed);
        let leaderless = BTreeSet::from_iter(leaderless.map(|it| it.id));
        if let Some(names) = name_new(image, &leaderless, &self.leaderless) {
            logger::error!(
                "no leader for {names}: the replica here has failed, and no other is known to be \
                 complete; see Healing in docs/cluster-operations.md"
            );
        }
        self.leaderless = leaderless;
        let disk = &self.agent.membership.disk;
        let mut wants_fence = false;
        if disk.is_hung() {
            disk.set_image(image.clone());
            wants_fence = withdraw(&mut replicas);
        }
        self.agent.update(|it| it.lifecycle.want_fence(wants_fence));
        self.assignments.follow(replicas);
    }

    /// Sends the request that is due, if there is one.
    async fn send(&mut self, image: &Image) {
        let wanted = self.assignments.request(self.agent.now_ms());
        if wanted.is_empty() {
            return;
        }
        let assignment = |&((topic, partition), directory): &(ReplicaId, Directory)| {
            let directory = match directory {
                Directory::Lost => DirectoryId::LOST,
                Directory::Own => {
                    self.shared.log_dir_of(&image.topic_by_id(topic)?.name, partition).id()
                }
            };
            Some(Assignment { directory, topic, partition })
        };
        let membership = &self.agent.membership;
        let assignments = Vec::from_iter(wanted.iter().filter_map(assignment));
        let broker = self.shared.node;
        let broker_epoch = membership.broker_epoch();
        let request = AssignReplicasToDirs { broker, broker_epoch, assignments: &assignments };
        let failure =
            match self.client.call(&request, membership.controllers.request_timeout()).await {
                Ok(Ok(_)) => None,
                Ok(Err(code)) => Some(format!("the controller answers {code}")),
                Err(error) => Some(error.to_string()),
            };
        match &failure {
            None => self.assignments.complete(&wanted, self.agent.now_ms()),
            Some(_) => self.assignments.back_off(self.agent.now_ms()),
        }
        if let (false, Some(reason)) =
            (std::mem::replace(&mut self.is_failing, failure.is_some()), failure)
        {
            logger::warn!("replicas can't be given up or taken back yet: {reason}");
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
        other => (other == shared.log_dir_of(&topic.name, number).id()).then_some(Directory::Own),
    };
    let election = registration.election();
    let is_active = image.broker(node).is_some_and(|it| !it.is_fenced && !it.is_shutting_down);
    Some(Replica::new((topic.id, number), election, node, is_active, directory, health))
}

/// The first partition that is not in `before`, and how many more there are.
fn name_new(
    image: &Image,
    now: &BTreeSet<ReplicaId>,
    before: &BTreeSet<ReplicaId>,
) -> Option<String> {
    let mut new = now.difference(before);
    let (topic, partition) = new.next()?;
    let name = &image.topic_by_id(*topic)?.name;
    Some(match new.count() {
        0 => format!("{name}-{partition}"),
        more => format!("{name}-{partition} and {more} more"),
    })
}
