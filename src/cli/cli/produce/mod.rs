//! `uringlog produce`: one record for each line, JSON value or CSV row of its input.
//!
//! Batches go out as soon as they are full, or as soon as no more input is at hand, so a person who
//! types sees each line sent.

mod input;

mod lines;

mod structured;

mod sources;

mod hints;

mod dry_run;

mod resume;

mod rules;

mod forecast;

mod retention;

mod waiting;

mod window;

use std::io::{self, IsTerminal, Write};
use std::iter::once;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::lines::Fields;
use self::resume::Cursor;
pub use self::resume::RecordSet;
use self::retention::{Extent, Guard};
use self::rules::{MESSAGE_BYTES_DEFAULT, Rules};
use self::sources::{Source, Sources};
pub use self::waiting::Wait;
use self::waiting::Waiter;
pub(super) use self::waiting::is_outage;
use self::window::{Destination, Window};
use super::args::clients::{Codec, LineFormat};
use super::args::structure::InputFormat;
use super::args::{Input, Produce};
use super::command::{self, CommandError, Interrupt};
use super::{output, topic};
use crate::client::Client;
use crate::config::LoadRetention;
use crate::format::record::{Header, NewRecord};
use crate::ingest::{self, Parsed, RECORD_BYTES_MAX, expiry};
use crate::shard::now;
use crate::units::{Timestamp, usize_of};

/// After the input has paused for this time, the command waits for the outstanding responses. Such
/// input is slow enough that the wait costs no throughput.
const LULL: Duration = Duration::from_millis(20);

/// The way in which sending has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    EndOfInput,
    Interrupted,
}

/// The outcome of waiting for input.
enum Next<T> {
    Chunk(T),
    End(Ending),
}

/// Runs the command. SIGINT ends the input, but the records that were read are still sent.
///
/// # Errors
/// Any [`CommandError`]. Records before the failure may have been stored.
pub async fn run(options: &Produce) -> Result<(), CommandError> {
    let mut interrupt = Interrupt::install()?;
    check(options)?;
    if options.structure.dry_run {
        return dry_run::run(options, interrupt).await;
    }
    let mut sources = Sources::default();
    let (window, rules) = open_window(options, &mut sources, &mut interrupt).await?;
    let is_typed = options.files == [Input::StandardInput] && io::stdin().is_terminal();
    if is_typed {
        let unit = if options.format.whole { "all that you type" } else { "each line" };
        output::say(&format!("{unit} is a record of {}; Ctrl-D ends", options.topic));
    }
    let bar = if is_typed { ProgressBar::hidden() } else { output::progress(None) };
    let start = Instant::now();
    let headers = headers_of(options);
    let cursor = Cursor::new(options.skip_records.as_ref());
    let mut producer = Producer {
        options,
        headers: &headers,
        window,
        rules,
        guard: None,
        sources,
        cursor,
        skipped: 0,
        interrupt,
        is_typed,
        bar,
        start,
    };
    let sent = producer.send_all().await;
    let notes = producer.closing_notes(&sent).await;
    producer.bar.finish_and_clear();
    if is_typed && sent.is_ok() {
        // This ends the line of the last prompt.
        output::say("");
    }

    let window = producer.window;
    print_summary(options, &window, producer.skipped, start.elapsed())?;
    for note in &notes {
        output::say(note);
    }
    match sent {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(command::advise_producer(error, &options.topic, window.largest_batch_bytes()))
        }
    }
}

fn headers_of(options: &Produce) -> Vec<Header<'_>> {
    options.header.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect()
}

/// Completes a record of JSON or CSV with the parts that all records have in common.
fn record_of<'a>(
    parsed: Parsed<'a>,
    options: &'a Produce,
    headers: &'a [Header<'a>],
    now: Timestamp,
) -> NewRecord<'a> {
    NewRecord {
        timestamp: parsed.timestamp.unwrap_or(now),
        key: parsed.key.or(options.format.key.as_deref().map(str::as_bytes)),
        value: Some(parsed.value),
        headers,
    }
}

