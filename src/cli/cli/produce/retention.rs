//! Keeps the command from reporting success for a load that the next retention check would delete.
//!
//! The start of the load is judged as a whole before anything is sent, and each later chunk before
//! it is sent. A topic that the load creates is made to keep it. Any other topic refuses it.

use super::forecast::Forecast;
use super::resume::Cursor;
use super::rules::Rules;
use super::sources::Sources;
use super::structured::Chunk;
use super::{Producer, headers_of, record_of};
use crate::cli::args::Produce;
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::{output, topic};
use crate::client::{Alteration, Client, NewTopic, Resource};
use crate::config::LoadRetention;
use crate::ingest::expiry::{self, FEW_MIN, KEEP_ALL, KEPT};
use crate::shard::now;
use crate::units::usize_of;
use crate::wire::error::ErrorCode;

/// The state of the checks, for a load with its own times into a topic with a time limit.
pub(super) struct Guard {
    pub forecast: Forecast,
    retention: LoadRetention,
    /// Whether the partitions have been asked for current records.
    has_asked: bool,
    has_warned: bool,
}

/// The extent to which a load is known.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    /// Further records may follow.
    Part,
}

/// Asks uringlog for the retention of a topic, which may be one that it would create. That takes
/// only the right to write. Apache Kafka gives no answer.
pub(super) async fn ask(client: &Client, options: &Produce) -> Option<LoadRetention> {
    options.structure.time_field.as_ref()?;
    let resource = Resource::Topic(options.topic.to_string());
    let connection = client.any_connection().await.ok()?;
    let value = connection.named_setting(&resource, LoadRetention::NAME).await.ok()??;
    LoadRetention::parse(&value)
}

