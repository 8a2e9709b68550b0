//! Reads the start of JSON and CSV inputs ahead, so that a load can be judged before any of it is
//! stored.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::resume::Cursor;
use super::structured::{self, Chunk};
use super::{input, refuse};
use crate::cli::args::{Input, Produce};
use crate::cli::command::{CommandError, Interrupt};
use crate::shard::now;
use crate::units::Timestamp;

/// The most memory for the records that are read ahead.
const AHEAD_BYTES_MAX: usize = 16 << 20;
/// The longest time that records from a pipe wait for the rest of their load.
const AHEAD_WAIT: Duration = Duration::from_secs(2);
/// The pause after which a pipe that has carried only live events is not waited for.
const LIVE_PAUSE: Duration = Duration::from_millis(250);
/// The age up to which a record is a live event.
const LIVE_AGE_MS: i64 = 10_000;

/// An input that is being parsed.
pub(super) struct Source {
    /// The chunks that were read ahead. They come before those of the channel.
    pub ahead: VecDeque<Result<Chunk, CommandError>>,
    pub chunks: mpsc::Receiver<Result<Chunk, CommandError>>,
    /// Whether an interrupt has come after the chunks that were read ahead.
    pub is_interrupted: bool,
}

impl Source {
    fn start(input: &Input, options: &Produce) -> Source {
        let chunks = structured::read(input.clone(), options.structure.clone());
        Source { ahead: VecDeque::new(), chunks, is_interrupted: false }
    }
}

/// The inputs of the command that have been read ahead, in their order.
#[derive(Default)]
pub(super) struct Sources {
    started: VecDeque<Source>,
    /// Whether no record follows those that were read ahead.
    pub is_complete: bool,
}

impl Sources {
    /// Reads until the inputs end, memory is used up, a pipe is slow, or an interrupt comes. A
    /// second call does nothing.
    pub(super) async fn read_ahead(&mut self, options: &Produce, interrupt: &mut Interrupt) {
        if !self.started.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            is_complete = self.fill(options) => self.is_complete = is_complete,
            () = interrupt.wait() => {
                self.started.back_mut().expect("reading is polled first").is_interrupted = true;
                self.is_complete = true;
            }
        }
    }

    /// The chunks that were read ahead, for each input.
    pub(super) fn ahead(
        &self,
    ) -> impl Iterator<Item = impl Iterator<Item = &Chunk> + Clone> + Clone {
        self.started.iter().map(|source| source.ahead.iter().flatten())
    }

    /// Fails if the chunks that were read ahead end the load before its first record.
    pub(super) fn check_start(&mut self, options: &Produce) -> Result<(), CommandError> {
        let cursor = Cursor::new(options.skip_records.as_ref());
        let mut numbers = cursor.number()..;
        for (source, input) in self.started.iter_mut().zip(&options.files) {
            for chunk in source.ahead.iter().flatten() {
                let records = chunk.records().zip(&mut numbers);
                for (record, _) in records.filter(|(_, number)| !cursor.leaves_out(*number)) {
                    let fault = record.as_ref().err().copied().or_else(|| chunk.wrong_encoding());
                    if !options.skip_invalid
                        && let Some(error) = fault
                    {
                        return refuse(options, input, error.line, &error.cause);
                    }
                    if record.is_ok() {
                        return Ok(());
                    }
                }
            }
            source.ahead.pop_back_if(|chunk| chunk.is_err()).transpose()?;
        }
        Ok(())
    }

    /// Returns the source of the next input, which is `input`.
    pub(super) fn take(&mut self, input: &Input, options: &Produce) -> Source {
        self.started.pop_front().unwrap_or_else(|| Source::start(input, options))
    }

    /// Returns whether the inputs have ended. An invalid record is reported without a wait.
    async fn fill(&mut self, options: &Produce) -> bool {
        let mut bytes = 0;
        let mut first_record_at = None;
        let mut are_all_live = true;
        let mut deadline = None;
        for input in &options.files {
            let may_pause = !input::is_regular(input);
            let source = self.started.push_back_mut(Source::start(input, options));
            loop {
                let next = match deadline {
                    Some(deadline) if may_pause => {
                        tokio::time::timeout_at(deadline, source.chunks.recv()).await
                    }
                    Some(_) | None => Ok(source.chunks.recv().await),
                };
                let Ok(next) = next else { return false };
                let Some(chunk) = next else { break };
                let Ok(chunk) = source.ahead.push_back_mut(chunk) else { return true };

                bytes += chunk.memory_bytes();
                let has_error =
                    !options.skip_invalid && chunk.records().any(|record| record.is_err());
                if has_error || AHEAD_BYTES_MAX <= bytes {
                    return false;
                }
                if let Some(oldest) = chunk.times().min() {
                    are_all_live &= is_live(oldest);
                    let end = *first_record_at.get_or_insert_with(Instant::now) + AHEAD_WAIT;
                    let pause = if are_all_live { LIVE_PAUSE } else { AHEAD_WAIT };
                    deadline = Some(end.min(Instant::now() + pause));
                }
            }
        }
        true
    }
}

fn is_live(time: Timestamp) -> bool {
    now().0.saturating_sub(time.0) <= LIVE_AGE_MS
}
