//! Carries a load out: connections, the schedule, and the wait for the last responses.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::{Semaphore, mpsc};
use uringlog::client::{
    Acks, Client, ClientOptions, Connection, ConnectionOptions, NewTopic, timestamp,
};

use super::alarm::Alarm;
use super::idempotence::Sequencer;
use super::tally::{Measured, Tally};
use super::{consume, send};
use crate::cell::Context;
use crate::engines::batches;
use crate::engines::server::block_on;
use crate::failure::ExperimentError;
use crate::measure::{self, f64_of, u64_of, usize_of};
use crate::record::Latency;
use crate::sys::priority::punctually;

/// The kind of request that the connections send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Batches, until they are acknowledged.
    Produce,
    /// Reads at offsets spread over what the partitions hold.
    Fetch,
    /// Batches, until a consumer that follows has them.
    EndToEnd,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Produce => "produce",
            Kind::Fetch => "fetch",
            Kind::EndToEnd => "end-to-end",
        }
    }
}

/// How fast requests are sent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Open loop: this many requests a second, whether or not they are answered.
    Rate(f64),
    /// Closed loop: a request is sent as soon as one is answered, with as many in flight as the
    /// connections allow. The load ends after `requests_max` requests at the latest.
    Closed { requests_max: u64 },
}

/// Which partitions a connection serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// One partition: the connection's number modulo the partition count.
    OnePartition,
    /// Round-robin, every partition whose number modulo the connection count is the connection's
    /// number, and at least one. These partitions must have the same leader.
    ItsShare,
    /// All partitions round-robin, from a different start for each connection. Records have keys.
    /// This is for producers only.
    Keyed,
}

/// Describes a load: its requests, their destination, their rate and its duration.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    /// Host and port of any broker.
    pub bootstrap: String,
    /// Whether `bootstrap` is known to lead all partitions, so that it is asked for no metadata.
    /// Only producers can do without metadata.
    pub is_direct: bool,
    /// The topic. If it is missing it is created with `topic_settings`, which have Kafka's names.
    pub topic: String,
    pub topic_settings: Vec<(String, String)>,
    pub partitions: i32,
    pub pace: Pace,
    pub connections: i32,
    pub reach: Reach,
    /// Requests under way on one connection.
    pub in_flight: usize,
    /// The batches in a Produce request, each for the connection's next partition. More than one
    /// needs acknowledgements.
    pub request_batches: usize,
    pub batch_records: usize,
    /// The size of a record's value; [`send::STAMP_BYTES`] at least.
    pub record_bytes: usize,
    pub acks: Acks,
    /// Whether each connection is an idempotent producer. That needs one batch in a request, and at
    /// most five requests in flight.
    pub is_idempotent: bool,
    /// Whether each produced batch says when it was due, for consumers outside the run.
    pub is_stamped: bool,
    /// Bytes that one fetch may bring.
    pub fetch_bytes: i32,
    /// The length of the warm-up. Requests that are due within it don't count.
    pub warm_up: Duration,
    /// The length of the time after the warm-up. Requests that are due within it count.
    pub counted: Duration,
    /// Whether latencies are kept by time, for a picture of them.
    pub is_sliced: bool,
}

/// The time limit of `Plan::fill`, long enough that the number of requests ends the load instead.
const FILL_MAX: Duration = Duration::from_secs(3600);

impl Plan {
    /// Returns a minimal plan, at full speed and of zero length. Callers set what they mean to
    /// vary.
    pub fn new(kind: Kind, bootstrap: &str, topic: &str) -> Plan {
        Plan {
            kind,
            bootstrap: bootstrap.to_owned(),
            is_direct: false,
            topic: topic.to_owned(),
            topic_settings: Vec::new(),
            partitions: 1,
            pace: Pace::Closed { requests_max: u64::MAX },
            connections: 1,
            reach: Reach::ItsShare,
            in_flight: 64,
            request_batches: 1,
            batch_records: 1,
            record_bytes: send::STAMP_BYTES,
            acks: Acks::All,
            is_idempotent: false,
            is_stamped: false,
            fetch_bytes: 1 << 20,
            warm_up: Duration::ZERO,
            counted: Duration::ZERO,
            is_sliced: true,
        }
    }

    /// The time of the schedule, warm-up included.
    pub fn length(&self) -> Duration {
        self.warm_up + self.counted
    }

