//! From a frame to the API that answers it.
//!
//! A request that can't be understood ends its connection with a named reason, as in Kafka: there
//! is no telling where the next one would begin. ApiVersions alone is answered in any version.

use std::any::Any;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use crate::broker::api::caller::Caller;
use crate::broker::clients::sessions::Session;
use crate::broker::state::BrokerShard;
use crate::broker::{api, login};
use crate::config::MemoryUse;
use crate::logger;
use crate::net::{ConnectionInfo, Reply, Response, Service};
use crate::units::u64_of;
use crate::wire::control::{self, Request, TransactionRequest};
use crate::wire::error::WireError;
use crate::wire::fetch::FetchRequest;
use crate::wire::frame::{self, CONTROL_BYTES_AT_ONCE, RequestHeader};
use crate::wire::guard::{self, REQUEST_ELEMENTS_MAX};
use crate::wire::text::InvalidIds;
use crate::wire::versions::{self, api as key};
use crate::wire::{share_fetch, share_state};

impl Service for BrokerShard {
    fn is_pipelined(&self, frame: &[u8]) -> bool {
        matches!(frame::peek(frame), Some((key::PRODUCE, _)))
    }

    fn call(self: &Rc<Self>, frame: BytesMut, connection: &ConnectionInfo) -> Reply {
        if !login::passes(&frame, connection) {
            return login::respond(self, frame, connection);
        }
        if self.stopping.is_paused() && !is_served_in_pause(&frame) {
            return after_pause(self.clone(), connection.clone(), frame);
        }
        if self.shared.cluster.is_some() && api::forwarded::is_forwarded(&frame, connection) {
            let broker = self.clone();
            let connection = connection.clone();
            return Reply::Later(Box::pin(api::forwarded::respond(broker, connection, frame)));
        }
        let bytes = u64_of(frame.len());
        let (header, body) = match frame::split(frame) {
            Ok(split) => split,
            Err(error) => return close(None, &error),
        };
        if let Err(error) = versions::check(header.api_key, header.version) {
            return unsupported(&header, &error);
        }
        if let Err(error) = check_elements(self, &header, &body) {
            return close(Some(&header), &error);
        }
        match header.api_key {
            key::PRODUCE => {
                let throttle_ms = api::throttle::produced(self, &header, bytes, connection);
                api::produce::respond(self, header, throttle_ms, connection, body)
            }
            key::FETCH => match decode_fetch(self, &header, body) {
                Ok(request) => {
                    let broker = self.clone();
                    let connection = connection.clone();
                    Reply::Later(Box::pin(api::fetch::respond(broker, header, connection, request)))
                }
                Err(error) => close(Some(&header), &error),
            },
            key::SHARE_FETCH | key::SHARE_ACKNOWLEDGE => {
                share_fetch(self, header, connection, body)
            }
            _ if body.len() > CONTROL_BYTES_AT_ONCE => {
                let broker = self.clone();
                let connection = connection.clone();
                Reply::Later(Box::pin(respond_to_large(broker, header, connection, body)))
            }
            _ => match control::decode_counted(&header, body, self.invalid_ids()) {
                Ok((request, _)) => {
                    let broker = self.clone();
                    let connection = connection.clone();
                    Reply::Later(Box::pin(respond(broker, header, connection, request)))
                }
                Err(error) => close(Some(&header), &error),
            },
        }
    }

    fn pack(&self, connection: &ConnectionInfo) -> Box<dyn Any + Send> {
        let id = connection.session().get();
        Box::new((id, self.sessions.borrow_mut().remove(id)))
    }

    fn unpack(&self, connection: &ConnectionInfo, service_state: Box<dyn Any + Send>) {
        let packed =
            service_state.downcast::<(i32, Option<Session>)>().expect("a shard has packed it");
        if let (id, Some(session)) = *packed {
            connection.session().set(id);
            self.sessions.borrow_mut().adopt(id, session, self.uptime_ms());
        }
    }

    fn ended(self: &Rc<Self>, token: u64) {
        super::shares::acknowledge::end_connection(self, token);
    }

    fn rejected(&self, peer: SocketAddr, reason: &str) {
        self.log_client_fault(|| format!("{peer}: connection closed: {reason}"));
    }
}

/// Decoded elements take many times their bytes, so a memory budget limits their number.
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
    check_count(broker, guard::check_request(header.api_key, header.version, body)?)
}

