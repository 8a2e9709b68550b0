//! Reads the rows of a table by its layout, and refuses those that contradict the layout.

use std::collections::HashSet;

use csv::StringRecord;

use super::columns::Columns;
use super::comments::{self, Preamble, Verdict};
use super::quoting::Certainty;
use super::split::{RowEnd, Splitter};
use super::{Layout, NO_SEPARATOR, SEPARATORS, cell, remedies};
use crate::ingest::fields::KeyAndTimestamp;
use crate::ingest::options::separator_name;
use crate::ingest::time::Times;
use crate::ingest::{Cause, HeaderRow, Options, ParseError, SAMPLE_BYTES_MAX, Skipped, encoding};

pub(in crate::ingest) struct Rows {
    layout: Layout,
    end: RowEnd,
    splitter: Splitter,
    /// The first lines above the header. Files that were joined repeat them.
    titles: HashSet<Vec<u8>>,
    /// The size of all lines above the header.
    title_bytes: usize,
    preamble: Preamble,
    /// Whether the option `comments` leaves out the current line; `None` at the start of a row.
    is_dropping: Option<bool>,
    /// Whether the latest line with content was a comment.
    follows_comment: bool,
    /// The header as the input has it. Files that were joined, and rotated logs, repeat it.
    header: StringRecord,
    /// The header's names in lower case, if other headers are to be noticed.
    known_names: HashSet<String>,
    /// Absent before the header, and after a row has shown that the header no longer applies.
    columns: Option<Columns>,
    /// The lines that were left out although no option asks for it.
    pub skipped: Skipped,
}

impl Rows {
    pub fn new(layout: Layout) -> Rows {
        Rows {
            splitter: Splitter::new(layout.dialect),
            layout,
            end: RowEnd::default(),
            titles: HashSet::new(),
            title_bytes: 0,
            preamble: Preamble::default(),
            is_dropping: None,
            follows_comment: false,
            header: StringRecord::new(),
            known_names: HashSet::new(),
            columns: None,
            skipped: Skipped::default(),
        }
    }

    /// The position of the line end of the row that begins on `line`, if that is among these next
    /// bytes.
    pub fn find_end(&mut self, text: &[u8], line: u64) -> Option<usize> {
        let filter = self.layout.filter;
        let is_dropping = *self.is_dropping.get_or_insert_with(|| filter.drops(text, line));
        let end = if is_dropping || self.is_title(line) {
            memchr::memchr2(b'\n', b'\r', text)
        } else {
            self.end.find(text, self.layout.dialect)
        };
        if end.is_some() {
            self.is_dropping = None;
        }
        end
    }

    /// The fault in the quotes of the latest row.
    pub fn quote_fault(&self, options: &Options) -> Option<Cause> {
        self.end.fault().map(|fault| fault.cause(options.spelling))
    }

    /// Whether the input can be read on after a fault in the latest row.
    pub fn can_skip(&self, spans_lines: bool) -> bool {
        let is_delimited =
            self.end.fault().is_none() && self.layout.certainty == Certainty::Settled;
        self.columns.is_some() && (is_delimited || !spans_lines)
    }

    /// The object and the fields of a row; `None` for a title, a header and an empty row.
    pub fn convert(
        &mut self,
        row: &[u8],
        line: u64,
        options: &Options,
        times: &mut Times,
    ) -> Result<Option<(&[u8], KeyAndTimestamp<'_>)>, Cause> {
        if self.is_title(line) {
            self.add_title(row, line, options);
            return Ok(None);
        }
        if self.layout.filter.drops(row, line) {
            self.follows_comment = true;
            return Ok(None);
        }
        if self.columns.is_none() && !row.trim_ascii().is_empty() {
            self.begin(row, line, options)?;
            if self.layout.header.names.is_none() {
                return Ok(None);
            }
        }
        // Above a header that the user has chosen, the skipped lines may be data that recurs.
        if options.header_row.is_none() && self.titles.contains(row) {
            self.follows_comment |= comments::is_marked(row);
            self.skipped.add(line, row);
            return Ok(None);
        }
        let text = encoding::text(row)?;
        self.splitter.split(text).map_err(|fault| fault.cause(options.spelling))?;
        let cells = &self.splitter.cells;
        let is_padding = cells.len() > 1 && cells.as_slice().trim().is_empty();
        let is_empty = text.trim().is_empty() || (is_padding && !self.divides_one_column(options));
        let is_footer = self.header.len() > 1 && cells.len() == 1 && cell::is_row_count(text);
        if is_empty {
            return Ok(None);
        }
        let follows_comment = std::mem::take(&mut self.follows_comment);
        if is_footer || self.repeats_header(line) || self.is_comment(row, options)? {
            self.skipped.add(line, row);
            return Ok(None);
        }
        self.check(text, line, follows_comment, options)?;
        let Some(columns) = &mut self.columns else { return Ok(None) };
        let converted = columns.convert(&self.splitter.cells, options, times)?;
        match self.layout.header.doubt.take_if(|doubt| doubt.line == line) {
            Some(doubt) => Err(doubt.cause),
            None => Ok(Some(converted)),
        }
    }

