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

/// The interval at which a wait checks whether the process has been asked to stop.
const GIVE_UP_CHECK_EVERY: Duration = Duration::from_millis(20);

/// The longest time that the ending thread waits for its file work, which may in turn wait for a
/// shard that hangs.
const FILE_WORK_WAIT_MAX: Duration = Duration::from_secs(5);

/// The longest time that a stop waits for the image in which the controller has fenced the node.
const LAST_IMAGE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Says whether the process has been asked to stop.
pub type GivesUp<'a> = &'a dyn Fn() -> bool;

/// The settings and resources with which a node joins.
#[derive(Clone, Copy)]
pub struct Joining<'a> {
    /// All settings.
    pub config: &'a ServerConfig,
    /// The settings about the cluster.
    pub cluster: &'a ClusterConfig,
    /// The data directory, which need not exist.
    pub directory: &'a Path,
    /// The listeners.
    pub listeners: &'a Listeners,
    /// The address of each listener.
    pub endpoints: &'a [NodeEndpoint],
}

/// The shards, once their journals are replayed.
pub struct Attachment {
    /// The state that the shards share.
    pub shared: Arc<Shared>,
    /// The shards' mailboxes.
    pub shards: Vec<Mailbox<ShardCommand>>,
    /// The commands that the shards send to the controller.
    pub commands: Inbox<ControllerCommand>,
}

/// A registered node. Dropping it ends its thread without telling the controller.
pub struct Member {
    agent: Arc<Agent>,
    /// Hands the shards to the thread. It is `None` once that has happened.
    attach: Option<oneshot::Sender<Attachment>>,
    thread: Option<ClusterThread>,
}

/// The thread `cluster`, while it runs.
struct ClusterThread {
    /// The thread ends when this sender is dropped.
    keep_alive: oneshot::Sender<Infallible>,
    handle: JoinHandle<()>,
}

/// The outcome of leaving the cluster.
pub struct Departure {
    agent: Arc<Agent>,
    /// The fault that made the node leave, or `None` if it was asked to stop.
    pub fault: Option<ClusterFault>,
}

impl Member {
    /// Joins the cluster, and returns when the node is registered.
    ///
    /// # Errors
    /// The reason why the node has not joined. Unless that is a failed write to the directory,
    /// nothing but the [marks](crate::broker::files::marks) has changed there.
    pub fn join(
        joining: Joining<'_>,
        gives_up: GivesUp<'_>,
    ) -> Result<(Member, DataDirectory), ClusterFault> {
        let Joining { config, cluster, directory, endpoints, .. } = joining;
        let candidate = Candidate::read(directory, config.node_id)?;
        let applicant = admission::applicant(config, cluster);
        applicant.check_directory(&candidate.facts)?;

        // Read the cluster's metadata.
        let controllers = controllers(joining)?;
        let to_brokers = joining.listeners.outbound.load(&cluster.to_leaders).map_err(Box::new)?;
        let stored_id =
            candidate.facts.identity.as_ref().map(|identity| identity.cluster_id.clone());
        let known_id = config.cluster_id.clone().or(stored_id);
        let mut observer = Observer::new(controllers.clone(), config, directory, known_id);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(ClusterFault::Thread)?;
        let limit_ms = cluster.registration_timeout_ms;
        let observing = admission::observe(&mut observer, &applicant, &candidate.facts, limit_ms);
        let observed = runtime.block_on(unless_given_up(gives_up, observing))?;

        // Check that the node and its directory fit the cluster.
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
            runtime.block_on(unless_given_up(gives_up, asking))?;
        }

