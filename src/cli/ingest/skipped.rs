//! Lists the lines of a table that were left out although no option asks for that.

use std::fmt;

use super::error::excerpt;

/// The number of skipped lines that one message shows.
const SHOWN_MAX: usize = 20;

/// The skipped titles, repeated headers and footers. The list is displayed as one line.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Skipped {
    shown: Vec<String>,
    count: usize,
    last_line: u64,
}

impl Skipped {
    /// Whether no line was skipped.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn add(&mut self, line: u64, row: &[u8]) {
        if row.trim_ascii().is_empty() {
            return;
        }
        self.count += 1;
        self.last_line = line;
        if self.count <= SHOWN_MAX {
            let text = excerpt(&String::from_utf8_lossy(row));
            self.shown.push(format!("line {line} {text:?}"));
        }
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "left out as no data: {}", self.shown.join(", "))?;
        if self.count > SHOWN_MAX {
            write!(
                formatter,
                " and {} more up to line {}",
                self.count - SHOWN_MAX,
                self.last_line
            )?;
        }
        Ok(())
    }
}
