//! The worker with `--exec`: it runs a job for each record, and acknowledges the job's outcome.
//!
//! One loop sends all requests, because those of a share session have an order. A task supervises
//! each job, so its time limit holds even while the loop waits for a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::delivery::Delivery;
use super::job::{Job, RENEWAL_INTERVAL_MAX, RecordId, State, renewal_interval};
use super::outcome::{Outcome, RETRY_BACKOFF, retry_pause};
use super::process::{self, Ending, FINISH_WAIT_MAX, Input, KILL_WAIT};
use super::queue::{Acquisition, FETCH_WAIT, Queue};
use super::sink::Sink;
use super::stop::Stop;
use super::throttle::Throttle;
use super::{CLOSE_WAIT_MAX, ExecOptions, STOP_WAIT_MAX, attempt, command_check, start};
use crate::cli::command::CommandError;
use crate::cli::consume::Style;
use crate::cli::group::share::command;
use crate::cli::output::{plural, say};
use crate::cli::record_format::Located;
use crate::tasks;
use crate::units::usize_of;
use crate::wire::share_client::Verdict;

/// A waiting fetch delays acknowledgements and renewals, so a worker with locks waits only briefly.
const BUSY_FETCH_WAIT: Duration = Duration::from_millis(100);

pub(super) struct Runner<'a> {
    exec: &'a ExecOptions,
    stop: Stop,
    /// The standard output that the jobs inherit.
    sink: Sink,
    /// The jobs whose records are not acknowledged yet.
    jobs: BTreeMap<RecordId, Job>,
    /// The number of jobs that take a slot. A job keeps its slot between temporary failures, but
    /// not while it waits for its release.
    running: usize,
    started: usize,
    failed: usize,
    given_up: usize,
    throttle: Throttle,
    /// The group's delivery limit, if the worker may read it.
    attempts_max: Option<i16>,
    /// The channel holds at most one report for each running command.
    reporter: mpsc::UnboundedSender<Report>,
    reports: mpsc::UnboundedReceiver<Report>,
    /// The first error. The worker returns it when its jobs have ended.
    error: Option<CommandError>,
}

/// The message of a job's task, when all processes of the job are killed or have ended.
struct Report {
    record_id: RecordId,
    number: usize,
    ending: Ending,
}

