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
    /// The number of columns up to the last that has a name. The others come from separators at the
    /// end of the header.
    named: usize,
    key_column: Option<usize>,
    time_column: Option<usize>,
    /// The buffer for the latest row's object.
    object: Vec<u8>,
}

impl Columns {
    pub(super) fn new(names: &[&str], options: &Options) -> Result<Columns, Cause> {
        let column = |field: &Option<String>| {
            field.as_deref().map(|field| fields::column(names, field)).transpose()
        };
        let listed = Names::of(names);

        Ok(Columns {
            listed: listed.text(),
            prefixes: prefixes(names),
            named: names.iter().rposition(|name| !name.is_empty()).map_or(0, |at| at + 1),
            key_column: column(&options.key_field)?,
            time_column: column(&options.time_field)?,
            object: Vec::new(),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.prefixes.len()
    }

    /// Whether a row has a cell for each name, and no content beyond the last column.
    pub(super) fn fit(&self, cells: &StringRecord) -> bool {
        self.named <= cells.len()
            && cells.iter().skip(self.count()).all(|cell| cell.trim().is_empty())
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
                let is_first_member = self.object.len() == 1;
                if !is_first_member {
                    self.object.push(b',');
                }
                self.object.extend_from_slice(prefix.as_bytes());
                serde_json::to_writer(&mut self.object, cell).expect("a vector takes any string");
            }
        }
        self.object.push(b'}');
        let cell = |at: usize| cells.get(at).unwrap_or_default();
        let key = self.key_column.map(cell).filter(|key| !key.is_empty());
        let timestamp = self.time_column.map(|at| times.read(cell(at), options)).transpose()?;
        let key = key.map(|key| Cow::Borrowed(key.as_bytes()));
        Ok((self.object.as_slice(), KeyAndTimestamp { key, timestamp }))
    }
}

/// Each name as a JSON string with a colon. An empty or repeated name gets the number of its
/// column, so that no cell is lost.
fn prefixes(names: &[&str]) -> Vec<String> {
    let given_names: HashSet<&str> = names.iter().copied().collect();
    let mut earlier_names = HashSet::new();
    let mut prefixes = Vec::new();
    for (index, &name) in names.iter().enumerate() {
        let is_repeated = !earlier_names.insert(name);
        let mut unique = name.to_owned();
        if name.is_empty() || is_repeated {
            let stem = if name.is_empty() { "column" } else { name };
            unique = format!("{stem}_{}", index + 1);
            while given_names.contains(unique.as_str()) {
                unique.push('_');
            }
        }
        prefixes.push(format!("{}:", serde_json::Value::String(unique)));
    }
    prefixes
}