    /// The size of one batch whose records have no keys.
    pub fn batch_bytes(&self) -> u64 {
        batches::length(u64_of(self.batch_records), u64_of(self.record_bytes))
    }

    /// A plan that writes `requests_max` of this plan's batches flat out, for fetches to read.
    pub fn fill(&self, requests_max: u64) -> Plan {
        Plan {
            kind: Kind::Produce,
            pace: Pace::Closed { requests_max },
            acks: Acks::All,
            warm_up: Duration::ZERO,
            counted: FILL_MAX,
            ..self.clone()
        }
    }
}

/// The state that all tasks of a run share. They run on one thread.
pub struct Run {
    pub plan: Plan,
    /// Tells this run's batches from others in the topic. It is `start` in nanoseconds since 1970.
    pub id: u64,
    /// The schedule's zero.
    start: Instant,
    tally: RefCell<Tally>,
    /// One permit for each further request that may be in flight. Only a closed loop waits for one.
    places: Semaphore,
    alarm: Alarm,
}

/// A callback that gets the elapsed time and the tally while a load runs. An error ends the load.
pub type Watch<'a> = &'a mut dyn FnMut(Duration, &mut Tally) -> Result<(), ExperimentError>;

/// The interval between calls of the `Watch`.
const WATCH_EVERY: Duration = Duration::from_millis(50);

/// Longest wait for responses after the last request.
pub const DRAIN: Duration = Duration::from_secs(10);

/// How long a new topic may take to be there.
const NEW_TOPIC_MAX: Duration = Duration::from_secs(10);

/// Carries the load out, on the thread of the caller's `LocalSet`.
///
/// # Errors
/// When it can't begin. What ends it early stands in [`Measured::broken_off`], beside what had
/// been measured by then.
pub async fn drive(plan: Plan, watch: Watch<'_>) -> Result<Measured, ExperimentError> {
    let client = if plan.is_direct {
        None
    } else {
        let client = Client::connect(&plan.bootstrap, ClientOptions::default()).await?;
        create_topic(&client, &plan).await?;
        Some(client)
    };
    let client = client.as_ref();
    let mut connections = Vec::new();
    for number in 0..plan.connections {
        let partitions = partitions_of(&plan, number);
        connections.push((connect(client, &plan, partitions[0]).await?, partitions));
    }
    let ends = ends(client, &plan).await?;
    let mut sequencers = sequencers(&plan).await?;
    let places = plan.in_flight * usize_of(u64::from(plan.connections.unsigned_abs()));
    let mut tally = Tally::new();
    if !plan.is_sliced {
        tally.latencies = Latency::unsliced();
        tally.acknowledged = Latency::unsliced();
    }
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let run = Rc::new(Run {
        start: Instant::now(),
        id: u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX),
        tally: RefCell::new(tally),
        places: Semaphore::new(places),
        alarm: Alarm::new()?,
        plan,
    });
    if run.plan.kind == Kind::EndToEnd {
        for (partition, end) in (0..).zip(ends.iter().copied()) {
            let connection = connect(client, &run.plan, partition).await?;
            tokio::task::spawn_local(consume::follow(run.clone(), connection, partition, end));
        }
    }
    let mut queues = Vec::new();
    for (connection, partitions) in connections {
        let (queue, due) = mpsc::unbounded_channel();
        queues.push(queue);
        let end_of = |partition: &i32| ends[usize::try_from(*partition).expect("not negative")];
        let partitions =
            partitions.iter().map(|partition| (*partition, end_of(partition))).collect();
        let sequencer = sequencers.pop();
        tokio::task::spawn_local(send::serve(run.clone(), connection, partitions, sequencer, due));
    }
    Ok(measured(&run, queues, watch).await)
}

/// Carries the load out with the least delay of the generator's own.
///
/// # Errors
/// Any request that failed or was not answered.
pub fn drive_whole(context: &Context, plan: Plan) -> Result<Measured, ExperimentError> {
    let is_paced = matches!(plan.pace, Pace::Rate(_));
    let work = || block_on(drive(Plan { is_sliced: false, ..plan }, &mut |_, _| context.check()));
    let measured = if is_paced { punctually(work) } else { work() };
    measured?.whole()
}