fn decode_fetch(
    broker: &BrokerShard,
    header: &RequestHeader,
    body: BytesMut,
) -> Result<FetchRequest, WireError> {
    let request = FetchRequest::decode(body, header.version)?;
    check_count(broker, u64_of(request.partitions.len())).map(|()| request)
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

/// Whether a request is of an API that other brokers need, or that names the leaders. These go on
/// while the broker hands its leaderships over.
fn is_served_in_pause(frame: &[u8]) -> bool {
    /// The first version of AddPartitionsToTxn that brokers send, and clients don't.
    const OF_BROKERS_FROM: i16 = 4;
    match frame::peek(frame) {
        Some((key::ADD_PARTITIONS_TO_TXN, version)) => OF_BROKERS_FROM <= version,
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

/// The connection is not read until the pause is over. If the leaderships have not moved by the
/// time that it closes, the request has no effect and no response.
fn after_pause(broker: Rc<BrokerShard>, connection: ConnectionInfo, frame: BytesMut) -> Reply {
    Reply::Blocking(Box::pin(async move {
        match broker.stopping.resumed().await {
            true => broker.call(frame, &connection),
            false => Reply::Ready(Response::Nothing),
        }
    }))
}

/// Ends the connection of a client that can't be answered.
fn close(header: Option<&RequestHeader>, error: &WireError) -> Reply {
    Reply::Ready(closing(header, error))
}

fn closing(header: Option<&RequestHeader>, error: &WireError) -> Response {
    let request = header.map_or_else(String::new, |it| {
        format!("request of API {} version {}: ", it.api_key, it.version)
    });
    Response::Close(format!("{request}{error}"))
}

fn unsupported(header: &RequestHeader, error: &WireError) -> Reply {
    if header.api_key == key::API_VERSIONS {
        return Reply::Ready(sent(control::api_versions_unsupported(header.correlation_id)));
    }
    close(None, error)
}

fn sent(frame: Result<Bytes, WireError>) -> Response {
    match frame {
        Ok(frame) => Response::bytes(frame),
        Err(error) => Response::Close(error.to_string()),
    }
}

/// Large requests come one after the other: one is decoded at a time, and one is served that has
/// more array elements than others may have. What is decoded and not answered is bounded by that;
/// the frames themselves are by the shard's budget.
async fn respond_to_large(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    body: BytesMut,
) -> Response {
    let turn = broker.large_requests.acquire().await.expect("the semaphore is never closed");
    let (header, decoded) = decode_aside(header, body, broker.invalid_ids()).await;
    let (request, elements) = match decoded {
        Ok(decoded) => decoded,
        Err(error) => return closing(Some(&header), &error),
    };
    let kept = (elements > REQUEST_ELEMENTS_MAX).then_some(turn);
    let response = respond(broker.clone(), header, connection, request).await;
    drop(kept);
    response
}

type Decoded = (RequestHeader, Result<(Request, u64), WireError>);

/// Decodes on a thread of its own, so that the shard serves others meanwhile.
async fn decode_aside(header: RequestHeader, body: BytesMut, ids: InvalidIds) -> Decoded {
    let (give, given) = mpsc::channel::<(RequestHeader, BytesMut)>();
    let (tell, told) = oneshot::channel();
    let work = move || {
        let Ok((header, body)) = given.recv() else { return };
        let decoded = control::decode_counted(&header, body, ids);
        // Nobody listens when the server has stopped.
        let _ = tell.send((header, decoded));
    };
    let thread = std::thread::Builder::new().name("decode".to_owned()).spawn(work);
    match thread {
        Ok(_) => {
            give.send((header, body)).expect("the thread waits for it");
            told.await.expect("the thread answers")
        }
        Err(error) => {
            logger::warn!(%error, "no thread for a large request: its shard decodes it");
            let decoded = control::decode_counted(&header, body, ids);
            (header, decoded)
        }
    }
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
        return sent(refusal);
    }
    sent(match request {
        Request::ApiVersions(request) => {
            control::encode(&header, api::api_versions::respond(broker, &request, version))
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
            control::encode(&header, api::describe_cluster::respond(broker, caller, &request))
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
        Request::Transactions(request) => transactions(broker, caller, &header, request).await,
        Request::ShareGroups(request) => {
            Box::pin(api::share_groups::respond(broker, caller, &header, request)).await
        }
        request => respond_to_group(broker, caller, &header, request).await,
    })
}

async fn transactions(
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

/// The APIs of groups.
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
