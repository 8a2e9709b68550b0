//! Fetch sessions (KIP-227). A shard remembers which partitions a client fetches, so that a request
//! names only the changes, and a response only the partitions with news. The time and the ids of
//! new sessions are arguments.
//!
//! - A full request (epoch 0) creates a session if there is room, and epoch -1 ends one. Any other
//!   request must have the session's next epoch.
//! - A shard has room for `max.incremental.fetch.session.cache.slots` sessions, with
//!   [`PARTITIONS_MAX`] partitions in all. A new session evicts one that has been unused for
//!   [`STALE_MS`], or a smaller one that was created that long ago. A follower's session also
//!   evicts any consumer's, and is never evicted by a consumer's while it is in use.
//! - No session keeps a name that is longer than a topic's can be, so the names' bytes are bounded
//!   too.
//! - A partition's *place* is a number that gives its rank in the order of reading. A partition
//!   that returned records gets a new place at the end, so that none starves under small limits.
//! - A request skips the *parked* partitions, which have no news. See `parking`.

mod parking;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use self::parking::Parking;
pub use self::parking::{FollowerTerms, Terms};
use crate::format::names::TOPIC_NAME_BYTES_MAX;
use crate::shard::{Feed, Subscription};
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{FetchPartition, FetchRequest, PartitionResponse, Records};
use crate::wire::topics::{TopicGroup, TopicGroups, TopicKey};

/// The most partitions that all sessions of a shard have together. They take about 120 MB, or 360
/// MB if each has a topic of its own with the longest name.
pub const PARTITIONS_MAX: usize = 400_000;

/// A session that has been unused for this time, or is this old, may be evicted
/// (`ServerConfigs#MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
pub const STALE_MS: u64 = 120_000;

/// The id that stands for no session.
pub const NONE: i32 = 0;

/// The epoch of a request that asks for a new session.
const INITIAL_EPOCH: i32 = 0;

/// The epoch of a request that ends its session, or wants none.
const FINAL_EPOCH: i32 = -1;

/// The relation of a request to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Context {
    /// The request has no session.
    Sessionless,
    /// The response creates a session for a consumer.
    Full,
    /// The response creates a session for another broker.
    FullOfFollower,
    /// The request continues a session.
    Incremental {
        /// The session's id.
        id: i32,
        /// The session's epoch until the next request comes.
        epoch: i32,
    },
}

impl Context {
    /// Whether the response creates a session.
    pub fn is_full(self) -> bool {
        matches!(self, Context::Full | Context::FullOfFollower)
    }
}

/// The sessions of one shard.
#[derive(Debug)]
pub struct Sessions {
    slots_max: usize,
    partitions_max: usize,
    sessions: FxHashMap<i32, Session>,
    /// The number of partitions in all sessions.
    partitions: usize,
}

/// The partitions that one client fetches.
#[derive(Debug)]
pub struct Session {
    /// Whether the topics are named by id.
    by_id: bool,
    is_of_follower: bool,
    epoch: i32,
    created_ms: u64,
    used_ms: u64,
    /// The partitions in the order in which they are read.
    order: Order,
    /// The places of each topic's partitions in `order`.
    places: HashMap<TopicKey, Places>,
    /// The places of the partitions that the current request reads, in the request's order.
    requested: Vec<u64>,
}

/// A session's partitions by their places.
#[derive(Default, Debug)]
struct Order {
    by_place: BTreeMap<u64, Cached>,
    parking: Parking,
    /// The place for the next partition that goes to the end.
    next_place: u64,
}

/// The places of one topic's partitions, by their numbers. A topic's name is thus looked up once,
/// however many partitions the topic has.
type Places = HashMap<i32, u64>;

/// A partition of a session: the client's last request for it, and the offsets that the client was
/// last told.
#[derive(Debug)]
pub struct Cached {
    topic: TopicKey,
    request: FetchPartition,
    high_watermark: i64,
    log_start: i64,
    /// The session's epoch while it served the last request that named the partition.
    named_in_epoch: i32,
}

