//! Fetch sessions (KIP-227): what a client fetches is remembered by its shard, so that a request
//! names only what changes and a response only what has something new. Time and the ids of new
//! sessions are arguments.
//!
//! - A full request (epoch 0) makes a session, if there is room; epoch -1 ends one. Otherwise the
//!   epoch has to be the next one.
//! - The room is `max.incremental.fetch.session.cache.slots` sessions for each shard, and
//!   [`PARTITIONS_MAX`] partitions of all sessions together. A new session takes the place of one
//!   that nobody has used for [`STALE_MS`], or of a smaller one that is that old. A follower's
//!   session also takes the place of any consumer's, and never yields to one while it is used.
//! - No session keeps a name that is longer than a topic's can be, so their bytes are bounded, too.
//! - A partition that gave records goes to the end, so that none starves where limits are small.
//! - A request leaves out the partitions in `parking`, which have no news.

mod parking;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use smallvec::SmallVec;

use self::parking::Parking;
pub use self::parking::{FollowerTerms, Terms};
use crate::format::names::TOPIC_NAME_BYTES_MAX;
use crate::shard::{Feed, Subscription};
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{FetchPartition, FetchRequest, PartitionResponse, Records};
use crate::wire::topics::{TopicGroup, TopicGroups, TopicKey};

/// Partitions that all sessions of a shard may have together: some 120 MB, and 360 MB if each
/// has a topic of its own with the longest name.
pub const PARTITIONS_MAX: usize = 400_000;

/// How long a session has to be unused, or old, to make room
/// (`ServerConfigs#MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
pub const STALE_MS: u64 = 120_000;

/// No session.
pub const NONE: i32 = 0;

/// The epoch that makes a session.
const INITIAL: i32 = 0;

/// The epoch that wants none.
const FINAL: i32 = -1;

/// What a request has to do with a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Context {
    /// Nothing.
    Sessionless,
    /// Its response makes one.
    Full,
    /// Its response makes one for another broker.
    FullOfFollower,
    /// It goes on with this one, whose epoch is then this.
    Incremental {
        /// The session.
        id: i32,
        /// Its epoch, as long as no further request comes.
        epoch: i32,
    },
}

impl Context {
    /// Whether the response makes a session.
    pub fn is_full(self) -> bool {
        matches!(self, Context::Full | Context::FullOfFollower)
    }
}

/// The sessions of one shard.
#[derive(Debug)]
pub struct Sessions {
    slots_max: usize,
    partitions_max: usize,
    sessions: HashMap<i32, Session>,
    /// Partitions of all of them.
    partitions: usize,
}

/// What one client fetches.
#[derive(Debug)]
pub struct Session {
    /// Whether its topics are named by id.
    by_id: bool,
    is_of_follower: bool,
    epoch: i32,
    created_ms: u64,
    used_ms: u64,
    /// In the order in which they are read.
    order: Order,
    /// Where each topic's partitions stand in it.
    places: HashMap<TopicKey, Places>,
    /// The places of the partitions that the current request asks for, in its order.
    asked: Vec<u64>,
}

/// Partitions by their places.
#[derive(Default, Debug)]
struct Order {
    by_place: BTreeMap<u64, Cached>,
    parking: Parking,
    next: u64,
}

/// Places of a topic's partitions: a name is looked up once, however many it has.
type Places = HashMap<i32, u64>;

/// A partition of a session: what was asked, and what was last told.
#[derive(Debug)]
pub struct Cached {
    topic: TopicKey,
    wanted: FetchPartition,
    high_watermark: i64,
    log_start: i64,
    /// The session's epoch while it served the last request that named the partition.
    named_in: i32,
}

/// The subscriptions that a request should make for those of its partitions that it finds quiet.
pub struct Subscribing {
    /// The session's feed.
    pub feed: Arc<Feed>,
    /// A key for each partition of the request. A partition that the client has just named gets
    /// none, because it is likely to have records again before the request ends.
    pub keys: Vec<Option<u64>>,
}

