//! `uringlog produce`: one record for each line, JSON value or CSV row of its input.
//!
//! Batches go out as soon as they are full, or as soon as no more input is at hand, so a person who
//! types sees each line sent.

mod input;

mod lines;

mod structured;

mod hints;

mod dry_run;

mod resume;

mod rules;

mod waiting;

mod window;

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::resume::Cursor;
pub use self::resume::RecordSet;
use self::rules::{MESSAGE_BYTES_DEFAULT, Rules};
pub use self::waiting::Wait;
use self::waiting::Waiter;
use self::window::{Place, Window};
use super::args::clients::{Codec, LineFormat};
use super::args::structure::InputFormat;
use super::args::{Input, Produce};
use super::command::{self, CommandError, Interrupt};
use super::{output, topic};
use crate::client::Client;
use crate::format::record::{Header, NewRecord};
use crate::ingest::{self, Parsed, RECORD_BYTES_MAX};
use crate::shard::now;
use crate::units::{Timestamp, usize_of};

/// Input that pauses for so long is no stream that waiting for responses would slow down.
const LULL: Duration = Duration::from_millis(20);

/// Runs the command; SIGINT ends the input, what was read is still sent.
///
/// # Errors
/// [`CommandError`]; records before the failure may have been stored.
pub async fn run(options: &Produce) -> Result<(), CommandError> {
    let interrupt = Interrupt::install()?;
    check(options)?;
    if options.structure.dry_run {
        return dry_run::run(options, interrupt).await;
    }
    let (window, rules) = open_window(options).await?;
    let is_typed = options.files == [Input::StandardInput] && io::stdin().is_terminal();
    if is_typed {
        let unit = if options.format.whole { "all that you type" } else { "each line" };
        output::say(&format!("{unit} is a record of {}; Ctrl-D ends", options.topic));
    }
    let bar = if is_typed { ProgressBar::hidden() } else { output::progress(None) };
    let start = Instant::now();
    let headers = options.header.iter().map(|it| (it.0.as_bytes(), Some(it.1.as_bytes())));
    let headers = &headers.collect::<Vec<_>>();
    let cursor = Cursor::new(options.skip_records.as_ref());
    let mut producer = Producer {
        options,
        headers,
        window,
        rules,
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
        // Ends the line of the last prompt.
        output::say("");
    }
    let window = producer.window;
    let skipped = producer.skipped;
    let elapsed = start.elapsed();
    if options.json {
        let mut summary = summary_json(&window, elapsed);
        if options.skip_invalid {
            summary["skipped"] = skipped.into();
        }
        output::print(&mut io::stdout(), &format!("{summary:#}\n"))?;
    } else if skipped > 0 {
        output::say(&format!("{}; {skipped} skipped", summary(&window, elapsed)));
    } else {
        output::say(&summary(&window, elapsed));
    }
    for note in &notes {
        output::say(note);
    }
    match sent {
        Ok(_) => Ok(()),
        Err(error) => Err(command::advise_producer(error, &options.topic, window.largest())),
    }
}

/// Fails for what is wrong before anything is created or sent.
fn check(options: &Produce) -> Result<(), CommandError> {
    let LineFormat { key_separator, null_empty, null_marker, raw, whole, .. } = &options.format;
    let of_lines = [
        ("--key-separator", key_separator.is_some()),
        ("--null-empty", *null_empty),
        ("--null-marker", null_marker.is_some()),
        ("--raw", *raw),
        ("--whole", *whole),
    ];
    if options.structure.is_wanted()
        && let Some((name, _)) = of_lines.into_iter().find(|(_, is_given)| *is_given)
    {
        return Err(CommandError::Usage(format!(
            "{name} is for plain lines, not for JSON or CSV; these have --key-field, and CSV has \
             --separator"
        )));
    }
    // Released versions ignore --separator with other formats, and scripts may rely on that.
    if let Some(name) = options.structure.csv_flag().filter(|name| *name != "--separator")
        && !matches!(options.structure.format(), Some(InputFormat::Csv | InputFormat::Tsv))
    {
        return Err(CommandError::Usage(format!("{name} is for --input-format csv or tsv")));
    }
    if let Some(format) = &options.structure.time_format {
        ingest::time_format(format).map_err(|error| CommandError::Usage(error.to_string()))?;
    }
    options.files.iter().try_for_each(|input| {
        input::check(input).map_err(|error| hints::for_text_as_file(error, options))
    })
}

