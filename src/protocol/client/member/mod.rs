//! Membership of a consumer group: joining, heartbeats, rebalances and leaving, by the classic
//! protocol (`rounds`) or by that of KIP-848 (`epochs`).
//!
//! A separate task does this over its own connections, because a JoinGroup that waits for other
//! members would block every later response. The reader, which is the code that consumes the
//! partitions, gets events from [`Member::next`], and stops, commits and continues accordingly.
//! [`decide`] and [`assign`] make the decisions, and `protocol` encodes the members' messages.

pub mod assign;

pub mod decide;

mod epochs;

mod link;

mod rounds;

pub(super) mod protocol;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use kafka_protocol::messages::OffsetCommitRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use self::assign::Assignor;
use self::epochs::Epochs;
use self::rounds::Rounds;
use super::cluster::{Client, ClientOptions};
use super::cluster_admin::milliseconds;
use super::error::ClientError;
use super::groups::{Committed, TopicPartition, check_commit, commit_topics, group_id, text};
use crate::tasks;

/// The most events that may wait for the reader.
const HAPPENINGS_MAX: usize = 8;

/// The settings of a [`Member`].
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// The group.
    pub group: String,
    /// The instance id for static membership. A static member doesn't leave when it ends, and gets
    /// its partitions back if it returns in time.
    pub instance: Option<String>,
    /// Topics to read.
    pub topics: Vec<String>,
    /// The group protocol.
    pub protocol: Protocol,
    /// The time that the coordinator waits for a heartbeat.
    pub session_timeout: Duration,
    /// The time that the coordinator waits for members to join during a rebalance.
    pub rebalance_timeout: Duration,
    /// The pause between heartbeats.
    pub heartbeat_pause: Duration,
}

/// The protocol by which a group assigns partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The group's leader assigns them. The list has this member's assignors, the preferred first.
    Classic(Vec<Assignor>),
    /// The coordinator assigns them (KIP-848), with the named assignor if there is one.
    Consumer(Option<String>),
}

impl Protocol {
    /// The classic one, with the assignors that Kafka's consumer offers.
    pub fn classic() -> Protocol {
        Protocol::Classic(vec![Assignor::Range, Assignor::CooperativeSticky])
    }
}

impl MemberOptions {
    /// The timeouts of Kafka's consumer.
    pub fn new(group: &str, topics: &[String]) -> MemberOptions {
        MemberOptions {
            group: group.to_owned(),
            instance: None,
            topics: topics.to_vec(),
            protocol: Protocol::classic(),
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_secs(60),
            heartbeat_pause: Duration::from_secs(3),
        }
    }

    /// The assignors that the member offers in the classic protocol.
    pub(super) fn assignors(&self) -> &[Assignor] {
        match &self.protocol {
            Protocol::Classic(assignors) => assignors,
            Protocol::Consumer(_) => &[],
        }
    }

    /// Whether partitions may be kept while the group is rebalanced.
    pub fn is_cooperative(&self) -> bool {
        self.assignors().iter().all(|assignor| assignor.is_cooperative())
    }
}

/// An event in the life of a member.
#[derive(Debug)]
pub enum Happening {
    /// These are all of its partitions from now on.
    Assigned(Vec<TopicPartition>),
    /// These partitions move to another member. Stop reading them, commit, then drop the sender.
    Revoked(Vec<TopicPartition>, oneshot::Sender<()>),
    /// All partitions are somebody else's already; commits would be refused.
    Lost,
    /// The membership has ended with this error.
    Failed(ClientError),
}

/// The identity by which the coordinator knows the member.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Identity {
    member_id: String,
    generation: i32,
}

impl Identity {
    fn nobody() -> Identity {
        Identity { member_id: String::new(), generation: -1 }
    }
}

type Shared = Arc<Mutex<Identity>>;

/// A member of a group. [`Member::leave`] takes it out again.
#[derive(Debug)]
pub struct Member {
    client: Client,
    options: MemberOptions,
    identity: Shared,
    happenings: mpsc::Receiver<Happening>,
    leaving: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), ClientError>>,
}

impl Member {
    /// Begins to join the group. [`Member::next`] reports the outcome.
    ///
    /// # Errors
    /// [`ClientError`] when no broker can be reached.
    pub async fn start(bootstrap: &str, options: MemberOptions) -> Result<Member, ClientError> {
        Member::start_with(Client::connect(bootstrap, ClientOptions::default()).await?, options)
            .await
    }

    /// Starts a member with the brokers and security settings of `client`, which also sends its
    /// commits.
    ///
    /// # Errors
    /// As [`Member::start`].
    pub async fn start_with(client: Client, options: MemberOptions) -> Result<Member, ClientError> {
        let task_client = client.sibling(client.options().clone()).await?;
        let identity = Arc::new(Mutex::new(Identity::nobody()));
        let (sender, happenings) = mpsc::channel(HAPPENINGS_MAX);
        let (leaving, leave) = oneshot::channel();
        let link = link::Link::new(task_client, options.clone(), Arc::clone(&identity), sender);
        let task = tasks::spawn(match options.protocol {
            Protocol::Classic(_) => link::run(Rounds::new(link), leave).boxed(),
            Protocol::Consumer(_) => link::run(Epochs::new(link), leave).boxed(),
        });
        Ok(Member { client, options, identity, happenings, leaving: Some(leaving), task })
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next(&mut self) -> Happening {
        match self.happenings.recv().await {
            Some(happening) => happening,
            None => {
                let text = "the group's task has ended".to_owned();
                Happening::Failed(ClientError::Argument(text))
            }
        }
    }

    /// Commits offsets as this member. After a refusal, [`decide::verdict`] of the error's code
    /// tells whether the group is being rebalanced or has dropped the member.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn commit(&self, offsets: &[Committed]) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let identity = self.identity.lock().expect("nothing panics while it holds it").clone();
        let instance = self.options.instance.as_deref().map(text);
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(&self.options.group))
            .with_generation_id_or_member_epoch(identity.generation)
            .with_member_id(text(&identity.member_id))
            .with_group_instance_id(instance)
            .with_topics(commit_topics(offsets));
        let client = &self.client;
        let group = self.options.group.as_str();
        let request = &request;
        let attempt = move || async move {
            check_commit(group, client.coordinator(group).await?.ask(request).await?)
        };
        client.retried_elsewhere(format!("committing offsets of group {group:?}"), attempt).await
    }

    /// Leaves the group, so that the others get its partitions at once, and waits until that is
    /// done.
    ///
    /// # Errors
    /// [`ClientError`] when the coordinator can't be told.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        // Revocations that are still to come have nobody to answer them.
        self.happenings.close();
        while self.happenings.try_recv().is_ok() {}
        drop(self.leaving.take());
        self.task.await.unwrap_or(Ok(()))
    }
}