impl Sessions {
    /// No sessions yet; at most so many.
    pub fn new(slots_max: usize) -> Sessions {
        Sessions::within(slots_max, PARTITIONS_MAX)
    }

    /// No sessions yet; at most so many, with at most so many partitions together.
    pub fn within(slots_max: usize, partitions_max: usize) -> Sessions {
        Sessions { slots_max, partitions_max, sessions: HashMap::new(), partitions: 0 }
    }

    /// How many sessions there are.
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Finds out what a request has to do with a session. One that goes on with a session gets its
    /// partitions from [`Sessions::ask`].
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
        if [INITIAL, FINAL].contains(&epoch) {
            self.remove(id);
            let is_wanted = epoch == INITIAL && can_keep;
            return Ok(if is_wanted { Context::Full } else { Context::Sessionless });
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
        let before = session.order.len();
        session.used_ms = now_ms;
        session.epoch = next(epoch);
        session.update(request);
        let after = session.order.len();
        let context = Context::Incremental { id, epoch: session.epoch };
        self.partitions = self.partitions - before + after;
        if after == 0 {
            self.remove(id);
            return Ok(Context::Sessionless);
        }
        if self.partitions_max < self.partitions {
            // The client starts anew, and finds out whether there is room for all of it.
            self.remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(context)
    }

    /// Has a request that goes on with a session ask for the partitions that may have news. Without
    /// terms these are all.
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
            session.ask(request);
        }
        Ok(())
    }

    /// Returns `None` unless the request goes on with a session that may park partitions.
    pub fn subscribing(&self, context: Context) -> Option<Subscribing> {
        let session = self.current(context).ok()??;
        let feed = session.order.parking.feed()?.clone();
        let key = |place: &u64| {
            let is_named = session.order.by_place[place].named_in == session.epoch;
            (!is_named).then_some(*place)
        };
        Some(Subscribing { feed, keys: session.asked.iter().map(key).collect() })
    }

    /// Parks the partition at this index of the request, unless the client has yet to hear of the
    /// response. The subscription has to be older than the response.
    pub fn park(
        &mut self,
        context: Context,
        index: usize,
        response: &PartitionResponse,
        subscription: Subscription,
    ) {
        let Ok(Some(session)) = self.current_mut(context) else { return };
        let place = session.asked[index];
        if !session.order.by_place[&place].must_tell(response) {
            session.order.parking.park(place, subscription);
        }
    }

    /// The high watermarks that the client was last told, or -1, in the order of a request that has
    /// just begun. There are none unless it goes on with a session.
    pub fn told_high_watermarks(&self, context: Context) -> impl Iterator<Item = i64> {
        self.last_told(context).into_iter().flatten().map(|it| it.high_watermark)
    }

    /// What the client was last told of each partition, in the request's order, which holds as long
    /// as the epoch does. There is nothing unless the request goes on with a session.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH when a further request came meanwhile,
    /// FETCH_SESSION_ID_NOT_FOUND when the session had to make room.
    pub fn last_told(&self, context: Context) -> Result<impl Iterator<Item = &Cached>, ErrorCode> {
        Ok(self.current(context)?.into_iter().flat_map(Session::asked))
    }

    /// The session that a request goes on with, if it does.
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

    /// The response is on its way: what it tells is known to the client from here on. A full
    /// request's response makes its session now. Returns the session's id, or [`NONE`]. The topics
    /// of `request` are those of `responses`, which may leave out what the client knows already.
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
                if !self.has_room(responses.len(), is_of_follower, now_ms)
                    || self.sessions.contains_key(&new_id)
                {
                    return NONE;
                }
                let mut session = Session { is_of_follower, ..Session::new(by_id, now_ms) };
                let mut asked = request.partitions.iter().zip(responses);
                for group in request.topics.iter().filter(|group| 0 < group.partitions) {
                    let (topic, places, order) = session.of_topic(&group.key);
                    for (wanted, response) in asked.by_ref().take(group.partitions) {
                        order.add(&topic, places, *wanted, INITIAL);
                        order.told(places, response);
                    }
                }
                self.partitions += session.order.len();
                self.sessions.insert(new_id, session);
                new_id
            }
            Context::Incremental { id, .. } => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.told(request, responses);
                }
                id
            }
        }
    }

    /// Takes a session out: it is over, or goes with its connection to another shard.
    pub fn remove(&mut self, id: i32) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.partitions -= session.order.len();
        Some(session)
    }

    /// Takes a session in that comes with its connection. Without room its client starts anew.
    pub fn adopt(&mut self, id: i32, session: Session, now_ms: u64) {
        if self.has_room(session.order.len(), session.is_of_follower, now_ms)
            && !self.sessions.contains_key(&id)
        {
            self.partitions += session.order.len();
            self.sessions.insert(id, session);
        }
    }

    /// Whether a session of so many partitions fits, once another has made room for it.
    fn has_room(&mut self, count: usize, is_of_follower: bool, now_ms: u64) -> bool {
        if count == 0 || self.partitions_max < count || self.slots_max == 0 {
            return false;
        }
        while self.slots_max <= self.sessions.len() || self.partitions_max < self.partitions + count
        {
            match self.dispensable(count, is_of_follower, now_ms) {
                Some(id) => drop(self.remove(id)),
                None => return false,
            }
        }
        true
    }

    /// The session that makes room for one of so many partitions.
    fn dispensable(&self, count: usize, is_of_follower: bool, now_ms: u64) -> Option<i32> {
        let is_past = |since_ms: u64| STALE_MS < now_ms.saturating_sub(since_ms);
        let stale = self.sessions.iter().min_by_key(|(_, session)| session.used_ms);
        if let Some((id, _)) = stale.filter(|(_, session)| is_past(session.used_ms)) {
            return Some(*id);
        }
        let may_go =
            |it: &Session| is_past(it.created_ms) || (is_of_follower && !it.is_of_follower);
        let worth = |it: &Session| (it.is_of_follower, it.order.len());
        let candidates = self.sessions.iter().filter(|(_, session)| may_go(session));
        let least = candidates.min_by_key(|(id, session)| (worth(session), **id));
        least.filter(|(_, session)| worth(session) <= (is_of_follower, count)).map(|(id, _)| *id)
    }
}

