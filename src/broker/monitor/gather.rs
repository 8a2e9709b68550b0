//! Asking all shards at once, without depending on any of them.
//!
//! A shard that hangs costs one survey its patience. It is not asked again until it has answered,
//! so later surveys are quick and its mailbox doesn't fill.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, oneshot};

use crate::broker::state::commands::ShardCommand;
use crate::broker::state::{BrokerShard, Shared};
use crate::logger;
use crate::monitor::beyond_end::{self, Loaded, Tracker};
use crate::monitor::census::{self, Census};
use crate::monitor::histories::Histories;
use crate::monitor::host::Host;
use crate::monitor::limits::{Usages, Warned};
use crate::monitor::memory::Shortages;
use crate::monitor::remote::{self, Question, Remote};
use crate::monitor::rest::RestTraffic;
use crate::monitor::shares;
use crate::monitor::survey::{Shard, Survey};
use crate::monitor::tiering::TieredStorage;
use crate::shard::{Mailbox, ShardStats, now, runtime};
use crate::units::{PartitionId, Timestamp, TopicId};

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::gather";

/// Well within the 10 s that Prometheus waits.
const PATIENCE: Duration = Duration::from_secs(2);
/// A part of that, for partitions that have to be opened first.
const OPENING_WAIT: Duration = Duration::from_millis(500);

/// Asks the shards how they are; cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Monitor {
    pub(super) shared: Arc<Shared>,
    pub(crate) rest: Arc<RestTraffic>,
    shards: Vec<Mailbox<ShardCommand>>,
    started: Timestamp,
    asking: Arc<Mutex<Asking>>,
    loaded: mpsc::Sender<Loaded>,
    /// In a cluster.
    questions: Option<tokio::sync::mpsc::Sender<Question>>,
    /// Apart from `asking`, which is held while a shard is waited for. No shard takes this lock.
    histories: Arc<std::sync::Mutex<Histories>>,
}

struct Asking {
    shards: Vec<Respondent<Arc<Census>>>,
    host: Respondent<Host>,
    /// The kinds of unserved groups that the log has named.
    unserved: BTreeSet<&'static str>,
    /// Whether the log has said that the settings keep tiered partitions from the bucket.
    is_tiering_reported: bool,
    newest: Option<Arc<Survey>>,
    warned: Warned,
    shortages: Shortages,
    tracker: Tracker,
}

/// Somebody who is asked one question at a time.
struct Respondent<T> {
    /// The response to come, and until when it is waited for.
    owed: Option<(oneshot::Receiver<T>, Instant)>,
    last: Option<T>,
}

impl Monitor {
    pub(crate) fn new(shared: Arc<Shared>, shards: Vec<Mailbox<ShardCommand>>) -> Monitor {
        let sources = shards.iter().map(|_| Respondent::new()).collect();
        let (loaded, arrivals) = mpsc::channel();
        let warned = Warned::default();
        let tracker = Tracker::new(arrivals);
        let host = Respondent::new();
        let unserved = BTreeSet::new();
        let shortages = Shortages::default();
        let asking = Asking {
            shards: sources,
            host,
            unserved,
            is_tiering_reported: false,
            newest: None,
            warned,
            shortages,
            tracker,
        };
        let uptime_ms = i64::try_from(shared.started.elapsed().as_millis()).unwrap_or(0);
        let started = Timestamp(now().0 - uptime_ms);
        let asking = Arc::new(Mutex::new(asking));
        let (rest, histories) = Default::default();
        let questions = remote::start(&shared);
        Monitor { shared, rest, shards, started, asking, loaded, questions, histories }
    }

    pub(super) fn histories(&self) -> MutexGuard<'_, Histories> {
        self.histories.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Counters and histograms of every shard; `None` when one has stopped.
    pub async fn stats(&self) -> Option<Vec<ShardStats>> {
        let mut all = Vec::with_capacity(self.shards.len());
        for shard in &self.shards {
            let (response, answered) = oneshot::channel();
            shard.send(ShardCommand::Stats { response }).await.ok()?;
            all.push(answered.await.ok()?);
        }
        Some(all)
    }

