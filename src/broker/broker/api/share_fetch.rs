//! ShareFetch (78) and ShareAcknowledge (79), versions 1 and 2.
//!
//! - A request first continues its session, and then has its acknowledgements made durable. A
//!   ShareFetch finally acquires records, in the module `records`.
//! - Epoch 0 opens a session. Epoch -1 acknowledges, closes the session and releases its locks.
//! - A client that is over its byte rate acquires nothing, and so uses up no delivery attempts.

mod records;
mod turns;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use self::records::FetchOptions;
use super::caller::Caller;
use super::leader_hints::Hints;
use crate::broker::authorization::Resource;
use crate::broker::shares::acknowledge::{Member, Unconfirmed};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::config::MemoryUse;
use crate::coordinator::share::{
    AcknowledgeError, Acknowledgement, Acknowledgements, Continued, NamedPartition, Session,
    SessionError, SessionKey, SessionLimits,
};
use crate::format::acl::Operation;
use crate::net::{ConnectionInfo, Response, ResponsePart, ResponseParts};
use crate::wire::error::ErrorCode;
use crate::wire::frame::RequestHeader;
use crate::wire::share_fetch::{ShareLimits, ShareRequest, ShareResponse};
use crate::wire::topics::TopicKey;

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// The longest member id, in UTF-16 units.
const MEMBER_ID_LENGTH_MAX: usize = 36;
/// Most partitions in all share sessions together, on a server without a memory budget.
const SESSION_PARTITIONS_MAX: usize = 2_000_000;

/// A request that has passed its checks and has a session, with its response so far.
struct Call<'a> {
    broker: &'a Rc<BrokerShard>,
    header: &'a RequestHeader,
    caller: Caller<'a>,
    key: SessionKey,
    session: Session,
    /// The partitions that are new to the session, in ascending order.
    added: Vec<NamedPartition>,
    response: ShareResponse,
    batches: Batches,
}

/// The batches of the partitions in which records were acquired.
type Batches = BTreeMap<NamedPartition, Vec<ResponsePart>>;

/// Answers a request of either API.
pub async fn respond(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    request: ShareRequest,
) -> Response {
    broker.served().await;
    let broker = &broker;
    let header = &header;
    let caller = Caller::new(broker, &connection, header.api_key);
    let code = match begin(broker, header, caller, &request) {
        Ok(call) => return call.run(request).await,
        Err(code) => code,
    };
    // Clients repeat the request at once after this error, so the response is delayed.
    if code == ErrorCode::ShareSessionLimitReached {
        let pause = wait_max(broker, request.limits.unwrap_or_default());
        broker.stopping.unless_closing(tokio::time::sleep(pause)).await;
    }
    let refusal = ShareResponse { error: Some(code), ..Default::default() };
    encode(header, &refusal, Batches::new())
}

/// Checks a request, and continues its session.
fn begin<'a>(
    broker: &'a Rc<BrokerShard>,
    header: &'a RequestHeader,
    caller: Caller<'a>,
    request: &ShareRequest,
) -> Result<Call<'a>, ErrorCode> {
    let key = check(broker, caller, request)?;
    let continued = continue_session(broker, caller.connection, &key, request);
    let Continued { session, added } = continued.map_err(|error| session_error(broker, error))?;
    let response = ShareResponse::default();
    Ok(Call { broker, header, caller, key, session, added, response, batches: Batches::new() })
}

/// Encodes the response, and puts each partition's batches into the hole that is left for them.
fn encode(header: &RequestHeader, response: &ShareResponse, batches: Batches) -> Response {
    let pieces = match response.encode(header) {
        Ok(pieces) => pieces,
        Err(error) => return Response::Close(error.to_string()),
    };
    let mut batches = batches.into_values();
    let mut parts = ResponseParts::new();
    for piece in pieces {
        parts.push(ResponsePart::Bytes(piece));
        parts.extend(batches.next().unwrap_or_default());
    }
    Response::Parts(parts)
}