async fn measured(
    run: &Run,
    queues: Vec<mpsc::UnboundedSender<Duration>>,
    watch: Watch<'_>,
) -> Measured {
    let cpu = measure::thread_cpu();
    let whole = async {
        match run.plan.pace {
            Pace::Rate(rate) => schedule(run, queues, rate).await,
            Pace::Closed { requests_max } => closed(run, queues, requests_max).await,
        }
        let cpu = measure::thread_cpu() - cpu;
        let wall = run.start.elapsed();
        drain(run).await;
        (cpu, wall)
    };
    let (ended, broken_off) = tokio::select! {
        biased;
        ended = whole => (Some(ended), None),
        failure = watched(run, watch) => (None, Some(failure)),
    };
    let (cpu, wall) = ended.unwrap_or_else(|| (measure::thread_cpu() - cpu, run.start.elapsed()));
    let tally = run.tally.replace(Tally::new());
    let plan = run.plan.clone();
    let after = run.start.elapsed();
    Measured { plan, cpu, wall, after, tally, broken_off }
}

/// Calls the watch periodically until it fails, and returns its error.
async fn watched(run: &Run, watch: Watch<'_>) -> ExperimentError {
    loop {
        tokio::time::sleep(WATCH_EVERY).await;
        let seen = watch(run.start.elapsed(), &mut run.tally.borrow_mut());
        if let Err(failure) = seen {
            return failure;
        }
    }
}

impl Run {
    fn counts(&self, due: Duration) -> bool {
        self.plan.warm_up <= due
    }

    /// Counts a request as answered: its response has come or, end to end, a consumer has its
    /// batch.
    pub fn answered(&self, due: Duration, bytes: usize) {
        self.places.add_permits(1);
        let now = self.start.elapsed();
        let bytes = u64_of(bytes);
        let mut tally = self.tally.borrow_mut();
        tally.answered(now, now.saturating_sub(due), bytes, self.counts(due));
        if self.counts(now) && now < self.plan.length() {
            tally.arrived(bytes);
        }
    }

    /// Records the acknowledgement of an end-to-end batch, whether or not a consumer has it yet.
    pub fn acknowledged(&self, due: Duration) {
        if self.counts(due) {
            let now = self.start.elapsed();
            self.tally.borrow_mut().acknowledged(now, now.saturating_sub(due));
        }
    }

    /// A request failed.
    pub fn failed(&self, error: &str) {
        self.places.add_permits(1);
        self.tally.borrow_mut().failed(error);
    }
}

/// Hands each request to its connection when it is due.
async fn schedule(run: &Run, queues: Vec<mpsc::UnboundedSender<Duration>>, rate: f64) {
    for (number, queue) in (0..).zip(queues.iter().cycle()) {
        let due = Duration::from_secs_f64(f64_of(number) / rate);
        if run.plan.length() <= due || run.tally.borrow().is_stopped {
            return;
        }
        run.alarm.until(run.start + due).await;
        let late = run.start.elapsed().saturating_sub(due);
        run.tally.borrow_mut().scheduled(late, run.counts(due));
        // A connection that has ended says so in the tally.
        let _ = queue.send(due);
    }
}

/// How many requests the schedule has at a rate: those due before its end.
pub fn scheduled(rate: f64, length: Duration) -> u64 {
    let mut count = 0;
    // This is a binary search with the rounding of `schedule`. Counting up would take one step for
    // each request.
    let mut step = 1_u64 << 62;
    while 0 < step {
        let last = count + step - 1;
        let due = f64_of(last) / rate;
        if due < 1e15 && Duration::from_secs_f64(due) < length {
            count += step;
        }
        step /= 2;
    }
    count
}

/// Runs a closed loop: hands out a request whenever `places` has a permit.
async fn closed(run: &Run, queues: Vec<mpsc::UnboundedSender<Duration>>, requests_max: u64) {
    for (_, queue) in (0..requests_max).zip(queues.iter().cycle()) {
        let left = run.plan.length().saturating_sub(run.start.elapsed());
        let Ok(place) = tokio::time::timeout(left, run.places.acquire()).await else { return };
        place.expect("the semaphore is never closed").forget();
        let due = run.start.elapsed();
        if run.plan.length() <= due {
            return;
        }
        run.tally.borrow_mut().scheduled(Duration::ZERO, run.counts(due));
        let _ = queue.send(due);
        // tokio makes a task give way now and then by itself, but a timeout sees that only when
        // there is nothing to acquire.
        tokio::task::yield_now().await;
    }
}

