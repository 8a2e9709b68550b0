//! What a survey needs of other brokers: the ends of the partitions that this broker's groups read
//! there, the groups that it could not serve, and the addresses of their status pages.
//!
//! They are asked as a broker, on a thread of its own, because surveys run on several runtimes.

use std::cell::RefCell;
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
use crate::logger;
use crate::monitor::census::{Figures, State};
use crate::monitor::quorum::Quorum;
use crate::monitor::unserved::{STREAMS_GROUP_HEARTBEAT, Unserved};
use crate::monitor::{page_address, quorum_watch};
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

/// What the other brokers have said.
#[derive(Default)]
pub struct Remote {
    /// Only offsets are filled in.
    pub partitions: HashMap<TopicPartition, Figures>,
    pub unserved: Unserved,
    /// The unfenced brokers to which no connection can be made.
    pub unreachable: BTreeSet<BrokerId>,
    /// The URLs of the brokers' status pages.
    pub pages: BTreeMap<BrokerId, String>,
    pub quorum: Quorum,
}

/// What a survey wants to know.
pub struct Question {
    pub image: Arc<Image>,
    /// Those that its groups read.
    pub topics: BTreeSet<Arc<str>>,
    pub response: oneshot::Sender<Arc<Remote>>,
}

/// Another broker.
#[derive(Default)]
struct Other {
    connection: Option<Connection>,
    is_unreachable: bool,
    /// The URL of the status page, which is asked for once per connection.
    page: Option<String>,
    refused_at: Option<Instant>,
    listed_at: Option<Instant>,
    /// Names and types, as of that time.
    groups: Vec<(String, String)>,
}

/// Starts the thread in a cluster. It ends with the last sender.
pub fn start(shared: &Shared) -> Option<mpsc::Sender<Question>> {
    let security = shared.cluster.as_ref()?.to_brokers.clone();
    let listener = shared.config.cluster.as_ref()?.inter_broker_listener.clone();
    let own = shared.node;
    let controllers = shared.cluster.as_ref()?.controllers.clone();
    let (sender, questions) = mpsc::channel(1);
    // Without a thread the questions are dropped, and these figures stay unknown.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let thread = std::thread::Builder::new().name("monitor-remote".to_owned());
    let work = move || {
        let access = Access { own, listener: &listener, security: &security };
        let quorum = RefCell::default();
        runtime.block_on(async {
            tokio::select! {
                () = serve(questions, access, &quorum) => {}
                () = quorum_watch::run(controllers, &quorum) => {}
            }
        });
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

async fn serve(
    mut questions: mpsc::Receiver<Question>,
    access: Access<'_>,
    quorum: &RefCell<Quorum>,
) {
    let mut others = BTreeMap::new();
    while let Some(question) = questions.recv().await {
        let remote = ask_all(&mut others, &question, access).await;
        drop(
            question.response.send(Arc::new(Remote { quorum: quorum.borrow().clone(), ..remote })),
        );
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
        asked.push((broker.id, address, other));
    }
    let responses = asked.iter_mut().map(|(id, address, other)| async move {
        let wanted = led_by(image, topics, *id);
        let response =
            tokio::time::timeout(PATIENCE, other.ask(*id, address, security, &wanted)).await;
        other.is_unreachable = matches!(response, Ok(Err(ClientError::Connect { .. })));
        match response {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => logger::debug!(
                target: LOGGER,
                "monitoring cannot ask {address}: {error}"
            ),
            Err(_) => other.connection = None,
        }
        HashMap::new()
    });
    let partitions = join_all(responses).await.into_iter().flatten().collect();
    let mut remote = Remote { partitions, ..Remote::default() };
    others.clear();
    for (id, address, other) in asked {
        other.groups.iter().for_each(|(name, kind)| remote.unserved.add(name, kind));
        remote.unreachable.extend(other.is_unreachable.then_some(id));
        remote.pages.extend(other.page.clone().map(|url| (id, url)));
        others.insert(address, other);
    }
    remote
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
        id: BrokerId,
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
                // A broker with these APIs is Apache Kafka's, and has no status page.
                self.page = match has_unserved_apis(&opened) {
                    true => None,
                    false => page_address::ask(&opened, id).await,
                };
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
            logger::warn!(
                target: LOGGER,
                "the lag of groups in partitions at {address} stays unknown: allow this broker's \
                 principal to Describe all topics"
            );
        }
        Ok(found)
    }
}

fn has_unserved_apis(connection: &Connection) -> bool {
    connection.spoken().iter().any(|(key, ..)| *key == STREAMS_GROUP_HEARTBEAT)
}

async fn unserved_groups(connection: &Connection) -> Result<Vec<(String, String)>, ClientError> {
    if !has_unserved_apis(connection) {
        return Ok(Vec::new());
    }
    let types = vec![StrBytes::from_static_str("streams")];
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
    let mut all = HashMap::new();
    let mut is_refused = false;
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
