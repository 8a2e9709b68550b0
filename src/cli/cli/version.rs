//! The version of the program: the crate's number, and the commit that it was built from.

use std::fmt;

const COMMIT_DIGITS: usize = 7;

/// Shown as `0.1.0 (94c2d84)`; the default knows no commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Version {
    commit: Option<[u8; COMMIT_DIGITS]>,
}

impl Version {
    /// Takes the commit from git's reflog of HEAD, whose lines begin `OLD NEW`. The function is
    /// `const`, so that the reflog, with its names and addresses, stays out of the binary.
    pub const fn from_head_log(log: &[u8]) -> Version {
        // Find the start of the last line, and then the space before `NEW`.
        let mut at = log.trim_ascii_end().len();
        while at > 0 && log[at - 1] != b'\n' {
            at -= 1;
        }
        while at < log.len() && log[at] != b' ' {
            at += 1;
        }
        let (_, rest) = log.split_at(at);
        Version { commit: rest.trim_ascii().first_chunk().copied() }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(env!("CARGO_PKG_VERSION"))?;
        if let Some(commit) = self.commit {
            write!(f, " ({})", commit.escape_ascii())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_is_where_head_went_last() {
        for (log, commit) in [
            ("00000000 aaaaaaaa A <a> 1\tclone\naaaaaaaa 94c2d84f A <a> 2\tpull\n", " (94c2d84)"),
            ("0 94c2d84\n", " (94c2d84)"),
            ("0 \n", ""),
            ("", ""),
        ] {
            let shown = Version::from_head_log(log.as_bytes()).to_string();
            assert_eq!(shown, format!("{}{commit}", env!("CARGO_PKG_VERSION")));
        }
    }
}