fn print_summary(
    options: &Produce,
    window: &Window,
    skipped: u64,
    elapsed: Duration,
) -> Result<(), CommandError> {
    if options.json {
        let mut summary = summary_json(window, elapsed);
        if options.skip_invalid {
            summary["skipped"] = skipped.into();
        }
        output::print(&mut io::stdout(), &format!("{summary:#}\n"))?;
    } else if skipped > 0 {
        output::say(&format!("{}; {skipped} skipped", summary(window, elapsed)));
    } else {
        output::say(&summary(window, elapsed));
    }
    Ok(())
}

/// Checks the options and the input files, before anything is created or sent.
fn check(options: &Produce) -> Result<(), CommandError> {
    let LineFormat { key_separator, null_empty, null_marker, raw, whole, .. } = &options.format;
    let line_options = [
        ("--key-separator", key_separator.is_some()),
        ("--null-empty", *null_empty),
        ("--null-marker", null_marker.is_some()),
        ("--raw", *raw),
        ("--whole", *whole),
    ];
    if options.structure.is_wanted()
        && let Some((name, _)) = line_options.into_iter().find(|(_, is_given)| *is_given)
    {
        return Err(CommandError::Usage(format!(
            "{name} is for plain lines, not for JSON or CSV; these have --key-field, and CSV has \
             --separator"
        )));
    }
    // Released versions ignore --separator with other formats, and scripts may rely on that.
    if let Some(name) = options.structure.csv_flag()
        && name != "--separator"
        && !matches!(options.structure.format(), Some(InputFormat::Csv | InputFormat::Tsv))
    {
        return Err(CommandError::Usage(format!("{name} is for --input-format csv or tsv")));
    }
    if let Some(format) = &options.structure.time_format {
        ingest::time_format(format).map_err(|error| CommandError::Usage(error.to_string()))?;
    }
    for input in &options.files {
        input::check(input).map_err(|error| hints::for_text_as_file(error, options))?;
    }
    Ok(())
}

/// Connects to the broker, finds or creates the topic, and reads the topic's rules.
async fn open_window(
    options: &Produce,
    sources: &mut Sources,
    interrupt: &mut Interrupt,
) -> Result<(Window, Rules), CommandError> {
    let (mut settings, security) = options.server.settings()?;
    if let Some(wait) = options.wait {
        settings.timeout = wait.timeout(settings.timeout);
    }
    let settings = &settings;
    let security = &security;
    let connect = move || async move {
        let address = &options.server.bootstrap;
        let client = Client::connect_secured(address, settings.clone(), security.clone()).await?;
        let retention = retention::ask(&client, options).await;
        Ok::<_, CommandError>((client, retention))
    };
    let mut waiter = Waiter::new(options.wait)?;
    let (client, mut retention) = waiter.retry(tokio::time::Instant::now(), connect).await?;

    let name = options.topic.as_str();
    if retention::create_keeping(&client, options, retention, sources, interrupt).await? {
        output::say(&format!("created topic {name}; {}", expiry::KEPT));
        retention = Some(LoadRetention(None));
    }
    let client_ref = &client;
    let find = move || async move {
        if options.no_create {
            Ok((topic::find(client_ref, name).await?, false))
        } else {
            topic::find_or_create(client_ref, name).await
        }
    };
    let (metadata, is_new) = waiter.retry(tokio::time::Instant::now(), find).await?;

    let partitions = topic::partitions_of(&metadata, options.partition.map(super::wire_number))?;
    let destination = Destination {
        topic: metadata.name,
        partitions: partitions.iter().map(|target| target.partition).collect(),
        acks: options.acks.into(),
        codec: options.codec.into(),
    };
    let mut rules = rules(&client, options).await;
    rules.retention = retention.or(rules.retention);
    rules.may_change_retention &= is_new;
    let batch_bytes = usize_of(u64::from(options.batch_bytes));
    let batch_bytes = batch_bytes.min(rules.bytes_max.unwrap_or(usize::MAX));
    let window = Window::start(client, waiter, destination, batch_bytes).await?;
    Ok((window, rules))
}

