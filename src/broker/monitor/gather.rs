//! Takes surveys: asks all shards for their figures at once, without depending on any of them.
//!
//! A shard that hangs delays one survey until the timeout. The shard is not asked again until it
//! has responded, so later surveys are quick and its mailbox doesn't fill.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, oneshot};

use crate::broker::overtaking;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::logger;
use crate::monitor::beyond_end::{self, LoadedOffsets, Tracker};
use crate::monitor::census::{self, Census};
use crate::monitor::histories::Histories;
use crate::monitor::host::Host;
use crate::monitor::limits::{LimitWarnings, Usages};
use crate::monitor::memory::Shortages;
use crate::monitor::remote::{self, Remote, RemoteRequest};
use crate::monitor::rest::RestTraffic;
use crate::monitor::shares;
use crate::monitor::survey::{Shard, Survey, Topics};
use crate::monitor::tiering::TieredStorage;
use crate::monitor::unread;
use crate::shard::{Mailbox, ShardStats, now, runtime};
use crate::units::{PartitionId, Timestamp, TopicId};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::gather";

/// This is well within the 10 s that Prometheus waits for a scrape.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The part of [`RESPONSE_TIMEOUT`] that a shard may spend on opening partitions before its census.
const OPENING_WAIT: Duration = Duration::from_millis(500);

/// Asks the shards for their figures. It is cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct Monitor {
    pub(super) shared: Arc<Shared>,
    pub(crate) rest: Arc<RestTraffic>,
    pub(super) shards: Vec<Mailbox<ShardCommand>>,
    started: Timestamp,
    /// Locked for the whole of a survey.
    state: Arc<Mutex<SurveyState>>,
    /// The shards send the offsets that their coordinators have loaded to the [`Tracker`].
    loaded_offsets: mpsc::Sender<LoadedOffsets>,
    /// The queue of the thread that asks other brokers. It is `None` on a standalone server.
    remote_requests: Option<tokio::sync::mpsc::Sender<RemoteRequest>>,
    /// The histories have a lock of their own, because `state` stays locked while a survey waits
    /// for a shard. No shard takes this lock.
    histories: Arc<std::sync::Mutex<Histories>>,
}

/// The state that one survey leaves for the next.
struct SurveyState {
    shards: Vec<Respondent<Arc<Census>>>,
    host: Respondent<Host>,
    /// The kinds of unserved groups that the log has named.
    reported_unserved_kinds: BTreeSet<&'static str>,
    /// Whether the log has said that the settings keep tiered partitions from the bucket.
    is_tiering_reported: bool,
    newest_survey: Option<Arc<Survey>>,
    limit_warnings: LimitWarnings,
    shortages: Shortages,
    beyond_end: Tracker,
    unread: unread::Tracker,
}

/// A shard, or the host, which is sent one request at a time.
struct Respondent<T> {
    pending: Option<PendingResponse<T>>,
    last_response: Option<T>,
}

struct PendingResponse<T> {
    receiver: oneshot::Receiver<T>,
    /// No survey waits for the response after this time.
    deadline: Instant,
}

impl Monitor {
    pub(crate) fn new(shared: Arc<Shared>, shards: Vec<Mailbox<ShardCommand>>) -> Monitor {
        let (loaded_offsets, loaded_offsets_receiver) = mpsc::channel();
        let state = SurveyState {
            shards: shards.iter().map(|_| Respondent::new()).collect(),
            host: Respondent::new(),
            reported_unserved_kinds: BTreeSet::new(),
            is_tiering_reported: false,
            newest_survey: None,
            limit_warnings: LimitWarnings::default(),
            shortages: Shortages::default(),
            beyond_end: Tracker::new(loaded_offsets_receiver),
            unread: unread::Tracker::default(),
        };
        let uptime_ms = i64::try_from(shared.started.elapsed().as_millis()).unwrap_or(0);
        let started = Timestamp(now().0 - uptime_ms);
        let remote_requests = remote::start(&shared);
        Monitor {
            shared,
            rest: Arc::default(),
            shards,
            started,
            state: Arc::new(Mutex::new(state)),
            loaded_offsets,
            remote_requests,
            histories: Arc::default(),
        }
    }

    pub(super) fn histories(&self) -> MutexGuard<'_, Histories> {
        self.histories.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Counters and histograms of every shard; `None` when one has stopped.
    /// Returns the counters and histograms of every shard, or `None` if a shard has stopped.
    pub async fn stats(&self) -> Option<Vec<ShardStats>> {
        let mut stats = Vec::with_capacity(self.shards.len());
        for shard in &self.shards {
            let (response, receiver) = oneshot::channel();
            shard.send(ShardCommand::Stats { response }).await.ok()?;
            stats.push(receiver.await.ok()?);
        }
        Some(stats)
    }

