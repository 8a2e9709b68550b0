//! Asks the other brokers of a cluster for the facts that a survey needs: the ends of the
//! partitions that this broker's groups read there, the groups that this broker could not serve,
//! and the addresses of their status pages.
//!
//! The requests use this broker's credentials. They run on a thread of their own, because surveys
//! run on several runtimes.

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

/// The time to wait for a broker. It is shorter than the time that a survey waits for this thread.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A broker that has denied a request for offsets is not asked again for this long, because it logs
/// each denial.
const REFUSED_PAUSE: Duration = Duration::from_secs(600);
/// The time between two listings of a broker's groups.
const LISTING_PAUSE: Duration = Duration::from_secs(10);

/// The facts that the other brokers and the controllers have reported.
#[derive(Default)]
pub struct Remote {
    /// The partitions that other brokers lead. Only their offsets are filled in.
    pub partitions: HashMap<TopicPartition, Figures>,
    pub unserved: Unserved,
    /// The unfenced brokers to which no connection can be made.
    pub unreachable: BTreeSet<BrokerId>,
    /// The URLs of the brokers' status pages.
    pub pages: BTreeMap<BrokerId, String>,
    pub quorum: Quorum,
}

/// A survey's request to the thread that asks the other brokers.
pub struct RemoteRequest {
    pub image: Arc<Image>,
    /// The topics that this broker's groups read.
    pub topics: BTreeSet<Arc<str>>,
    pub response: oneshot::Sender<Arc<Remote>>,
}

/// The state that is kept about another broker.
#[derive(Default)]
struct Peer {
    connection: Option<Connection>,
    is_unreachable: bool,
    /// The URL of the status page, which is asked for once per connection.
    page: Option<String>,
    refused_at: Option<Instant>,
    listed_at: Option<Instant>,
    /// The groups that the broker listed at `listed_at`.
    groups: Vec<ListedGroup>,
}

struct ListedGroup {
    name: String,
    /// The group's type, as ListGroups reports it.
    kind: String,
}

/// The offsets that another broker has reported.
struct PeerOffsets {
    /// The partitions that have reported a high watermark.
    partitions: HashMap<TopicPartition, Figures>,
    /// Whether authorization failed for any partition.
    is_refused: bool,
}

/// Starts the thread if this broker is a member of a cluster. The thread ends when the last sender
/// is dropped.
pub fn start(shared: &Shared) -> Option<mpsc::Sender<RemoteRequest>> {
    let security = shared.cluster.as_ref()?.to_brokers.clone();
    let listener = shared.config.cluster.as_ref()?.inter_broker_listener.clone();
    let this_broker = shared.node;
    let controllers = shared.cluster.as_ref()?.controllers.clone();
    let (sender, requests) = mpsc::channel(1);
    // If the thread can't be started, the figures of other brokers stay unknown.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let work = move || {
        let access = Access { this_broker, listener: &listener, security: &security };
        let quorum = RefCell::default();
        runtime.block_on(async {
            tokio::select! {
                () = serve(requests, access, &quorum) => {}
                () = quorum_watch::run(controllers, &quorum) => {}
            }
        });
    };
    crate::threads::spawn("monitor-remote", work).ok()?;
    Some(sender)
}

/// The settings with which this broker reaches the other brokers.
#[derive(Clone, Copy)]
struct Access<'a> {
    this_broker: BrokerId,
    /// The name of the inter-broker listener.
    listener: &'a str,
    security: &'a Security,
}

async fn serve(
    mut requests: mpsc::Receiver<RemoteRequest>,
    access: Access<'_>,
    quorum: &RefCell<Quorum>,
) {
    let mut peers = BTreeMap::new();
    while let Some(request) = requests.recv().await {
        let mut remote = ask_all(&mut peers, &request, access).await;
        remote.quorum = quorum.borrow().clone();
        // The survey may have stopped waiting.
        let _ = request.response.send(Arc::new(remote));
    }
}

/// Asks all other unfenced brokers at once. `peers` has their state by address, and afterwards has
/// only the brokers that were asked.
async fn ask_all(
    peers: &mut BTreeMap<String, Peer>,
    RemoteRequest { image, topics, .. }: &RemoteRequest,
    Access { this_broker, listener, security }: Access<'_>,
) -> Remote {
    let mut targets = Vec::new();
    for broker in image.brokers().filter(|broker| broker.id != this_broker && !broker.is_fenced) {
        let Some(endpoint) = broker.endpoint(listener) else { continue };
        let address = join_address(&endpoint.host, endpoint.port.into());
        let peer = peers.remove(&address).unwrap_or_default();
        targets.push((broker.id, address, peer));
    }

    let calls = targets.iter_mut().map(|(id, address, peer)| async move {
        let partitions = partitions_led_by(image, topics, *id);
        let call = peer.ask(*id, address, security, &partitions);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
        peer.is_unreachable = matches!(response, Ok(Err(ClientError::Connect { .. })));
        match response {
            Ok(Ok(figures)) => return figures,
            Ok(Err(error)) => logger::debug!(
                target: LOGGER,
                "monitoring cannot ask {address}: {error}"
            ),
            Err(_elapsed) => peer.connection = None,
        }
        HashMap::new()
    });
    let partitions = join_all(calls).await.into_iter().flatten().collect();

    let mut remote = Remote { partitions, ..Remote::default() };
    peers.clear();
    for (id, address, peer) in targets {
        for group in &peer.groups {
            remote.unserved.add(&group.name, &group.kind);
        }
        if peer.is_unreachable {
            remote.unreachable.insert(id);
        }
        if let Some(url) = &peer.page {
            remote.pages.insert(id, url.clone());
        }
        peers.insert(address, peer);
    }
    remote
}