    /// Puts a question that every shard can answer to the one that has shown life last, so that a
    /// shard that hangs is passed over; `None` when it has stopped.
    pub(crate) async fn ask_any<T: Send + 'static>(
        &self,
        question: impl FnOnce(&BrokerShard) -> T + Send + 'static,
    ) -> Option<T> {
        let watchdogs = &self.shared.watchdogs;
        let shard = (0..self.shards.len()).min_by_key(|it| watchdogs[*it].silence())?;
        let (response, answered) = oneshot::channel();
        let look = move |broker: &Rc<BrokerShard>| drop(response.send(question(broker.as_ref())));
        self.shards[shard].send(ShardCommand::Look(Box::new(look))).await.ok()?;
        answered.await.ok()
    }

    /// A survey that is no older than this call. Callers that queue up share one.
    pub(super) async fn survey(&self) -> Arc<Survey> {
        let wanted = Instant::now();
        let asking = &mut *self.asking.lock().await;
        if let Some(newest) = asking.newest.as_ref().filter(|it| wanted < it.asked) {
            return newest.clone();
        }
        let mut survey = self.gather(asking, &[]).await;
        let suspects = asking.tracker.suspects(&survey);
        if !suspects.is_empty() {
            survey = self.gather(asking, &suspects.unopened).await;
        }
        let topics = survey.topics();
        let usages = Usages::of(&survey, &topics);
        asking.warned.follow(&usages);
        let rest_refusals = self.rest.memory_refusals.load(Ordering::Relaxed);
        let shortages = asking.shortages.follow(&survey, rest_refusals);
        asking.warn_of_unserved(&survey);
        asking.warn_of_tiering(TieredStorage::of(&survey, &topics).misconfiguration());
        let read = survey.read_topics(&topics);
        self.histories().follow(&survey, &read);
        let beyond_end = asking.tracker.follow(&survey, &read, &suspects);
        asking.newest.insert(Arc::new(Survey { usages, beyond_end, shortages, ..survey })).clone()
    }

    /// What the shards say once they have opened these partitions, and what the host says.
    async fn gather(&self, asking: &mut Asking, to_open: &[(TopicId, PartitionId)]) -> Survey {
        // Late responses, and those to a caller who has left.
        asking.responses().await;
        let asked = Instant::now();
        for (source, shard) in asking.shards.iter_mut().zip(&self.shards) {
            source.ask(|response| {
                shard.offer(order(response, to_open.to_vec(), self.loaded.clone()))
            });
        }
        asking.host.ask(|response| {
            let directory = self.shared.log_dir().path().to_owned();
            // A file system may hang too. Without a thread the response is dropped, which says so.
            let thread = std::thread::Builder::new().name("host".to_owned());
            drop(thread.spawn(move || response.send(Host::read(&directory)).is_ok()));
        });
        let (shards, host) = asking.responses().await;
        let started = self.started;
        let shared = self.shared.clone();
        let (share_groups, remote, usages, beyond_end, shortages) = Default::default();
        let survey = Survey {
            asked,
            started,
            shared,
            shards,
            host,
            share_groups,
            remote,
            usages,
            beyond_end,
            shortages,
        };
        let survey = Survey { share_groups: shares::groups(&survey), ..survey };
        match self.ask_other_brokers(&survey).await {
            Some(remote) => Survey { remote, ..survey },
            None => survey,
        }
    }

    /// A late response is dropped, because its ends would be older than the groups' offsets.
    async fn ask_other_brokers(&self, survey: &Survey) -> Option<Arc<Remote>> {
        let questions = self.questions.as_ref()?;
        let image = survey.newest()?.image.clone();
        let topics = survey.read_names();
        let (response, answered) = oneshot::channel();
        questions.try_send(Question { image, topics, response }).ok()?;
        tokio::time::timeout(PATIENCE, answered).await.ok()?.ok()
    }
}

fn order(
    response: oneshot::Sender<Arc<Census>>,
    to_open: Vec<(TopicId, PartitionId)>,
    loaded: mpsc::Sender<Loaded>,
) -> ShardCommand {
    ShardCommand::Look(Box::new(|broker: &Rc<BrokerShard>| {
        let broker = broker.clone();
        runtime::spawn(async move {
            // Those of other shards are not pending here.
            let locations = to_open.into_iter().map(|(id, number)| broker.location_of(id, number));
            let _ = tokio::time::timeout(OPENING_WAIT, broker.open_all(locations)).await;
            beyond_end::hand_over(&broker, &loaded);
            drop(response.send(Arc::new(census::take(&broker).await)));
        });
    }))
}

impl Asking {
    /// Once for each kind, while the server runs.
    fn warn_of_unserved(&mut self, survey: &Survey) {
        let unserved = survey.unserved();
        let present = unserved.kinds().into_iter().filter(|(_, is_present)| *is_present);
        for ((kind, _), sentence) in present.zip(unserved.problems("this broker")) {
            if self.unserved.insert(kind) {
                logger::warn!(target: LOGGER, "{sentence}");
            }
        }
    }

    fn warn_of_tiering(&mut self, sentence: Option<String>) {
        let is_known = std::mem::replace(&mut self.is_tiering_reported, sentence.is_some());
        if let Some(sentence) = sentence.filter(|_| !is_known) {
            logger::warn!(target: LOGGER, "{sentence}");
        }
    }

    async fn responses(&mut self) -> (Vec<Shard>, Host) {
        let mut shards = Vec::new();
        for source in &mut self.shards {
            shards.push(Shard { is_up: source.responds().await, census: source.last.clone() });
        }
        let is_fresh = self.host.responds().await;
        (shards, self.host.last.filter(|_| is_fresh).unwrap_or_default())
    }
}

impl<T> Respondent<T> {
    fn new() -> Respondent<T> {
        Respondent { owed: None, last: None }
    }

    fn ask(&mut self, question: impl FnOnce(oneshot::Sender<T>)) {
        if self.owed.is_none() {
            let (response, answered) = oneshot::channel();
            question(response);
            self.owed = Some((answered, Instant::now() + PATIENCE));
        }
    }

    /// Waits for what is owed; whether it came.
    async fn responds(&mut self) -> bool {
        let Some((owed, until)) = &mut self.owed else { return false };
        let Ok(response) = tokio::time::timeout_at((*until).into(), owed).await else {
            return false;
        };
        self.owed = None;
        response.map(|response| self.last = Some(response)).is_ok()
    }
}