/// The data with which a request subscribes to those of its partitions that have no news.
pub struct Subscribing {
    /// The session's feed.
    pub feed: Arc<Feed>,
    /// The subscription's key for each partition of the request. A partition that the client has
    /// just named gets none, because it is likely to have records again before the request ends.
    pub keys: Vec<Option<u64>>,
}

impl Sessions {
    /// Creates an empty cache for at most `slots_max` sessions.
    pub fn new(slots_max: usize) -> Sessions {
        Sessions::within(slots_max, PARTITIONS_MAX)
    }

    /// Creates an empty cache for at most `slots_max` sessions, with at most `partitions_max`
    /// partitions in all.
    pub fn within(slots_max: usize, partitions_max: usize) -> Sessions {
        Sessions { slots_max, partitions_max, sessions: FxHashMap::default(), partitions: 0 }
    }

    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Finds the relation of a request to a session, and applies the request's changes to that
    /// session. A request that continues a session gets its partitions from [`Sessions::ask`].
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn begin(
        &mut self,
        request: &mut FetchRequest,
        by_id: bool,
        now_ms: u64,
    ) -> Result<Context, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let can_keep = request.topics.iter().all(|group| is_keepable(&group.key));
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            self.remove(id);
            let creates_session = epoch == INITIAL_EPOCH && can_keep;
            return Ok(if creates_session { Context::Full } else { Context::Sessionless });
        }

        if !can_keep {
            // The client starts anew, and is served without a session.
            self.remove(id);
        }
        let session = self.sessions.get_mut(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }

        let old_count = session.order.len();
        session.used_ms = now_ms;
        session.epoch = next_epoch(epoch);
        session.update(request);
        let new_count = session.order.len();
        let context = Context::Incremental { id, epoch: session.epoch };
        self.partitions = self.partitions - old_count + new_count;

        if new_count == 0 {
            self.remove(id);
            return Ok(Context::Sessionless);
        }
        if self.partitions_max < self.partitions {
            // The client starts anew, and then finds out whether all its partitions fit.
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(context)
    }

    /// Fills a request that continues a session with the partitions that may have news. Without
    /// `terms`, these are all partitions of the session.
    ///
    /// # Errors
    /// As [`Sessions::last_told`].
    pub fn ask(
        &mut self,
        context: Context,
        request: &mut FetchRequest,
        terms: Option<Terms>,
    ) -> Result<(), ErrorCode> {
        if let Some(session) = self.current_mut(context)? {
            session.order.parking.wake_for(terms);
            session.fill_request(request);
        }
        Ok(())
    }

    /// Returns `None` unless the request continues a session that may park partitions.
    pub fn subscribing(&self, context: Context) -> Option<Subscribing> {
        let Ok(Some(session)) = self.current(context) else { return None };
        let feed = session.order.parking.feed()?.clone();
        let key_of = |&place: &u64| {
            let is_just_named = session.order.by_place[&place].named_in_epoch == session.epoch;
            if is_just_named { None } else { Some(place) }
        };
        Some(Subscribing { feed, keys: session.requested.iter().map(key_of).collect() })
    }

    /// Parks the partition at this index of the request, unless its response has news for the
    /// client. The subscription must have been made before the response was computed.
    pub fn park(
        &mut self,
        context: Context,
        index: usize,
        response: &PartitionResponse,
        subscription: Subscription,
    ) {
        let Ok(Some(session)) = self.current_mut(context) else { return };
        let place = session.requested[index];
        if !session.order.by_place[&place].must_tell(response) {
            session.order.parking.park(place, subscription);
        }
    }

    /// The feed of the request's session, if its partitions may be parked.
    pub fn feed(&self, context: Context) -> Option<Arc<Feed>> {
        self.current(context).ok()??.order.parking.feed().cloned()
    }

    /// Parks all partitions of the request. `subscribe` gets the index and the feed's key of each.
    pub fn park_requested(
        &mut self,
        context: Context,
        subscribe: impl Fn(usize, u64) -> Subscription,
    ) {
        let Ok(Some(session)) = self.current_mut(context) else { return };
        for (index, &place) in session.requested.iter().enumerate() {
            session.order.parking.park(place, subscribe(index, place));
        }
    }

    /// The high watermarks that the client was last told, or -1, in the order of a request that has
    /// just begun. There are none unless the request continues a session.
    pub fn told_high_watermarks(&self, context: Context) -> impl Iterator<Item = i64> {
        self.last_told(context).into_iter().flatten().map(|cached| cached.high_watermark)
    }

    /// The cached state of each partition, in the request's order. That order holds until the
    /// session's epoch changes. There are no partitions unless the request continues a session.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH if another request has come meanwhile, and
    /// FETCH_SESSION_ID_NOT_FOUND if the session has been evicted.
    pub fn last_told(&self, context: Context) -> Result<impl Iterator<Item = &Cached>, ErrorCode> {
        let session = self.current(context)?;
        Ok(session.into_iter().flat_map(Session::requested_partitions))
    }

    /// The session that a request continues, if there is one.
    fn current(&self, context: Context) -> Result<Option<&Session>, ErrorCode> {
        let Context::Incremental { id, epoch } = context else { return Ok(None) };
        let session = self.sessions.get(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        Ok(Some(session))
    }

    fn current_mut(&mut self, context: Context) -> Result<Option<&mut Session>, ErrorCode> {
        let Context::Incremental { id, .. } = context else { return Ok(None) };
        self.current(context)?;
        Ok(self.sessions.get_mut(&id))
    }

    /// Notes that a response is being sent, so that the client knows its contents from now on. For
    /// a full request this creates the session. Returns the session's id, or [`NONE`].
    ///
    /// The topics of `request` must match `responses`, which may leave out the partitions without
    /// news.
    pub fn commit(
        &mut self,
        context: Context,
        request: &FetchRequest,
        responses: &[PartitionResponse],
        new_id: i32,
        by_id: bool,
        now_ms: u64,
    ) -> i32 {
        match context {
            Context::Sessionless => NONE,
            Context::Full | Context::FullOfFollower => {
                let is_of_follower = context == Context::FullOfFollower;
                let has_room = self.make_room(responses.len(), is_of_follower, now_ms);
                if !has_room || self.sessions.contains_key(&new_id) {
                    return NONE;
                }
                let mut session = Session { is_of_follower, ..Session::new(by_id, now_ms) };
                session.add_full_request(request, responses);
                self.partitions += session.order.len();
                self.sessions.insert(new_id, session);
                new_id
            }
            Context::Incremental { id, .. } => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.note_responses(request, responses);
                }
                id
            }
        }
    }

    /// Takes a session out, because it has ended or moves to another shard with its connection.
    pub fn remove(&mut self, id: i32) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.partitions -= session.order.len();
        Some(session)
    }

    /// Adds a session that has moved here with its connection. If there is no room, the session is
    /// dropped and its client starts anew.
    pub fn adopt(&mut self, id: i32, session: Session, now_ms: u64) {
        let has_room = self.make_room(session.order.len(), session.is_of_follower, now_ms);
        if has_room && !self.sessions.contains_key(&id) {
            self.partitions += session.order.len();
            self.sessions.insert(id, session);
        }
    }

    /// Evicts sessions until a new one with `count` partitions fits. Returns whether it does.
    fn make_room(&mut self, count: usize, is_of_follower: bool, now_ms: u64) -> bool {
        if count == 0 || self.partitions_max < count || self.slots_max == 0 {
            return false;
        }
        while !self.has_room_for(count) {
            let Some(id) = self.choose_victim(count, is_of_follower, now_ms) else { return false };
            self.remove(id);
        }
        true
    }

    fn has_room_for(&self, count: usize) -> bool {
        self.sessions.len() < self.slots_max && self.partitions + count <= self.partitions_max
    }

    /// Chooses the session to evict for a new one with `count` partitions, if any may be evicted.
    fn choose_victim(&self, count: usize, is_of_follower: bool, now_ms: u64) -> Option<i32> {
        let is_long_ago = |time_ms: u64| STALE_MS < now_ms.saturating_sub(time_ms);

        let (&id, least_recent) =
            self.sessions.iter().min_by_key(|(_, session)| session.used_ms)?;
        if is_long_ago(least_recent.used_ms) {
            return Some(id);
        }

        let is_evictable = |session: &Session| {
            is_long_ago(session.created_ms) || (is_of_follower && !session.is_of_follower)
        };
        let (worth, id) = self
            .sessions
            .iter()
            .filter(|(_, session)| is_evictable(session))
            .map(|(&id, session)| (session.worth(), id))
            .min()?;
        let new_worth = Worth { is_of_follower, partitions: count };
        (worth <= new_worth).then_some(id)
    }
}