async fn open_window(options: &Produce) -> Result<(Window, Rules), CommandError> {
    let (mut settings, security) = options.server.settings()?;
    if let Some(wait) = options.wait {
        settings.timeout = wait.timeout(settings.timeout);
    }
    let settings = &settings;
    let security = &security;
    let name = options.topic.as_str();
    let connect = move || async move {
        let address = &options.server.bootstrap;
        let client = Client::connect_secured(address, settings.clone(), security.clone()).await?;
        let found = match options.no_create {
            true => topic::find(&client, name).await?,
            false => topic::find_or_create(&client, name).await?,
        };
        Ok::<_, CommandError>((client, found))
    };
    let mut waiter = Waiter::new(options.wait)?;
    let (client, found) = waiter.retry(tokio::time::Instant::now(), connect).await?;
    let partitions = topic::partitions_of(&found, options.partition.map(super::wire_number))?;
    let place = Place {
        topic: found.name,
        partitions: partitions.iter().map(|at| at.partition).collect(),
        acks: options.acks.into(),
        codec: options.codec.into(),
    };
    let rules = rules(&client, options).await;
    let batch_bytes = usize_of(u64::from(options.batch_bytes));
    let batch_bytes = batch_bytes.min(rules.bytes_max.unwrap_or(usize::MAX));
    Ok((Window::start(client, waiter, place, batch_bytes).await?, rules))
}

/// What is checked before a record is sent. Plain lines are left to the broker, unless bad ones are
/// to be skipped.
async fn rules(client: &Client, options: &Produce) -> Rules {
    if !options.structure.is_wanted() && !options.skip_invalid {
        return Rules::default();
    }
    let mut rules = Rules::ask(client, options.topic.as_str()).await;
    // Without either option no line is at fault, and the broker's refusal names them.
    rules.needs_keys &=
        options.structure.key_field.is_some() || options.format.key_separator.is_some();
    if options.skip_invalid {
        // Below the size to which a longer line is shortened, with room for what ends it.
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

struct Producer<'a> {
    options: &'a Produce,
    headers: &'a [Header<'a>],
    window: Window,
    rules: Rules,
    cursor: Cursor,
    /// Lines that `--skip-invalid` has left out.
    skipped: u64,
    interrupt: Interrupt,
    /// Whether a person types the lines.
    is_typed: bool,
    bar: ProgressBar,
    start: Instant,
}

