//! Carries out the maximum and the points of a sweep.

use std::time::Duration;

use super::record::{self, Point};
use super::sweep::{self, Offer, Shape, Sweep};
use crate::cell::Context;
use crate::engines::server::{self, Server};
use crate::engines::usage::Usage;
use crate::experiments::load::served::{Observed, explained, observe};
use crate::experiments::load::{Kind, Pace, Plan, Tally};
use crate::experiments::warm::Warm;
use crate::failure::Failure;
use crate::measure::f64_of;
use crate::record::{Recorder, Table, unit};
use crate::terminal::Task;

/// Batches up to this are taken by topics without a setting.
const BATCH_BYTES_DEFAULT: u64 = 1 << 20;
const MIB: u64 = 1 << 20;

/// Load that nobody looks at.
pub fn warm_up(context: &Context, server: &mut Server) -> Result<(), Failure> {
    let sweeps = sweep::sweeps(context);
    let Some(sweep) = sweeps.first() else { return Ok(()) };
    let counted = seconds(context, sweep::warm_up_of(context));
    let topic = "warm-up";
    let plan = plan(context, server, (Kind::EndToEnd, &sweep.shape, topic));
    let plan = Plan { counted, ..closed(context, plan) };
    let observed = observe(context, server, (plan, counted), &mut |_, _, _| ())?;
    observed.measured.broken_off.map_or(Ok(()), Err)?;
    delete(server, topic)
}

/// The maximum of the sweep, then its points; each is recorded as soon as it is there. Returns the
/// throughput of the maximum, when it was looked for.
pub fn sweep(
    context: &Context,
    (number, server): (usize, &mut Server),
    (sweep, recorder): (&Sweep, &mut Recorder),
    progress: &Task,
) -> Result<Option<f64>, Failure> {
    record::begin(recorder, sweep);
    let table = record::table(context, sweep);
    let topic = format!("{}-{number}", sweep::name(sweep.kind));
    let mut steps = Steps { context, server, sweep, recorder, table, topic, maximum: None };
    let outcome = steps.all(progress);
    let Steps { recorder, table, maximum, .. } = steps;
    recorder.table(table);
    record::end(context, recorder);
    outcome.map(|()| maximum)
}

struct Steps<'a> {
    context: &'a Context,
    server: &'a mut Server,
    sweep: &'a Sweep,
    recorder: &'a mut Recorder,
    table: Table,
    topic: String,
    maximum: Option<f64>,
}

