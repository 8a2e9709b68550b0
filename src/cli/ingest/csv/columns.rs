//! The columns of a table, which turn the cells of a row into a JSON object.

use std::borrow::Cow;
use std::collections::HashSet;

use csv::StringRecord;

use crate::ingest::error::Names;
use crate::ingest::fields::{self, KeyAndTimestamp};
use crate::ingest::time::Times;
use crate::ingest::{Cause, Options};

pub(super) struct Columns {
    /// The names for messages.
    pub listed: String,
    /// Each column's name in JSON, with the colon.
    prefixes: Vec<String>,
    /// Columns up to the last that has a name. The others come from separators at the line's end.
    named: usize,
    key: Option<usize>,
    time: Option<usize>,
    object: Vec<u8>,
}

impl Columns {
    pub(super) fn new(names: &[&str], options: &Options) -> Result<Columns, Cause> {
        let column = |field: &Option<String>| {
            field.as_deref().map(|field| fields::column(names, field)).transpose()
        };
        let mut listed = Names::default();
        names.iter().for_each(|name| listed.push(name));
        Ok(Columns {
            listed: listed.text(),
            prefixes: prefixes(names),
            named: names.iter().rposition(|name| !name.is_empty()).map_or(0, |at| at + 1),
            key: column(&options.key_field)?,
            time: column(&options.time_field)?,
            object: Vec::new(),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.prefixes.len()
    }

    /// Whether a row has a cell for each name, and no content beyond the last column.
    pub(super) fn fit(&self, cells: &StringRecord) -> bool {
        self.named <= cells.len() && cells.iter().skip(self.count()).all(|it| it.trim().is_empty())
    }

    /// The object and the fields of a row that fits.
    pub(super) fn convert<'a>(
        &'a mut self,
        cells: &'a StringRecord,
        options: &Options,
        times: &mut Times,
    ) -> Result<(&'a [u8], KeyAndTimestamp<'a>), Cause> {
        self.object.clear();
        self.object.push(b'{');
        for (at, (prefix, cell)) in self.prefixes.iter().zip(cells).enumerate() {
            if at < self.named || !cell.is_empty() {
                self.object.extend(&b","[..usize::from(self.object.len() > 1)]);
                self.object.extend_from_slice(prefix.as_bytes());
                serde_json::to_writer(&mut self.object, cell).expect("a vector takes any string");
            }
        }
        self.object.push(b'}');
        let cell = |at: usize| cells.get(at).unwrap_or_default();
        let key = self.key.map(cell).filter(|key| !key.is_empty());
        let timestamp = self.time.map(|at| times.read(cell(at), options)).transpose()?;
        let key = key.map(|key| Cow::Borrowed(key.as_bytes()));
        Ok((self.object.as_slice(), KeyAndTimestamp { key, timestamp }))
    }
}

/// The names in JSON. A missing or repeated one gets the number of its column, so no cell is lost.
fn prefixes(names: &[&str]) -> Vec<String> {
    let given: HashSet<&str> = names.iter().copied().collect();
    let mut seen = HashSet::new();
    let prefix = |(number, name): (usize, &str)| {
        let mut unique = name.to_owned();
        if name.is_empty() || !seen.insert(name.to_owned()) {
            unique = format!("{}_{number}", if name.is_empty() { "column" } else { name });
            while given.contains(unique.as_str()) {
                unique.push('_');
            }
        }
        format!("{}:", serde_json::Value::String(unique))
    };
    (1..).zip(names.iter().copied()).map(prefix).collect()
}
