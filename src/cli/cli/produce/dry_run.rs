//! `produce --dry-run`: reads the input without a broker, and shows its first records.
//!
//! A regular file is checked to its end. A pipe may never end, so it is read only until enough
//! records have been shown.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::lines::Fields;
use super::resume::Cursor;
use super::{hints, input, refuse, structured};
use crate::cli::args::{Input, Produce};
use crate::cli::command::{CommandError, Interrupt};
use crate::cli::output;
use crate::query::time::utc;
use crate::units::Timestamp;

/// The records that are shown of each input.
const RECORDS_SHOWN_MAX: u64 = 10;

pub(super) async fn run(options: &Produce, mut interrupt: Interrupt) -> Result<(), CommandError> {
    let mut cursor = Cursor::new(options.skip_records.as_ref());
    for input in &options.files {
        let is_regular = input::is_regular(input);
        let mut preview =
            Preview { options, input, cursor: &mut cursor, is_regular, records: 0, skipped: 0 };
        tokio::select! {
            read = preview.read() => read?,
            () = interrupt.wait() => break,
        }
        output::say(&preview.summary());
    }
    Ok(())
}

struct Preview<'a> {
    options: &'a Produce,
    input: &'a Input,
    cursor: &'a mut Cursor,
    is_regular: bool,
    records: u64,
    skipped: u64,
}

impl Preview<'_> {
    async fn read(&mut self) -> Result<(), CommandError> {
        match self.options.structure.is_wanted() {
            true => self.read_structured().await,
            false => self.read_lines().await,
        }
    }

    async fn read_structured(&mut self) -> Result<(), CommandError> {
        let options = self.options;
        let input = self.input;
        let common_key = options.format.key.as_deref().map(str::as_bytes);
        let mut chunks = structured::read(input.clone(), options.structure.clone());
        let mut is_told = false;
        while (self.wants_more() || !is_told)
            && let Some(chunk) = chunks.recv().await
        {
            let chunk = chunk?;
            if let Some(reading) = &chunk.reading {
                output::say(&format!("reading {input} as {reading}"));
                is_told = true;
            }
            if !chunk.skipped.is_empty() {
                output::say(&format!("{input}: {}", chunk.skipped));
            }
            for record in chunk.records() {
                match record {
                    Ok(it) => self.show((it.key.or(common_key), Some(it.value)), it.timestamp)?,
                    Err(error) => self.refuse(error.line, &error.cause)?,
                }
            }
        }
        Ok(())
    }

    async fn read_lines(&mut self) -> Result<(), CommandError> {
        let options = self.options;
        let input = self.input;
        let reading = if options.format.whole { "one value" } else { "lines" };
        output::say(&format!("reading {input} as {reading}"));
        let mut chunks = input::read(input.clone(), options);
        let mut number = 0;
        while self.wants_more()
            && let Some(chunk) = chunks.recv().await
        {
            let chunk =
                chunk.map_err(|source| CommandError::Input { name: input.to_string(), source })?;
            if number == 0 {
                hints::check_lines(options, input, &chunk)?;
            }
            for line in options.format.lines(&chunk) {
                number += 1;
                match options.format.fields(line) {
                    Ok(Some(fields)) => self.show(fields, None)?,
                    Ok(None) => {}
                    Err(why) => self.refuse(number, &why)?,
                }
            }
        }
        Ok(())
    }

    fn wants_more(&self) -> bool {
        self.is_regular || self.records < RECORDS_SHOWN_MAX
    }

    /// Counts a record, and returns whether `--skip-records` leaves it out.
    fn pass_record(&mut self) -> bool {
        let is_left_out = self.cursor.is_left_out();
        self.cursor.advance();
        is_left_out
    }

    fn refuse(&mut self, line: u64, why: &dyn std::fmt::Display) -> Result<(), CommandError> {
        if self.pass_record() {
            return Ok(());
        }
        self.skipped += 1;
        let hint = if self.options.skip_invalid { "" } else { "; --skip-invalid skips the record" };
        refuse(self.options, self.input, line, &format!("{why}{hint}"))
    }

    fn show(
        &mut self,
        (key, value): Fields<'_>,
        time: Option<Timestamp>,
    ) -> Result<(), CommandError> {
        if self.pass_record() {
            return Ok(());
        }
        self.records += 1;
        if self.records > RECORDS_SHOWN_MAX {
            return Ok(());
        }
        let line = if self.options.json {
            let ms = time.map(|it| it.0);
            let key = as_json(key);
            let value = as_json(value);
            json!({ "timestamp": ms, "key": key, "value": value }).to_string()
        } else {
            let time = time.map_or_else(|| "(now)".to_owned(), |it| utc(it.0));
            format!("{time}\t{}\t{}", escaped(key), escaped(value))
        };
        output::print(&mut io::stdout(), &(line + "\n"))
    }

    fn summary(&self) -> String {
        let bound = if self.wants_more() { "" } else { "at least " };
        let mut text = format!(
            "dry run: {} has {bound}{}",
            self.input,
            output::plural(self.records, "record")
        );
        if self.skipped > 0 {
            text += &format!("; {} skipped", self.skipped);
        }
        text + "; nothing was sent"
    }
}

/// Has the same form as in `consume --json`.
fn as_json(bytes: Option<&[u8]>) -> Value {
    match bytes.map(std::str::from_utf8).transpose() {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": bytes.map(|it| STANDARD.encode(it)) }),
    }
}

/// Escapes control characters and the bytes that aren't UTF-8.
fn escaped(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "(null)".to_owned() };
    let parts = bytes.utf8_chunks();
    parts
        .map(|it| output::printable(it.valid()) + &it.invalid().escape_ascii().to_string())
        .collect()
}