/// Orders sessions for eviction. A follower's session is worth more than any consumer's, and then a
/// larger one more than a smaller one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Worth {
    is_of_follower: bool,
    partitions: usize,
}

/// The epoch after this one. It wraps around to 1, because 0 marks a full request.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Whether a session may keep this key. A name must not be longer than a topic's can be.
fn is_keepable(key: &TopicKey) -> bool {
    match key {
        TopicKey::Name(name) => name.len() <= TOPIC_NAME_BYTES_MAX,
        TopicKey::Id(_) => true,
    }
}

/// Copies a key, so that it does not keep its request's frame in memory.
fn detach(key: &TopicKey) -> TopicKey {
    match key {
        TopicKey::Name(name) => TopicKey::Name(StrBytes::from_string(name.to_string())),
        TopicKey::Id(id) => TopicKey::Id(*id),
    }
}

impl Session {
    fn new(by_id: bool, now_ms: u64) -> Session {
        Session {
            by_id,
            is_of_follower: false,
            epoch: next_epoch(INITIAL_EPOCH),
            created_ms: now_ms,
            used_ms: now_ms,
            order: Order::default(),
            places: HashMap::new(),
            requested: Vec::new(),
        }
    }

    fn worth(&self) -> Worth {
        Worth { is_of_follower: self.is_of_follower, partitions: self.order.len() }
    }