impl Producer<'_> {
    /// Sends all inputs; breaks at an interrupt.
    async fn send_all(&mut self) -> Result<ControlFlow<()>, CommandError> {
        for input in &self.options.files {
            let sent = match self.options.structure.is_wanted() {
                true => self.send_structured(input).await,
                false => self.send(input).await,
            };
            match sent {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => {
                    return self.window.finish().await.map(ControlFlow::Break);
                }
                Err(error @ CommandError::Client(_)) => return Err(error),
                // All lines before a bad one are stored, so that its number says where to go on.
                Err(error) => return self.window.finish().await.and(Err(error)),
            }
        }
        self.window.finish().await.map(ControlFlow::Continue)
    }

    /// The lines to print after the summary. They say how to continue a run that has stopped early.
    async fn closing_notes(&mut self, sent: &Result<ControlFlow<()>, CommandError>) -> Vec<String> {
        if let Ok(ControlFlow::Continue(())) = sent {
            return Vec::from_iter(self.cursor.shortfall().map(|text| format!("warning: {text}")));
        }
        if self.is_typed {
            return Vec::new();
        }
        self.window.collect_responses().await;
        let mut notes = Vec::from_iter(self.cursor.advice(self.window.unacknowledged()));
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

    /// Sends one input; breaks at an interrupt.
    async fn send(&mut self, input: &Input) -> Result<ControlFlow<()>, CommandError> {
        let mut chunks = input::read(input.clone(), self.options);
        let mut number = 0;
        loop {
            let chunk = match self.next(&mut chunks).await? {
                ControlFlow::Continue(Some(chunk)) => chunk,
                end => return Ok(end.map_continue(drop)),
            };
            let unread = |source| CommandError::Input { name: input.to_string(), source };
            number = self.push(&chunk.map_err(unread)?, input, number).await?;
            self.show_progress();
        }
    }

    /// Sends one input of JSON or CSV; breaks at an interrupt.
    async fn send_structured(&mut self, input: &Input) -> Result<ControlFlow<()>, CommandError> {
        let options = self.options;
        let headers = self.headers;
        let common_key = options.format.key.as_deref().map(str::as_bytes);
        let mut chunks = structured::read(input.clone(), options.structure.clone());
        let first_number = self.cursor.number();
        let mut is_sampling = true;
        let mut deadline = None;
        loop {
            let next = match deadline {
                None => self.next(&mut chunks).await?,
                Some(deadline) => match tokio::time::timeout_at(deadline, chunks.recv()).await {
                    Ok(Some(chunk)) if is_sampling => ControlFlow::Continue(Some(chunk)),
                    _ => return Ok(ControlFlow::Break(())),
                },
            };
            let chunk = match next {
                ControlFlow::Continue(Some(chunk)) => chunk?,
                // The records of the sample have been read, so an interrupt must not lose them.
                ControlFlow::Break(()) if is_sampling => {
                    deadline = Some(tokio::time::Instant::now() + structured::SAMPLE_WAIT + LULL);
                    continue;
                }
                end => return Ok(end.map_continue(drop)),
            };
            is_sampling &= chunk.reading.is_none();
            if let Some(reading) = &chunk.reading {
                self.bar.suspend(|| output::say(&format!("reading {input} as {reading}")));
            }
            if !chunk.skipped.is_empty() {
                self.bar.suspend(|| output::say(&format!("{input}: {}", chunk.skipped)));
            }
            // A wrong encoding concerns the whole input, so it is refused before any part is sent.
            let is_at_start = self.cursor.number() == first_number && !self.cursor.is_left_out();
            if is_at_start
                && !options.skip_invalid
                && let Some(error) = chunk.wrong_encoding()
            {
                return Err(CommandError::Usage(format!("{input}, {error}")));
            }
            let now = now();
            for record in chunk.records() {
                match record {
                    Ok(Parsed { key, value, timestamp, line }) => {
                        let key = key.or(common_key);
                        let timestamp = timestamp.unwrap_or(now);
                        let record = NewRecord { timestamp, key, value: Some(value), headers };
                        self.push_one(&record, input, line, now).await?;
                    }
                    Err(error) => self.refuse(input, error.line, &error.cause)?,
                }
            }
            self.show_progress();
        }
    }

    /// The next chunk. While it keeps us waiting the responses are taken in, so that the count is
    /// right and a refusal is told at once.
    async fn next<T>(
        &mut self,
        chunks: &mut mpsc::Receiver<T>,
    ) -> Result<ControlFlow<(), Option<T>>, CommandError> {
        if chunks.is_empty() {
            self.window.flush().await?;
        }
        let mut is_answered = false;
        loop {
            tokio::select! {
                chunk = chunks.recv() => return Ok(ControlFlow::Continue(chunk)),
                () = self.interrupt.wait() => return Ok(ControlFlow::Break(())),
                () = tokio::time::sleep(LULL), if !is_answered => is_answered = true,
            }
            self.window.await_responses().await?;
            self.show_progress();
            if self.is_typed {
                let _ = write!(io::stderr(), "> ");
            }
        }
    }

    /// Adds the lines that follow line `number`; returns the number of the last.
    async fn push(
        &mut self,
        chunk: &[u8],
        input: &Input,
        mut number: u64,
    ) -> Result<u64, CommandError> {
        let options = self.options;
        let headers = self.headers;
        let format = &options.format;
        if number == 0 {
            self.bar.suspend(|| hints::check_lines(options, input, chunk))?;
        }
        let timestamp = now();
        for line in format.lines(chunk) {
            number += 1;
            match format.fields(line) {
                Ok(Some((key, value))) => {
                    let record = NewRecord { timestamp, key, value, headers };
                    self.push_one(&record, input, number, timestamp).await?;
                }
                Ok(None) => {}
                Err(why) => self.refuse(input, number, &why)?,
            }
        }
        Ok(number)
    }

    async fn push_one(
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
        if let Some(warning) = self.rules.expiry(record.timestamp, now) {
            self.warn(&format!("{input}, line {line}: {warning}"));
        }
        // A record that fills a batch may be too large for the topic. If it is sent alone, a
        // refusal leaves exactly the earlier records stored.
        let is_sent_alone = self.window.is_largest_yet(record);
        if is_sent_alone {
            self.window.finish().await?;
        }
        self.window.push(record, self.cursor.number()).await?;
        self.cursor.advance();
        if is_sent_alone {
            self.window.finish().await?;
        }
        Ok(())
    }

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
