//! The forwarder's loop. Each pass brings the positions up to date, reads the batches that are due,
//! commits their plans, and sends them. Then it waits for an answer or a time.

mod positions;

mod routing;

mod sending;

mod replies;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use self::replies::Reply;
use super::hub::Hub;
use super::report::{Report, problem};
use super::sides::{Channel, Local};
use super::trouble::Trouble;
use crate::broker::state::circles::Circles;
use crate::broker::state::forwarding::{ForwardProblem, Forwarding};
use crate::client::{ClientError, TopicPartition, key_hash};
use crate::config::{ForwardConfig, Holds};
use crate::forward::{Partition, Retry, Rules, Window};
use crate::units::{ByteCount, TopicId};

/// The interval between two looks for new topics and for offsets that an operator has changed.
const SURVEY_EVERY_MS: u64 = 1000;

/// The shortest interval between two looks for new records.
const POLL_MS_MIN: u64 = 20;

/// The limit of a batch before compression. A hub with little memory still unpacks so much.
const PLAIN_BYTES_MAX: usize = 4 << 20;

/// The most positions in one commit.
const COMMITTED_AT_ONCE_MAX: usize = 1000;

/// The settings and the state that the forwarder shares with its server.
pub(super) struct Setup {
    pub config: Arc<ForwardConfig>,
    pub holds: Holds,
    /// The limit of a batch after decompression.
    pub unpacked_bytes_max: ByteCount,
    pub status: Arc<Forwarding>,
    pub circles: Arc<Circles>,
}

pub(super) struct Pump<L: Local, C: Channel> {
    setup: Setup,
    rules: Rules,
    started: Instant,
    server: L::Server,
    local: Option<L>,
    /// The backoff after a pass has failed, and the reason.
    local_retry: Retry,
    local_trouble: Option<Trouble>,
    /// This falls when a commit does not fit a batch of `__consumer_offsets`.
    committed_at_once: usize,
    hub: Hub<C>,
    window: Window,
    sources: BTreeMap<TopicPartition, Source>,
    /// The topics that stay behind, and that the log has been told of if need be.
    excluded: BTreeSet<TopicId>,
    /// The verifications, the requests for producer ids, and the batches in flight.
    requests: JoinSet<Reply<C>>,
    /// The number of those that are no batches.
    questions: usize,
    /// The number of an operator's requests for a verification that the partitions know of.
    verification_requests: u64,
    report: Report,
    /// The time at which a partition with a backlog has last sent a batch.
    backlog_sent_ms: u64,
    poll_every_ms: u64,
    next_poll_ms: u64,
    next_survey_ms: u64,
    /// Whether a partition has moved without sending, so that no answer will wake the loop for it.
    has_more: bool,
}

/// A local partition.
struct Source {
    state: Partition,
    /// The number of partitions in its topic.
    siblings: i32,
    is_awaiting_producer: bool,
    /// Whether an operator waits for its verification.
    must_verify: bool,
    /// Whether its last batch left records behind.
    has_backlog: bool,
    last_sent_ms: u64,
    /// The time since which it has wanted to send its next batch, or to verify the hub.
    due_since_ms: Option<u64>,
    trouble: Option<Trouble>,
}

impl Source {
    fn new(state: Partition) -> Source {
        Source {
            state,
            siblings: 0,
            is_awaiting_producer: false,
            must_verify: false,
            has_backlog: false,
            last_sent_ms: 0,
            due_since_ms: None,
            trouble: None,
        }
    }

    fn fail(&mut self, trouble: Trouble, now_ms: u64) {
        self.state.fail(now_ms);
        self.trouble = Some(trouble);
    }
}

impl<L: Local, C: Channel> Pump<L, C> {
    pub fn new(setup: Setup, server: L::Server, network: C::Network) -> Pump<L, C> {
        let config = &setup.config;
        let linger_ms = millis(config.linger);
        let poll_every_ms = linger_ms.clamp(POLL_MS_MIN, SURVEY_EVERY_MS);
        // The other half of the memory is for a fetch, its unpacked records, the compressor and the
        // receipts.
        let quarter_bytes = config.memory_bytes / 4;
        let rules = Rules {
            is_idempotent: config.is_idempotent,
            skips_refused: config.skips_refused,
            // A record has waited for up to one interval when it is noticed.
            linger_ms: linger_ms.saturating_sub(poll_every_ms),
            request_bytes_max: config.request_bytes_max,
            plain_bytes_max: quarter_bytes.min(PLAIN_BYTES_MAX),
            spread: key_hash(config.client_id.as_bytes()),
        };
        Pump {
            rules,
            started: Instant::now(),
            server,
            local: None,
            local_retry: Retry::default(),
            local_trouble: None,
            committed_at_once: COMMITTED_AT_ONCE_MAX,
            hub: Hub::new(config.clone(), network, setup.circles.clone()),
            window: Window::new(quarter_bytes),
            sources: BTreeMap::new(),
            excluded: BTreeSet::new(),
            requests: JoinSet::new(),
            questions: 0,
            verification_requests: 0,
            report: Report::new(setup.status.clone()),
            backlog_sent_ms: 0,
            poll_every_ms,
            next_poll_ms: 0,
            next_survey_ms: 0,
            has_more: false,
            setup,
        }
    }