/// Checks the feature, the caller's right and the form of the request.
fn check(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &ShareRequest,
) -> Result<SessionKey, ErrorCode> {
    if !broker.image().has_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let group = request.group.clone().ok_or(ErrorCode::InvalidRequest)?;
    caller.check(Operation::Read, Resource::Group(&group))?;

    let member = request.member.clone().unwrap_or_default();
    let is_member_valid = (1..=MEMBER_ID_LENGTH_MAX).contains(&member.encode_utf16().count());
    let has_limits = request.limits.is_some_and(|limits| limits != ShareLimits::default());
    let renews_and_fetches = request.is_renewal && has_limits;
    let opens_session = is_share_fetch(request) && request.epoch == OPENING_EPOCH;
    let opens_and_acknowledges = opens_session && has_acknowledgements(request);
    if !is_member_valid || renews_and_fetches || opens_and_acknowledges {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(SessionKey { group, member })
}

/// Tells a ShareFetch from a ShareAcknowledge, which has no limits.
fn is_share_fetch(request: &ShareRequest) -> bool {
    request.limits.is_some()
}

fn has_acknowledgements(request: &ShareRequest) -> bool {
    request.partitions.values().any(|acknowledgements| !acknowledgements.is_empty())
}

fn continue_session(
    broker: &BrokerShard,
    connection: &ConnectionInfo,
    key: &SessionKey,
    request: &ShareRequest,
) -> Result<Continued, SessionError> {
    let memory = &broker.shared.config.memory;
    let limits = SessionLimits {
        sessions: broker.config().coordinators.shares.sessions_max,
        partitions: memory.limit(MemoryUse::ShareSessionPartitions, SESSION_PARTITIONS_MAX),
    };
    let is_fetch = is_share_fetch(request);
    let partitions =
        if is_fetch { request.partitions.keys().copied().collect() } else { Vec::new() };
    let mut sessions = broker.shared.share_sessions();
    match request.epoch {
        OPENING_EPOCH if is_fetch => {
            let session =
                sessions.open(key, &mut connection.token(), partitions[..].into(), limits)?;
            Ok(Continued { session, added: partitions })
        }
        OPENING_EPOCH => Err(SessionError::WrongEpoch),
        CLOSING_EPOCH => {
            let session = sessions.close(key).ok_or(SessionError::NotFound)?;
            Ok(Continued { session, added: Vec::new() })
        }
        epoch => sessions.advance(key, epoch, &partitions, &request.forgotten, limits),
    }
}

fn session_error(broker: &BrokerShard, error: SessionError) -> ErrorCode {
    let remedy = match error {
        SessionError::NotFound => return ErrorCode::ShareSessionNotFound,
        SessionError::WrongEpoch => return ErrorCode::InvalidShareSessionEpoch,
        SessionError::TooManySessions => "raise group.share.max.share.sessions",
        SessionError::TooManyPartitions => "fetch fewer partitions, or give the server more memory",
    };
    broker
        .warn_rarely(|| format!("a share consumer is refused at the limit of sessions; {remedy}"));
    ErrorCode::ShareSessionLimitReached
}

/// The request's longest wait. No request waits longer than a connection may be idle.
fn wait_max(broker: &BrokerShard, limits: ShareLimits) -> Duration {
    let idle_ms = broker.shared.config.connection_idle_ms_max.unwrap_or(u64::MAX);
    Duration::from_millis(u64::try_from(limits.wait_max_ms).unwrap_or(0).min(idle_ms))
}

fn name_of(location: Location) -> NamedPartition {
    (location.topic, location.partition.0.cast_signed())
}

impl Call<'_> {
    async fn run(mut self, request: ShareRequest) -> Response {
        let broker = self.broker;
        let member = Member::new(broker, self.key.clone(), self.session.number);
        self.response.lock_duration_ms = member.config.lock_duration_ms;
        let started_at = tokio::time::Instant::now();

        if !is_share_fetch(&request) || has_acknowledgements(&request) {
            self.acknowledge(&member, request.partitions, request.is_renewal).await;
        }
        if request.epoch == CLOSING_EPOCH {
            member.release(broker.clone()).await;
        } else if let Some(limits) = request.limits {
            let deadline = started_at + wait_max(broker, limits);
            self.fetch(FetchOptions { limits, deadline, is_exact: request.is_exact }).await;
        }

        Hints::of(broker, self.caller.connection).for_shares(broker, &mut self.response);
        encode(self.header, &self.response, self.batches)
    }

    async fn acknowledge(
        &mut self,
        member: &Member,
        acknowledgements: BTreeMap<NamedPartition, Vec<Acknowledgement>>,
        is_renewal: bool,
    ) {
        let mut by_shard = vec![Vec::new(); self.broker.shared.shards];
        for (name, ranges) in acknowledgements {
            match self.check_acknowledgements(name, ranges, is_renewal) {
                Ok(Some((location, checked))) => by_shard[location.shard].push((location, checked)),
                Ok(None) => self.report_acknowledgement(name, Ok(())),
                Err(code) => self.report_acknowledgement(name, Err(Unconfirmed::Failed(code))),
            }
        }

        // All shards are asked before any is awaited, so that their writes overlap.
        let mut calls = Vec::new();
        for (shard, partitions) in by_shard.into_iter().enumerate() {
            if partitions.is_empty() {
                continue;
            }
            let names: Vec<_> = partitions.iter().map(|(location, _)| name_of(*location)).collect();
            let member = member.clone();
            let call = move |broker: Rc<BrokerShard>| member.acknowledge(&broker, partitions);
            calls.push((names, self.broker.peers.ask(shard, call)));
        }
        for (names, call) in calls {
            let mut outcomes = call.await.unwrap_or_default().into_iter();
            for name in names {
                let outcome = outcomes.next().unwrap_or(Err(Unconfirmed::Failed(UNRESPONSIVE)));
                self.report_acknowledgement(name, outcome);
            }
        }
    }

    /// Returns `None` if the request names the partition without acknowledging anything.
    fn check_acknowledgements(
        &self,
        name: NamedPartition,
        ranges: Vec<Acknowledgement>,
        is_renewal: bool,
    ) -> Result<Option<(Location, Acknowledgements)>, ErrorCode> {
        let location = self.locate(name);
        if ranges.is_empty() && matches!(location, Ok(_) | Err(ErrorCode::NotLeaderOrFollower)) {
            return Ok(None);
        }
        // Kafka reports an unknown topic before invalid ranges, and all other errors after them.
        if matches!(location, Err(ErrorCode::UnknownTopicId)) {
            return Err(ErrorCode::UnknownTopicId);
        }
        let checked = Acknowledgements::new(ranges, is_renewal).ok_or(ErrorCode::InvalidRequest)?;
        Ok(Some((location?, checked)))
    }

    /// Adds the outcome of a partition's acknowledgements to the response.
    fn report_acknowledgement(&mut self, name: NamedPartition, outcome: Result<(), Unconfirmed>) {
        use AcknowledgeError::{NotHandedOut, NotOwned};
        let was_in_session = || {
            self.session.partitions.binary_search(&name).is_ok()
                && self.added.binary_search(&name).is_err()
        };
        // The response names the partition even if there is no error.
        let response = self.response.partitions.entry(name).or_default();
        let (code, cause) = match outcome {
            Ok(()) => return,
            Err(Unconfirmed::Failed(code)) => (code, None),
            Err(Unconfirmed::Refused(NotHandedOut)) => {
                (ErrorCode::InvalidRequest, Some(NotHandedOut))
            }
            Err(Unconfirmed::Refused(cause)) => (ErrorCode::InvalidRecordState, Some(cause)),
            Err(Unconfirmed::NotLoaded) if was_in_session() => {
                (ErrorCode::InvalidRecordState, Some(NotOwned))
            }
            Err(Unconfirmed::NotLoaded) => (ErrorCode::UnknownTopicOrPartition, None),
        };
        response.acknowledge_error = Some(code);
        response.acknowledge_message = cause.map(|cause| cause.to_string());
    }

    /// The location of a partition that the caller may read, and that this broker leads.
    fn locate(&self, (topic, index): NamedPartition) -> Result<Location, ErrorCode> {
        let topic = self.caller.topic(Operation::Read, &TopicKey::Id(topic));
        self.broker.location(topic.as_deref(), index)
    }
}