async fn drain(run: &Run) {
    // Keyed producers are offered to servers that may fall far behind, and need every response.
    let until = Instant::now() + DRAIN * if run.plan.reach == Reach::Keyed { 12 } else { 1 };
    while 0 < run.tally.borrow().open() && Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Partitions that the connection serves.
fn partitions_of(plan: &Plan, connection: i32) -> Vec<i32> {
    let share =
        (connection..plan.partitions).step_by(usize_of(u64::from(plan.connections.unsigned_abs())));
    match plan.reach {
        Reach::Keyed => {
            let first = connection * plan.partitions / plan.connections;
            (first..plan.partitions).chain(0..first).collect()
        }
        Reach::ItsShare if connection < plan.partitions => share.collect(),
        Reach::ItsShare | Reach::OnePartition => vec![connection % plan.partitions],
    }
}

async fn create_topic(client: &Client, plan: &Plan) -> Result<(), ExperimentError> {
    let known = client.metadata(Some(&[plan.topic.as_str()])).await?;
    if known.topics.iter().any(|topic| topic.error_code == 0) {
        return Ok(());
    }
    let name = plan.topic.clone();
    let partitions = plan.partitions;
    let configs = plan.topic_settings.clone();
    let topic = NewTopic { name, partitions, replication_factor: -1, configs };
    crate::engines::topic::create(client, topic).await?;
    Ok(())
}

/// A connection of one's own to the partition's leader. A broker may need a moment before it knows
/// of a topic that its controller has just made.
async fn connect(
    client: Option<&Client>,
    plan: &Plan,
    partition: i32,
) -> Result<Connection, ExperimentError> {
    let set = ConnectionOptions {
        client_id: "bench-harness".to_owned(),
        in_flight_max: plan.in_flight,
        ..ConnectionOptions::default()
    };
    let Some(client) = client else { return Ok(Connection::open(&plan.bootstrap, &set).await?) };
    let until = Instant::now() + NEW_TOPIC_MAX;
    let leader = loop {
        match client.leader(&plan.topic, partition).await {
            Ok(leader) => break leader,
            Err(error) if error.is_retriable() && Instant::now() < until => {
                client.forget_leaders();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error.into()),
        }
    };
    Ok(Connection::open(leader.address(), &set).await?)
}

/// Returns a new producer for each connection of an idempotent load, and none for another load.
async fn sequencers(plan: &Plan) -> Result<Vec<Sequencer>, ExperimentError> {
    let mut sequencers = Vec::new();
    if plan.is_idempotent {
        assert_eq!(plan.request_batches, 1, "requests with several batches repeat one batch");
        let client = Client::connect(&plan.bootstrap, ClientOptions::default()).await?;
        for _ in 0..plan.connections {
            sequencers.push(Sequencer::new(client.init_producer_id().await?));
        }
    }
    Ok(sequencers)
}

/// Where each partition ends now.
async fn ends(client: Option<&Client>, plan: &Plan) -> Result<Vec<i64>, ExperimentError> {
    let client = if plan.reach == Reach::Keyed { None } else { client };
    let Some(client) = client else {
        // These loads don't use the end offsets, and asking would add to the server's CPU time.
        return Ok((0..plan.partitions).map(|_| 0).collect());
    };
    let mut ends = Vec::new();
    for partition in 0..plan.partitions {
        let found = client.list_offsets(&plan.topic, partition, timestamp::LATEST).await?;
        ends.push(found.offset);
    }
    Ok(ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_has_what_is_due_before_its_end() {
        let of = |rate, ms| scheduled(rate, Duration::from_millis(ms));
        assert_eq!((of(1000.0, 1000), of(1000.0, 1001), of(3.0, 1000)), (1000, 1001, 3));
        assert_eq!((of(0.5, 1000), of(7.0, 0)), (1, 0));
    }

    #[test]
    fn connections_share_the_partitions() {
        let of = |partitions, connections, reach| {
            let plan = Plan { partitions, connections, reach, ..Plan::new(Kind::Produce, "", "") };
            (0..plan.connections)
                .map(|connection| partitions_of(&plan, connection))
                .collect::<Vec<_>>()
        };
        assert_eq!(of(5, 2, Reach::ItsShare), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(of(2, 3, Reach::ItsShare), [[0], [1], [0]]);
        assert_eq!(of(4, 2, Reach::Keyed), [[0, 1, 2, 3], [2, 3, 0, 1]]);
        assert_eq!(of(5, 2, Reach::OnePartition), [[0], [1]]);
        assert_eq!(of(1, 3, Reach::OnePartition), [[0], [0], [0]]);
    }
}
