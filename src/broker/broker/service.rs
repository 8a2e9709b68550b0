//! Decodes a request frame, and passes it to the API that serves it.
//!
//! A request that can't be understood closes its connection with a stated reason, as in Kafka,
//! because the start of the next request is then unknown. Only ApiVersions gets a response in any
//! version.

use std::any::Any;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::broker::api::caller::Caller;
use crate::broker::api::produce::ProduceTable;
use crate::broker::clients::sessions::Session;
use crate::broker::state::{BrokerShard, peers};
use crate::broker::{api, login};
use crate::config::MemoryUse;
use crate::internals::Clocks;
use crate::net::{ConnectionInfo, Reply, Response, Service};
use crate::shard::runtime;
use crate::units::u64_of;
use crate::wire::control::{self, Request, TransactionRequest};
use crate::wire::error::WireError;
use crate::wire::fetch::FetchRequest;
use crate::wire::frame::{self, CONTROL_BYTES_AT_ONCE, RequestHeader};
use crate::wire::guard::{self, REQUEST_ELEMENTS_MAX};
use crate::wire::text::InvalidIds;
use crate::wire::versions::{self, api as key};
use crate::wire::{share_fetch, share_state};

/// A connection's fetch session, while the connection moves to another shard.
struct MovingSession {
    id: i32,
    /// `None` if the old shard had no session with that id.
    session: Option<Session>,
}

/// The Kafka protocol on one shard.
pub struct BrokerService {
    broker: Rc<BrokerShard>,
    produces: Rc<ProduceTable>,
}

impl BrokerService {
    /// Creates the service of a shard.
    pub fn new(broker: Rc<BrokerShard>) -> Rc<BrokerService> {
        Rc::new(BrokerService { produces: ProduceTable::new(broker.clone()), broker })
    }

    /// Serves the calls and the batches that other shards send. Never returns.
    pub async fn serve_shards(self: Rc<Self>) {
        let produces = self.produces.clone();
        runtime::spawn(async move { produces.respond_to_shards().await });
        peers::serve_calls(&self.broker, |transfer| self.produces.receive(transfer)).await;
    }
}

impl Service for BrokerService {
    fn is_pipelined(&self, frame: &[u8]) -> bool {
        matches!(frame::peek(frame), Some((key::PRODUCE, _)))
    }

    fn call(self: &Rc<Self>, frame: BytesMut, connection: &ConnectionInfo, now: Clocks) -> Reply {
        let broker = &self.broker;
        connection.note_long_poll(is_long_poll(&frame));
        if !login::passes(&frame, connection) {
            return login::respond(broker, frame, connection);
        }
        if broker.stopping.is_paused() && !is_served_in_pause(&frame) {
            return after_pause(self.clone(), connection.clone(), frame);
        }
        if broker.shared.cluster.is_some() && api::relayed::is_relayed(&frame, connection) {
            let broker = broker.clone();
            let connection = connection.clone();
            return Reply::Later(Box::pin(api::relayed::respond(broker, connection, frame)));
        }

        let frame_bytes = u64_of(frame.len());
        let (header, body) = match frame::split(frame) {
            Ok(split) => split,
            Err(error) => return close(None, &error),
        };
        if let Err(error) = versions::check(header.api_key, header.version) {
            return unsupported(&header, &error);
        }
        if let Err(error) = check_elements(broker, &header, &body) {
            return close(Some(&header), &error);
        }

        match header.api_key {
            key::PRODUCE => {
                let throttle_ms = api::throttle::produced(broker, &header, frame_bytes, connection);
                api::produce::respond(&self.produces, header, throttle_ms, connection, body, now)
            }
            key::FETCH => match decode_fetch(broker, &header, body) {
                Ok(request) => {
                    let broker = broker.clone();
                    let connection = connection.clone();
                    Reply::Later(Box::pin(api::fetch::respond(broker, header, connection, request)))
                }
                Err(error) => close(Some(&header), &error),
            },
            key::SHARE_FETCH | key::SHARE_ACKNOWLEDGE => {
                share_fetch(broker, header, connection, body)
            }
            _ if body.len() > CONTROL_BYTES_AT_ONCE => {
                let broker = broker.clone();
                let connection = connection.clone();
                Reply::Later(Box::pin(respond_to_large(broker, header, connection, body)))
            }
            _ => match control::decode_counted(&header, body, broker.invalid_ids()) {
                Ok((request, _element_count)) => {
                    let broker = broker.clone();
                    let connection = connection.clone();
                    Reply::Later(Box::pin(respond(broker, header, connection, request)))
                }
                Err(error) => close(Some(&header), &error),
            },
        }
    }