    /// Fails if the input has ended before the header that the user has named.
    pub fn finish(&self, options: &Options) -> Result<(), ParseError> {
        match options.header_row {
            Some(HeaderRow::Line(line)) if self.columns.is_none() && self.title_bytes > 0 => {
                Err(ParseError { line, cause: Cause::NoHeader })
            }
            _ => Ok(()),
        }
    }

    pub fn describe(&self) -> String {
        let Layout { dialect, header, .. } = &self.layout;
        let separator = match dialect.separator {
            NO_SEPARATOR => "no separator".to_owned(),
            separator => format!("separator {}", separator_name(separator)),
        };
        let header = match header.names {
            Some(_) => "no header".to_owned(),
            None => format!("header on line {}", header.line),
        };
        let names = match &self.columns {
            Some(columns) => format!(" ({})", columns.listed),
            None => String::new(),
        };
        format!("{separator}, quoting {}, {header}{names}", dialect.quoting.name())
    }

    pub fn warning(&self) -> Option<String> {
        self.layout.header.warning.clone()
    }

    fn is_title(&self, line: u64) -> bool {
        self.columns.is_none() && line < self.layout.header.line
    }

    fn add_title(&mut self, row: &[u8], line: u64, options: &Options) {
        self.title_bytes = self.title_bytes.saturating_add(row.len());
        self.preamble.has_comments |= comments::is_marked(row);
        if self.title_bytes <= SAMPLE_BYTES_MAX {
            self.titles.insert(row.to_vec());
            let is_wide = comments::is_marked(row)
                && self.splitter.split(&String::from_utf8_lossy(row)).is_ok()
                && self.splitter.cells.len() > 1;
            if is_wide {
                self.preamble.labels.insert(self.splitter.cells[0].trim_end().to_owned());
            }
        }
        if !matches!(options.header_row, Some(HeaderRow::Line(_))) {
            self.skipped.add(line, row);
        }
    }

    /// Whether the latest row is a comment. Fails if it may as well be data.
    fn is_comment(&mut self, row: &[u8], options: &Options) -> Result<bool, Cause> {
        if !comments::is_marked(row) || options.comments.is_some() {
            return Ok(false);
        }
        let cells = &self.splitter.cells;
        let fits = self.columns.as_ref().is_some_and(|columns| columns.fit(cells));
        let verdict = self.layout.profile.judge(cells, fits, &self.preamble);
        self.follows_comment = !matches!(verdict, Verdict::Data);
        match verdict {
            Verdict::Data => Ok(false),
            // A quote in a comment may have joined it with rows of data.
            Verdict::Comment if memchr::memchr2(b'\n', b'\r', row).is_none() => Ok(true),
            Verdict::Comment | Verdict::Doubtful => {
                let header = &self.layout.header;
                let is_inferred = options.header_row.is_none() && header.names.is_none();
                let is_marked = self.header.get(0).is_some_and(|name| name.starts_with('#'));
                let may_move = is_inferred && (is_marked || self.preamble.has_comments);
                Err(remedies::comment_or_data(may_move.then_some(header.line), options))
            }
        }
    }

    /// Takes the first row of the table, which is the header if there is one.
    fn begin(&mut self, row: &[u8], line: u64, options: &Options) -> Result<(), Cause> {
        self.splitter.is_spaced = self.is_spaced(row);
        if let Some(names) = &self.layout.header.names {
            if options.header_row.is_none() {
                self.header = names.iter().collect();
            }
            self.columns = Some(Columns::new(&as_strs(names), options)?);
            return Ok(());
        }
        self.splitter.split(encoding::text(row)?).map_err(|fault| fault.cause(options.spelling))?;
        self.header = self.splitter.cells.iter().map(str::trim).collect();
        let is_missed = options.header_row.is_some_and(|given| given != HeaderRow::Line(line));
        if options.header_row.is_some() && (is_missed || self.header.as_slice().is_empty()) {
            return Err(Cause::NoHeader);
        }
        if options.header_row.is_none() {
            let is_word = |name: &&str| name.len() > 1 && name.contains(char::is_alphabetic);
            self.known_names =
                self.header.iter().filter(is_word).map(str::to_ascii_lowercase).collect();
        }
        let names = match &options.columns {
            Some(names) => as_strs(names),
            None => self.header.iter().collect(),
        };
        let columns = Columns::new(&names, options)?;
        // A header that the user has placed and replaced may have any width, as R's has.
        if options.header_row.is_none() && !columns.fit(&self.header) {
            return Err(self.ragged(&columns, options));
        }
        self.columns = Some(columns);
        Ok(())
    }

    /// Whether the row has several cells, and a space after each separator.
    fn is_spaced(&mut self, row: &[u8]) -> bool {
        let separator = self.layout.dialect.separator;
        let mut parts = row.split(|byte| *byte == separator).skip(1);
        parts.next().is_some_and(|part| part.starts_with(b" "))
            && parts.all(|part| part.is_empty() || part.starts_with(b" "))
            && self.splitter.split(&String::from_utf8_lossy(row)).is_ok()
            && self.splitter.cells.len() > 1
    }

