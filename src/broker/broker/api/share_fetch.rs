//! ShareFetch (78) and ShareAcknowledge (79), versions 1 and 2.
//!
//! - A request first continues its session, then has its acknowledgements made durable, and then,
//!   if it is a ShareFetch, acquires `records`.
//! - Epoch 0 opens a session. Epoch -1 acknowledges, closes it and releases its locks.
//! - A client that is over its byte rate acquires nothing, and so uses no attempts up.

mod records;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::caller::Caller;
use super::leader_hints::Hints;
use crate::broker::authorization::Resource;
use crate::broker::shares::acknowledge::{Member, Unconfirmed};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::config::MemoryUse;
use crate::coordinator::share::{
    AcknowledgeError, Acknowledgement, Acknowledgements, NamedPartition, Session, SessionError,
    SessionKey, SessionLimits,
};
use crate::format::acl::Operation;
use crate::net::{Answer, AnswerPart, ConnectionInfo};
use crate::wire::error::ErrorCode;
use crate::wire::frame::RequestHeader;
use crate::wire::share_fetch::{ShareAnswer, ShareLimits, ShareRequest};
use crate::wire::topics::TopicKey;

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// The longest member id, in UTF-16 units.
const MEMBER_ID_LENGTH_MAX: usize = 36;
/// The partitions of all share sessions together, without a memory budget.
const SESSION_PARTITIONS_MAX: usize = 2_000_000;

/// A request whose session is in order.
struct Call<'a> {
    broker: &'a Rc<BrokerShard>,
    header: &'a RequestHeader,
    caller: Caller<'a>,
    key: SessionKey,
    session: Session,
    /// The partitions that are new to the session, in ascending order.
    added: Vec<NamedPartition>,
    answer: ShareAnswer,
    batches: Batches,
}

/// The batches of the partitions in which records were acquired.
type Batches = BTreeMap<NamedPartition, Vec<AnswerPart>>;

/// Answers a request of either API.
pub async fn answer(
    broker: Rc<BrokerShard>,
    header: RequestHeader,
    connection: ConnectionInfo,
    request: ShareRequest,
) -> Answer {
    broker.served().await;
    let (broker, header) = (&broker, &header);
    let caller = Caller::new(broker, &connection, header.api_key);
    let begun = check(broker, caller, &request).and_then(|key| {
        let continued = continue_session(broker, &connection, &key, &request);
        let (session, added) = continued.map_err(|error| session_error(broker, error))?;
        let (answer, batches) = Default::default();
        Ok(Call { broker, header, caller, key, session, added, answer, batches })
    });
    match begun {
        Ok(call) => call.run(request).await,
        Err(code) => {
            // Clients repeat this request without a pause.
            if code == ErrorCode::ShareSessionLimitReached {
                let pause =
                    tokio::time::sleep(patience(broker, request.limits.unwrap_or_default()));
                broker.stopping.unless_closing(pause).await;
            }
            join(header, &ShareAnswer { error: Some(code), ..Default::default() }, Batches::new())
        }
    }
}

fn join(header: &RequestHeader, answer: &ShareAnswer, batches: Batches) -> Answer {
    let mut batches = batches.into_values();
    let parts =
        |piece| [AnswerPart::Bytes(piece)].into_iter().chain(batches.next().unwrap_or_default());
    match answer.encode(header) {
        Ok(pieces) => Answer::Parts(pieces.into_iter().flat_map(parts).collect()),
        Err(error) => Answer::Close(error.to_string()),
    }
}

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
    let opens = request.limits.is_some() && request.epoch == OPENING_EPOCH;
    let is_invalid = !(1..=MEMBER_ID_LENGTH_MAX).contains(&member.encode_utf16().count())
        || (request.is_renewal && request.limits.is_some_and(|it| it != ShareLimits::default()))
        || (opens && request.partitions.values().any(|it| !it.is_empty()));
    if is_invalid { Err(ErrorCode::InvalidRequest) } else { Ok(SessionKey { group, member }) }
}