    fn pack(&self, connection: &ConnectionInfo) -> Box<dyn Any + Send> {
        let id = connection.session().get();
        let session = self.broker.sessions.borrow_mut().remove(id);
        Box::new(MovingSession { id, session })
    }

    fn unpack(&self, connection: &ConnectionInfo, service_state: Box<dyn Any + Send>) {
        let moving = service_state.downcast::<MovingSession>().expect("a shard has packed it");
        if let MovingSession { id, session: Some(session) } = *moving {
            connection.session().set(id);
            self.broker.sessions.borrow_mut().adopt(id, session, self.broker.uptime_ms());
        }
    }

    fn ended(self: &Rc<Self>, token: u64) {
        super::shares::acknowledge::end_connection(&self.broker, token);
    }

    fn await_revocation(&self) -> impl Future<Output = ()> {
        self.broker.credential_deleted.notified()
    }

    fn rejected(&self, peer: SocketAddr, reason: &str) {
        self.broker.log_client_fault(|| format!("{peer}: connection closed: {reason}"));
    }
}

/// Whether the request may wait long for records, or for the other members of a group.
fn is_long_poll(frame: &[u8]) -> bool {
    matches!(
        frame::peek(frame),
        Some((key::FETCH | key::SHARE_FETCH | key::JOIN_GROUP | key::SYNC_GROUP, _))
    )
}

/// Limits the number of array elements in a request under a memory budget, because a decoded
/// element takes many times its encoded size.
fn check_elements(
    broker: &BrokerShard,
    header: &RequestHeader,
    body: &[u8],
) -> Result<(), WireError> {
    // An element takes at least a byte, so most requests need no count.
    let is_short = check_count(broker, u64_of(body.len())).is_ok();
    if is_short || guard::request_fields(header.api_key).is_none() {
        return Ok(());
    }
    let element_count = guard::check_request(header.api_key, header.version, body)?;
    check_count(broker, element_count)
}

fn decode_fetch(
    broker: &BrokerShard,
    header: &RequestHeader,
    body: BytesMut,
) -> Result<FetchRequest, WireError> {
    let request = FetchRequest::decode(body, header.version)?;
    check_count(broker, u64_of(request.partitions.len()))?;
    Ok(request)
}

fn share_fetch(
    broker: &Rc<BrokerShard>,
    header: RequestHeader,
    connection: &ConnectionInfo,
    body: BytesMut,
) -> Reply {
    let budget = broker.shared.config.memory.portion(MemoryUse::RequestElements);
    let elements_max = budget.unwrap_or(u64::MAX).min(REQUEST_ELEMENTS_MAX);
    match share_fetch::ShareRequest::decode(&header, body, elements_max, broker.invalid_ids()) {
        Ok(request) => {
            let broker = broker.clone();
            let connection = connection.clone();
            Reply::Later(Box::pin(api::share_fetch::respond(broker, header, connection, request)))
        }
        Err(error) => close(Some(&header), &error),
    }
}

/// Fails if the memory budget does not allow a request with `count` array elements.
fn check_count(broker: &BrokerShard, count: u64) -> Result<(), WireError> {
    match broker.shared.config.memory.portion(MemoryUse::RequestElements) {
        Some(limit) if limit < count => Err(WireError::TooMany {
            what: "array elements within the memory budget",
            count,
            limit,
        }),
        Some(_) | None => Ok(()),
    }
}

/// Whether a request is served while the broker hands its leaderships over. That holds for the APIs
/// that other brokers need, and for those that name the leaders.
fn is_served_in_pause(frame: &[u8]) -> bool {
    /// The first version of AddPartitionsToTxn that brokers send, and clients don't.
    const FIRST_BROKER_VERSION: i16 = 4;
    match frame::peek(frame) {
        Some((key::ADD_PARTITIONS_TO_TXN, version)) => FIRST_BROKER_VERSION <= version,
        Some((api, _)) if share_state::has(api) => true,
        Some((api, _)) => matches!(
            api,
            key::API_VERSIONS
                | key::METADATA
                | key::FETCH
                | key::LIST_OFFSETS
                | key::OFFSET_FOR_LEADER_EPOCH
                | key::WRITE_TXN_MARKERS
        ),
        None => false,
    }
}

