//! The forwarder's loop. Each pass brings the positions up to date, reads the batches that are due,
//! commits their plans with one request, and sends them. Then it waits for an answer or a time.

mod positions;

mod sending;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use self::sending::Reply;
use super::hub::Hub;
use super::local::Local;
use super::report::{Report, problem};
use super::trouble::Trouble;
use crate::broker::state::forwarding::ForwardProblem;
use crate::client::{ClientError, TopicPartition, key_hash};
use crate::config::{ForwardConfig, TopicConfigs};
use crate::forward::{Partition, Retry, Rules, Window};
use crate::server::in_process::InProcess;
use crate::units::ByteCount;

/// The interval between two looks for new topics and for offsets that an operator has changed.
const SURVEY_EVERY_MS: u64 = 1000;

/// The shortest interval between two looks for new records.
const POLL_MS_MIN: u64 = 20;

/// The limit of a batch before compression. A hub with little memory still unpacks so much.
const PLAIN_BYTES_MAX: usize = 4 << 20;

pub(super) struct Pump {
    broker: InProcess,
    config: Arc<ForwardConfig>,
    rules: Rules,
    unpacked_bytes_max: ByteCount,
    started: Instant,
    local: Option<Local>,
    /// The backoff after a pass has failed, and the reason.
    local_retry: Retry,
    local_trouble: Option<Trouble>,
    hub: Hub,
    window: Window,
    sources: BTreeMap<TopicPartition, Source>,
    /// The requests for producer ids, and the batches in flight.
    requests: JoinSet<Reply>,
    /// The number of those that are for producer ids.
    id_requests: usize,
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
    /// Whether its last batch left records behind.
    has_backlog: bool,
    last_sent_ms: u64,
    /// The time since which it has wanted to send its next batch.
    due_since_ms: Option<u64>,
    trouble: Option<Trouble>,
}

impl Source {
    fn fail(&mut self, trouble: Trouble, now_ms: u64) {
        self.state.fail(now_ms);
        self.trouble = Some(trouble);
    }
}

impl Pump {
    pub fn new(broker: InProcess, config: ForwardConfig) -> Pump {
        let linger_ms = millis(config.linger);
        let poll_every_ms = linger_ms.clamp(POLL_MS_MIN, SURVEY_EVERY_MS);
        // The other half of the memory is for a fetch, its unpacked records, and the compressor.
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
        let defaults = TopicConfigs::new(broker.config()).resolve(&BTreeMap::new());
        let config = Arc::new(config);
        Pump {
            rules,
            unpacked_bytes_max: defaults.decompressed_bytes_max,
            started: Instant::now(),
            local: None,
            local_retry: Retry::default(),
            local_trouble: None,
            hub: Hub::new(config.clone(), broker.cluster_id()),
            window: Window::new(quarter_bytes),
            sources: BTreeMap::new(),
            requests: JoinSet::new(),
            id_requests: 0,
            report: Report::new(broker.forwarding()),
            backlog_sent_ms: 0,
            poll_every_ms,
            next_poll_ms: 0,
            next_survey_ms: 0,
            has_more: false,
            broker,
            config,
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
            let problems = self.problems();
            self.report.problems(problems);
            self.wait(began_ms).await;
        }
    }

    async fn pass(&mut self) -> Result<(), ClientError> {
        self.has_more = false;
        let local = match self.local.take().filter(|local| !local.is_closed()) {
            Some(local) => local,
            None => Local::open(&self.broker).await?,
        };
        self.local = Some(local.clone());

        let now_ms = self.now_ms();
        if self.next_survey_ms <= now_ms {
            self.survey(&local).await?;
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
            Some(event) = self.hub.next_event() => self.hub.handle(event, self.now_ms()),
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

    /// A trouble with a whole side hides those that follow from it.
    fn problems(&self) -> Vec<ForwardProblem> {
        let local = if self.local_retry.is_lasting() { self.local_trouble.as_ref() } else { None };
        if let Some(trouble) = local.or(self.hub.trouble()) {
            return vec![problem(None, None, trouble)];
        }
        let of_hub =
            self.hub.lesser_troubles().map(|(topic, trouble)| problem(topic, None, trouble));
        let of_partitions = self.sources.iter().filter_map(|(at, source)| {
            let trouble = source.trouble.as_ref()?;
            let is_lasting = source.state.retry().is_lasting();
            is_lasting.then(|| problem(Some(&at.topic), Some(at.partition), trouble))
        });
        of_hub.chain(of_partitions).collect()
    }

    fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
