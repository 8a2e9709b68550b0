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

/// The most records that are shown of each input.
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

/// The dry run of one input.
struct Preview<'a> {
    options: &'a Produce,
    input: &'a Input,
    cursor: &'a mut Cursor,
    /// Whether the input is a regular file, which is read to its end.
    is_regular: bool,
    /// The number of valid records so far.
    records: u64,
    /// The number of invalid records so far.
    skipped: u64,
}

impl Preview<'_> {
    async fn read(&mut self) -> Result<(), CommandError> {
        if self.options.structure.is_wanted() {
            self.read_structured().await
        } else {
            self.read_lines().await
        }
    }

    async fn read_structured(&mut self) -> Result<(), CommandError> {
        let options = self.options;
        let input = self.input;
        let common_key = options.format.key.as_deref().map(str::as_bytes);
        let mut chunks = structured::read(input.clone(), options.structure.clone());
        let mut has_shown_format = false;
        while (self.wants_more() || !has_shown_format)
            && let Some(chunk) = chunks.recv().await
        {
            let chunk = chunk?;
            if let Some(reading) = &chunk.reading {
                output::say(&format!("reading {input} as {reading}"));
                has_shown_format = true;
            }
            if !chunk.skipped.is_empty() {
                output::say(&format!("{input}: {}", chunk.skipped));
            }
            for record in chunk.records() {
                match record {
                    Ok(parsed) => {
                        let key = parsed.key.or(common_key);
                        self.show(Fields { key, value: Some(parsed.value) }, parsed.timestamp)?;
                    }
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
        let mut line_number = 0;
        while self.wants_more()
            && let Some(chunk) = chunks.recv().await
        {
            let chunk =
                chunk.map_err(|source| CommandError::Input { name: input.to_string(), source })?;
            if line_number == 0 {
                hints::check_lines(options, input, &chunk)?;
            }
            for line in options.format.lines(&chunk) {
                line_number += 1;
                match options.format.fields(line) {
                    Ok(Some(fields)) => self.show(fields, None)?,
                    Ok(None) => {}
                    Err(why) => self.refuse(line_number, &why)?,
                }
            }
        }
        Ok(())
    }

    fn wants_more(&self) -> bool {
        self.is_regular || self.records < RECORDS_SHOWN_MAX
    }

    /// Handles an invalid record, which is an error unless it is to be skipped.
    fn refuse(&mut self, line: u64, why: &dyn std::fmt::Display) -> Result<(), CommandError> {
        let is_left_out = self.cursor.is_left_out();
        self.cursor.advance();
        if is_left_out {
            return Ok(());
        }
        self.skipped += 1;
        let hint = if self.options.skip_invalid { "" } else { "; --skip-invalid skips the record" };
        refuse(self.options, self.input, line, &format!("{why}{hint}"))
    }

    /// Counts a valid record, and prints it if it is among the first.
    fn show(&mut self, fields: Fields<'_>, time: Option<Timestamp>) -> Result<(), CommandError> {
        let Fields { key, value } = fields;
        let is_left_out = self.cursor.is_left_out();
        self.cursor.advance();
        if is_left_out {
            return Ok(());
        }
        self.records += 1;
        if self.records > RECORDS_SHOWN_MAX {
            return Ok(());
        }
        let line = if self.options.json {
            let ms = time.map(|time| time.0);
            let key = as_json(key);
            let value = as_json(value);
            json!({ "timestamp": ms, "key": key, "value": value }).to_string()
        } else {
            let time = time.map_or_else(|| "(now)".to_owned(), |time| utc(time.0));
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

/// Converts a key or a value to JSON, in the same form as `consume --json` does.
fn as_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

/// Escapes control characters and the bytes that aren't UTF-8.
fn escaped(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "(null)".to_owned() };
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += &output::printable(chunk.valid());
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}