/// Returns the rules that each record is checked against before it is sent. Plain lines are left to
/// the broker, unless invalid ones are to be skipped.
async fn rules(client: &Client, options: &Produce) -> Rules {
    if !options.structure.is_wanted() && !options.skip_invalid {
        return Rules::default();
    }
    let mut rules = Rules::ask(client, options.topic.as_str()).await;
    // If the keys don't come from the input, a missing key is not the fault of any line. That case
    // is left to the broker, whose refusal is reported with the options for keys.
    let input_has_keys =
        options.structure.key_field.is_some() || options.format.key_separator.is_some();
    if !input_has_keys {
        rules.needs_keys = false;
    }
    if options.skip_invalid {
        // An overlong line is shortened to about `RECORD_BYTES_MAX` when it is read. The limit
        // stays well below that size, so that such a line is always skipped.
        let bytes_max = rules.bytes_max.unwrap_or(MESSAGE_BYTES_DEFAULT);
        rules.bytes_max = Some(bytes_max.min(RECORD_BYTES_MAX / 2));
    } else if options.codec != Codec::None {
        // The topic's limit is for compressed batches.
        rules.bytes_max = None;
    }
    if options.structure.time_field.is_some()
        && let Some(warning) = rules.replaced_times()
    {
        output::say(&format!("warning: {warning}"));
    }
    rules
}

/// The state of the command while it sends its inputs.
struct Producer<'a> {
    options: &'a Produce,
    headers: &'a [Header<'a>],
    window: Window,
    rules: Rules,
    /// `None` if retention cannot delete the load.
    guard: Option<Guard>,
    sources: Sources,
    cursor: Cursor,
    /// The number of records that `--skip-invalid` has left out.
    skipped: u64,
    interrupt: Interrupt,
    /// Whether a person types the lines.
    is_typed: bool,
    bar: ProgressBar,
    start: Instant,
}

