//! `uringlog produce`: one record for each line of a file or of standard input.
//!
//! Batches go out as soon as they are full, or as soon as no more input is at hand, so a person who
//! types sees each line sent.

mod input;

mod lines;

mod window;

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::window::{Place, Window};
use super::args::{Input, Produce};
use super::command::{self, CommandError, Interrupt};
use super::{output, topic};
use crate::format::record::NewRecord;
use crate::shard::now;
use crate::units::usize_of;

/// Input that pauses for so long is no stream that waiting for answers would slow down.
const LULL: Duration = Duration::from_millis(20);

/// Runs the command; SIGINT ends the input, what was read is still sent.
///
/// # Errors
/// [`CommandError`]; records before the failure may have been stored.
pub async fn run(options: &Produce) -> Result<(), CommandError> {
    let interrupt = Interrupt::install()?;
    options.files.iter().try_for_each(input::check)?;
    let window = open_window(options).await?;
    let is_typed = options.files == [Input::StandardInput] && io::stdin().is_terminal();
    if is_typed {
        let unit = if options.format.whole { "all that you type" } else { "each line" };
        output::say(&format!("{unit} is a record of {}; Ctrl-D ends", options.topic));
    }
    let bar = if is_typed { ProgressBar::hidden() } else { output::progress(None) };
    let start = Instant::now();
    let mut producer = Producer { options, window, interrupt, is_typed, bar, start };
    let sent = producer.send_all().await;
    producer.bar.finish_and_clear();
    if is_typed && sent.is_ok() {
        // Ends the line of the last prompt.
        output::say("");
    }
    let (window, elapsed) = (producer.window, start.elapsed());
    if options.json {
        output::print(&mut io::stdout(), &format!("{:#}\n", summary_json(&window, elapsed)))?;
    } else {
        output::say(&summary(&window, elapsed));
    }
    sent.map_err(|error| command::advise_producer(error, &options.topic, window.largest()))
}

async fn open_window(options: &Produce) -> Result<Window, CommandError> {
    let (client, name) = (options.server.connect().await?, options.topic.as_str());
    let found = match options.no_create {
        true => topic::find(&client, name).await?,
        false => topic::find_or_create(&client, name).await?,
    };
    let partitions = topic::partitions_of(&found, options.partition.map(super::wire_number))?;
    let place = Place {
        topic: found.name,
        partitions: partitions.iter().map(|at| at.partition).collect(),
        acks: options.acks.into(),
        codec: options.codec.into(),
    };
    Window::start(client, place, usize_of(u64::from(options.batch_bytes))).await
}

struct Producer<'a> {
    options: &'a Produce,
    window: Window,
    interrupt: Interrupt,
    /// Whether a person types the lines.
    is_typed: bool,
    bar: ProgressBar,
    start: Instant,
}

impl Producer<'_> {
    async fn send_all(&mut self) -> Result<(), CommandError> {
        for input in &self.options.files {
            match self.send(input).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break,
                Err(error @ CommandError::Client(_)) => return Err(error),
                // All lines before a bad one are stored, so that its number says where to go on.
                Err(error) => return self.window.finish().await.and(Err(error)),
            }
        }
        self.window.finish().await
    }

    /// Sends one input; breaks at an interrupt.
    async fn send(&mut self, input: &Input) -> Result<ControlFlow<()>, CommandError> {
        let mut chunks = input::read(input.clone(), self.options.format.whole);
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

    /// The next chunk. While it keeps us waiting the answers are taken in, so that the count is
    /// right and a refusal is told at once.
    async fn next(
        &mut self,
        chunks: &mut mpsc::Receiver<input::Chunk>,
    ) -> Result<ControlFlow<(), Option<input::Chunk>>, CommandError> {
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
            self.window.await_answers().await?;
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
        let Produce { format, header, .. } = self.options;
        let bad = |number: u64, why| CommandError::Usage(format!("{input}, line {number}: {why}"));
        if number == 0
            && let Some(warning) = format.sniff(chunk).map_err(|why| bad(1, why))?
        {
            self.bar.suspend(|| output::say(&format!("warning: {input} {warning}")));
        }
        let headers: Vec<_> =
            header.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect();
        let timestamp = now();
        for line in format.lines(chunk) {
            number += 1;
            if let Some((key, value)) = format.fields(line).map_err(|why| bad(number, why))? {
                self.window.push(&NewRecord { timestamp, key, value, headers: &headers }).await?;
            }
        }
        Ok(number)
    }

    fn show_progress(&self) {
        self.bar.set_position(self.window.records());
        self.bar.set_message(output::byte_rate(self.window.bytes(), self.start.elapsed()));
    }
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