    /// Finds or adds a topic. Returns the session's copy of its key, which all its partitions
    /// share, together with its places and the order.
    fn topic_entry(&mut self, key: &TopicKey) -> (TopicKey, &mut Places, &mut Order) {
        let shared_key = match self.places.get_key_value(key) {
            Some((existing_key, _)) => existing_key.clone(),
            None => detach(key),
        };
        let places = self.places.entry(shared_key.clone()).or_default();
        (shared_key, places, &mut self.order)
    }

    /// Adds the partitions of the request that creates the session, with their responses.
    fn add_full_request(&mut self, request: &FetchRequest, responses: &[PartitionResponse]) {
        let mut partitions = request.partitions.iter().zip(responses);
        for group in request.topics.iter().filter(|group| 0 < group.partitions) {
            let (topic, places, order) = self.topic_entry(&group.key);
            for (partition, response) in partitions.by_ref().take(group.partitions) {
                order.add(&topic, places, *partition, INITIAL_EPOCH);
                order.note_response(places, response);
            }
        }
    }

    /// Adds or updates the partitions that a request names, and removes those that it forgets.
    fn update(&mut self, request: &FetchRequest) {
        let epoch = self.epoch;
        let mut partitions = request.partitions.iter();
        for group in request.topics.iter().filter(|group| 0 < group.partitions) {
            let (topic, places, order) = self.topic_entry(&group.key);
            for partition in partitions.by_ref().take(group.partitions) {
                order.add(&topic, places, *partition, epoch);
            }
        }

        for forgotten in &request.forgotten {
            let Some(places) = self.places.get_mut(&forgotten.key) else { continue };
            for index in &forgotten.partitions {
                if let Some(place) = places.remove(index) {
                    self.order.by_place.remove(&place);
                    self.order.parking.remove(place);
                }
            }
            if places.is_empty() {
                self.places.remove(&forgotten.key);
            }
        }
    }

    /// The partitions that the current request reads, in the request's order.
    fn requested_partitions(&self) -> impl Iterator<Item = &Cached> {
        self.requested.iter().map(|place| &self.order.by_place[place])
    }