/// Returns the session, and the partitions that the request adds to it.
fn continue_session(
    broker: &BrokerShard,
    connection: &ConnectionInfo,
    key: &SessionKey,
    request: &ShareRequest,
) -> Result<(Session, Vec<NamedPartition>), SessionError> {
    let (config, is_fetch) = (broker.config(), request.limits.is_some());
    let limits = SessionLimits {
        sessions: config.coordinators.shares.sessions_max,
        partitions: broker
            .shared
            .config
            .memory
            .limit(MemoryUse::ShareSessionPartitions, SESSION_PARTITIONS_MAX),
    };
    let named = Vec::from_iter(request.partitions.keys().copied().filter(|_| is_fetch));
    let mut sessions = broker.shared.share_sessions();
    match request.epoch {
        OPENING_EPOCH if is_fetch => {
            Ok((sessions.open(key, &mut connection.token(), named[..].into(), limits)?, named))
        }
        OPENING_EPOCH => Err(SessionError::WrongEpoch),
        CLOSING_EPOCH => Ok((sessions.close(key).ok_or(SessionError::NotFound)?, Vec::new())),
        epoch => sessions.advance(key, epoch, (&named, &request.forgotten), limits),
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

/// No request waits longer than a connection may be idle.
fn patience(broker: &BrokerShard, limits: ShareLimits) -> Duration {
    let idle_ms = broker.shared.config.connection_idle_ms_max.unwrap_or(u64::MAX);
    Duration::from_millis(u64::try_from(limits.wait_max_ms).unwrap_or(0).min(idle_ms))
}

fn name_of(location: Location) -> NamedPartition {
    (location.topic, location.partition.0.cast_signed())
}

impl Call<'_> {
    async fn run(mut self, request: ShareRequest) -> Answer {
        let Call { broker, header, caller: Caller { connection, .. }, .. } = self;
        let member = Member::new(broker, self.key.clone(), self.session.number);
        self.answer.lock_duration_ms = member.config.lock_duration_ms;
        let began = tokio::time::Instant::now();
        if request.limits.is_none() || request.partitions.values().any(|it| !it.is_empty()) {
            self.acknowledge(&member, request.partitions, request.is_renewal).await;
        }
        if request.epoch == CLOSING_EPOCH {
            member.release(broker.clone()).await;
        } else if let Some(limits) = request.limits {
            let (deadline, is_exact) = (began + patience(broker, limits), request.is_exact);
            self.fetch(records::Asked { limits, deadline, is_exact, epoch: request.epoch }).await;
        }
        Hints::of(broker, connection).for_shares(broker, &mut self.answer);
        join(header, &self.answer, self.batches)
    }

    async fn acknowledge(
        &mut self,
        member: &Member,
        named: BTreeMap<NamedPartition, Vec<Acknowledgement>>,
        is_renewal: bool,
    ) {
        let mut by_shard = vec![Vec::new(); self.broker.shared.shards];
        for (name, all) in named {
            let is_empty = all.is_empty();
            match (self.locate(name), Acknowledgements::new(all, is_renewal)) {
                (Ok(_) | Err(ErrorCode::NotLeaderOrFollower), _) if is_empty => {
                    self.confirm(name, Ok(()))
                }
                (Ok(location), Some(all)) => by_shard[location.shard].push((location, all)),
                (Err(code @ ErrorCode::UnknownTopicId), _) | (Err(code), Some(_)) => {
                    self.confirm(name, Err(Unconfirmed::Failed(code)));
                }
                (_, None) => {
                    self.confirm(name, Err(Unconfirmed::Failed(ErrorCode::InvalidRequest)))
                }
            }
        }
        let parts = by_shard.into_iter().enumerate().filter(|(_, all)| !all.is_empty());
        let asked = Vec::from_iter(parts.map(|(shard, all)| {
            let (names, member) =
                (Vec::from_iter(all.iter().map(|it| name_of(it.0))), member.clone());
            (names, self.broker.peers.ask(shard, move |broker| member.acknowledge(&broker, all)))
        }));
        for (names, asked) in asked {
            let mut outcomes = asked.await.unwrap_or_default().into_iter();
            for name in names {
                self.confirm(
                    name,
                    outcomes.next().unwrap_or(Err(Unconfirmed::Failed(UNRESPONSIVE))),
                );
            }
        }
    }

    fn confirm(&mut self, name: NamedPartition, outcome: Result<(), Unconfirmed>) {
        use AcknowledgeError::{NotHandedOut, NotHeld};
        let was_fetched = || {
            self.session.partitions.binary_search(&name).is_ok()
                && self.added.binary_search(&name).is_err()
        };
        let answer = self.answer.partitions.entry(name).or_default();
        let (code, cause) = match outcome {
            Ok(()) => return,
            Err(Unconfirmed::Failed(code)) => (code, None),
            Err(Unconfirmed::Refused(NotHandedOut)) => {
                (ErrorCode::InvalidRequest, Some(NotHandedOut))
            }
            Err(Unconfirmed::Refused(cause)) => (ErrorCode::InvalidRecordState, Some(cause)),
            Err(Unconfirmed::NotLoaded) if was_fetched() => {
                (ErrorCode::InvalidRecordState, Some(NotHeld))
            }
            Err(Unconfirmed::NotLoaded) => (ErrorCode::UnknownTopicOrPartition, None),
        };
        answer.acknowledge_error = Some(code);
        answer.acknowledge_message = cause.map(|it| it.to_string());
    }

    /// The location of a partition that the caller may read, and that this broker leads.
    fn locate(&self, (topic, index): NamedPartition) -> Result<Location, ErrorCode> {
        let topic = self.caller.topic(Operation::Read, &TopicKey::Id(topic));
        self.broker.location(topic.as_deref(), index)
    }
}