impl<'a> Runner<'a> {
    pub(super) fn new(exec: &'a ExecOptions, stop: Stop) -> Result<Runner<'a>, CommandError> {
        process::reap_children().map_err(CommandError::Start)?;
        command_check::check(&exec.command)?;
        let (reporter, reports) = mpsc::unbounded_channel();
        Ok(Runner {
            exec,
            stop,
            sink: Sink::of_standard_output().map_err(CommandError::Output)?,
            jobs: BTreeMap::new(),
            running: 0,
            started: 0,
            failed: 0,
            given_up: 0,
            throttle: Throttle::default(),
            attempts_max: None,
            reporter,
            reports,
            error: None,
        })
    }

    /// Runs jobs until the count is reached, the queue is empty, or a stop is requested.
    pub(super) async fn work(mut self, queue: &mut Queue<'_>) -> Result<(), CommandError> {
        let stop = self.stop.clone();
        tokio::select! {
            limit = start::delivery_limit(queue.client, queue.group) => self.attempts_max = limit,
            () = stop.after(Duration::ZERO) => {}
        }
        tokio::select! {
            () = self.run_all(queue) => {}
            () = stop.after(FINISH_WAIT_MAX + KILL_WAIT + CLOSE_WAIT_MAX) => {
                let text = "the broker does not answer; the last jobs may run again";
                self.fail(CommandError::Usage(text.to_owned()));
            }
        }
        let outcome = self.error.take().map_or_else(|| queue.check_confirmed(), Err);
        let Some(summary) = self.summary(queue.group) else { return outcome };
        if let Err(error) = outcome {
            return Err(CommandError::Usage(format!("{error}; {summary}")));
        }
        say(&format!("warning: {summary}"));
        Ok(())
    }

    /// The text about given-up jobs for the worker's last line.
    fn summary(&self, group: &str) -> Option<String> {
        if self.attempts_max.is_none() && 0 < self.failed {
            let attempts = plural(self.failed, "attempt");
            let describe = command("describe", group, "");
            return Some(format!(
                "{attempts} failed; to see whether jobs were given up, run: {describe}"
            ));
        }
        let jobs = plural(self.given_up, "job");
        (0 < self.given_up).then(|| format!("this worker has given up {jobs}"))
    }

    async fn run_all(&mut self, queue: &mut Queue<'_>) {
        let count = queue.options.count.map_or(usize::MAX, usize_of);
        let stop = self.stop.clone();
        loop {
            while let Ok(report) = self.reports.try_recv() {
                self.note_end(report);
            }
            for verdict in [Verdict::Accept, Verdict::Reject, Verdict::Release] {
                self.acknowledge_due(queue, verdict).await;
            }
            self.renew_if_due(queue).await;
            let free_slots = self.exec.jobs_max - self.running;
            let free = free_slots.min(count - self.started);
            let wants_records = 0 < free && !stop.is_requested();
            let pause_end =
                if wants_records { self.throttle.pause_end(Instant::now()) } else { None };
            if wants_records && pause_end.is_none() {
                // A fetch that is given up may have used up attempts, so it gets time to end.
                let acquired = tokio::select! {
                    acquired = self.acquire(queue, free) => acquired,
                    () = stop.after(STOP_WAIT_MAX) => Ok(()),
                };
                if let Err(error) = acquired {
                    self.fail(error);
                }
            } else if self.is_idle() && !wants_records {
                return;
            } else {
                self.wait_for_work(pause_end).await;
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.running == 0 && self.jobs.is_empty()
    }

    fn fail(&mut self, error: CommandError) {
        self.error.get_or_insert(error);
        self.stop.request();
    }

    /// Starts at most `free` jobs, or requests the stop if the queue has no more work.
    async fn acquire(&mut self, queue: &mut Queue<'_>, free: usize) -> Result<(), CommandError> {
        let wait = if self.is_idle() { FETCH_WAIT } else { BUSY_FETCH_WAIT };
        let records_max = if self.throttle.is_on() { 1 } else { free };
        let style = self.exec.is_input_styled.then_some(&queue.options.style);
        match queue.take(records_max, wait, &|located| input_of(located, style)).await? {
            Acquisition::Records(deliveries) => {
                for delivery in deliveries {
                    self.start(delivery);
                }
            }
            Acquisition::Nothing => {
                if self.is_idle() && queue.is_finished().await? {
                    self.stop.request();
                }
            }
            Acquisition::Inconclusive => {}
        }
        Ok(())
    }

    fn start(&mut self, delivery: Delivery<Input>) {
        let record_id = RecordId::of(delivery.lock);
        // A record comes again if its lock is lost. The job that still runs takes the new lock,
        // unless the log was cut and the offset has another record.
        if let Some(job) = self.jobs.get_mut(&record_id)
            && job.state == State::Running
            && job.delivery.content == delivery.content
        {
            *job = Job::new(job.number, delivery);
            return;
        }
        let number = self.started;
        if delivery.attempt == 1 {
            self.throttle.lengthen_pause(Instant::now());
        }
        self.started += 1;
        self.running += 1;
        self.jobs.insert(record_id, Job::new(number, delivery.clone()));
        let exec = self.exec.clone();
        let stop = self.stop.clone();
        let reporter = self.reporter.clone();
        tasks::spawn(async move {
            let ending = attempt::run(&exec, &delivery, &stop).await;
            // The loop must not acquire another record before it reads the report.
            if Outcome::of(&ending) == Outcome::Unrunnable {
                stop.request();
            }
            let _ = reporter.send(Report { record_id, number, ending });
        });
    }

    /// Frees the job's slot, and decides when and how its record is acknowledged.
    fn note_end(&mut self, Report { record_id, number, ending }: Report) {
        self.running -= 1;
        let outcome = Outcome::of(&ending);
        let attempt = self.jobs.get(&record_id).map_or(0, |job| job.delivery.attempt);
        self.adapt_to(&ending, attempt);
        let Some(job) = self.jobs.get_mut(&record_id) else { return };
        if job.number != number {
            // A newer job has taken over this offset.
            return;
        }
        let warn = |effect: &str| {
            let record = &job.delivery;
            say(&format!("warning: attempt {attempt} for {record} {ending}; {effect}"));
        };
        let mut due = Instant::now();
        let verdict = match outcome {
            Outcome::Succeeded => Verdict::Accept,
            Outcome::Rejected => {
                warn("the record is rejected");
                Verdict::Reject
            }
            Outcome::Failed | Outcome::Unrunnable => {
                self.failed += 1;
                if Some(attempt) == self.attempts_max {
                    self.given_up += 1;
                    warn("the record is given up at share.delivery.count.limit");
                } else if self.stop.is_requested() {
                    warn("the record is released");
                } else {
                    let pause = retry_pause(attempt);
                    if self.throttle.is_on() {
                        let limit = RETRY_BACKOFF.limit;
                        warn(&format!("the record is released within {} s", limit.as_secs()));
                        job.kept_until = Some(due + limit);
                    } else {
                        warn(&format!("the record is released in {} s", pause.as_secs()));
                    }
                    due += pause;
                }
                Verdict::Release
            }
        };
        job.state = State::Ended { verdict, due };
        // Free the record's bytes, because thousands of failed jobs may be in their pause at once.
        job.delivery.content = Input::default();
    }

    /// Stops the worker or changes its pace, if a job's end calls for that.
    fn adapt_to(&mut self, ending: &Ending, attempt: i16) {
        match Outcome::of(ending) {
            Outcome::Succeeded if self.throttle.is_on() => {
                say("a job has succeeded, so the worker goes on at full speed");
                self.throttle = Throttle::default();
                self.stop_keeping_failed();
            }
            Outcome::Succeeded => self.throttle = Throttle::default(),
            // After `| head` has ended, every job that prints would fail.
            Outcome::Failed if self.sink.is_abandoned() => self.stop.request(),
            Outcome::Failed if attempt == 1 => {
                let has_slowed_down = self.throttle.note_failure(Instant::now());
                if has_slowed_down {
                    say("warning: jobs keep failing, so the worker slows down until one succeeds");
                }
            }
            Outcome::Failed | Outcome::Rejected => {}
            Outcome::Unrunnable => {
                let advice = match ending {
                    Ending::Broken(_) => "check its limits on processes, memory and open files",
                    _ => "check that the programs which it calls exist and are executable",
                };
                let text =
                    format!("the command of --exec {ending}, so the worker has stopped; {advice}");
                self.fail(CommandError::Usage(text));
            }
        }
    }

    /// Lets all failed records go after their usual pauses.
    fn stop_keeping_failed(&mut self) {
        for job in self.jobs.values_mut() {
            job.kept_until = None;
        }
    }

    /// Acknowledges the ended jobs that have this verdict. A stop cuts their pauses short.
    async fn acknowledge_due(&mut self, queue: &mut Queue<'_>, verdict: Verdict) {
        let now = Instant::now();
        let is_stopping = self.stop.is_requested();
        let is_due = |_: &RecordId, job: &mut Job| match job.state {
            State::Ended { verdict: job_verdict, .. } => {
                job_verdict == verdict && (is_stopping || job.due_at() <= Some(now))
            }
            State::Running => false,
        };
        let ended: BTreeMap<RecordId, Job> = self.jobs.extract_if(.., is_due).collect();
        let locks = ended.values().map(|job| job.delivery.lock).collect();
        let refusals = queue.acknowledge(locks, verdict).await;
        // A release fails if the lock is lost, and then the record is available anyway.
        if verdict == Verdict::Release {
            return;
        }
        for refusal in refusals {
            for lock in refusal.locks {
                let record = &ended[&RecordId::of(lock)].delivery;
                say(&format!("warning: {record} may be delivered again: {}", refusal.error));
            }
        }
    }

    /// Renews all locks together when the first is due.
    async fn renew_if_due(&mut self, queue: &mut Queue<'_>) {
        let now = Instant::now();
        if self.jobs.values().all(|job| now < job.renew_at) {
            return;
        }
        let mut locks = Vec::new();
        for job in self.jobs.values_mut() {
            job.renew_at = now + renewal_interval(&job.delivery);
            locks.push(job.delivery.lock);
        }
        for refusal in queue.acknowledge(locks, Verdict::Renew).await {
            for lock in refusal.locks {
                let job = self.jobs.get_mut(&RecordId::of(lock)).expect("the lock is a job's");
                if job.state == State::Running && !job.has_warned {
                    job.has_warned = true;
                    say(&format!(
                        "warning: the lock on {} cannot be renewed, so another worker may get the \
                         record while its job runs: {}",
                        job.delivery, refusal.error
                    ));
                }
            }
        }
    }

    /// Waits until a job ends, a request is due, or a stop is requested.
    async fn wait_for_work(&mut self, pause_end: Option<Instant>) {
        let next = self.jobs.values().map(Job::next_request_at).chain(pause_end).min();
        let next = next.unwrap_or_else(|| Instant::now() + RENEWAL_INTERVAL_MAX);
        let is_pausing =
            pause_end.is_some() || self.jobs.values().any(|job| job.state != State::Running);
        let report = tokio::select! {
            report = self.reports.recv() => report,
            () = sleep_until(next) => None,
            () = self.stop.after(Duration::ZERO), if is_pausing => None,
        };
        if let Some(report) = report {
            self.note_end(report);
        }
    }
}

fn input_of(located: &Located<'_>, style: Option<&Style>) -> Result<Input, CommandError> {
    let key = located.record.key.map(Bytes::copy_from_slice);
    let mut value = Vec::new();
    match style {
        Some(style) => style.print(&mut value, located)?,
        None => value.extend_from_slice(located.record.value.unwrap_or_default()),
    }
    Ok(Input { key, value: value.into() })
}