    pub async fn run(mut self) -> Infallible {
        loop {
            let began_ms = self.now_ms();
            if self.local_retry.due_ms() <= began_ms {
                let failure = self.pass().await.err();
                match failure {
                    Some(_) => self.local_retry.fail(self.now_ms()),
                    None => self.local_retry = Retry::default(),
                }
                self.local_trouble = failure.as_ref().map(Trouble::local);
            }
            self.publish();
            self.wait(began_ms).await;
        }
    }

    async fn pass(&mut self) -> Result<(), ClientError> {
        self.has_more = false;
        let local = match self.local.take().filter(|local| !local.is_closed()) {
            Some(local) => local,
            None => L::open(&self.server).await?,
        };
        self.local = Some(local.clone());

        let now_ms = self.now_ms();
        if self.next_survey_ms <= now_ms {
            self.survey(&local).await?;
            self.follow_links();
            self.next_survey_ms = now_ms + SURVEY_EVERY_MS;
        }
        if self.next_poll_ms <= now_ms {
            self.poll(&local).await?;
            self.next_poll_ms = now_ms + self.poll_every_ms;
        }
        self.check_positions(&local).await;

        let prepared = self.prepare_batches(&local).await;
        let committed = self.commit(&local).await;
        self.send(prepared);
        committed
    }

    /// Waits for an answer, or for the first time after `began_ms` at which something is due.
    async fn wait(&mut self, began_ms: u64) {
        let until = self.started + Duration::from_millis(self.wake_ms(began_ms));
        tokio::select! {
            biased;
            Some(event) = self.hub.next_event() => {
                self.hub.handle(event, self.now_ms());
                self.follow_links();
            }
            Some(reply) = self.requests.join_next() => self.handle(reply.expect("no task panics")),
            () = tokio::time::sleep_until(until) => {}
        }
        while let Some(reply) = self.requests.try_join_next() {
            self.handle(reply.expect("no task panics"));
        }
    }

    fn wake_ms(&self, began_ms: u64) -> u64 {
        if self.local_trouble.is_some() {
            return self.local_retry.due_ms();
        }
        if self.has_more {
            return began_ms;
        }
        let partitions = self.sources.values().filter_map(|source| source.state.due_ms());
        let pauses = partitions.chain(self.hub.pauses_ms()).filter(|due_ms| began_ms < *due_ms);
        pauses.fold(self.next_poll_ms.min(self.next_survey_ms), u64::min)
    }

    /// Shows the problems, and whether the committed positions are known to be true of the hub.
    fn publish(&mut self) {
        let problems = self.problems();
        self.report.problems(problems);
        let is_verified = self.local_trouble.is_none()
            && !self.sources.values().any(|source| source.state.owes_verification());
        self.setup.status.set_fulfilled_requests(is_verified.then_some(self.verification_requests));
    }

    /// A trouble with a whole side hides those that follow from it.
    fn problems(&self) -> Vec<ForwardProblem> {
        let now_ms = self.now_ms();
        let local =
            self.local_trouble.clone().filter(|trouble| trouble.is_lasting(self.local_retry));
        if let Some(trouble) = local.or_else(|| self.hub.trouble(now_ms)) {
            return vec![problem(None, trouble)];
        }
        let of_hub =
            self.hub.lesser_troubles(now_ms).map(|(topic, trouble)| problem(topic, trouble));
        let of_partitions =
            self.sources.iter().filter_map(|(at, Source { state, trouble, .. })| {
                let trouble =
                    trouble.as_ref().filter(|trouble| trouble.is_lasting(state.retry()))?;
                let of_topic = problem(Some(&at.topic), trouble.clone());
                Some(ForwardProblem {
                    partition: Some(at.partition),
                    obstacle: state.obstacle(),
                    ..of_topic
                })
            });
        of_hub.chain(of_partitions).collect()
    }

    fn source(&mut self, at: &TopicPartition) -> &mut Source {
        self.sources.get_mut(at).expect("only a survey removes partitions")
    }

    fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