/// Serves a request when the pause of a controlled shutdown is over, and reads no further request
/// until then. If the connection closes before the leaderships have moved, the request has no
/// effect and no response.
fn after_pause(service: Rc<BrokerService>, connection: ConnectionInfo, frame: BytesMut) -> Reply {
    Reply::Blocking(Box::pin(async move {
        let is_open = service.broker.stopping.resumed().await;
        if is_open {
            service.call(frame, &connection, Clocks::read())
        } else {
            Reply::Ready(Response::Nothing)
        }
    }))
}

/// Closes the connection of a client whose request can't be served.
fn close(header: Option<&RequestHeader>, error: &WireError) -> Reply {
    Reply::Ready(close_response(header, error))
}

fn close_response(header: Option<&RequestHeader>, error: &WireError) -> Response {
    let reason = match header {
        Some(RequestHeader { api_key, version, .. }) => {
            format!("request of API {api_key} version {version}: {error}")
        }
        None => error.to_string(),
    };
    Response::Close(reason)
}

fn unsupported(header: &RequestHeader, error: &WireError) -> Reply {
    if header.api_key == key::API_VERSIONS {
        let frame = control::api_versions_unsupported(header.correlation_id);
        return Reply::Ready(send_or_close(frame));
    }
    let Some(range) = versions::find(header.api_key) else { return close(None, error) };
    let (age, remedy) = if header.version < range.served_min {
        ("old", "upgrade it, or remove a setting that pins it to an old version of Kafka")
    } else {
        ("new", "let it ask for the versions, or set it to an earlier version of Kafka")
    };
    Reply::Ready(Response::Close(format!(
        "the client is too {age}: it sent {} version {}, and this server has versions {} to {}; \
         {remedy}",
        range.name, header.version, range.served_min, range.max
    )))
}

/// Sends an encoded response, or closes the connection if the encoding has failed.
fn send_or_close(frame: Result<Bytes, WireError>) -> Response {
    match frame {
        Ok(frame) => Response::bytes(frame),
        Err(error) => Response::Close(error.to_string()),
    }
}

/// Serves a large request. A shard decodes one such request at a time. If the request has more
/// array elements than a small one may have, the next one also waits until it has been served.
///
/// This bounds the memory of decoded requests. The shard's budget bounds that of the frames.
async fn respond_to_large(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    body: BytesMut,
) -> Response {
    let permit = broker.large_requests.acquire().await.expect("the semaphore is never closed");
    let (header, decoded) = decode_on_thread(header, body, broker.invalid_ids()).await;
    let (request, element_count) = match decoded {
        Ok(decoded) => decoded,
        Err(error) => return close_response(Some(&header), &error),
    };

    if element_count <= REQUEST_ELEMENTS_MAX {
        drop(permit);
    }
    respond(broker.clone(), header, connection, request).await
}

/// A request's header, and its decoded body with the number of array elements.
type Decoded = (RequestHeader, Result<(Request, u64), WireError>);

/// Decodes on a new thread, so that the shard serves other requests meanwhile.
async fn decode_on_thread(header: RequestHeader, body: BytesMut, ids: InvalidIds) -> Decoded {
    let (sender, receiver) = oneshot::channel();
    crate::threads::spawn_or_run("decode", move || {
        let decoded = control::decode_counted(&header, body, ids);
        // The receiver is gone if the server has stopped.
        let _ = sender.send((header, decoded));
    });
    receiver.await.expect("the thread answers")
}

async fn respond(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    request: Request,
) -> Response {
    let version = header.version;
    let broker = &broker;
    let caller = Caller::new(broker, &connection, header.api_key);
    if let Some(refusal) = api::admission::refusal(broker, caller, &header, &request).await {
        return send_or_close(refusal);
    }

    let frame = match request {
        Request::ApiVersions(request) => {
            control::encode(&header, api::api_versions::respond(broker, &request, &header))
        }
        Request::Metadata(request) => {
            control::encode(&header, api::metadata::respond(broker, caller, request, version).await)
        }
        Request::ListOffsets(request) => control::encode(
            &header,
            api::list_offsets::respond(broker, caller, request, version).await,
        ),
        Request::OffsetForLeaderEpoch(request) => control::encode(
            &header,
            api::offset_for_leader_epoch::respond(broker, caller, request).await,
        ),
        Request::CreateTopics(request) => {
            control::encode(&header, api::create_topics::respond(broker, caller, request).await)
        }
        Request::DeleteTopics(request) => control::encode(
            &header,
            api::delete_topics::respond(broker, caller, request, version).await,
        ),
        Request::DescribeConfigs(request) => {
            let response = api::describe_configs::respond(broker, caller, request).await;
            response.and_then(|response| control::encode(&header, response))
        }
        Request::DescribeCluster(request) => {
            let response = api::describe_cluster::respond(broker, caller, &request).await;
            control::encode(&header, response)
        }
        Request::FindCoordinator(request) => control::encode(
            &header,
            api::find_coordinator::respond(broker, caller, request, version).await,
        ),
        Request::InitProducerId(request) => {
            control::encode(&header, api::init_producer_id::respond(broker, request, version).await)
        }
        Request::ShareState(request) => {
            api::share_group_state::respond(broker, &header, request).await
        }
        Request::Admin(request) => api::admin::respond(broker, caller, &header, request).await,
        Request::Transactions(request) => {
            respond_to_transaction(broker, caller, &header, request).await
        }
        Request::ShareGroups(request) => {
            Box::pin(api::share_groups::respond(broker, caller, &header, request)).await
        }
        request => respond_to_group(broker, caller, &header, request).await,
    };
    send_or_close(frame)
}