/// The epoch after this one; it never becomes that of a full request again.
fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

fn is_keepable(key: &TopicKey) -> bool {
    match key {
        TopicKey::Name(name) => name.len() <= TOPIC_NAME_BYTES_MAX,
        TopicKey::Id(_) => true,
    }
}

/// A key that keeps no frame in memory.
fn own(key: &TopicKey) -> TopicKey {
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
            epoch: next(INITIAL),
            created_ms: now_ms,
            used_ms: now_ms,
            order: Order::default(),
            places: HashMap::new(),
            asked: Vec::new(),
        }
    }

    /// What is there of a topic, new or not, and its key, which all of its partitions share.
    fn of_topic(&mut self, key: &TopicKey) -> (TopicKey, &mut Places, &mut Order) {
        let kept = self.places.get_key_value(key).map(|(kept, _)| kept.clone());
        let key = kept.unwrap_or_else(|| own(key));
        (key.clone(), self.places.entry(key).or_default(), &mut self.order)
    }

    fn update(&mut self, request: &FetchRequest) {
        let epoch = self.epoch;
        let mut asked = request.partitions.iter();
        for group in request.topics.iter().filter(|group| 0 < group.partitions) {
            let (topic, places, order) = self.of_topic(&group.key);
            for wanted in asked.by_ref().take(group.partitions) {
                order.add(&topic, places, *wanted, epoch);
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

    /// The partitions that the current request asks for, in its order.
    fn asked(&self) -> impl Iterator<Item = &Cached> {
        self.asked.iter().map(|place| &self.order.by_place[place])
    }

    /// Has the request ask for the partitions that are awake.
    fn ask(&mut self, request: &mut FetchRequest) {
        self.asked.clear();
        self.asked.extend(self.order.parking.awake());
        let mut topics = TopicGroups::new();
        let mut partitions = SmallVec::with_capacity(self.asked.len());
        for cached in self.asked() {
            match topics.last_mut() {
                Some(group) if is_same(&group.key, &cached.topic) => group.partitions += 1,
                _ => topics.push(TopicGroup { key: cached.topic.clone(), partitions: 1 }),
            }
            partitions.push(cached.wanted);
        }
        request.topics = topics;
        request.partitions = partitions;
    }

    /// Remembers what the client is told.
    fn told(&mut self, request: &FetchRequest, responses: &[PartitionResponse]) {
        let mut responses = responses.iter();
        for group in &request.topics {
            let of_group = responses.by_ref().take(group.partitions);
            match self.places.get_mut(&group.key) {
                Some(places) => of_group.for_each(|response| self.order.told(places, response)),
                None => of_group.for_each(drop),
            }
        }
    }
}

/// Whether two keys of one session name one topic. Its partitions share the bytes of a name.
fn is_same(one: &TopicKey, other: &TopicKey) -> bool {
    match (one, other) {
        (TopicKey::Name(one), TopicKey::Name(other)) => {
            one.len() == other.len() && std::ptr::eq(one.as_ptr(), other.as_ptr())
        }
        _ => one == other,
    }
}

impl Order {
    fn len(&self) -> usize {
        self.by_place.len()
    }

    fn add(&mut self, topic: &TopicKey, places: &mut Places, wanted: FetchPartition, epoch: i32) {
        if let Some(place) = places.get(&wanted.index) {
            let cached = self.by_place.get_mut(place).expect("every place has its partition");
            cached.wanted = wanted;
            cached.named_in = epoch;
            self.parking.wake(*place);
            return;
        }
        places.insert(wanted.index, self.next);
        // Nothing was told yet.
        let topic = topic.clone();
        let cached = Cached { topic, wanted, high_watermark: -1, log_start: -1, named_in: epoch };
        self.by_place.insert(self.next, cached);
        self.parking.wake(self.next);
        self.next += 1;
    }

    /// Remembers what the client is told of a partition.
    fn told(&mut self, places: &mut Places, response: &PartitionResponse) {
        let Some(place) = places.get(&response.index).copied() else { return };
        let cached = self.by_place.get_mut(&place).expect("every place has its partition");
        // After an error everything is told again.
        let is_error = !response.error.is_none();
        cached.high_watermark = if is_error { -1 } else { response.high_watermark };
        cached.log_start = response.log_start;
        // The request may have parked it, and found news afterwards.
        self.parking.wake(place);
        if response.records != Records::Empty {
            let cached = self.by_place.remove(&place).expect("just looked at");
            self.parking.remove(place);
            self.parking.wake(self.next);
            self.by_place.insert(self.next, cached);
            places.insert(response.index, self.next);
            self.next += 1;
        }
    }
}

impl Cached {
    /// Whether the client has to hear of this.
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
            .map(|response| told.next().is_none_or(|it| it.must_tell(response)))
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
        let responses: Vec<PartitionResponse> =
            request.partitions.iter().map(|it| told(it.index, high_watermark, bytes)).collect();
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
        let order: Vec<_> =
            keys.zip(&after.partitions).map(|(key, it)| (key.clone(), it.index)).collect();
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
        assert_eq!(outcome.map(|it| it.0), Ok(NONE));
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
        assert_eq!(next(1), 2);
        assert_eq!(next(i32::MAX), 1);
    }
}
