//! The options of `produce` for files with structure.

use clap::{Args, ValueEnum};

use crate::ingest::{self, Charset, Comments, HeaderRow, Quoting};

/// How `produce` reads JSON and CSV.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Structure {
    /// The format of the input [default: lines; inferred if you name a key or time field].
    ///
    /// The format is inferred from the file's name and first line. The separator, quoting, header
    /// and time unit are inferred from the first lines, for which a slow pipe gets one second. The
    /// lines of CSV and JSON may end in LF, CRLF or CR.
    #[arg(long, visible_alias = "format", value_name = "FORMAT", value_enum, ignore_case = true)]
    pub input_format: Option<InputFormat>,
    /// Short for --input-format csv.
    #[arg(long, hide = true, conflicts_with_all = ["input_format", "ndjson"])]
    pub csv: bool,
    /// Short for --input-format ndjson.
    #[arg(long, hide = true, alias = "jsonl", conflicts_with = "input_format")]
    pub ndjson: bool,
    /// The CSV column or JSON member that has the key; user.id is a member of a member.
    ///
    /// If no name matches exactly, case and surrounding spaces are ignored. An empty cell or a JSON
    /// null means no key. A record without the field is invalid.
    #[arg(long, alias = "key-column", value_name = "FIELD", conflicts_with = "key")]
    pub key_field: Option<String>,
    /// The column or member that has the record's time: ISO 8601 and other usual spellings (UTC
    /// without a zone), or seconds to nanoseconds since 1970.
    ///
    /// Usual spellings include 2026/11/30 14:00, 30.11.2026 14:00, Nov 30, 2026 2:00 PM, and the
    /// dates of mail and web logs. Times before 1970 and rounded numbers such as 1.79605E+12 are
    /// invalid.
    ///
    /// The unit of a number is inferred from its magnitude. A record in another unit than the
    /// others is invalid if its time is more than a year away from theirs.
    #[arg(long, aliases = ["timestamp-field", "time-column"], value_name = "FIELD")]
    pub time_field: Option<String>,
    /// How the times are written, where that is ambiguous: a layout of strptime such as '%d/%m/%Y
    /// %H:%M', a unit since 1970 (s, ms, us, ns), or excel, ticks, filetime or ntp.
    ///
    /// A layout must have a complete date. excel is a spreadsheet's day number in the 1900 date
    /// system, ticks are those of .NET, filetime is a Windows file time, and ntp counts seconds
    /// since 1900. auto accepts numbers in any mix of units.
    #[arg(long, alias = "timestamp-format", value_name = "FORMAT", requires = "time_field")]
    pub time_format: Option<String>,
    /// The field separator of CSV [default: comma, semicolon, tab or |, inferred].
    ///
    /// Give one character, or comma, semicolon, tab, pipe or space. The inferred separator is the
    /// one that divides the most lines into a regular table. If several fit, a tab is preferred,
    /// and punctuation as in 2,5 or 'Bonn, Germany' is avoided. A first line such as sep=; names
    /// the separator.
    #[arg(long, aliases = ["delimiter", "csv-separator"], value_name = "CHARACTER",
          value_parser = ingest::separator)]
    pub separator: Option<u8>,
    /// The line of CSV that has the column names, or none; earlier lines are skipped [default:
    /// inferred].
    ///
    /// By default the first row is the header, and the input is rejected if that row is clearly
    /// data. A title or a comment is skipped if a later row is clearly the header. A single word
    /// above rows such as red;blue may be read as the name of the only column, which --header-row 2
    /// prevents. A row of dashes under the header needs --header-row 1.
    ///
    /// Column names lose surrounding spaces. Empty and repeated names get the column's number, as
    /// in column_3 and name_3.
    #[arg(long, alias = "header-line", value_name = "LINE", value_parser = ingest::header_row)]
    pub header_row: Option<HeaderRow>,
    /// The number of lines above a table of CSV, which are not read.
    ///
    /// --header-row still counts these lines. To keep a row of units under the header from becoming
    /// a record, use --skip-lines 2 with --columns.
    #[arg(long, value_name = "N")]
    pub skip_lines: Option<u64>,
    /// The column names of CSV without a header; with --header-row they replace the header's names.
    ///
    /// Without --header-row, every row is data unless it repeats these names. With --header-row,
    /// the header may have any number of columns.
    #[arg(long, alias = "column-names", value_name = "A,B,C", value_parser = ingest::columns)]
    pub columns: Option<Box<[String]>>,
    /// How the fields of CSV are quoted: double, single, backslash or none [default: inferred].
    #[arg(long, value_name = "STYLE", value_parser = ingest::quoting)]
    pub quoting: Option<Quoting>,
    /// Whether lines of CSV that begin with # are comments (skip) or data (none) [default:
    /// inferred].
    ///
    /// By default such a line is data if many rows begin so, and is skipped if it is like the
    /// comments above the header. A doubtful line is invalid. If the header itself begins with #,
    /// add --header-row.
    #[arg(long, value_name = "RULE", value_parser = ingest::comments)]
    pub comments: Option<Comments>,
    /// The encoding of the input, such as windows-1252 or shift_jis; records are stored as UTF-8
    /// [default: utf-8].
    ///
    /// The names are those that browsers know. windows-1252, also called iso-8859-1, is Excel's
    /// plain CSV in Western Europe. A byte order mark overrides the name. Without this option, CSV
    /// and JSON may also be UTF-16 with a byte order mark. The format lines then stores any bytes,
    /// but rejects UTF-16 unless you add --raw or --whole.
    #[arg(long, alias = "charset", value_name = "NAME", value_parser = ingest::charset,
          conflicts_with_all = ["raw", "whole"])]
    pub encoding: Option<Charset>,
    /// Check the input and show its first records as they would be stored; needs no broker.
    ///
    /// A dry run checks a whole file, but only the start of a pipe. It does not check the topic's
    /// limits or its retention.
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
            ("--comments", self.comments.is_some()),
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