        // Register.
        let request =
            registration::request(config, endpoints, &observed.cluster_id, vec![candidate.id]);
        let marks = comparison.marks(request.incarnation)?;
        let membership = Arc::new(Membership::new(controllers, to_brokers, marks));
        let clean_epoch = candidate.facts.clean_epoch.unwrap_or(EPOCH_NONE);
        let agent = Agent::new(cluster.clone(), membership, request, clean_epoch);
        // The broker epoch is removed from the clean marker before the node registers. A marker
        // with an epoch older than the registration means a restored directory, so a crash must not
        // leave such a marker.
        candidate.claim(EPOCH_NONE)?;
        let mut member = Member::spawn(Arc::new(agent), runtime, observer)?;
        let is_registered = |state: &MemberState| state.lifecycle.state() == State::Recovering;
        if let Err(fault) = member.wait(gives_up, is_registered) {
            member.agent.shut_down();
            member.end_thread();
            let has_loss = false;
            candidate.claim(member.agent.state().lifecycle.clean_epoch(has_loss))?;
            return Err(fault);
        }

        // Take the directory into use.
        let directory = candidate.open(&observed.cluster_id, now())?;
        let marks = &member.agent.membership.marks;
        marks.note_controller_log(ControllerLog::Same);
        marks.save_run()?;
        Ok((member, directory))
    }

    /// The state of the membership that the shards use.
    pub fn membership(&self) -> Arc<Membership> {
        self.agent.membership.clone()
    }

    /// Hands the shards to the thread `cluster`. Returns when they have their first image, from
    /// which point they can be stopped cleanly.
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
        self.wait(gives_up, |state| state.has_image)
    }

    /// Waits until clients are let in, for at most `limit`. Returns whether they are.
    pub fn wait_until_serving(&self, limit: Duration) -> bool {
        self.agent.wait(limit, |state| state.is_serving)
    }

    /// Whether the node has met a fault, and is to be stopped.
    pub fn has_failed(&self) -> bool {
        self.agent.state().fault.is_some()
    }

    /// Registers a callback, which runs on any thread as soon as [`Member::has_failed`] is true.
    pub fn on_fault(&self, callback: Box<dyn FnOnce() + Send>) {
        let mut state = self.agent.state();
        match state.fault {
            Some(_) => callback(),
            None => state.on_fault = Some(callback),
        }
    }

    /// Asks the controller to elect other leaders and to take the node out of all ISRs, within a
    /// time limit. Then ends the thread.
    pub fn leave(mut self) -> Departure {
        self.agent.membership.begin_shutdown();
        if self.agent.config.controlled_shutdown_ms.is_some() {
            self.agent.shut_down();
            let has_ended =
                |state: &MemberState| matches!(state.lifecycle.state(), State::Ended(_));
            // The lifecycle ends by itself when the time limit is over.
            self.agent.wait(Duration::MAX, has_ended);
            // Once the shards have the next image, their responses to waiting clients name the new
            // leaders.
            self.agent.wait(LAST_IMAGE_WAIT_MAX, |state| !state.is_shown_active);
        }
        self.end_thread();
        let fault = self.agent.state().fault.take();
        Departure { agent: self.agent.clone(), fault }
    }

    /// Starts the thread `cluster`.
    fn spawn(
        agent: Arc<Agent>,
        runtime: Runtime,
        observer: Observer,
    ) -> Result<Member, ClusterFault> {
        let (attach, attached) = oneshot::channel();
        let (keep_alive, ended) = oneshot::channel();
        let thread_agent = agent.clone();
        let spawned = crate::threads::spawn("cluster", move || {
            let agent = &thread_agent;
            runtime.block_on(async {
                let tasks = async {
                    tokio::join!(registration::run(agent), run_tasks(agent, observer, attached))
                };
                // The tasks are polled first, so that the lifecycle's end is still reported.
                tokio::select! {
                    biased;
                    _ = tasks => {}
                    _ = ended => {}
                }
            });
            drop(runtime);
            tasks::finish_blocking(FILE_WORK_WAIT_MAX);
        });
        let handle = spawned.map_err(ClusterFault::Thread)?;
        Ok(Member {
            agent,
            attach: Some(attach),
            thread: Some(ClusterThread { keep_alive, handle }),
        })
    }

    /// Blocks until the state meets `condition`. Fails at a fault, or when the process is asked to
    /// stop.
    fn wait(
        &self,
        gives_up: GivesUp<'_>,
        condition: fn(&MemberState) -> bool,
    ) -> Result<(), ClusterFault> {
        while !self.agent.wait(GIVE_UP_CHECK_EVERY, condition) {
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
        if let Some(ClusterThread { keep_alive, handle }) = self.thread.take() {
            drop(keep_alive);
            // A panic of the thread has been reported already.
            drop(handle.join());
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end_thread();
    }
}

impl Departure {
    /// Returns the broker epoch for the clean marker. Call this when all logs are closed.
    pub fn clean_epoch(&self) -> i64 {
        let membership = &self.agent.membership;
        let has_loss = membership.take_loss() || !membership.failed().borrow().is_empty();
        self.agent.state().lifecycle.clean_epoch(has_loss)
    }
}

fn controllers(joining: Joining<'_>) -> Result<Arc<Controllers>, ClusterFault> {
    let Joining { config, cluster, listeners, .. } = joining;
    let addresses = cluster.controllers.iter().map(ToString::to_string).collect();
    let security = listeners.outbound.load(&cluster.to_controllers).map_err(Box::new)?;
    let limit = Duration::from_millis(cluster.quorum.request_timeout_ms);
    let voters =
        cluster.voter_addresses.iter().map(|(id, address)| (*id, address.to_string())).collect();
    let controllers = Controllers::new(addresses, security, config.node_id, limit);
    Ok(Arc::new(controllers.with_voters(voters)))
}

/// Checks that the node's settings and directory fit the cluster's metadata.
fn admit(
    joining: Joining<'_>,
    candidate: &Candidate,
    observed: &Observed,
) -> Result<(), ClusterFault> {
    let Joining { config, cluster, listeners, .. } = joining;
    let mut facts = admission::facts(&observed.cluster_id, &observed.image);
    facts.controllers.extend(observed.controller_ids.iter().chain(&cluster.voters));
    admission::applicant(config, cluster).check(&candidate.facts, &facts)?;
    if let Some(founding) = candidate.founding()?
        && let Some(lacking) = founding.lacking_in(&observed.image)
    {
        return Err(ClusterFault::NotSeeded(lacking));
    }
    listeners
        .check_stored(config, observed.image.settings())
        .map_err(|error| ClusterFault::Unprotected(error.to_string()))
}

/// Runs `work` until it ends, or until the process is asked to stop.
async fn unless_given_up<T>(
    gives_up: GivesUp<'_>,
    work: impl Future<Output = Result<T, ClusterFault>>,
) -> Result<T, ClusterFault> {
    let given_up = async {
        while !gives_up() {
            tokio::time::sleep(GIVE_UP_CHECK_EVERY).await;
        }
    };
    tokio::select! {
        outcome = work => outcome,
        () = given_up => Err(ClusterFault::GivenUp),
    }
}

/// Runs all tasks but the heartbeats, once the shards are attached. A task that meets a fault ends
/// alone, and the server's stop ends the others.
async fn run_tasks(agent: &Agent, observer: Observer, attached: oneshot::Receiver<Attachment>) {
    let Ok(Attachment { shared, shards, commands }) = attached.await else { return };
    let publisher = Publisher::new(agent, &shared, &shards);
    let observing = async {
        let error = observer.run(shared.log_dir().id(), agent.images.clone()).await;
        if let ObserverError::Log(_) = error {
            let membership = agent.membership.clone();
            membership.marks.note_controller_log(ControllerLog::Other);
            let saved = tasks::spawn_blocking(move || membership.marks.save()).await;
            if let Ok(Err(error)) = saved {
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
        shared.listeners.limits.resume();
        agent.update(|state| state.is_serving = true);
        let fault = hung_shards::watch(agent, &shared).await;
        agent.fail(fault);
    };
    let publishing = async {
        let fault = publisher.run().await;
        agent.fail(fault);
    };
    let publishing_and_surveying =
        async { tokio::join!(publishing, retention_survey::run(agent, &shared, &shards)) };
    let altering = isr_changes::run(agent, &shards);
    tokio::join!(
        publishing_and_surveying,
        observing,
        assigning,
        altering,
        serving,
        publisher.serve(commands)
    );
}
