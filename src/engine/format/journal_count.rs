//! The file `commit-journals`, which says how many commit journals a data directory has. It exists
//! while a program uses the journals, so that the next start notices if one is missing. It has two
//! lines: a version, and the number of journals.

/// The name of the file, at the root of the data directory.
pub const FILE_NAME: &str = "commit-journals";
/// The name of an empty folder that exists beside the file while acknowledged records may be only
/// in the journals, which Kafka does not read. Kafka refuses to start if it finds a folder that is
/// not a partition, and prints that folder's name.
pub const KAFKA_GUARD_NAME: &str = "RUN_uringlog_recover_BEFORE_STARTING_KAFKA";
/// The name of a marker file, which shows that the last server wrote `uringlog-settings.json`.
/// Releases that record no settings take the marker for a journal's temporary file, and remove it
/// when they start.
pub const SETTINGS_MARKER_NAME: &str = "uringlog-settings.journal.tmp";
/// A valid `commit-journals` is never longer than this.
pub const BYTES_MAX: u64 = 64;

const VERSION: &str = "0";

/// Returns the content of the file for `count` journals.
pub fn print(count: u32) -> String {
    format!("{VERSION}\n{count}\n")
}

/// Returns the number of journals, or `None` if the content is malformed or has another version.
pub fn parse(bytes: &[u8]) -> Option<u32> {
    let text = super::text::of(bytes)?.replace("\r\n", "\n");
    let (version, count) = text.strip_suffix('\n')?.split_once('\n')?;
    if version != VERSION {
        return None;
    }
    count.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_comes_back_as_it_went_and_nothing_else_does() {
        for count in [0, 1, 64, u32::MAX] {
            assert_eq!(parse(print(count).as_bytes()), Some(count));
        }
        for wrong in ["", "0\n", "0\n2", "1\n2\n", "0\n-2\n", "0\n2\n3\n", "0\n4294967296\n"] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong:?}");
        }
    }
}
