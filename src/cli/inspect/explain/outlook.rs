//! Forecasts which segments retention will delete next, and when the active segment will roll.

use std::io::Write;
use std::path::Path;

use super::ExplainError;
use super::picture::grouped;
use super::segments::{Batch, Segment};
use super::time;
use crate::broker::files::store;
use crate::disk::log_file::read_whole;
use crate::format::checkpoint;
use crate::format::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::{CLUSTER_METADATA, PartitionDirectory};
use crate::internals::fs;
use crate::log::LogConfig;
use crate::log::cleanup::retention::{self, Hold, RetentionView};
use crate::log::manager::expected_segment_bytes;
use crate::log::segments::list::SegmentInfo;
use crate::units::{ByteCount, Offset, Timestamp, u64_of};

/// The most expired segments that are listed individually.
const LISTED_MAX: usize = 10;

/// Shows the segments that have expired, and when the next one will.
///
/// # Errors
/// [`ExplainError::Output`].
pub fn retention(
    folder: &Path,
    segments: &[Segment],
    config: &LogConfig,
    hold: Option<Hold>,
    now: i64,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    writeln!(out, "Retention")?;
    if is_metadata_log(folder) {
        return show_metadata_log_retention(folder, out);
    }

    let mut infos: Vec<SegmentInfo> = Vec::new();
    for (number, segment) in segments.iter().enumerate() {
        let next_base = segments.get(number + 1).map_or_else(|| segment.end(), |next| next.base);
        infos.push(segment.info(next_base));
    }
    let first_base = infos.first().map_or(Offset(0), |info| info.base);
    let view = RetentionView {
        segments: &infos,
        high_watermark: infos.last().map_or(first_base, |info| info.next_base),
        log_start: read_log_start(folder).unwrap_or(first_base).max(first_base),
        hold,
    };
    if !config.cleanup_policy.delete {
        writeln!(
            out,
            "  cleanup.policy is {}: segments are deleted only when the log start passes them",
            if config.cleanup_policy.compact { "compact" } else { "empty" },
        )?;
    }

    let expired = retention::expired(view, config, Timestamp(now));
    let expired_count = expired.count();
    for (number, segment) in segments.iter().enumerate().take(expired_count.min(LISTED_MAX)) {
        let base = segment.base;
        let reason = expired.reason(number).map(|reason| reason.to_string()).unwrap_or_default();
        writeln!(out, "  segment {base} is deleted at the next retention check: {reason}")?;
    }
    if LISTED_MAX < expired_count {
        writeln!(out, "  ... and {} more", expired_count - LISTED_MAX)?;
    }
    if let Some(future) = expired.blocked_by {
        writeln!(
            out,
            "  held back: segment {} has a record of {}, {} in the future; this segment and all \
             later ones stay until retention.ms after that time",
            future.segment,
            time::utc(future.timestamp.0),
            time::span(future.timestamp.0 - now),
        )?;
    }

    if expired_count == segments.len() {
        writeln!(out, "  the whole log has expired: a new, empty segment replaces the active one")?;
        return Ok(());
    }
    if !config.cleanup_policy.delete {
        return Ok(());
    }
    let hold = hold.filter(|hold| hold.covers(&infos[expired_count]));
    show_next_expiry(folder, &segments[expired_count..], config, hold, now, out)
}

/// Shows when the oldest of the segments that have not expired is deleted. `hold` is the hold that
/// covers that segment, if there is one.
fn show_next_expiry(
    folder: &Path,
    remaining: &[Segment],
    config: &LogConfig,
    hold: Option<Hold>,
    now: i64,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    let base = remaining[0].base;
    if remaining[0].first_batch.is_none() {
        writeln!(out, "  segment {base} is empty and active: it stays")?;
    } else if hold.is_some() {
        writeln!(out, "  by time: not while segment {base} is held")?;
    } else {
        show_expiry_by_time(remaining, config, now, out)?;
    }
    if hold.is_some_and(|hold| !hold.yields_to_size) {
        writeln!(out, "  by size: not while segment {base} is held")?;
        return Ok(());
    }
    show_expiry_by_size(folder, remaining, config, out)
}

/// The size at which the active segment rolls, given the free space of the folder's disk.
fn roll_bytes(folder: &Path, active: &Segment, config: &LogConfig) -> u64 {
    let disk = fs::statvfs(folder).ok().filter(|disk| disk.f_blocks != 0);
    let free = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    expected_segment_bytes(config, None, ByteCount(active.bytes()), ByteCount(free)).0
}

fn is_metadata_log(folder: &Path) -> bool {
    let absolute = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let name = absolute.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name == format!("{CLUSTER_METADATA}-0")
}

