//! A finding is one line of the report: damage in a file, a note, or a file that can't be read.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::disk::log_file::LogFileError;
use crate::format::schema::Value;
use crate::inspect::object::{long, object, text};

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// The file is damaged.
    Damage,
    /// Nothing is wrong, but the fact is worth knowing.
    Note,
    /// The file could not be read, and is therefore unchecked.
    Unseen,
}

/// One line of the report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The severity.
    pub kind: Kind,
    /// The file or folder that the finding is about.
    pub path: PathBuf,
    /// The position in the file, if the finding is about one place.
    pub position: Option<u64>,
    /// The message for the user.
    pub what: String,
}

impl Finding {
    /// Creates a finding of [`Kind::Damage`].
    pub fn damage(path: &Path, position: Option<u64>, what: impl ToString) -> Finding {
        Finding { kind: Kind::Damage, path: path.to_owned(), position, what: what.to_string() }
    }

    /// Creates a finding of [`Kind::Note`].
    pub fn note(path: &Path, what: impl ToString) -> Finding {
        let what = what.to_string();
        Finding { kind: Kind::Note, path: path.to_owned(), position: None, what }
    }

    /// Creates a finding of [`Kind::Unseen`].
    pub fn unseen(path: &Path, what: impl ToString) -> Finding {
        let what = what.to_string();
        Finding { kind: Kind::Unseen, path: path.to_owned(), position: None, what }
    }

    /// Reports an error that occurred while a log was read.
    pub fn from_log_error(error: LogFileError) -> Finding {
        match error {
            LogFileError::Read { path, error } => Finding::from_read_error(&path, &error),
            LogFileError::Corrupt { path, what } => Finding::damage(&path, None, what),
        }
    }

    /// Reports a file or folder that was listed and can't be read. If it no longer exists, the
    /// finding is only a note, because a running server removes deleted files after a delay.
    pub fn from_read_error(path: &Path, error: &io::Error) -> Finding {
        if error.kind() == io::ErrorKind::NotFound && path.symlink_metadata().is_err() {
            return Finding::note(path, "is gone since it was listed: a server has removed it");
        }
        Finding::unseen(path, format!("cannot be read: {error}"))
    }

    /// Returns the object that `--json` prints for this finding.
    pub fn to_json(&self) -> Value {
        let fields = [
            ("file", text(self.path.display())),
            ("position", self.position.map_or(Value::Null, long)),
            ("what", text(&self.what)),
        ];
        object(self.kind.name(), fields)
    }
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Damage => "finding",
            Kind::Note => "note",
            Kind::Unseen => "unseen",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: ", self.kind.name(), self.path.display())?;
        if let Some(position) = self.position {
            write!(f, "position {position}: ")?;
        }
        f.write_str(&self.what)
    }
}

/// The most findings that are reported individually for one file.
const FINDINGS_MAX: usize = 20;

/// Collects the damage in one file. Findings beyond [`FINDINGS_MAX`] are only counted, so that a
/// file which is wrong throughout does not produce a million lines.
pub struct FileDamage {
    path: PathBuf,
    findings: Vec<Finding>,
    omitted: u64,
}

impl FileDamage {
    pub fn new(path: &Path) -> FileDamage {
        FileDamage { path: path.to_owned(), findings: Vec::new(), omitted: 0 }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records damage at a position, or for `None` in the file as a whole.
    pub fn add(&mut self, position: impl Into<Option<u64>>, what: impl ToString) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(Finding::damage(&self.path, position.into(), what));
        } else {
            self.omitted += 1;
        }
    }

    /// Returns the findings. If some were omitted, a last finding gives their number.
    pub fn into_findings(mut self) -> Vec<Finding> {
        if self.omitted != 0 {
            let what = format!("{} more findings like these", self.omitted);
            self.findings.push(Finding::damage(&self.path, None, what));
        }
        self.findings
    }
}