    /// Whether the latest row is a repetition of the header. In a single column of text it is not
    /// taken for one, because a value there may well equal the name.
    fn repeats_header(&self, line: u64) -> bool {
        let header = &self.layout.header;
        self.splitter.cells.iter().map(str::trim).eq(self.header.iter())
            && (header.is_distinct
                || line == header.line
                || self.header.iter().skip(1).any(|name| !name.is_empty()))
    }

    /// Fails for a row that contradicts the layout.
    fn check(
        &mut self,
        text: &str,
        line: u64,
        follows_comment: bool,
        options: &Options,
    ) -> Result<(), Cause> {
        if let Some(as_header) = self.as_other_header(text, line, follows_comment, options) {
            self.columns = None;
            let mut remedy = options.spelling.option("header_row", self.layout.header.line);
            if follows_comment {
                remedy += ", without the comments above this row";
            }
            return Err(Cause::ambiguous(
                "the header",
                as_header,
                format!("it is data ({remedy})"),
            ));
        }
        self.layout.certainty.check(text, &self.splitter, options.spelling)?;

        let Some(columns) = &self.columns else { return Ok(()) };
        if !columns.fit(&self.splitter.cells) || self.divides_one_column(options) {
            return Err(self.ragged(columns, options));
        }
        Ok(())
    }

    /// If the latest row may be another header, this describes that reading for a message.
    fn as_other_header(
        &self,
        text: &str,
        line: u64,
        follows_comment: bool,
        options: &Options,
    ) -> Option<String> {
        let may_follow_title = self.layout.may_be_title
            && text.bytes().any(|byte| SEPARATORS.contains(&byte))
            && self.splitter.quotes.enclosed == 0;
        if may_follow_title {
            let option = options.spelling.option("header_row", line);
            return Some(format!("this row is a header below a title ({option})"));
        }
        let is_below_comment =
            follows_comment && self.layout.profile.is_header(&self.splitter.cells, &self.header);
        if is_below_comment || self.has_known_names() {
            let reading = "this row begins a table with other columns (send each table separately)";
            return Some(reading.to_owned());
        }
        None
    }

    /// Whether a guessed separator divides the row of a single column. It may be part of the cell,
    /// unless all rows are padded or it follows a value such as a number or an address.
    fn divides_one_column(&self, options: &Options) -> bool {
        let cells = &self.splitter.cells;
        let is_guessed = options.separator.is_none() && !options.declares_tsv;
        is_guessed
            && self.header.len() == 1
            && cells.len() > 1
            && !self.layout.is_padded_column
            && !cell::Kind::of(&cells[0]).is_value()
    }

    /// Whether most cells are names of the header, as in a joined file with reordered columns.
    fn has_known_names(&self) -> bool {
        let cells = &self.splitter.cells;
        // Nearly every row of data ends here, without a look-up.
        if cells.iter().any(|cell| cell.starts_with(|first: char| first.is_ascii_digit())) {
            return false;
        }
        let lower = cells.as_slice().to_ascii_lowercase();
        let lower = (0..cells.len()).filter_map(|at| lower.get(cells.range(at)?)).map(str::trim);
        let known: HashSet<&str> = lower.filter(|cell| self.known_names.contains(*cell)).collect();
        // A table of text may describe columns, so there a single other word makes the row data.
        let needed = if self.layout.header.is_distinct { cells.len() / 2 + 1 } else { cells.len() };
        known.len() >= needed.max(2)
    }

    /// The error for a row that doesn't fit the columns.
    fn ragged(&self, columns: &Columns, options: &Options) -> Cause {
        let Layout { dialect, header, .. } = &self.layout;
        let source = match (&options.columns, &header.names) {
            (Some(_), _) => "the list of columns".to_owned(),
            (None, Some(_)) => "the table".to_owned(),
            (None, None) => format!("the header on line {}", header.line),
        };
        let separator = match dialect.separator {
            NO_SEPARATOR => String::new(),
            separator => format!(" (separated by {:?})", char::from(separator)),
        };
        let mut open_options = Vec::new();
        if options.header_row.is_none() {
            open_options.push(options.spelling.option("header_row", "LINE"));
        }
        if options.separator.is_none() {
            open_options.push(options.spelling.option("separator", "CHARACTER"));
        }

        let mut expected =
            format!("{source} has {}{separator}: {}", columns.count(), columns.listed);
        if !open_options.is_empty() {
            let remedy = open_options.join(" or ");
            expected += &format!("; if these columns are wrong, give {remedy}");
        }
        let found = self.splitter.cells.len();
        let lacks_names = found > columns.count();
        let has_extra_names = found < columns.count() && found == self.layout.width;
        if options.columns.is_none() && (lacks_names || has_extra_names) {
            let mut remedy = options.spelling.option("columns", "a,b,c");
            if header.names.is_none() {
                remedy += &format!(" with {}", options.spelling.option("header_row", header.line));
            }
            let fault = if lacks_names { "names are missing" } else { "there are too many names" };
            expected += &format!("; if {fault}, give {remedy}");
        }
        Cause::Ragged { found, expected }
    }
}

fn as_strs(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}