impl Steps<'_> {
    fn all(&mut self, progress: &Task) -> Result<(), Failure> {
        if self.sweep.kind == Kind::Fetch {
            self.fill()?;
        }
        let given = self.context.parameters.number("rate");
        let rate = if 0 < given { f64_of(given) } else { self.maximum()? };
        progress.advance(1);
        for percent in self.sweep.percents.clone() {
            self.recorder.vary("percent", percent);
            let offered = rate * f64_of(percent) / 100.0;
            let outcome = self.point(Offer::Share(percent), offered);
            self.recorder.forget("percent");
            outcome?;
            progress.advance(1);
        }
        for fixed in self.sweep.rates.clone() {
            self.recorder.vary("fixed_rate", fixed);
            // Beyond the maximum, latency says only for how long the queue was let grow.
            let outcome = if given == 0 && rate < f64_of(fixed) {
                self.recorder.figure("rate_beyond_maximum", 1, unit::COUNT.told());
                Ok(())
            } else {
                self.point(Offer::Fixed(fixed), f64_of(fixed))
            };
            self.recorder.forget("fixed_rate");
            outcome?;
            progress.advance(1);
        }
        if self.sweep.kind == Kind::Fetch { delete(self.server, &self.topic) } else { Ok(()) }
    }

    /// What fetches read from.
    fn fill(&mut self) -> Result<(), Failure> {
        let parameters = &self.context.parameters;
        let batch = sweep::batch_bytes(&self.sweep.shape, parameters);
        let requests_max = sweep::requests_for(parameters.number("fetch_data_mib") * MIB, batch);
        let plan = self.plan(&self.topic).fill(requests_max);
        let every = Duration::from_secs(1);
        let filled = observe(self.context, self.server, (plan, every), &mut |_, _, _| ())?;
        filled.measured.broken_off.map_or(Ok(()), Err)
    }

    /// Requests a second.
    fn maximum(&mut self) -> Result<f64, Failure> {
        let parameters = &self.context.parameters;
        let topic = self.topic_of("maximum");
        let plan = closed(self.context, self.plan(&topic));
        let batch = sweep::batch_bytes(&self.sweep.shape, parameters);
        let most = parameters.number("point_mib_max") * MIB;
        let requests_max = match self.sweep.kind {
            Kind::Fetch => u64::MAX,
            Kind::Produce | Kind::EndToEnd => sweep::requests_for(most, batch),
        };
        let plan = Plan { pace: Pace::Closed { requests_max }, ..plan };
        let observed = self.observed(plan, "maximum")?;
        let point =
            Point { offer: Offer::Maximum, offered: None, rate_given: 0, observed: &observed };
        let rate = observed.measured.answered_rate();
        record::point(self.recorder, self.sweep, &point, &mut self.table);
        let bytes = observed.measured.bytes_rate();
        observed.measured.broken_off.map_or(Ok(()), Err)?;
        self.emptied(&topic)?;
        if rate <= 0.0 {
            return Err(Failure::Wrong(format!(
                "no request that counts was answered while the maximum of {} was looked for; \
                 raise --set maximum_seconds",
                sweep::name(self.sweep.kind)
            )));
        }
        self.maximum = Some(bytes);
        Ok(rate)
    }

    fn point(&mut self, offer: Offer, rate: f64) -> Result<(), Failure> {
        let parameters = &self.context.parameters;
        let label = offer.shown();
        let topic = self.topic_of(&label.replace(|it: char| !it.is_ascii_alphanumeric(), ""));
        let mut plan = Plan { pace: Pace::Rate(rate), ..self.plan(&topic) };
        if self.sweep.kind != Kind::Fetch {
            let batch = sweep::batch_bytes(&self.sweep.shape, parameters);
            let times = (plan.warm_up, plan.counted);
            let most = parameters.number("point_mib_max") * MIB;
            let (warm_up, counted, is_cut) = sweep::within(times, rate * f64_of(batch), most);
            plan = Plan { warm_up, counted, ..plan };
            if is_cut {
                self.recorder.note(
                    "Points that would have written more than point_mib_max are as much shorter.",
                );
            }
        }
        let scheduled = sweep::scheduled(rate, plan.warm_up + plan.counted);
        let observed = self.observed(plan, &label)?;
        let rate_given = parameters.number("rate");
        let point = Point { offer, offered: Some(rate), rate_given, observed: &observed };
        record::point(self.recorder, self.sweep, &point, &mut self.table);
        observed.measured.broken_off.map_or(Ok(()), Err)?;
        let had = observed.measured.tally.scheduled_count();
        // A difference, so that all points are one line of the report.
        let source = "an open loop offers what its rate says, whatever becomes of it";
        self.recorder.expect("requests_beside_the_schedule", (had.abs_diff(scheduled), 0), source);
        self.emptied(&topic)
    }

    fn plan(&self, topic: &str) -> Plan {
        plan(self.context, self.server, (self.sweep.kind, &self.sweep.shape, topic))
    }

    /// A fetch reads what was written for all points; others begin anew.
    fn topic_of(&self, point: &str) -> String {
        match self.sweep.kind {
            Kind::Fetch => self.topic.clone(),
            Kind::Produce | Kind::EndToEnd => format!("{}-{point}", self.topic),
        }
    }

    fn emptied(&mut self, topic: &str) -> Result<(), Failure> {
        if self.sweep.kind == Kind::Fetch { Ok(()) } else { delete(self.server, topic) }
    }

    fn bytes_expected(&self, plan: &Plan) -> u64 {
        /// More than one shard writes.
        const BYTES_PER_MS_MAX: u64 = 1_500_000;
        let length = plan.warm_up + plan.counted;
        let batch = sweep::batch_bytes(&self.sweep.shape, &self.context.parameters);
        match plan.pace {
            Pace::Rate(rate) => sweep::scheduled(rate, length) * batch,
            Pace::Closed { requests_max } => {
                let ms = u64::try_from(length.as_millis()).expect("bounded by the table");
                (ms * BYTES_PER_MS_MAX).min(requests_max * batch)
            }
        }
    }

    fn observed(&mut self, plan: Plan, label: &str) -> Result<Observed, Failure> {
        /// Looks at the server's process in a point.
        const LOOKS: u32 = 10;
        let every = (plan.warm_up + plan.counted) / LOOKS;
        let every = every.clamp(Duration::from_millis(20), Duration::from_secs(1));
        let event = format!("{} {label}", sweep::name(self.sweep.kind));
        let warm = (plan.kind != Kind::Fetch).then(|| Warm::touch(self.bytes_expected(&plan)));
        let begun = self.recorder.elapsed();
        self.recorder.event_at("load", begun, &event);
        self.recorder.flush();
        let mut before: Option<Usage> = None;
        let mut each = |elapsed: Duration, tally: &mut Tally, samples: &[Usage]| {
            if let Some(warm) = &warm {
                warm.used(tally.bytes_ever());
            }
            for usage in samples {
                record::sample(self.recorder, begun + elapsed, (before, usage));
                before = Some(*usage);
            }
        };
        let observed = observe(self.context, self.server, (plan, every), &mut each)?;
        self.recorder.flush();
        Ok(observed)
    }
}

fn seconds(context: &Context, name: &str) -> Duration {
    Duration::from_secs_f64(context.parameters.decimal(name))
}

fn plan(context: &Context, server: &Server, (kind, shape, topic): (Kind, &Shape, &str)) -> Plan {
    let parameters = &context.parameters;
    let number = |name: &str| i32::try_from(parameters.number(name)).expect("bounded by the table");
    let batch = sweep::batch_bytes(shape, parameters);
    let mut topic_settings = Vec::new();
    if BATCH_BYTES_DEFAULT < batch {
        topic_settings.push(("max.message.bytes".to_owned(), batch.to_string()));
    }
    Plan {
        topic_settings,
        partitions: i32::try_from(shape.partitions).expect("bounded by the table"),
        connections: number("connections"),
        in_flight: parameters.length("in_flight"),
        batch_records: usize::try_from(shape.batch_records).expect("usize is 64 bits"),
        record_bytes: parameters.length("record_bytes"),
        acks: shape.acks(),
        fetch_bytes: number("fetch_bytes"),
        warm_up: seconds(context, "warm_up_seconds"),
        counted: seconds(context, "seconds"),
        ..Plan::new(kind, &server.address, topic)
    }
}

/// A fifth of the search for a maximum doesn't count.
fn closed(context: &Context, plan: Plan) -> Plan {
    let whole = seconds(context, "maximum_seconds");
    Plan { warm_up: whole / 5, counted: whole / 5 * 4, ..plan }
}

fn delete(server: &mut Server, topic: &str) -> Result<(), Failure> {
    let deleted = server::block_on(async {
        server.client().await?.delete_topic(topic).await.map_err(Failure::from)
    });
    deleted.map_err(|failure| explained(server, failure))
}