impl Producer<'_> {
    /// Sends all inputs, or stops at an interrupt, and waits for the acknowledgements.
    async fn send_all(&mut self) -> Result<Ending, CommandError> {
        self.begin_guard().await?;
        for input in &self.options.files {
            let sent = if self.options.structure.is_wanted() {
                self.send_structured(input).await
            } else {
                self.send_lines(input).await
            };
            match sent {
                Ok(Ending::EndOfInput) => {}
                Ok(Ending::Interrupted) => {
                    self.window.finish().await?;
                    self.judge(Extent::Whole).await?;
                    return Ok(Ending::Interrupted);
                }
                Err(error @ CommandError::Client(_)) => return Err(error),
                // All lines before a bad one are stored, so that its number says where to continue.
                Err(error) => {
                    self.window.finish().await?;
                    return Err(error);
                }
            }
        }
        self.window.finish().await?;
        self.judge(Extent::Whole).await?;
        Ok(Ending::EndOfInput)
    }

    /// The lines to print after the summary. They say how to continue a run that has stopped early.
    async fn closing_notes(&mut self, sent: &Result<Ending, CommandError>) -> Vec<String> {
        let mut notes = Vec::new();
        if let Ok(Ending::EndOfInput) = sent {
            if let Some(warning) = self.cursor.shortfall() {
                notes.push(format!("warning: {warning}"));
            }
            return notes;
        }
        if self.is_typed {
            return notes;
        }

        self.window.collect_responses().await;
        if let Some(advice) = self.cursor.advice(self.window.unacknowledged()) {
            notes.push(advice);
        }
        if let Err(CommandError::Client(error)) = sent
            && (error.wire_code().is_none() || error.is_retriable())
        {
            notes.push(format!(
                "warning: up to {} got no answer, and a further run may store them a second time; \
                 --wait forever avoids that",
                output::plural(self.window.records_in_doubt(), "record")
            ));
        }
        notes
    }

    /// Sends one input of plain lines, until it ends or an interrupt comes.
    async fn send_lines(&mut self, input: &Input) -> Result<Ending, CommandError> {
        let mut chunks = input::read(input.clone(), self.options);
        let mut line_number = 0;
        loop {
            let chunk = match self.next_chunk(&mut chunks).await? {
                Next::Chunk(chunk) => chunk,
                Next::End(ending) => return Ok(ending),
            };
            let chunk =
                chunk.map_err(|source| CommandError::Input { name: input.to_string(), source })?;
            line_number = self.push_lines(&chunk, input, line_number).await?;
            self.show_progress();
        }
    }

    /// Sends one input of JSON or CSV, until it ends or an interrupt comes.
    ///
    /// The parser holds back the first records as a *sample*, from which it detects the details of
    /// the format. Those records have been read, so an interrupt must not lose them.
    async fn send_structured(&mut self, input: &Input) -> Result<Ending, CommandError> {
        let Source { mut ahead, mut chunks, is_interrupted } =
            self.sources.take(input, self.options);
        let first_number = self.cursor.number();
        let mut is_sampling = true;
        // After an interrupt, this is the time until which the sample may still arrive.
        let mut sample_deadline = None;
        loop {
            let is_inspected = !ahead.is_empty();
            let next = match (ahead.pop_front(), sample_deadline) {
                (Some(chunk), _) => Next::Chunk(chunk),
                (None, None) if is_interrupted => Next::End(Ending::Interrupted),
                (None, None) => self.next_chunk(&mut chunks).await?,
                (None, Some(deadline)) => {
                    match tokio::time::timeout_at(deadline, chunks.recv()).await {
                        Ok(Some(chunk)) if is_sampling => Next::Chunk(chunk),
                        _ => return Ok(Ending::Interrupted),
                    }
                }
            };
            let chunk = match next {
                Next::Chunk(chunk) => chunk?,
                Next::End(Ending::Interrupted) if is_sampling => {
                    let wait = structured::SAMPLE_WAIT + LULL;
                    sample_deadline = Some(tokio::time::Instant::now() + wait);
                    continue;
                }
                Next::End(ending) => return Ok(ending),
            };

            if let Some(reading) = &chunk.reading {
                is_sampling = false;
                self.bar.suspend(|| output::say(&format!("reading {input} as {reading}")));
            }
            if !chunk.skipped.is_empty() {
                self.bar.suspend(|| output::say(&format!("{input}: {}", chunk.skipped)));
            }
            // A wrong encoding concerns the whole input, so it is refused before any part is sent.
            let is_at_start = self.cursor.number() == first_number && !self.cursor.is_left_out();
            if is_at_start
                && !self.options.skip_invalid
                && let Some(error) = chunk.wrong_encoding()
            {
                return Err(CommandError::Usage(format!("{input}, {error}")));
            }

            if !is_inspected {
                self.inspect(once(once(&chunk)), Extent::Part).await?;
            }
            self.push_structured(&chunk, input).await?;
            self.show_progress();
        }
    }

    /// Waits for the next chunk of input. If the input pauses, the outstanding responses are
    /// received, so that the progress bar is right and a refusal is reported at once.
    async fn next_chunk<T>(
        &mut self,
        chunks: &mut mpsc::Receiver<T>,
    ) -> Result<Next<T>, CommandError> {
        if chunks.is_empty() {
            self.window.flush().await?;
        }
        let mut has_paused = false;
        loop {
            tokio::select! {
                chunk = chunks.recv() => {
                    return Ok(chunk.map_or(Next::End(Ending::EndOfInput), Next::Chunk));
                }
                () = self.interrupt.wait() => return Ok(Next::End(Ending::Interrupted)),
                () = tokio::time::sleep(LULL), if !has_paused => has_paused = true,
            }
            self.window.await_responses().await?;
            self.show_progress();
            if self.is_typed {
                let _ = write!(io::stderr(), "> ");
            }
        }
    }

    /// Adds the records of a chunk of JSON or CSV to the window.
    async fn push_structured(
        &mut self,
        chunk: &structured::Chunk,
        input: &Input,
    ) -> Result<(), CommandError> {
        let now = now();
        for record in chunk.records() {
            match record {
                Ok(parsed) => {
                    let line = parsed.line;
                    let record = record_of(parsed, self.options, self.headers, now);
                    self.push_record(&record, input, line, now).await?;
                }
                Err(error) => self.refuse(input, error.line, &error.cause)?,
            }
        }
        Ok(())
    }

    /// Adds the lines of a chunk to the window. `line_number` is the number of the last line before
    /// the chunk. Returns the number of the chunk's last line.
    async fn push_lines(
        &mut self,
        chunk: &[u8],
        input: &Input,
        mut line_number: u64,
    ) -> Result<u64, CommandError> {
        let options = self.options;
        let headers = self.headers;
        let format = &options.format;
        if line_number == 0 {
            self.bar.suspend(|| hints::check_lines(options, input, chunk))?;
        }

        let timestamp = now();
        for line in format.lines(chunk) {
            line_number += 1;
            match format.fields(line) {
                Ok(Some(Fields { key, value })) => {
                    let record = NewRecord { timestamp, key, value, headers };
                    self.push_record(&record, input, line_number, timestamp).await?;
                }
                Ok(None) => {}
                Err(why) => self.refuse(input, line_number, &why)?,
            }
        }
        Ok(line_number)
    }

    /// Checks a record against the topic's rules, and adds it to the window.
    async fn push_record(
        &mut self,
        record: &NewRecord<'_>,
        input: &Input,
        line: u64,
        now: Timestamp,
    ) -> Result<(), CommandError> {
        if self.cursor.is_left_out() {
            self.cursor.advance();
            return Ok(());
        }
        if let Err(why) = self.rules.check(record, now) {
            return self.refuse(input, line, &why);
        }
        // A record that fills a batch may be too large for the topic. If it is sent alone, a
        // refusal leaves exactly the earlier records stored.
        let is_sent_alone = self.window.is_largest_yet(record);
        if is_sent_alone {
            self.window.finish().await?;
        }
        let pinned_slot = self.guard.as_mut().and_then(|guard| guard.forecast.pin(record));
        self.window.push(record, self.cursor.number(), pinned_slot).await?;
        self.cursor.advance();
        if is_sent_alone {
            self.window.finish().await?;
        }
        Ok(())
    }

    /// Handles an invalid record, unless `--skip-records` leaves it out anyway.
    fn refuse(
        &mut self,
        input: &Input,
        line: u64,
        why: &dyn std::fmt::Display,
    ) -> Result<(), CommandError> {
        if !self.cursor.is_left_out() {
            self.bar.suspend(|| refuse(self.options, input, line, why))?;
            self.skipped += 1;
        }
        self.cursor.advance();
        Ok(())
    }

    fn warn(&self, text: &str) {
        self.bar.suspend(|| output::say(&format!("warning: {text}")));
    }

    fn show_progress(&self) {
        self.bar.set_position(self.window.records());
        self.bar.set_message(output::byte_rate(self.window.bytes(), self.start.elapsed()));
    }
}

/// Fails because of a line, or only warns if such lines are to be skipped.
fn refuse(
    options: &Produce,
    input: &Input,
    line: u64,
    why: &dyn std::fmt::Display,
) -> Result<(), CommandError> {
    if !options.skip_invalid {
        return Err(CommandError::Usage(format!("{input}, line {line}: {why}")));
    }
    output::say(&format!("warning: {input}, line {line} is skipped: {why}"));
    Ok(())
}

fn summary(window: &Window, elapsed: Duration) -> String {
    format!(
        "{}, {}, in {} acknowledged within {:.3} s ({})",
        output::plural(window.records(), "record"),
        output::plural(window.bytes(), "byte"),
        output::plural(window.batches(), "batch"),
        elapsed.as_secs_f64(),
        output::byte_rate(window.bytes(), elapsed)
    )
}

fn summary_json(window: &Window, elapsed: Duration) -> Value {
    json!({
        "records": window.records(),
        "bytes": window.bytes(),
        "batches": window.batches(),
        "seconds": elapsed.as_secs_f64(),
    })
}