/// Serves the APIs of transactions.
async fn respond_to_transaction(
    broker: &Rc<BrokerShard>,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: TransactionRequest,
) -> Result<Bytes, WireError> {
    let version = header.version;
    match request {
        TransactionRequest::AddPartitions(request) => {
            let response =
                api::add_partitions_to_txn::respond(broker, caller, request, version).await;
            control::encode(header, response)
        }
        TransactionRequest::AddOffsets(request) => {
            let response = api::add_offsets_to_txn::respond(broker, request, version).await;
            control::encode(header, response)
        }
        TransactionRequest::End(request) => {
            control::encode(header, api::end_txn::respond(broker, request, version).await)
        }
        TransactionRequest::OffsetCommit(request) => {
            let response = api::txn_offset_commit::respond(broker, caller, request, version).await;
            control::encode(header, response)
        }
        TransactionRequest::WriteMarkers(request) => {
            control::encode(header, api::write_txn_markers::respond(broker, request).await)
        }
        TransactionRequest::Describe(request) => control::encode(
            header,
            api::describe_transactions::respond(broker, caller, request).await,
        ),
        TransactionRequest::List(request) => {
            control::encode(header, api::list_transactions::respond(broker, caller, request).await)
        }
        TransactionRequest::DescribeProducers(request) => {
            control::encode(header, api::describe_producers::respond(broker, caller, request).await)
        }
    }
}

/// Serves the APIs of consumer groups.
async fn respond_to_group(
    broker: &BrokerShard,
    caller: Caller<'_>,
    header: &RequestHeader,
    request: Request,
) -> Result<Bytes, WireError> {
    let version = header.version;
    match request {
        Request::OffsetCommit(request) => control::encode(
            header,
            api::offset_commit::respond(broker, caller, request, version).await,
        ),
        Request::OffsetFetch(request) => control::encode(
            header,
            api::offset_fetch::respond(broker, caller, request, version).await,
        ),
        Request::JoinGroup(request) => {
            let client = api::client(header.client_id.as_ref(), caller.connection);
            let response = api::join_group::respond(broker, request, version, client).await;
            control::encode(header, response)
        }
        Request::Heartbeat(request) => {
            control::encode(header, api::heartbeat::respond(broker, request).await)
        }
        Request::LeaveGroup(request) => {
            control::encode(header, api::leave_group::respond(broker, request, version).await)
        }
        Request::SyncGroup(request) => {
            control::encode(header, api::sync_group::respond(broker, request, version).await)
        }
        Request::DescribeGroups(request) => control::encode(
            header,
            api::describe_groups::respond(broker, caller, request, version).await,
        ),
        Request::ListGroups(request) => {
            control::encode(header, api::list_groups::respond(broker, caller, request).await)
        }
        Request::DeleteGroups(request) => {
            control::encode(header, api::delete_groups::respond(broker, caller, request).await)
        }
        Request::OffsetDelete(request) => {
            control::encode(header, api::offset_delete::respond(broker, caller, request).await)
        }
        Request::ConsumerGroupHeartbeat(request) => {
            let client = api::client(header.client_id.as_ref(), caller.connection);
            let response =
                api::consumer_group_heartbeat::respond(broker, request, version, client).await;
            control::encode(header, response)
        }
        Request::ConsumerGroupDescribe(request) => control::encode(
            header,
            api::consumer_group_describe::respond(broker, caller, request).await,
        ),
        _ => unreachable!("the other requests are answered above"),
    }
}
