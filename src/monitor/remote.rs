//! What a survey needs of other brokers: the ends of the partitions that this broker's groups read
//! there, and the groups that it could not serve.
//!
//! They are asked as a broker, on a thread of its own, because surveys run on several runtimes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kafka_protocol::messages::ListGroupsRequest;
use tokio::sync::{mpsc, oneshot};

use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::client::{
    Asker, ClientError, Connection, ConnectionOptions, Security, TopicPartition, join_address,
    lookup_at, timestamp,
};
use crate::monitor::census::{Figures, State};
use crate::monitor::unserved::Unserved;
use crate::units::{BrokerId, Offset, PartitionId};
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::remote";

/// How long a broker is waited for; less than a survey waits for this thread.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// A broker that has refused, and logged that, is not asked for offsets for so long.
const REFUSED_PAUSE: Duration = Duration::from_secs(600);
const LISTING_PAUSE: Duration = Duration::from_secs(10);
/// StreamsGroupHeartbeat and ShareGroupHeartbeat. A broker without them has no such groups.
const HEARTBEAT_KEYS: [i16; 2] = [88, 76];

/// What the other brokers have said.
#[derive(Default)]
pub struct Remote {
    /// Only offsets are filled in.
    pub partitions: HashMap<TopicPartition, Figures>,
    pub unserved: Unserved,
}

/// What a survey wants to know.
pub struct Question {
    pub image: Arc<Image>,
    /// Those that its groups read.
    pub topics: BTreeSet<Arc<str>>,
    pub answer: oneshot::Sender<Arc<Remote>>,
}

/// Another broker.
#[derive(Default)]
struct Other {
    connection: Option<Connection>,
    refused_at: Option<Instant>,
    listed_at: Option<Instant>,
    /// Names and types, as of that time.
    groups: Vec<(String, String)>,
}

/// Starts the thread in a cluster. It ends with the last sender.
pub fn start(shared: &Shared) -> Option<mpsc::Sender<Question>> {
    let security = shared.cluster.as_ref()?.to_brokers.clone();
    let (listener, own) =
        (shared.config.cluster.as_ref()?.inter_broker_listener.clone(), shared.node);
    let (sender, questions) = mpsc::channel(1);
    // Without a thread the questions are dropped, and these figures stay unknown.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let thread = std::thread::Builder::new().name("monitor-remote".to_owned());
    let work = move || {
        runtime.block_on(serve(questions, Access { own, listener: &listener, security: &security }))
    };
    thread.spawn(work).ok().map(|_| sender)
}

/// How this broker reaches the others.
#[derive(Clone, Copy)]
struct Access<'a> {
    own: BrokerId,
    /// The name of the inter-broker listener.
    listener: &'a str,
    security: &'a Security,
}

async fn serve(mut questions: mpsc::Receiver<Question>, access: Access<'_>) {
    let mut others = BTreeMap::new();
    while let Some(question) = questions.recv().await {
        let remote = ask_all(&mut others, &question, access).await;
        drop(question.answer.send(Arc::new(remote)));
    }
}

/// `others` are by address.
async fn ask_all(
    others: &mut BTreeMap<String, Other>,
    Question { image, topics, .. }: &Question,
    Access { own, listener, security }: Access<'_>,
) -> Remote {
    let mut asked = Vec::new();
    for broker in image.brokers().filter(|it| it.id != own && !it.is_fenced) {
        let Some(endpoint) = broker.endpoint(listener) else { continue };
        let address = join_address(&endpoint.host, endpoint.port.into());
        let other = others.remove(&address).unwrap_or_default();
        asked.push((address, other, led_by(image, topics, broker.id)));
    }
    let answers = asked.iter_mut().map(|(address, other, wanted)| async move {
        let answer = tokio::time::timeout(PATIENCE, other.ask(address, security, wanted)).await;
        match answer {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => tracing::debug!(
                target: LOGGER,
                "monitoring cannot ask {address}: {error}"
            ),
            Err(_) => other.connection = None,
        }
        HashMap::new()
    });
    let partitions = join_all(answers).await.into_iter().flatten().collect();
    *others = asked.into_iter().map(|(address, other, _)| (address, other)).collect();
    let mut unserved = Unserved::default();
    others.values().flat_map(|it| &it.groups).for_each(|(name, kind)| unserved.add(name, kind));
    Remote { partitions, unserved }
}