/// Creates a missing topic so that it keeps the load, if `retention` would not. A user who may
/// create a topic often may not change it afterwards. Returns whether the topic was created.
///
/// A load that ends before its first record fails here. Its empty topic would have the default
/// retention, and would refuse the corrected load.
pub(super) async fn create_keeping(
    client: &Client,
    options: &Produce,
    retention: Option<LoadRetention>,
    sources: &mut Sources,
    interrupt: &mut Interrupt,
) -> Result<bool, CommandError> {
    let name = options.topic.as_str();
    let has_times = options.structure.time_field.is_some();
    if !has_times || options.no_create || !topic::is_missing(client, name).await {
        return Ok(false);
    }
    sources.read_ahead(options, interrupt).await;
    sources.check_start(options)?;
    let Some(cutoff) = retention.and_then(|retention| expiry::cutoff(retention, now())) else {
        return Ok(false);
    };
    // The partitions are not known yet. With more than one, no fewer records expire.
    let mut forecast = Forecast::new(cutoff, 1, 0, usize_of(u64::from(options.batch_bytes)));
    let cursor = Cursor::new(options.skip_records.as_ref());
    add_records(&mut forecast, sources.ahead(), options, &Rules::default(), &cursor);
    if !forecast.outlook.loses_load() {
        return Ok(false);
    }

    let configs = vec![(KEEP_ALL.0.to_owned(), KEEP_ALL.1.to_owned())];
    let topic = NewTopic { name: name.to_owned(), partitions: -1, replication_factor: -1, configs };
    match client.create_topic(&topic).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

impl Producer<'_> {
    /// Sets up the guard if the load needs one, and judges the start of the load.
    pub(super) async fn begin_guard(&mut self) -> Result<(), CommandError> {
        if self.options.structure.time_field.is_none() {
            return Ok(());
        }
        let retention = self.rules.retention.unwrap_or_else(|| {
            self.warn("the topic's retention.ms cannot be read, so seven days are assumed");
            LoadRetention(Some(LoadRetention::DEFAULT_MS))
        });
        let Some(cutoff) = expiry::cutoff(retention, now()) else { return Ok(()) };
        let forecast = self.window.forecast(cutoff);
        self.guard = Some(Guard { forecast, retention, has_asked: false, has_warned: false });

        let mut sources = std::mem::take(&mut self.sources);
        sources.read_ahead(self.options, &mut self.interrupt).await;
        let extent = if sources.is_complete { Extent::Whole } else { Extent::Part };
        self.inspect(sources.ahead(), extent).await?;
        self.sources = sources;
        Ok(())
    }

    /// Judges the load with its next records, before they are sent. `runs` has the chunks in
    /// groups, between which the window may send its open batches.
    pub(super) async fn inspect<'c>(
        &mut self,
        runs: impl Iterator<Item = impl Iterator<Item = &'c Chunk> + Clone> + Clone,
        extent: Extent,
    ) -> Result<(), CommandError> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        let forecast = &mut guard.forecast;
        if forecast.is_safe() {
            return Ok(());
        }
        forecast.cutoff = expiry::cutoff(guard.retention, now()).unwrap_or(forecast.cutoff);
        let mut times = runs.clone().flatten().flat_map(Chunk::times);
        if !guard.has_asked && times.any(|time| time < forecast.cutoff) {
            guard.has_asked = true;
            forecast.mark_safe(&self.window.slots_with_records_since(forecast.cutoff).await?);
        }
        let goes_on = add_records(forecast, runs, self.options, &self.rules, &self.cursor);
        self.judge(if goes_on { extent } else { Extent::Whole }).await
    }

    /// Makes the topic keep the load, or fails, if retention would delete the records so far.
    pub(super) async fn judge(&mut self, extent: Extent) -> Result<(), CommandError> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        let outlook = guard.forecast.outlook;
        if outlook.expiring == 0 {
            return Ok(());
        }
        if outlook.loses_load() && std::mem::take(&mut self.rules.may_change_retention) {
            match keep_all(self.window.client(), self.options).await {
                Ok(()) => {
                    self.guard = None;
                    self.bar.suspend(|| output::say(KEPT));
                    return Ok(());
                }
                Err(error) => self.bar.suspend(|| output::say(&format!("warning: {error}"))),
            }
        }

        let cause = outlook.describe();
        let remedy = expiry::keep_command(self.options.topic.as_str());
        // A stream may begin with a few late records, and go on with current ones.
        let is_certain = extent == Extent::Whole || FEW_MIN < outlook.expiring;
        if outlook.loses_load() && is_certain && !self.options.allow_expired {
            self.window.finish().await?;
            let stored = match self.window.records() {
                0 => "nothing was stored".to_owned(),
                count => format!("this run has stored {}", output::plural(count, "record")),
            };
            return Err(CommandError::Usage(format!(
                "{cause}; {stored}; add --allow-expired to store them anyway, or keep them: \
                 {remedy}"
            )));
        }
        if !std::mem::replace(&mut guard.has_warned, true) {
            self.warn(&format!("{cause}; keep them: {remedy}"));
        }
        Ok(())
    }
}

/// Adds the records that will be sent to the forecast. Returns false if an invalid record is going
/// to end the load.
fn add_records<'c>(
    forecast: &mut Forecast,
    runs: impl Iterator<Item = impl Iterator<Item = &'c Chunk>>,
    options: &Produce,
    rules: &Rules,
    cursor: &Cursor,
) -> bool {
    let headers = headers_of(options);
    let now = now();
    let mut numbers = cursor.number()..;
    for run in runs {
        for (parsed, number) in run.flat_map(Chunk::records).zip(&mut numbers) {
            if cursor.leaves_out(number) {
                continue;
            }
            let is_added = parsed.is_ok_and(|parsed| {
                let record = record_of(parsed, options, &headers, now);
                forecast.add(&record, || rules.check(&record, now).is_ok())
            });
            if !is_added && !options.skip_invalid {
                return false;
            }
        }
        forecast.flush();
    }
    true
}

async fn keep_all(client: &Client, options: &Produce) -> Result<(), CommandError> {
    let resource = Resource::Topic(options.topic.to_string());
    let alteration = Alteration::Set(KEEP_ALL.0.to_owned(), KEEP_ALL.1.to_owned());
    Ok(client.alter_settings(&resource, &[alteration], false).await?)
}