    /// Replaces the request's partitions with those of the session that are not parked.
    fn fill_request(&mut self, request: &mut FetchRequest) {
        self.requested.clear();
        self.requested.extend(self.order.parking.awake());

        let mut topics = TopicGroups::new();
        let mut partitions = SmallVec::with_capacity(self.requested.len());
        for cached in self.requested_partitions() {
            match topics.last_mut() {
                Some(group) if is_same_topic(&group.key, &cached.topic) => group.partitions += 1,
                _ => topics.push(TopicGroup { key: cached.topic.clone(), partitions: 1 }),
            }
            partitions.push(cached.request);
        }
        request.topics = topics;
        request.partitions = partitions;
    }

    /// Remembers the offsets that a response tells the client.
    fn note_responses(&mut self, request: &FetchRequest, responses: &[PartitionResponse]) {
        let mut responses = responses.iter();
        for group in &request.topics {
            let mut places = self.places.get_mut(&group.key);
            for response in responses.by_ref().take(group.partitions) {
                if let Some(places) = &mut places {
                    self.order.note_response(places, response);
                }
            }
        }
    }
}

/// Whether two keys of one session name the same topic. A topic's partitions share the bytes of its
/// name, so comparing the addresses is enough.
fn is_same_topic(first: &TopicKey, second: &TopicKey) -> bool {
    match (first, second) {
        (TopicKey::Name(first), TopicKey::Name(second)) => {
            first.len() == second.len() && std::ptr::eq(first.as_ptr(), second.as_ptr())
        }
        _ => first == second,
    }
}

impl Order {
    fn len(&self) -> usize {
        self.by_place.len()
    }

    /// Adds a partition at the end, or updates it if the session has it. It is awake afterwards.
    fn add(&mut self, topic: &TopicKey, places: &mut Places, request: FetchPartition, epoch: i32) {
        if let Some(place) = places.get(&request.index) {
            let cached = self.by_place.get_mut(place).expect("every place has its partition");
            cached.request = request;
            cached.named_in_epoch = epoch;
            self.parking.wake(*place);
            return;
        }

        // The offsets are -1 because the client has been told nothing yet.
        let cached = Cached {
            topic: topic.clone(),
            request,
            high_watermark: -1,
            log_start: -1,
            named_in_epoch: epoch,
        };
        self.push_back(places, request.index, cached);
    }

    /// Gives a partition the place at the end, and makes it awake.
    fn push_back(&mut self, places: &mut Places, index: i32, cached: Cached) {
        let place = self.next_place;
        self.next_place += 1;
        places.insert(index, place);
        self.by_place.insert(place, cached);
        self.parking.wake(place);
    }

    /// Remembers the offsets that the client is told for a partition. A partition with records
    /// moves to the end.
    fn note_response(&mut self, places: &mut Places, response: &PartitionResponse) {
        let Some(place) = places.get(&response.index).copied() else { return };
        let cached = self.by_place.get_mut(&place).expect("every place has its partition");
        // After an error, the -1 makes the next response name the partition again.
        cached.high_watermark = if response.error.is_none() { response.high_watermark } else { -1 };
        cached.log_start = response.log_start;

        // The request may have parked the partition, and found news afterwards.
        self.parking.wake(place);
        if response.records != Records::Empty {
            let cached = self.by_place.remove(&place).expect("just looked at");
            self.parking.remove(place);
            self.push_back(places, response.index, cached);
        }
    }
}

