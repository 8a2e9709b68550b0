//! The options of `produce` for files with structure.

use clap::{Args, ValueEnum};

use crate::ingest::{self, Charset, HeaderRow, Quoting};

/// How `produce` reads JSON and CSV.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Structure {
    /// The format of the input [default: lines; inferred if you name a key or time field].
    #[arg(long, visible_alias = "format", value_name = "FORMAT", value_enum, ignore_case = true)]
    pub input_format: Option<InputFormat>,
    /// Short for --input-format csv.
    #[arg(long, hide = true, conflicts_with_all = ["input_format", "ndjson"])]
    pub csv: bool,
    /// Short for --input-format ndjson.
    #[arg(long, hide = true, alias = "jsonl", conflicts_with = "input_format")]
    pub ndjson: bool,
    /// The CSV column or JSON member that has the key; user.id is a member of a member.
    #[arg(long, alias = "key-column", value_name = "FIELD", conflicts_with = "key")]
    pub key_field: Option<String>,
    /// The column or member that has the record's time: ISO 8601 and other usual spellings (UTC
    /// without a zone), or seconds to nanoseconds since 1970.
    #[arg(long, aliases = ["timestamp-field", "time-column"], value_name = "FIELD")]
    pub time_field: Option<String>,
    /// How the times are written, where that is ambiguous: a layout of strptime such as
    /// '%d/%m/%Y %H:%M', a unit since 1970 (s, ms, us, ns), or excel, ticks, filetime or ntp.
    #[arg(long, alias = "timestamp-format", value_name = "FORMAT", requires = "time_field")]
    pub time_format: Option<String>,
    /// The field separator of CSV [default: comma, semicolon, tab or |, inferred].
    #[arg(long, aliases = ["delimiter", "csv-separator"], value_name = "CHARACTER",
          value_parser = ingest::separator)]
    pub separator: Option<u8>,
    /// The line of CSV that has the column names, or none; earlier lines are skipped [default:
    /// inferred].
    #[arg(long, alias = "header-line", value_name = "LINE", value_parser = ingest::header_row)]
    pub header_row: Option<HeaderRow>,
    /// The number of lines above a table of CSV, which are not read.
    #[arg(long, value_name = "N")]
    pub skip_lines: Option<u64>,
    /// The column names of CSV without a header; with --header-row they replace the header's names.
    #[arg(long, alias = "column-names", value_name = "A,B,C", value_parser = ingest::columns)]
    pub columns: Option<Box<[String]>>,
    /// How the fields of CSV are quoted: double, single, backslash or none [default: inferred].
    #[arg(long, value_name = "STYLE", value_parser = ingest::quoting)]
    pub quoting: Option<Quoting>,
    /// The encoding of the input, such as windows-1252 or shift_jis; records are stored as UTF-8
    /// [default: utf-8].
    #[arg(long, alias = "charset", value_name = "NAME", value_parser = ingest::charset,
          conflicts_with_all = ["raw", "whole"])]
    pub encoding: Option<Charset>,
    /// Check the input and show its first records as they would be stored; needs no broker.
    #[arg(long)]
    pub dry_run: bool,
}

/// `--input-format`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum InputFormat {
    /// Each line is a record.
    #[value(alias = "text")]
    Lines,
    /// Each line is a JSON value; blank lines are skipped.
    #[value(aliases = ["jsonl", "jsonlines"])]
    Ndjson,
    /// The elements of an array, or values one after the other, on any number of lines.
    Json,
    /// A header, and rows that become JSON objects.
    Csv,
    /// CSV with tabs.
    Tsv,
}

impl Structure {
    /// The format, if an option says or implies it.
    pub fn format(&self) -> Option<InputFormat> {
        if self.input_format.is_some() {
            self.input_format
        } else if self.ndjson {
            Some(InputFormat::Ndjson)
        } else if self.csv || self.csv_flag().is_some() {
            Some(InputFormat::Csv)
        } else {
            None
        }
    }

    /// The first given flag that applies to CSV only.
    pub fn csv_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--header-row", self.header_row.is_some()),
            ("--skip-lines", self.skip_lines.is_some()),
            ("--columns", self.columns.is_some()),
            ("--quoting", self.quoting.is_some()),
            ("--separator", self.separator.is_some()),
        ];
        flags.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }

    /// Whether the input is parsed, and not only cut into lines.
    pub fn is_wanted(&self) -> bool {
        let has_fields = self.key_field.is_some() || self.time_field.is_some();
        has_fields || self.format().is_some_and(|format| format != InputFormat::Lines)
    }
}
