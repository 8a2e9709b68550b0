//! `commit-journals`: how many commit journals a data directory has while a program uses them, so
//! that one that goes missing is missed. Two lines: a version, and the number.

/// Name of the file, at the root of the data directory.
pub const FILE_NAME: &str = "commit-journals";
/// An empty folder beside it, while acknowledged records may be in the journals alone. Kafka does
/// not read journals. It refuses to start on a folder that is no partition, and prints its name.
pub const KAFKA_GUARD_NAME: &str = "RUN_uringlog_recover_BEFORE_STARTING_KAFKA";
/// The file that says that `uringlog-settings.json` is the last server's. Releases that record no
/// settings take it for the leftover of a journal, and remove it when they start.
pub const SETTINGS_MARKER_NAME: &str = "uringlog-settings.journal.tmp";
/// A longer file is none of ours.
pub const BYTES_MAX: u64 = 64;

const VERSION: &str = "0";

/// Writes it.
pub fn print(count: u32) -> String {
    format!("{VERSION}\n{count}\n")
}

/// Reads the number; `None` when the content makes no sense.
pub fn parse(bytes: &[u8]) -> Option<u32> {
    let text = super::text::of(bytes)?.replace("\r\n", "\n");
    let (version, count) = text.strip_suffix('\n')?.split_once('\n')?;
    (version == VERSION).then(|| count.parse().ok()).flatten()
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