    /// Puts a question that every shard can answer to the one that has shown life last, so that a
    /// shard that hangs is passed over; `None` when it has stopped. Runs a query that gives the
    /// same result on every shard. It goes to the shard that was active most recently, so a shard
    /// that hangs is passed over. Returns `None` if that shard has stopped.
    pub(crate) async fn ask_any<T: Send + 'static>(
        &self,
        query: impl FnOnce(&BrokerShard) -> T + Send + 'static,
    ) -> Option<T> {
        let watchdogs = &self.shared.watchdogs;
        let shard = (0..self.shards.len()).min_by_key(|&shard| watchdogs[shard].silence())?;
        let (response, receiver) = oneshot::channel();
        let respond = move |broker: &Rc<BrokerShard>| {
            let _ = response.send(query(broker.as_ref()));
        };
        self.shards[shard].send(ShardCommand::Look(Box::new(respond))).await.ok()?;
        receiver.await.ok()
    }

    /// A survey that is no older than this call. Callers that queue up share one.
    /// Returns a survey that is no older than this call. Callers that queue up share one survey.
    pub(super) async fn survey(&self) -> Arc<Survey> {
        let called_at = Instant::now();
        let state = &mut *self.state.lock().await;
        if let Some(newest) = &state.newest_survey
            && called_at < newest.asked_at
        {
            return newest.clone();
        }

        // Offsets that seem to be beyond their log's end have to be confirmed by a second survey.
        let mut survey = self.gather(state, &[]).await;
        let suspects = state.beyond_end.suspects(&survey);
        if !suspects.is_empty() {
            survey = self.gather(state, &suspects.unopened).await;
        }

        let topics = survey.topics();
        let usages = Usages::of(&survey, &topics);
        state.limit_warnings.update(&usages);
        let rest_refusals = self.rest.memory_refusals.load(Ordering::Relaxed);
        let shortages = state.shortages.update(&survey, rest_refusals);
        state.warn_of_unserved(&survey);
        state.warn_of_tiering(TieredStorage::of(&survey, &topics).misconfiguration());

        let consumed_topics = survey.consumed_topics(&topics);
        self.histories().update(&survey, &consumed_topics);
        let beyond_end = state.beyond_end.update(&survey, &consumed_topics, &suspects);
        let unread = self.follow_unread(&mut state.unread, &survey, &consumed_topics);

        let survey = Arc::new(Survey { usages, beyond_end, unread, shortages, ..survey });
        state.newest_survey = Some(survey.clone());
        survey
    }

    /// Returns the groups' losses of unread offsets, and logs those that are due.
    fn follow_unread(
        &self,
        tracker: &mut unread::Tracker,
        survey: &Survey,
        topics: &Topics<'_>,
    ) -> Vec<unread::Loss> {
        let deleted = tracker.remote_deletions(survey, topics);
        if !deleted.is_empty()
            && let Some(shard) = survey.shards.iter().position(|shard| shard.is_up)
        {
            let announce = |broker: &Rc<BrokerShard>| overtaking::announce(broker, deleted);
            self.shards[shard].offer(ShardCommand::Look(Box::new(announce)));
        }
        let losses = unread::losses(survey, topics);
        tracker.log_earlier(survey, &losses);
        self.shared.unread.write_due();
        losses
    }

    /// What the shards say once they have opened these partitions, and what the host says.
    /// Asks the shards, the host and the other brokers. The shards first open the partitions in
    /// `to_open`. The caller fills in `usages`, `beyond_end`, `unread` and `shortages`.
    async fn gather(&self, state: &mut SurveyState, to_open: &[(TopicId, PartitionId)]) -> Survey {
        // Clear away late responses, and those to a caller who has left.
        state.responses().await;

        let asked_at = Instant::now();
        for (respondent, mailbox) in state.shards.iter_mut().zip(&self.shards) {
            respondent.ask(|response| {
                let command =
                    census_command(response, to_open.to_vec(), self.loaded_offsets.clone());
                mailbox.offer(command)
            });
        }
        state.host.ask(|response| {
            let directory = self.shared.log_dir().path().to_owned();
            // A file system may hang too, so another thread reads it.
            crate::threads::spawn_or_run("host", move || {
                // The survey may have stopped waiting.
                let _ = response.send(Host::read(&directory));
            });
        });
        let (shards, host) = state.responses().await;

        let mut survey = Survey {
            asked_at,
            started: self.started,
            shared: self.shared.clone(),
            shards,
            host,
            share_groups: Vec::new(),
            remote: Arc::default(),
            usages: Usages::default(),
            beyond_end: Vec::new(),
            unread: Vec::new(),
            shortages: Vec::new(),
        };
        survey.share_groups = shares::groups(&survey);
        if let Some(remote) = self.ask_other_brokers(&survey).await {
            survey.remote = remote;
        }
        survey
    }

    /// A late response is dropped, because its ends would be older than the groups' offsets.
    /// A late response is dropped, because its log ends would be older than the groups' offsets.
    async fn ask_other_brokers(&self, survey: &Survey) -> Option<Arc<Remote>> {
        let requests = self.remote_requests.as_ref()?;
        let image = survey.newest_census()?.image.clone();
        let topics = survey.consumed_topic_names();
        let (response, receiver) = oneshot::channel();
        requests.try_send(RemoteRequest { image, topics, response }).ok()?;
        tokio::time::timeout(RESPONSE_TIMEOUT, receiver).await.ok()?.ok()
    }
}