fn led_by(image: &Image, topics: &BTreeSet<Arc<str>>, leader: BrokerId) -> Vec<TopicPartition> {
    let mut led = Vec::new();
    for topic in topics.iter().filter_map(|it| image.topic(it)) {
        let own = topic.registrations.iter().zip(0..).filter(|(it, _)| it.leader == leader);
        led.extend(own.map(|(_, number)| TopicPartition::new(topic.name.as_str(), number)));
    }
    led
}

impl Remote {
    pub fn figures(&self, topic: &str, number: PartitionId) -> Option<&Figures> {
        self.partitions.get(&TopicPartition::new(topic, i32::try_from(number.0).ok()?))
    }
}

impl Other {
    async fn ask(
        &mut self,
        address: &str,
        security: &Security,
        wanted: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Figures>, ClientError> {
        let connection = match self.connection.clone().filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => {
                let client_id = "uringlog-monitor".to_owned();
                let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
                let opened = Connection::open_secured(address, &options, security).await?;
                self.connection.insert(opened).clone()
            }
        };
        if self.listed_at.is_none_or(|at| LISTING_PAUSE <= at.elapsed()) {
            self.listed_at = Some(Instant::now());
            self.groups = unserved_groups(&connection).await?;
        }
        if wanted.is_empty() || self.refused_at.is_some_and(|at| at.elapsed() < REFUSED_PAUSE) {
            return Ok(HashMap::new());
        }
        let (found, is_refused) = offsets(&connection, wanted).await?;
        if is_refused && found.is_empty() && self.refused_at.replace(Instant::now()).is_none() {
            tracing::warn!(
                target: LOGGER,
                "the lag of groups in partitions at {address} stays unknown: allow this broker's \
                 principal to Describe all topics"
            );
        }
        Ok(found)
    }
}

async fn unserved_groups(connection: &Connection) -> Result<Vec<(String, String)>, ClientError> {
    if !connection.spoken().iter().any(|(key, ..)| HEARTBEAT_KEYS.contains(key)) {
        return Ok(Vec::new());
    }
    let types = ["share", "streams"].map(StrBytes::from_static_str).to_vec();
    let groups =
        connection.ask(&ListGroupsRequest::default().with_types_filter(types)).await?.groups;
    Ok(groups.iter().map(|it| (it.group_id.to_string(), it.group_type.to_string())).collect())
}

/// Asks another broker for offsets. Returns those of the partitions that report a high watermark,
/// and whether authorization failed for any partition.
async fn offsets(
    connection: &Connection,
    wanted: &[TopicPartition],
) -> Result<(HashMap<TopicPartition, Figures>, bool), ClientError> {
    let (mut all, mut is_refused) = (HashMap::new(), false);
    for (at, found) in lookup_at(connection, wanted, timestamp::LATEST, Asker::Consumer).await? {
        match found.map(|it| Offset::from_wire(it.offset)) {
            Ok(high_watermark) => {
                all.insert(at, Figures { state: State::Serving, high_watermark, ..Figures::NONE });
            }
            Err(error) => is_refused |= error.code() == Some(ErrorCode::TopicAuthorizationFailed),
        }
    }
    // After the high watermark, so that records which came meanwhile don't pass for a transaction.
    for (target, asker) in
        [(timestamp::LATEST, Asker::Committed), (timestamp::EARLIEST, Asker::Consumer)]
    {
        for (at, found) in lookup_at(connection, wanted, target, asker).await? {
            let Some(figures) = all.get_mut(&at) else { continue };
            let offset = found.ok().and_then(|it| Offset::from_wire(it.offset));
            match target {
                timestamp::LATEST => figures.last_stable = offset.min(figures.high_watermark),
                _ => figures.log_start = offset,
            }
        }
    }
    Ok((all, is_refused))
}
