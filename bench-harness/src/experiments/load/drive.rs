//! Carries a load out: its tasks, the schedule, and the wait for the last responses.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use uringlog::client::{Client, ClientOptions};

use super::alarm::Alarm;
use super::connections::{connect, create_topic, ends, partitions_of, producers, sequencers};
use super::plan::{Kind, Pace, Plan, Reach};
use super::tally::{Measured, Tally};
use super::{consume, send};
use crate::cell::Context;
use crate::engines::server::block_on;
use crate::failure::ExperimentError;
use crate::measure::{self, f64_of, u64_of, usize_of};
use crate::record::Latency;
use crate::sys::priority::punctually;

/// The state that all tasks of a run share. They run on one thread.
pub struct Run {
    pub plan: Plan,
    /// Tells this run's batches from others in the topic. It is `start` in nanoseconds since 1970.
    pub id: u64,
    /// The schedule's zero.
    start: Instant,
    tally: RefCell<Tally>,
    /// One permit for each further request that may be in flight. Only [`closed_loop`] takes them.
    places: Semaphore,
    alarm: Alarm,
}

/// A callback that gets the elapsed time and the tally while a load runs. An error ends the load.
pub type Watch<'a> = &'a mut dyn FnMut(Duration, &mut Tally) -> Result<(), ExperimentError>;

/// The interval between calls of the `Watch`.
const WATCH_EVERY: Duration = Duration::from_millis(50);

/// Longest wait for responses after the last request.
pub const DRAIN: Duration = Duration::from_secs(10);

/// Carries the load out, on the thread of the caller's `LocalSet`.
///
/// # Errors
/// When it can't begin. What ends it early stands in [`Measured::broken_off`], beside what had
/// been measured by then.
pub async fn drive(plan: Plan, watch: Watch<'_>) -> Result<Measured, ExperimentError> {
    drive_after(plan, || {}, watch).await
}

/// Like [`drive`], and calls `when_connected` between the connecting and the first request.
async fn drive_after(
    plan: Plan,
    when_connected: impl FnOnce(),
    watch: Watch<'_>,
) -> Result<Measured, ExperimentError> {
    let client = if plan.is_direct {
        None
    } else {
        let client = Client::connect(&plan.bootstrap, ClientOptions::default()).await?;
        create_topic(&client, &plan).await?;
        Some(client)
    };
    let client = client.as_ref();
    let Some(requests_max) = plan.closed_producers_limit() else {
        return drive_connections(client, plan, when_connected, watch).await;
    };
    let producers = producers(client, &plan, requests_max).await?;
    when_connected();
    let run = Run::start(plan)?;
    let mut tasks = JoinSet::new();
    for producer in producers {
        tasks.spawn_local(producer.produce(run.clone()));
    }
    let sending = async {
        let all_ended = async { while tasks.join_next().await.is_some() {} };
        // The responses that are late by then get the time of the drain.
        let _ = tokio::time::timeout(run.plan.length(), all_ended).await;
    };
    Ok(measured(&run, sending, watch).await)
}

/// Carries a load out with uringlog's client. One task decides when each request is due.
async fn drive_connections(
    client: Option<&Client>,
    plan: Plan,
    when_connected: impl FnOnce(),
    watch: Watch<'_>,
) -> Result<Measured, ExperimentError> {
    let mut connections = Vec::new();
    for number in 0..plan.connections {
        let partitions = partitions_of(&plan, number);
        connections.push((connect(client, &plan, partitions[0]).await?, partitions));
    }
    let ends = ends(client, &plan).await?;
    let mut sequencers = sequencers(&plan).await?;
    when_connected();
    let run = Run::start(plan)?;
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
    let sending = async {
        match run.plan.pace {
            Pace::Rate(rate) => schedule(&run, queues, rate).await,
            Pace::Closed { requests_max } => closed_loop(&run, queues, requests_max).await,
        }
    };
    Ok(measured(&run, sending, watch).await)
}

/// Carries the load out with the least delay of the generator's own.
///
/// # Errors
/// Any request that failed or was not answered.
pub fn drive_whole(context: &Context, plan: Plan) -> Result<Measured, ExperimentError> {
    drive_whole_after(context, plan, || {})
}

/// Like [`drive_whole`], and calls `when_connected` between the connecting and the first request.
pub fn drive_whole_after(
    context: &Context,
    plan: Plan,
    when_connected: impl FnOnce(),
) -> Result<Measured, ExperimentError> {
    let is_paced = matches!(plan.pace, Pace::Rate(_));
    let plan = Plan { is_sliced: false, ..plan };
    let work = || block_on(drive_after(plan, when_connected, &mut |_, _| context.check()));
    let measured = if is_paced { punctually(work) } else { work() };
    measured?.whole()
}

async fn measured(run: &Run, sending: impl Future<Output = ()>, watch: Watch<'_>) -> Measured {
    let cpu = measure::thread_cpu();
    let whole = async {
        sending.await;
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
    /// Begins the schedule of a plan.
    fn start(plan: Plan) -> Result<Rc<Run>, ExperimentError> {
        let places = plan.in_flight * usize_of(u64::from(plan.connections.unsigned_abs()));
        let mut tally = Tally::new();
        if !plan.is_sliced {
            tally.latencies = Latency::unsliced();
            tally.acknowledged = Latency::unsliced();
        }
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Rc::new(Run {
            start: Instant::now(),
            id: u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX),
            tally: RefCell::new(tally),
            places: Semaphore::new(places),
            alarm: Alarm::new()?,
            plan,
        }))
    }

    /// Counts a request of a closed loop, which is due now. Returns that time, or `None` if the
    /// plan's time is over.
    pub fn begin_request(&self) -> Option<Duration> {
        let due = self.start.elapsed();
        if self.plan.length() <= due {
            return None;
        }
        self.tally.borrow_mut().scheduled(Duration::ZERO, self.counts(due));
        Some(due)
    }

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
async fn closed_loop(run: &Run, queues: Vec<mpsc::UnboundedSender<Duration>>, requests_max: u64) {
    for (_, queue) in (0..requests_max).zip(queues.iter().cycle()) {
        let left = run.plan.length().saturating_sub(run.start.elapsed());
        let Ok(place) = tokio::time::timeout(left, run.places.acquire()).await else { return };
        place.expect("the semaphore is never closed").forget();
        let Some(due) = run.begin_request() else { return };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_has_what_is_due_before_its_end() {
        let of = |rate, ms| scheduled(rate, Duration::from_millis(ms));
        assert_eq!((of(1000.0, 1000), of(1000.0, 1001), of(3.0, 1000)), (1000, 1001, 3));
        assert_eq!((of(0.5, 1000), of(7.0, 0)), (1, 0));
    }
}
