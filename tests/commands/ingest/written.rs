//! A table that a CSV writer produces comes back cell for cell, or is refused with an option.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Map, Value};
use uringlog::ingest::{
    self, Format, HeaderRow, Options, ParseError, Quoting, SAMPLE_BYTES_MAX, SAMPLE_LINES_MAX,
};

const SEPARATORS: &[u8] = b",;\t|";
const NAMES: &[&str] =
    &["", "id", "id", "note", "Größe", "full name", "Name:", "#tag", "# x", "2024", "a\nb", "名前"];

#[derive(Debug)]
struct Table {
    separator: u8,
    is_crlf: bool,
    names: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    fn written(&self) -> Vec<u8> {
        let end = if self.is_crlf { csv::Terminator::CRLF } else { csv::Terminator::Any(b'\n') };
        let mut builder = csv::WriterBuilder::new();
        let mut writer = builder.delimiter(self.separator).terminator(end).from_writer(Vec::new());
        writer.write_record(&self.names).expect("a vector takes it");
        for row in &self.rows {
            writer.write_record(row).expect("a vector takes it");
        }
        writer.into_inner().expect("a vector takes it")
    }

    /// The rows after the documented clean-ups.
    fn expected(&self) -> Vec<Value> {
        let is_kept = |row: &&Vec<String>| match row.as_slice() {
            [cell] => cell.is_empty() || !cell.trim().is_empty() || self.is_quoted(cell),
            cells => !cells.concat().trim().is_empty(),
        };
        self.rows.iter().filter(is_kept).map(|row| self.object(row)).collect()
    }

    fn is_quoted(&self, cell: &str) -> bool {
        cell.contains(['\r', '\n', char::from(self.separator)])
    }

    fn object(&self, row: &[String]) -> Value {
        let mut object = Map::new();
        for (at, cell) in row.iter().enumerate() {
            let name = match self.names[at] {
                "" if cell.is_empty() && self.names[at..].concat().is_empty() => continue,
                "" => format!("column_{}", at + 1),
                name if self.names[..at].contains(&name) => format!("{name}_{}", at + 1),
                name => name.to_owned(),
            };
            object.insert(name, cell.as_str().into());
        }
        object.into()
    }
}

/// A cell whose lines look like a table, a stack trace or code. It may be longer than the sample.
fn pasted() -> impl Strategy<Value = String> {
    let line = select(&["n|7", "| a | b |", "\tat a.B(B.java:1)", "f(x);", "x,1", "k\tv"][..]);
    let count = select(&[2, 12, SAMPLE_LINES_MAX + 20][..]);
    (line, count).prop_map(|(line, count)| format!("see:{}", format!("\n{line}").repeat(count)))
}

fn cell() -> impl Strategy<Value = String> {
    prop_oneof![
        60 => "[aé ,;|\t\"'\r\n\\\\]{0,6}",
        40 => "[0-9]{1,3}|[p-z]{1,5}",
        20 => pasted(),
        1 => Just("y;\"".repeat(SAMPLE_BYTES_MAX / 3)),
    ]
}

fn table() -> impl Strategy<Value = Table> {
    let names = prop::collection::vec(select(NAMES), 1..4);
    let names = names.prop_filter("a header has a name", |names| !names.concat().is_empty());
    names.prop_flat_map(|names| {
        let rows = prop::collection::vec(prop::collection::vec(cell(), names.len()), 0..5);
        (select(SEPARATORS), any::<bool>(), rows).prop_map(move |(separator, is_crlf, rows)| {
            Table { separator, is_crlf, names: names.clone(), rows }
        })
    })
}

struct Loaded {
    rows: Vec<Value>,
    reading: String,
}

fn load(body: &[u8], options: &Options) -> Result<Loaded, ParseError> {
    let mut rows = Vec::new();
    let reading = ingest::parse_each::<ParseError>(body, options, |record| {
        rows.push(serde_json::from_slice(record?.value).expect("a row is JSON"));
        Ok(())
    })?;
    Ok(Loaded { rows, reading: reading.to_string() })
}

/// Follows the advice of refusals: each names an option of the table that is not given yet.
fn load_as_advised(table: &Table) -> Result<Loaded, ParseError> {
    let body = table.written();
    let mut options = Options::new(Format::Csv);
    loop {
        let error = match load(&body, &options) {
            Ok(loaded) => return Ok(loaded),
            Err(error) => error,
        };
        let advice = error.to_string();
        if options.separator.is_none() && advice.contains("separator=") {
            options.separator = Some(table.separator);
        } else if options.header_row.is_none() && advice.contains("header_row=") {
            options.header_row = Some(HeaderRow::Line(1));
        } else if options.quoting.is_none() && advice.contains("quoting=double") {
            options.quoting = Some(Quoting::Double);
        } else {
            return Err(error);
        }
    }
}

#[test]
fn a_written_table_comes_back_or_is_refused_with_the_option_that_decides() {
    let config = Config { cases: 1_500, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let checked = runner.run(&table(), |table| {
        let loaded = load_as_advised(&table)?;
        // One name or a label can't be told from a title, so it may be left out with a message.
        let has_one_name = table.names.iter().filter(|name| !name.is_empty()).count() == 1;
        let may_be_title = has_one_name || table.names[0] == "Name:";
        if !(may_be_title && loaded.reading.contains("left out as no data: line 1 ")) {
            prop_assert_eq!(loaded.rows, table.expected(), "{}", loaded.reading);
        }
        Ok(())
    });
    checked.expect("it holds");
}

#[test]
fn the_lines_inside_a_cell_need_no_option() {
    for line in ["n|7", "| a | b |", "\tat a.B(B.java:1)", "f(x);", "x,1"] {
        for count in [12, SAMPLE_LINES_MAX + 20] {
            for separator in SEPARATORS.iter().copied() {
                let cell = format!("see:{}", format!("\n{line}").repeat(count));
                let rows = vec![vec!["a".to_owned(), cell], vec!["b".to_owned(), "c".to_owned()]];
                let table = Table { separator, is_crlf: true, names: vec!["level", "text"], rows };
                let loaded = load(&table.written(), &Options::new(Format::Csv)).expect(line);
                assert_eq!(loaded.rows, table.expected(), "{}", loaded.reading);
            }
        }
    }
}