/// Builds the command that makes a shard open its part of `to_open`, and then take a census.
fn census_command(
    response: oneshot::Sender<Arc<Census>>,
    to_open: Vec<(TopicId, PartitionId)>,
    loaded_offsets: mpsc::Sender<LoadedOffsets>,
) -> ShardCommand {
    ShardCommand::Look(Box::new(|broker: &Rc<BrokerShard>| {
        let broker = broker.clone();
        runtime::spawn(async move {
            // The partitions of other shards are not pending here, and so are not opened.
            let locations = to_open.into_iter().map(|(id, number)| broker.location_of(id, number));
            let _ = tokio::time::timeout(OPENING_WAIT, broker.open_all(locations)).await;
            beyond_end::send_loaded_offsets(&broker, &loaded_offsets);
            let census = census::take(&broker).await;
            let _ = response.send(Arc::new(census));
        });
    }))
}

impl SurveyState {
    /// Warns of each kind of unserved group once while the server runs.
    fn warn_of_unserved(&mut self, survey: &Survey) {
        let unserved = survey.unserved();
        let present_kinds = unserved.kinds().into_iter().filter(|(_, is_present)| *is_present);
        for ((kind, _), sentence) in present_kinds.zip(unserved.problems("this broker")) {
            let is_new = self.reported_unserved_kinds.insert(kind);
            if is_new {
                logger::warn!(target: LOGGER, "{sentence}");
            }
        }
    }

    /// Warns of a misconfiguration, unless the previous survey had one too.
    fn warn_of_tiering(&mut self, misconfiguration: Option<String>) {
        if let Some(sentence) = &misconfiguration
            && !self.is_tiering_reported
        {
            logger::warn!(target: LOGGER, "{sentence}");
        }
        self.is_tiering_reported = misconfiguration.is_some();
    }

    /// Waits for the pending responses. A silent shard keeps its last census, whereas the figures
    /// of a silent host are unknown.
    async fn responses(&mut self) -> (Vec<Shard>, Host) {
        let mut shards = Vec::new();
        for respondent in &mut self.shards {
            let is_up = respondent.wait_for_response().await;
            shards.push(Shard { is_up, census: respondent.last_response.clone() });
        }
        let has_host_responded = self.host.wait_for_response().await;
        let host = if has_host_responded { self.host.last_response } else { None };
        (shards, host.unwrap_or_default())
    }
}

impl<T> Respondent<T> {
    fn new() -> Respondent<T> {
        Respondent { pending: None, last_response: None }
    }

    /// Calls `send_request`, unless the response to an earlier request is still pending.
    fn ask(&mut self, send_request: impl FnOnce(oneshot::Sender<T>)) {
        if self.pending.is_none() {
            let (response, receiver) = oneshot::channel();
            send_request(response);
            let deadline = Instant::now() + RESPONSE_TIMEOUT;
            self.pending = Some(PendingResponse { receiver, deadline });
        }
    }

    /// Waits for the pending response until its deadline. Returns whether a response came.
    async fn wait_for_response(&mut self) -> bool {
        let Some(pending) = &mut self.pending else { return false };
        let outcome = tokio::time::timeout_at(pending.deadline.into(), &mut pending.receiver).await;
        let Ok(received) = outcome else { return false };
        self.pending = None;
        let Ok(response) = received else { return false };
        self.last_response = Some(response);
        true
    }
}
