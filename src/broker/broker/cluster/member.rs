//! The node's membership from its start to its stop, as the server's main thread sees it.
//!
//! 1. [`Member::join`] reads the directory and the cluster's metadata, refuses what doesn't fit,
//!    and registers. Only then is the directory taken into use.
//! 2. The server replays its journals and starts its shards, while the node heartbeats fenced.
//! 3. [`Member::attach`] gives the shards their images. They open all replicas, the node is
//!    unfenced, and clients are let in.
//! 4. [`Member::leave`] is the controlled shutdown.
//!
//! All requests to controllers leave from one thread, `cluster`, so that no heartbeat waits for a
//! shard or a disk.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::broker::cluster::agent::{Agent, MemberState};
use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::marking::Comparison;
use crate::broker::cluster::observer::{Observed, Observer, ObserverError};
use crate::broker::cluster::publisher::Publisher;
use crate::broker::cluster::retention_survey;
use crate::broker::cluster::{admission, assignments, hung_shards, isr_changes, registration};
use crate::broker::files::directory::DataDirectory;
use crate::broker::files::marks::ControllerLog;
use crate::broker::files::member::Candidate;
use crate::broker::listeners::Listeners;
use crate::broker::state::Shared;
use crate::broker::state::commands::{ControllerCommand, ShardCommand};
use crate::broker::state::membership::Membership;
use crate::client::Controllers;
use crate::config::{ClusterConfig, ServerConfig};
use crate::format::clean_shutdown::EPOCH_NONE;
use crate::logger;
use crate::replica::admission::NotAdmitted;
use crate::replica::lifecycle::State;
use crate::shard::{Inbox, Mailbox, now};
use crate::tasks;
use crate::wire::topics::NodeEndpoint;

/// How often a wait asks whether it is to be given up.
const ASK_EVERY: Duration = Duration::from_millis(20);

/// How long the thread's end waits for its file work, which may wait for a shard that hangs.
const FILE_WORK_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a stop waits for the image in which the controller has fenced the node.
const LAST_IMAGE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Says whether the process has been asked to stop.
pub type GivesUp<'a> = &'a dyn Fn() -> bool;

/// What a node joins with.
#[derive(Clone, Copy)]
pub struct Joining<'a> {
    /// All settings.
    pub config: &'a ServerConfig,
    /// Those about the cluster.
    pub cluster: &'a ClusterConfig,
    /// The data directory, which need not exist.
    pub directory: &'a Path,
    /// The listeners.
    pub listeners: &'a Listeners,
    /// The address of each of them.
    pub endpoints: &'a [NodeEndpoint],
}

/// The shards, once their journals are replayed.
pub struct Attachment {
    /// What they share.
    pub shared: Arc<Shared>,
    /// Their mailboxes.
    pub shards: Vec<Mailbox<ShardCommand>>,
    /// What they ask for.
    pub commands: Inbox<ControllerCommand>,
}

/// A registered node. Dropping it ends its thread without a word to the controller.
pub struct Member {
    agent: Arc<Agent>,
    attach: Option<oneshot::Sender<Attachment>>,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<Infallible>, JoinHandle<()>)>,
}

/// How a node has left.
pub struct Departure {
    agent: Arc<Agent>,
    /// Why, unless it was asked to.
    pub fault: Option<ClusterFault>,
}

