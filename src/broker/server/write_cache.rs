//! Decides how large a server's write cache is, and whether it can be used in the data directory.

use crate::config::{ServerConfig, WRITE_CACHE_BYTES_DEFAULT};
use crate::disk::plain::path_of;
use crate::shard::write_behind::{NoDirectWrites, check_direct_writes};
use crate::shard::{JournalFile, WriteBehind};
use crate::units::{ByteCount, u64_of};

/// The longest time for which records stay unwritten. It leaves a second for the write, so that a
/// file is at most 10 s behind its log.
const UNWRITTEN_MS_MAX: u64 = 9_000;

/// The reason for which segments are written through the page cache before each acknowledgement.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteThrough {
    #[error("uringlog.write.cache.bytes.max is 0")]
    Disabled,
    #[error("there is no journal")]
    NoJournal,
    #[error(transparent)]
    Directory(#[from] NoDirectWrites),
}

/// One shard's share of the cache, or `None` if the cache is turned off.
pub(super) fn of_shard(config: &ServerConfig, shards: usize) -> Option<WriteBehind> {
    let bytes = config.write_cache_bytes_max.unwrap_or(ByteCount(WRITE_CACHE_BYTES_DEFAULT));
    let mut share = WriteBehind::new(ByteCount(bytes.0 / u64_of(shards)));
    share.is_direct_on_plain_files = config.writes_plain_files_directly;
    // If the operator has set a sync interval, the files stay as close behind their logs as they do
    // in the library.
    if config.sync.is_some_and(|sync| sync.interval_ms < sync.journaled_interval_ms) {
        share.unwritten_ms_max = UNWRITTEN_MS_MAX;
    }
    (0 < bytes.0).then_some(share)
}

/// The disk space that the records in all shards' caches may need after a crash.
///
/// # Errors
/// The reason for which the shards use no cache with these journals.
pub(super) fn unwritten_bytes_max(
    config: &ServerConfig,
    journals: &[JournalFile],
) -> Result<ByteCount, WriteThrough> {
    let journal = journals.first().ok_or(WriteThrough::NoJournal)?;
    of_shard(config, journals.len()).ok_or(WriteThrough::Disabled)?;
    check_direct_writes(&path_of(&journal.place))?;
    Ok(config.unwritten_bytes_max(u64_of(journals.len())))
}
