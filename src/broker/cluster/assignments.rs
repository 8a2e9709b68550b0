//! Sends the directory assignments that [`crate::replica::assignment`] asks for.
//!
//! It follows the observer's images, not those of the shards: a partition that this node was
//! elected for is given up at once, however busy they are.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::broker::cluster::agent::Agent;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::registration::Registration;
use crate::broker::state::Shared;
use crate::client::ControllerClient;
use crate::format::properties::DirectoryId;
use crate::replica::assignment::{Assignments, Directory, Leader, Replica, ReplicaId};
use crate::units::BrokerId;
use crate::wire::cluster::{AssignReplicasToDirs, Assignment};

/// Runs from the end of the recovery on. Once the controller knows which replicas are sound, it
/// lets the node be unfenced.
pub(super) async fn run(agent: &Agent, shared: &Shared) {
    let (mut images, mut failed) = (agent.images.subscribe(), agent.membership.failed());
    let mut assigner = Assigner::new(agent, shared);
    let (mut is_starting, mut has_failures_changed) = (true, true);
    let mut known: Option<Arc<Image>> = None;
    loop {
        let image = images.borrow_and_update().as_ref().map(|it| it.image.clone());
        let image = image.expect("the shards have recovered with one");
        has_failures_changed |= failed.has_changed().unwrap_or(false);
        if has_failures_changed || known.as_ref().is_none_or(|it| !Arc::ptr_eq(it, &image)) {
            let failed = failed.borrow_and_update().clone();
            assigner.follow(&image, &failed);
        }
        (known, has_failures_changed) = (Some(image.clone()), false);
        assigner.send(&image).await;
        if is_starting && assigner.assignments.is_settled() {
            let has_loss = agent.membership.take_loss() || !failed.borrow().is_empty();
            agent.update(|it| it.lifecycle.note_recovered(has_loss, agent.now_ms()));
            is_starting = false;
        }
        tokio::select! {
            _ = images.changed() => {}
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
    /// The partitions that the last image had this node lead.
    elected: BTreeSet<ReplicaId>,
    /// Those that had no leader, and no candidate but this node.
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
            elected: BTreeSet::new(),
            leaderless: BTreeSet::new(),
            is_failing: false,
        }
    }

    fn follow(&mut self, image: &Image, failed: &BTreeSet<ReplicaId>) {
        let (node, mut replicas, mut leaderless) = (self.shared.node, Vec::new(), BTreeSet::new());
        for topic in image.topics() {
            let all = topic.partitions().zip(&topic.registrations);
            for (partition, registration) in all.filter(|(_, it)| it.replicas().contains(&node)) {
                let (id, own) =
                    ((topic.id, partition), self.shared.log_dir_of(&topic.name, partition).id());
                let replica = describe((id, failed.contains(&id)), registration, (node, own));
                let is_idle =
                    (replica.leader, replica.directory) == (Leader::None, Some(Directory::Lost));
                if is_idle && !has_other_candidate(registration, node) {
                    leaderless.insert(id);
                }
                replicas.push(replica);
            }
        }
        let elected = replicas.iter().filter(|it| it.leader == Leader::This).map(|it| it.id);
        let elected = BTreeSet::from_iter(elected);
        if let Some(names) = name_new(image, &elected, &self.elected) {
            tracing::warn!(
                "elected leader of {names}, which this node gives up because it cannot lead; put \
                 an Apache broker first in the list of replicas"
            );
        }
        if let Some(names) = name_new(image, &leaderless, &self.leaderless) {
            tracing::error!(
                "no leader for {names}: this node cannot lead, and no other replica was in sync; \
                 start an Apache broker that is eligible, or Apache Kafka on this data directory; \
                 an unclean election needs an Apache broker among the replicas, and loses records \
                 (docs/cluster.md)"
            );
        }
        (self.elected, self.leaderless) = (elected, leaderless);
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
        let (membership, assignments) =
            (&self.agent.membership, Vec::from_iter(wanted.iter().filter_map(assignment)));
        let (broker, broker_epoch) = (self.shared.node, membership.broker_epoch());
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
            tracing::warn!("replicas can't be given up or taken back yet: {reason}");
        }
    }
}

fn describe(
    (id, is_failed): (ReplicaId, bool),
    registration: &Registration,
    (node, own): (BrokerId, DirectoryId),
) -> Replica {
    let leader = match registration.leader() {
        Some(leader) if leader == node => Leader::This,
        Some(_) => Leader::Other,
        None => Leader::None,
    };
    let directory = match registration.directory_of(node) {
        Some(DirectoryId::LOST) => Some(Directory::Lost),
        other => (other == Some(own)).then_some(Directory::Own),
    };
    Replica { id, partition_epoch: registration.partition_epoch, leader, directory, is_failed }
}

fn has_other_candidate(registration: &Registration, node: BrokerId) -> bool {
    registration.isr().iter().chain(registration.eligible()).any(|it| *it != node)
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