impl Member {
    /// Returns when the node is registered.
    ///
    /// # Errors
    /// The reason. Unless it is about writing to the directory, only the marks have changed there.
    pub fn join(
        joining: Joining<'_>,
        gives_up: GivesUp<'_>,
    ) -> Result<(Member, DataDirectory), ClusterFault> {
        let Joining { config, cluster, directory, endpoints, .. } = joining;
        let candidate = Candidate::read(directory, config.node_id)?;
        let applicant = admission::applicant(config, cluster);
        applicant.check_directory(&candidate.facts)?;
        let controllers = controllers(joining)?;
        let to_brokers = joining.listeners.outbound.load(&cluster.to_leaders).map_err(Box::new)?;
        let own_id = candidate.facts.identity.as_ref().map(|it| it.cluster_id.clone());
        let known_id = config.cluster_id.clone().or(own_id);
        let mut observer = Observer::new(controllers.clone(), config, directory, known_id);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(ClusterFault::Thread)?;
        let limit_ms = cluster.registration_timeout_ms;
        let observing = admission::observe(&mut observer, &applicant, &candidate.facts, limit_ms);
        let observed = runtime.block_on(unless(gives_up, observing))?;
        let comparison = Comparison {
            root: directory,
            node: config.node_id,
            candidate: &candidate,
            observed: &observed,
        };
        let admitted = admit(joining, &candidate, &observed);
        if let Err(ClusterFault::NotAdmitted(NotAdmitted::Restored { .. })) = admitted {
            comparison.mark_old_copy()?;
        }
        admitted?;
        if !applicant.handles_acls {
            let asking = admission::check_open_to_clients(&controllers, config, limit_ms);
            runtime.block_on(unless(gives_up, asking))?;
        }
        let request =
            registration::request(config, endpoints, &observed.cluster_id, vec![candidate.id]);
        let marks = comparison.marks(request.incarnation)?;
        let membership = Arc::new(Membership::new(controllers, to_brokers, marks));
        let clean_epoch = candidate.facts.clean_epoch.unwrap_or(EPOCH_NONE);
        let agent = Agent::new(cluster.clone(), membership, request, clean_epoch);
        // A crash must not leave the old epoch beside a newer registration, as a restore does.
        candidate.claim(EPOCH_NONE)?;
        let mut member = Member::spawn(Arc::new(agent), runtime, observer)?;
        if let Err(fault) = member.wait(gives_up, |it| it.lifecycle.state() == State::Recovering) {
            member.agent.shut_down();
            member.end_thread();
            candidate.claim(member.agent.state().lifecycle.clean_epoch(false))?;
            return Err(fault);
        }
        let directory = candidate.open(&observed.cluster_id, now())?;
        let marks = &member.agent.membership.marks;
        marks.note_controller_log(ControllerLog::Same);
        marks.save_run()?;
        Ok((member, directory))
    }

    /// What the shards know of it.
    pub fn membership(&self) -> Arc<Membership> {
        self.agent.membership.clone()
    }

    /// Returns when the shards have their first image, and can be stopped in order.
    ///
    /// # Errors
    /// The start was given up, or has met a fault.
    pub fn attach(
        &mut self,
        attachment: Attachment,
        gives_up: GivesUp<'_>,
    ) -> Result<(), ClusterFault> {
        if let Some(attach) = self.attach.take() {
            // The thread has the receiver until it is ended.
            drop(attach.send(attachment));
        }
        self.wait(gives_up, |it| it.has_image)
    }

    /// Waits for `limit` at most until clients are let in; says whether they are.
    pub fn wait_until_serving(&self, limit: Duration) -> bool {
        self.agent.wait(limit, |it| it.is_serving)
    }

    /// Whether the node has met a fault, and is to be stopped.
    pub fn has_failed(&self) -> bool {
        self.agent.state().fault.is_some()
    }

    /// Has `call` called, on any thread, once [`Member::has_failed`].
    pub fn on_fault(&self, call: Box<dyn FnOnce() + Send>) {
        let mut state = self.agent.state();
        match state.fault {
            Some(_) => call(),
            None => state.on_fault = Some(call),
        }
    }

    /// Has the controller elect other leaders and take the node out of all ISRs, within a limit.
    /// Then ends the thread.
    pub fn leave(mut self) -> Departure {
        self.agent.membership.begin_shutdown();
        if self.agent.config.controlled_shutdown_ms.is_some() {
            self.agent.shut_down();
            let has_ended = |it: &MemberState| matches!(it.lifecycle.state(), State::Ended(_));
            // The lifecycle has the limit.
            self.agent.wait(Duration::MAX, has_ended);
            // The responses to waiting clients name the new leaders then.
            self.agent.wait(LAST_IMAGE_WAIT_MAX, |it| !it.is_shown_active);
        }
        self.end_thread();
        let fault = self.agent.state().fault.take();
        Departure { agent: self.agent.clone(), fault }
    }

    fn spawn(
        agent: Arc<Agent>,
        runtime: Runtime,
        observer: Observer,
    ) -> Result<Member, ClusterFault> {
        let (attach, attached) = oneshot::channel();
        let (keep, ended) = oneshot::channel();
        let own = agent.clone();
        let thread = std::thread::Builder::new().name("cluster".to_owned()).spawn(move || {
            runtime.block_on(async {
                let tasks = async {
                    tokio::join!(registration::run(&own), follow(&own, observer, attached))
                };
                // The tasks come first, so that the lifecycle's last word is said.
                tokio::select! { biased; _ = tasks => {} _ = ended => {} }
            });
            runtime.shutdown_timeout(FILE_WORK_WAIT_MAX);
        });
        let running = Some((keep, thread.map_err(ClusterFault::Thread)?));
        Ok(Member { agent, attach: Some(attach), running })
    }