/// Explains the rules of the metadata log, which differ from those of a topic.
fn show_metadata_log_retention(folder: &Path, out: &mut dyn Write) -> Result<(), ExplainError> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let snapshot_ends =
        entries.filter_map(|entry| parse_snapshot_end(&entry.file_name().to_string_lossy()));
    let newest = match snapshot_ends.max() {
        Some(end) => format!("the newest one here ends with offset {end}"),
        None => "there is none yet".to_owned(),
    };
    writeln!(
        out,
        "  this is the metadata log, to which retention.* does not apply. Kafka deletes sealed \
         segments that lie before its newest snapshot ({newest}) when they are older than \
         metadata.max.retention.ms (7 d) or the log exceeds metadata.max.retention.bytes \
         (100 MiB). Unless one of these is set, uringlog deletes them at once"
    )?;
    Ok(())
}

/// Parses the end offset in a snapshot's file name, `END-EPOCH.checkpoint`.
fn parse_snapshot_end(name: &str) -> Option<u64> {
    let (end, _epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    end.parse().ok()
}

/// Shows when `retention.ms` deletes the oldest of the segments that have not expired.
fn show_expiry_by_time(
    remaining: &[Segment],
    config: &LogConfig,
    now: i64,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    let Some(retention_ms) = config.retention_ms else {
        writeln!(out, "  by time: never (retention.ms is unlimited)")?;
        return Ok(());
    };
    let retention_ms = i64::try_from(retention_ms).unwrap_or(i64::MAX);
    let segment = &remaining[0];
    let is_active = remaining.len() == 1;

    let newest = segment.info(segment.end()).retention_timestamp().0;
    let expires_at = newest.saturating_add(retention_ms).saturating_add(1);
    let reason = if segment.max_timestamp < 0 {
        "its records have no timestamps, so the file's modification time counts".to_owned()
    } else {
        let offset = segment.offset_of_max_timestamp;
        format!("its newest record, offset {offset}, is from {}", time::utc(newest))
    };
    writeln!(
        out,
        "  by time: {}segment {} expires next, at {} (in {}); {reason}",
        if is_active { "the active " } else { "" },
        segment.base,
        time::utc(expires_at),
        time::span(expires_at.saturating_sub(now)),
    )?;
    Ok(())
}

/// Shows when `retention.bytes` deletes the oldest of the segments that have not expired.
fn show_expiry_by_size(
    folder: &Path,
    remaining: &[Segment],
    config: &LogConfig,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    let Some(limit) = config.retention_bytes else {
        writeln!(out, "  by size: never (retention.bytes is unlimited)")?;
        return Ok(());
    };
    let oldest = &remaining[0];
    let log_bytes: u64 = remaining.iter().map(Segment::bytes).sum();
    // Only the later segments count against the limit, so an active segment has to fill up first.
    let is_active = remaining.len() == 1;
    let final_bytes = if is_active { roll_bytes(folder, oldest, config) } else { 0 };
    let bytes_until_deletion =
        (limit.0 + final_bytes.max(oldest.bytes())).saturating_sub(log_bytes);
    writeln!(
        out,
        "  by size: the log has {} bytes; segment {} is deleted after {} more bytes, when the \
         newer segments have {}",
        grouped(log_bytes),
        oldest.base,
        grouped(bytes_until_deletion),
        grouped(limit.0),
    )?;
    Ok(())
}

/// Reads the log start offset from `log-start-offset-checkpoint` beside the folder. In a store of
/// the library, the log's config file has the offset instead.
fn read_log_start(folder: &Path) -> Option<Offset> {
    let folder = std::path::absolute(folder).ok()?;
    let root = folder.parent()?;
    if store::is_store(root) {
        let Ok(Some(log_config)) = store::config_in(&folder) else { return None };
        return Some(log_config.log_start);
    }

    let name = PartitionDirectory::parse(folder.file_name()?.to_str()?).ok()?;
    let bytes = read_whole(&root.join(checkpoint::LOG_STARTS)).ok()?;
    let lines = checkpoint::parse_offsets(&bytes).ok()?;
    let line =
        lines.iter().find(|line| line.topic == name.topic && line.partition == name.partition)?;
    Some(line.offset)
}

/// The room that the active segment has left, and the configs that the forecast of its roll needs.
#[derive(Clone, Copy)]
struct RollLimits {
    bytes_left: u64,
    segment_ms: i64,
    /// The number of entries that fit into the fuller of the two indexes.
    index_entries_left: u64,
    /// The least number of batch bytes between two index entries.
    index_interval_bytes: u64,
}

/// Shows the three conditions under which the active segment rolls, and which one comes first.
///
/// # Errors
/// [`ExplainError::Output`].
pub fn roll(
    folder: &Path,
    segments: &[Segment],
    config: &LogConfig,
    now: i64,
    out: &mut dyn Write,
) -> Result<(), ExplainError> {
    let Some(active) = segments.last() else { return Ok(()) };
    let base = active.base;
    if active.bytes() == 0 {
        writeln!(out, "The active segment, {base}, does not roll while it is empty")?;
        return Ok(());
    }
    writeln!(out, "The active segment, {base}, rolls before the next batch that")?;

    let bytes_left = show_size_limit(folder, active, config, out)?;

    let segment_ms = i64::try_from(config.segment_ms).unwrap_or(i64::MAX);
    if let Some(first_batch) = first_batch_with_timestamp(active) {
        let due = first_batch.max_timestamp.saturating_add(segment_ms);
        let ms_left = due.saturating_sub(now);
        let relative_time = if 0 < ms_left {
            format!("in {}", time::span(ms_left))
        } else {
            format!("{} ago", time::span(-ms_left))
        };
        writeln!(
            out,
            "  - has a record newer than {} (segment.ms after the first batch's {}, which is \
             {relative_time}), or",
            time::utc(due),
            time::utc(first_batch.max_timestamp),
        )?;
    } else {
        writeln!(
            out,
            "  - comes {} after the segment was made (its first batch has no time), or",
            time::span(segment_ms),
        )?;
    }

    let free_entries = |entry_bytes: usize, used: usize| {
        let capacity = config.segment_index_bytes.0 / u64_of(entry_bytes);
        capacity.saturating_sub(u64_of(used))
    };
    let offset_entries_left = free_entries(OFFSET_ENTRY_BYTES, active.offset_index.len());
    // The time index reserves one entry for the roll.
    let time_entries_left = free_entries(TIME_ENTRY_BYTES, active.time_index.len() + 1);
    writeln!(
        out,
        "  - comes when an index is full: there is room for {} entries in the offset index and {} \
         in the time index",
        grouped(offset_entries_left),
        grouped(time_entries_left),
    )?;

    let limits = RollLimits {
        bytes_left,
        segment_ms,
        index_entries_left: offset_entries_left.min(time_entries_left),
        index_interval_bytes: config.index_interval_bytes.0,
    };
    writeln!(out, "  {}", forecast_roll(active, limits, now))?;
    Ok(())
}

/// Shows the size of the batch that rolls the active segment, and returns the bytes that still fit.
fn show_size_limit(
    folder: &Path,
    active: &Segment,
    config: &LogConfig,
    out: &mut dyn Write,
) -> Result<u64, ExplainError> {
    let roll_bytes = roll_bytes(folder, active, config);
    let bytes_left = roll_bytes.saturating_sub(active.bytes());
    let limit = if roll_bytes < config.segment_bytes.0 {
        "this disk is short of space, so the limit"
    } else {
        "segment.bytes"
    };
    writeln!(
        out,
        "  - is larger than {} bytes ({limit} is {}, and {} are used), or",
        grouped(bytes_left),
        grouped(roll_bytes),
        grouped(active.bytes()),
    )?;
    Ok(bytes_left)
}

/// Returns the first batch of a segment, unless that batch has no timestamp.
fn first_batch_with_timestamp(segment: &Segment) -> Option<Batch> {
    segment.first_batch.filter(|batch| 0 <= batch.max_timestamp)
}

/// Says which limit the active segment reaches first, if records keep arriving at the same rate.
fn forecast_roll(active: &Segment, limits: RollLimits, now: i64) -> String {
    let Some(first_batch) = first_batch_with_timestamp(active) else {
        return "no forecast is possible, because the first batch has no timestamp".to_owned();
    };
    let time_limit_at = first_batch.max_timestamp.saturating_add(limits.segment_ms);
    if time_limit_at < now {
        return "segment.ms has passed, so the next batch with a current timestamp rolls the segment"
            .to_owned();
    }
    let elapsed_ms = active.max_timestamp.saturating_sub(first_batch.first_timestamp);
    if elapsed_ms <= 0 {
        return "no forecast is possible, because all records in the segment have the same timestamp"
            .to_owned();
    }

    // Returns the time at which so many more bytes will have been written.
    let time_after = |more_bytes: u64| {
        let elapsed_ms = u128::from(elapsed_ms.unsigned_abs());
        let ms = u128::from(more_bytes) * elapsed_ms / u128::from(active.bytes().max(1));
        active.max_timestamp.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX))
    };
    let entries_so_far = u64_of(active.offset_index.len().max(1));
    let bytes_per_entry = limits.index_interval_bytes.max(active.bytes() / entries_so_far);
    let bytes_until_index_is_full = limits.index_entries_left.saturating_mul(bytes_per_entry);

    let candidates = [
        (time_after(limits.bytes_left), "the size limit"),
        (time_limit_at, "the time limit"),
        (time_after(bytes_until_index_is_full), "a full index"),
    ];
    let (at, cause) = candidates.into_iter().min_by_key(|(at, _)| *at).expect("there are three");
    format!(
        "at the write rate so far ({} bytes in {}), {cause} comes first, about {}",
        grouped(active.bytes()),
        time::span(elapsed_ms),
        time::utc(at),
    )
}