fn partitions_led_by(
    image: &Image,
    topics: &BTreeSet<Arc<str>>,
    leader: BrokerId,
) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        for (registration, number) in topic.registrations.iter().zip(0..) {
            if registration.leader == leader {
                partitions.push(TopicPartition::new(topic.name.as_str(), number));
            }
        }
    }
    partitions
}

impl Remote {
    pub fn figures(&self, topic: &str, number: PartitionId) -> Option<&Figures> {
        self.partitions.get(&TopicPartition::new(topic, i32::try_from(number.0).ok()?))
    }
}

impl Peer {
    /// Returns the offsets of these partitions, and lists the broker's groups if that is due.
    async fn ask(
        &mut self,
        id: BrokerId,
        address: &str,
        security: &Security,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Figures>, ClientError> {
        let connection = self.connect(id, address, security).await?;
        if self.listed_at.is_none_or(|listed_at| LISTING_PAUSE <= listed_at.elapsed()) {
            self.listed_at = Some(Instant::now());
            self.groups = unserved_groups(&connection).await?;
        }
        if partitions.is_empty() || self.was_refused_recently() {
            return Ok(HashMap::new());
        }

        let offsets = offsets(&connection, partitions).await?;
        if offsets.is_refused && offsets.partitions.is_empty() {
            let is_first_refusal = self.refused_at.is_none();
            self.refused_at = Some(Instant::now());
            if is_first_refusal {
                logger::warn!(
                    target: LOGGER,
                    "the lag of groups in partitions at {address} stays unknown: allow this \
                     broker's principal to Describe all topics"
                );
            }
        }
        Ok(offsets.partitions)
    }

    fn was_refused_recently(&self) -> bool {
        self.refused_at.is_some_and(|refused_at| refused_at.elapsed() < REFUSED_PAUSE)
    }

    /// Returns the open connection, or opens a new one and asks for the broker's status page.
    async fn connect(
        &mut self,
        id: BrokerId,
        address: &str,
        security: &Security,
    ) -> Result<Connection, ClientError> {
        if let Some(connection) = &self.connection
            && !connection.is_closed()
        {
            return Ok(connection.clone());
        }
        let client_id = "uringlog-monitor".to_owned();
        let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
        let connection = Connection::open_secured(address, &options, security).await?;
        // A broker with these APIs is Apache Kafka's, and has no status page.
        self.page = if has_unserved_apis(&connection) {
            None
        } else {
            page_address::ask(&connection, id).await
        };
        self.connection = Some(connection.clone());
        Ok(connection)
    }
}

/// Whether the broker has the APIs of streams groups, which uringlog does not serve.
fn has_unserved_apis(connection: &Connection) -> bool {
    connection.spoken().iter().any(|(key, ..)| *key == STREAMS_GROUP_HEARTBEAT)
}

async fn unserved_groups(connection: &Connection) -> Result<Vec<ListedGroup>, ClientError> {
    if !has_unserved_apis(connection) {
        return Ok(Vec::new());
    }
    let types = vec![StrBytes::from_static_str("streams")];
    let response = connection.ask(&ListGroupsRequest::default().with_types_filter(types)).await?;
    let groups = response.groups.iter().map(|group| ListedGroup {
        name: group.group_id.to_string(),
        kind: group.group_type.to_string(),
    });
    Ok(groups.collect())
}

/// Asks another broker for the high watermark, last stable offset and log start of partitions.
async fn offsets(
    connection: &Connection,
    wanted: &[TopicPartition],
) -> Result<PeerOffsets, ClientError> {
    let mut partitions = HashMap::new();
    let mut is_refused = false;
    let high_watermarks = lookup_at(connection, wanted, timestamp::LATEST, Asker::Consumer).await?;
    for (partition, result) in high_watermarks {
        match result {
            Ok(listed) => {
                let high_watermark = Offset::from_wire(listed.offset);
                let figures = Figures { state: State::Serving, high_watermark, ..Figures::NONE };
                partitions.insert(partition, figures);
            }
            Err(error) => is_refused |= error.code() == Some(ErrorCode::TopicAuthorizationFailed),
        }
    }

    // The last stable offset is requested after the high watermark. In the other order, records
    // that arrived in between would look like an open transaction.
    let last_stables = lookup_at(connection, wanted, timestamp::LATEST, Asker::Committed).await?;
    for (partition, result) in last_stables {
        if let Some(figures) = partitions.get_mut(&partition) {
            let last_stable = result.ok().and_then(|listed| Offset::from_wire(listed.offset));
            figures.last_stable = last_stable.min(figures.high_watermark);
        }
    }

    let log_starts = lookup_at(connection, wanted, timestamp::EARLIEST, Asker::Consumer).await?;
    for (partition, result) in log_starts {
        if let Some(figures) = partitions.get_mut(&partition) {
            figures.log_start = result.ok().and_then(|listed| Offset::from_wire(listed.offset));
        }
    }
    Ok(PeerOffsets { partitions, is_refused })
}