impl Cached {
    /// Whether this response has news for the client, and so has to be sent.
    pub fn must_tell(&self, response: &PartitionResponse) -> bool {
        response.records != Records::Empty
            || self.high_watermark != response.high_watermark
            || self.log_start != response.log_start
            || response.preferred_replica != -1
            || !response.error.is_none()
            || response.diverging.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{BrokerId, ByteCount, LeaderEpoch, TopicId};

    fn request(id: i32, epoch: i32, partitions: &[(&str, i32)]) -> FetchRequest {
        let mut request = FetchRequest {
            replica: BrokerId(-1),
            replica_epoch: -1,
            wait_max_ms: 0,
            bytes_min: 1,
            bytes_max: 1_000,
            isolation_level: 0,
            session_id: id,
            session_epoch: epoch,
            topics: TopicGroups::new(),
            partitions: SmallVec::new(),
            forgotten: Vec::new(),
            rack: StrBytes::new(),
            cluster_id: None,
        };
        for (topic, index) in partitions {
            request.topics.push(TopicGroup { key: key(topic), partitions: 1 });
            request.partitions.push(FetchPartition {
                index: *index,
                leader_epoch: LeaderEpoch::NONE,
                offset: 0,
                last_fetched_epoch: LeaderEpoch::NONE,
                log_start: -1,
                bytes_max: 100,
            });
        }
        request
    }

    fn key(topic: &str) -> TopicKey {
        TopicKey::Name(StrBytes::from_string(topic.to_owned()))
    }

    fn told(index: i32, high_watermark: i64, bytes: u64) -> PartitionResponse {
        let records = if bytes == 0 { Records::Empty } else { Records::Slice(ByteCount(bytes)) };
        PartitionResponse {
            error: ErrorCode::None,
            high_watermark,
            last_stable: high_watermark,
            log_start: 0,
            records,
            ..PartitionResponse::refused(index, ErrorCode::None)
        }
    }

    /// The state that a response reports for every partition.
    struct Log {
        high_watermark: i64,
        bytes: u64,
    }

    const IDLE: Log = Log { high_watermark: 5, bytes: 0 };

    fn select(
        sessions: &Sessions,
        context: Context,
        responses: &[PartitionResponse],
    ) -> Result<Vec<bool>, ErrorCode> {
        let mut told = sessions.last_told(context)?;
        Ok(responses
            .iter()
            .map(|response| told.next().is_none_or(|cached| cached.must_tell(response)))
            .collect())
    }

    fn begin(
        sessions: &mut Sessions,
        request: &mut FetchRequest,
        by_id: bool,
        now_ms: u64,
    ) -> Result<Context, ErrorCode> {
        let context = sessions.begin(request, by_id, now_ms)?;
        sessions.ask(context, request, None)?;
        Ok(context)
    }

    /// Answers one request. Returns the session's id and the partitions that the response names.
    fn exchange(
        sessions: &mut Sessions,
        mut request: FetchRequest,
        new_id: i32,
        Log { high_watermark, bytes }: Log,
        now_ms: u64,
    ) -> Result<(i32, Vec<i32>), ErrorCode> {
        let context = begin(sessions, &mut request, false, now_ms)?;
        let responses: Vec<PartitionResponse> = request
            .partitions
            .iter()
            .map(|partition| told(partition.index, high_watermark, bytes))
            .collect();
        let chosen = select(sessions, context, &responses)?;
        let id = sessions.commit(context, &request, &responses, new_id, false, now_ms);
        let named = responses.iter().enumerate().filter(|(at, _)| chosen[*at]);
        Ok((id, named.map(|(_, response)| response.index).collect()))
    }

    #[test]
    fn no_session_keeps_a_name_that_no_topic_can_have() {
        let mut sessions = Sessions::new(10);
        let mut ask = |id, epoch, bytes| {
            let request = request(id, epoch, &[(&"n".repeat(bytes), 0)]);
            exchange(&mut sessions, request, 7, Log { high_watermark: 0, bytes: 0 }, 0)
                .map(|(id, _)| id)
        };
        assert_eq!(ask(NONE, 0, 250), Ok(NONE));
        assert_eq!(ask(NONE, 0, 249), Ok(7));
        assert_eq!(ask(7, 1, 250), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!((sessions.count(), sessions.partitions), (0, 0));
    }

    #[test]
    fn an_incremental_answer_names_what_is_new() {
        let mut sessions = Sessions::new(10);
        let full = request(0, 0, &[("t", 0), ("t", 1)]);
        assert_eq!(exchange(&mut sessions, full, 7, IDLE, 0), Ok((7, vec![0, 1])));
        let grown = |bytes| Log { high_watermark: 6, bytes };
        let again = |epoch| request(7, epoch, &[]);
        assert_eq!(exchange(&mut sessions, again(1), 0, IDLE, 0), Ok((7, vec![])));
        assert_eq!(exchange(&mut sessions, again(2), 0, grown(0), 0), Ok((7, vec![0, 1])));
        assert_eq!(exchange(&mut sessions, again(3), 0, grown(10), 0), Ok((7, vec![0, 1])));
        assert_eq!(exchange(&mut sessions, again(4), 0, grown(0), 0), Ok((7, vec![])));
    }

    #[test]
    fn partitions_come_and_go_with_a_request() {
        let mut sessions = Sessions::new(10);
        exchange(&mut sessions, request(0, 0, &[("t", 0)]), 7, IDLE, 0).expect("a session");
        let mut change = request(7, 1, &[("u", 4)]);
        change
            .forgotten
            .push(crate::wire::fetch::ForgottenTopic { key: key("t"), partitions: vec![0] });
        assert_eq!(exchange(&mut sessions, change, 0, IDLE, 0), Ok((7, vec![4])));
        let mut last = request(7, 2, &[]);
        last.forgotten
            .push(crate::wire::fetch::ForgottenTopic { key: key("u"), partitions: vec![4] });
        let outcome = exchange(&mut sessions, last, 0, IDLE, 0);
        assert_eq!(outcome, Ok((NONE, vec![])), "an empty session ends");
        assert_eq!((sessions.count(), sessions.partitions), (0, 0));
    }

    #[test]
    fn wrong_sessions_and_epochs_are_refused() {
        let mut sessions = Sessions::new(10);
        exchange(&mut sessions, request(0, 0, &[("t", 0)]), 7, IDLE, 0).expect("a session");
        let mut outcome = |id, epoch| exchange(&mut sessions, request(id, epoch, &[]), 0, IDLE, 0);
        assert_eq!(outcome(8, 1), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(outcome(7, 2), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(outcome(7, 1), Ok((7, vec![])));
        assert_eq!(outcome(7, 1), Err(ErrorCode::InvalidFetchSessionEpoch), "it has been used");
        let by_id = sessions.begin(&mut request(7, 2, &[]), true, 0);
        assert_eq!(by_id, Err(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(outcome_of_end(&mut sessions), Ok((NONE, vec![0])));
        assert_eq!(sessions.count(), 0);
    }

    fn outcome_of_end(sessions: &mut Sessions) -> Result<(i32, Vec<i32>), ErrorCode> {
        exchange(sessions, request(7, -1, &[("t", 0)]), 9, IDLE, 0)
    }

    #[test]
    fn a_request_that_is_overtaken_gets_no_answer_of_the_session() {
        let mut sessions = Sessions::new(10);
        exchange(&mut sessions, request(0, 0, &[("t", 0)]), 7, IDLE, 0).expect("a session");
        let mut slow = request(7, 1, &[]);
        let context = sessions.begin(&mut slow, false, 0).expect("the next epoch");
        exchange(&mut sessions, request(7, 2, &[]), 0, IDLE, 0).expect("the one after");
        let outcome = select(&sessions, context, &[told(0, 6, 0)]);
        assert_eq!(outcome, Err(ErrorCode::InvalidFetchSessionEpoch));
    }

    #[test]
    fn a_partition_that_gave_records_goes_to_the_end() {
        let mut sessions = Sessions::new(10);
        let full = request(0, 0, &[("t", 0), ("t", 1), ("u", 0)]);
        exchange(&mut sessions, full, 7, IDLE, 0).expect("a session");
        let mut next = request(7, 1, &[]);
        let context = begin(&mut sessions, &mut next, false, 0).expect("the next epoch");
        let responses = [told(0, 5, 10), told(1, 5, 0), told(0, 5, 0)];
        let chosen = select(&sessions, context, &responses).expect("nobody overtook it");
        assert_eq!(chosen, [true, false, false]);
        sessions.commit(context, &next, &responses, 0, false, 0);
        let mut after = request(7, 2, &[]);
        begin(&mut sessions, &mut after, false, 0).expect("the next epoch");
        let groups = after.topics.iter();
        let keys = groups.flat_map(|group| std::iter::repeat_n(&group.key, group.partitions));
        let order: Vec<_> = keys
            .zip(&after.partitions)
            .map(|(key, partition)| (key.clone(), partition.index))
            .collect();
        assert_eq!(order, [(key("t"), 1), (key("u"), 0), (key("t"), 0)]);
    }

    #[test]
    fn room_is_made_by_stale_sessions_and_by_old_smaller_ones() {
        let mut sessions = Sessions::new(2);
        let mut full = |new_id, count: i32, now_ms| {
            let partitions: Vec<_> = (0..count).map(|index| ("t", index)).collect();
            let outcome = exchange(&mut sessions, request(0, 0, &partitions), new_id, IDLE, now_ms);
            (outcome.expect("a full request").0, sessions.count())
        };
        assert_eq!(full(1, 3, 0), (1, 1));
        assert_eq!(full(2, 5, 100_000), (2, 2));
        assert_eq!(full(3, 9, 110_000), (NONE, 2), "both are in use");
        assert_eq!(full(3, 1, 120_001), (3, 2), "the first one is stale");
        assert_eq!(sessions.partitions, 6);
        // The second one is old, but used; it goes for a larger one only.
        exchange(&mut sessions, request(2, 1, &[]), 0, IDLE, 220_000).expect("the next epoch");
        exchange(&mut sessions, request(3, 1, &[]), 0, IDLE, 220_000).expect("the next epoch");
        let mut full = |new_id, count: i32| {
            let partitions: Vec<_> = (0..count).map(|index| ("t", index)).collect();
            let full = request(0, 0, &partitions);
            exchange(&mut sessions, full, new_id, IDLE, 230_000).expect("a full request").0
        };
        assert_eq!(full(4, 4), NONE);
        assert_eq!(full(5, 6), 5);
    }

    #[test]
    fn a_followers_session_displaces_a_consumers_and_not_the_reverse() {
        let mut sessions = Sessions::new(1);
        let large = || request(0, 0, &[("t", 0), ("t", 1)]);
        exchange(&mut sessions, large(), 7, IDLE, 0).expect("a session");
        let small = request(0, 0, &[("t", 0)]);
        let responses = [told(0, 5, 0)];
        assert_eq!(sessions.commit(Context::FullOfFollower, &small, &responses, 8, false, 0), 8);
        assert_eq!(sessions.commit(Context::FullOfFollower, &small, &responses, 9, false, 0), NONE);
        let context =
            begin(&mut sessions, &mut request(8, 1, &[]), false, STALE_MS).expect("it is kept");
        assert!(sessions.told_high_watermarks(context).eq([5]));
        let outcome = exchange(&mut sessions, large(), 7, IDLE, STALE_MS + 1);
        assert_eq!(outcome.map(|(id, _)| id), Ok(NONE));
    }

    #[test]
    fn without_room_there_are_no_sessions() {
        let mut sessions = Sessions::new(0);
        let full = request(0, 0, &[("t", 0)]);
        assert_eq!(exchange(&mut sessions, full, 7, IDLE, 0), Ok((NONE, vec![0])));
        let mut sessions = Sessions::new(1);
        assert_eq!(exchange(&mut sessions, request(0, 0, &[]), 7, IDLE, 0), Ok((NONE, vec![])));
    }

    #[test]
    fn topics_by_id_have_sessions_too() {
        let mut sessions = Sessions::new(1);
        let mut full = request(0, 0, &[("t", 0)]);
        full.topics[0].key = TopicKey::Id(TopicId([7; 16]));
        let context = sessions.begin(&mut full, true, 0).expect("a full request");
        let id = sessions.commit(context, &full, &[told(0, 5, 0)], 9, true, 0);
        assert_eq!(id, 9);
        let mut next = request(9, 1, &[]);
        begin(&mut sessions, &mut next, true, 0).expect("the next epoch");
        assert_eq!(next.topics[0].key, TopicKey::Id(TopicId([7; 16])));
    }

    #[test]
    fn epochs_go_round_without_becoming_a_full_requests() {
        assert_eq!(next_epoch(1), 2);
        assert_eq!(next_epoch(i32::MAX), 1);
    }
}
