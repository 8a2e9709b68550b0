//! Tells the user how an input was read.

use std::fmt;

use super::{Format, Skipped};

/// The format of an input, with the options that were given or inferred. It is displayed as one
/// line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reading {
    pub(super) format: Format,
    /// A description of the separator, the quoting and the header of CSV.
    pub(super) table: Option<String>,
    /// A description of the unit or the layout of the times.
    pub(super) times: Option<String>,
    pub(super) skipped: Skipped,
    /// Another plausible reading, with the options that select it.
    pub(super) warning: Option<String>,
}

impl fmt::Display for Reading {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.format {
            Format::Lines => "lines",
            Format::Ndjson => "NDJSON",
            Format::Json => "JSON",
            Format::Csv => "CSV",
            Format::Binary => "one value",
        })?;
        for part in self.table.iter().chain(&self.times) {
            write!(formatter, ", {part}")?;
        }
        if !self.skipped.is_empty() {
            write!(formatter, "; {}", self.skipped)?;
        }
        if let Some(warning) = &self.warning {
            write!(formatter, "; warning: {warning}")?;
        }
        Ok(())
    }
}