    fn wait(
        &self,
        gives_up: GivesUp<'_>,
        is_wanted: fn(&MemberState) -> bool,
    ) -> Result<(), ClusterFault> {
        while !self.agent.wait(ASK_EVERY, is_wanted) {
            if let Some(fault) = self.agent.state().fault.take() {
                return Err(fault);
            }
            if gives_up() {
                return Err(ClusterFault::GivenUp);
            }
        }
        Ok(())
    }

    fn end_thread(&mut self) {
        if let Some((keep, thread)) = self.running.take() {
            drop(keep);
            // A panic in it has been reported by then.
            drop(thread.join());
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end_thread();
    }
}

impl Departure {
    /// The epoch for the clean marker; ask when all logs are closed.
    pub fn clean_epoch(&self) -> i64 {
        let membership = &self.agent.membership;
        let has_loss = membership.take_loss() || !membership.failed().borrow().is_empty();
        self.agent.state().lifecycle.clean_epoch(has_loss)
    }
}

fn controllers(
    Joining { config, cluster, listeners, .. }: Joining<'_>,
) -> Result<Arc<Controllers>, ClusterFault> {
    let addresses = cluster.controllers.iter().map(ToString::to_string).collect();
    let security = listeners.outbound.load(&cluster.to_controllers).map_err(Box::new)?;
    let limit = Duration::from_millis(cluster.quorum.request_timeout_ms);
    let voters = cluster.voter_addresses.iter().map(|(id, it)| (*id, it.to_string())).collect();
    Ok(Arc::new(Controllers::new(addresses, security, config.node_id, limit).with_voters(voters)))
}

fn admit(
    joining: Joining<'_>,
    candidate: &Candidate,
    observed: &Observed,
) -> Result<(), ClusterFault> {
    let Joining { config, cluster, listeners, .. } = joining;
    let mut facts = admission::facts(&observed.cluster_id, &observed.image);
    facts.controllers.extend(observed.controller_ids.iter().chain(&cluster.voters));
    admission::applicant(config, cluster).check(&candidate.facts, &facts)?;
    if let Some(lacking) = candidate.founding()?.and_then(|it| it.lacking_in(&observed.image)) {
        return Err(ClusterFault::NotSeeded(lacking));
    }
    listeners
        .check_stored(config, observed.image.settings())
        .map_err(|error| ClusterFault::Unprotected(error.to_string()))
}

async fn unless<T>(
    gives_up: GivesUp<'_>,
    work: impl Future<Output = Result<T, ClusterFault>>,
) -> Result<T, ClusterFault> {
    let asking = async {
        while !gives_up() {
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    tokio::select! {
        outcome = work => outcome,
        () = asking => Err(ClusterFault::GivenUp),
    }
}

/// All tasks but the heartbeats. One that meets a fault ends alone, and the stop ends the others.
async fn follow(agent: &Agent, observer: Observer, attached: oneshot::Receiver<Attachment>) {
    let Ok(Attachment { shared, shards, commands }) = attached.await else { return };
    let publisher = Publisher::new(agent, &shared, &shards);
    let observing = async {
        let error = observer.run(shared.log_dir().id(), agent.images.clone()).await;
        if let ObserverError::Log(_) = error {
            let membership = agent.membership.clone();
            membership.marks.note_controller_log(ControllerLog::Other);
            if let Ok(Err(error)) = tasks::spawn_blocking(move || membership.marks.save()).await {
                logger::warn!("the reason for this stop can't be saved: {error}");
            }
        }
        agent.fail(ClusterFault::Controllers(error.to_string()));
    };
    let assigning = async {
        publisher.recovered().await;
        assignments::run(agent, &shared).await
    };
    let serving = async {
        publisher.unfenced().await;
        shared.listeners.limits.release();
        agent.update(|it| it.is_serving = true);
        agent.fail(hung_shards::watch(agent, &shared).await);
    };
    let publishing = async { agent.fail(publisher.run().await) };
    let publishing =
        async { tokio::join!(publishing, retention_survey::run(agent, &shared, &shards)) };
    let altering = isr_changes::run(agent, &shards);
    tokio::join!(publishing, observing, assigning, altering, serving, publisher.serve(commands));
}
