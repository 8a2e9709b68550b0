//! Draws the segments of a partition as a row of boxes, and shows the partition's configs.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use super::segments::Segment;
use super::time;
use crate::inspect::words::plural;
use crate::log::LogConfig;

/// The most boxes that are drawn. Of a longer log, the first and the last segments are drawn.
const BOXES_MAX: usize = 6;
const BOX_WIDTH: usize = 18;
/// The lines of a box: its top edge, the size, four lines of times, and its bottom edge.
const BOX_HEIGHT: usize = 7;
/// The column that stands for the segments which are not drawn.
const ELLIPSIS: [&str; BOX_HEIGHT] = ["+- ... ", "|", "|", "|", "|", "|", "+------"];
const ELLIPSIS_WIDTH: usize = 7;

/// Formats a size with a binary unit, such as `1020 KiB`.
pub fn size(bytes: u64) -> String {
    let mut amount = bytes;
    let mut unit = "B";
    for larger_unit in ["KiB", "MiB", "GiB", "TiB"] {
        if amount < 10 * 1024 {
            break;
        }
        amount = (amount + 512) / 1024;
        unit = larger_unit;
    }
    format!("{amount} {unit}")
}

/// Formats a number with commas between groups of three digits.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        let digits_left = digits.len() - position;
        if position != 0 && digits_left.is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Draws the log. The segment with the base offset `marked_base` gets an asterisk and a footnote.
///
/// # Errors
/// Writing to `out` failed.
pub fn draw(
    folder: &Path,
    segments: &[Segment],
    marked_base: Option<i64>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let (Some(first), Some(last)) = (segments.first(), segments.last()) else { return Ok(()) };
    let bytes = segments.iter().map(Segment::bytes).sum();
    writeln!(
        out,
        "{}: {} in {}, offsets from {}, the next one is {}",
        folder.display(),
        size(bytes),
        plural(segments.len(), "segment"),
        first.base,
        last.end(),
    )?;
    writeln!(out)?;

    for row in draw_boxes(segments, marked_base) {
        writeln!(out, "  {}", row.trim_end())?;
    }
    writeln!(
        out,
        "  base offset and size of each segment, and the times (UTC) of its first and newest record"
    )?;

    if let Some(segment) = segments.iter().find(|segment| Some(segment.base) == marked_base) {
        writeln!(
            out,
            "* {}: offsets {} to {}, {} bytes, {} index entries, {} time index entries",
            segment.path.display(),
            segment.first_batch.map_or(segment.base, |batch| batch.first_offset),
            segment.end() - 1,
            grouped(segment.bytes()),
            segment.offset_index.len(),
            segment.time_index.len(),
        )?;
    }
    Ok(())
}

/// Returns the lines of the picture, in which the boxes stand side by side.
fn draw_boxes(segments: &[Segment], marked_base: Option<i64>) -> [String; BOX_HEIGHT] {
    let mut rows: [String; BOX_HEIGHT] = Default::default();
    let mut next_number = 0;
    for number in drawn_segments(segments.len()) {
        if number != next_number {
            for (row, text) in rows.iter_mut().zip(ELLIPSIS) {
                row.push_str(&format!("{text:ELLIPSIS_WIDTH$}"));
            }
        }
        next_number = number + 1;

        let segment = &segments[number];
        let [top, size_row, time_rows @ .., bottom] = &mut rows;
        let mark = if marked_base == Some(segment.base) { "*" } else { "" };
        let title = format!("+- {}{mark} ", segment.base);
        top.push_str(&format!("{title:-<BOX_WIDTH$}"));

        let state = if number + 1 == segments.len() { ", active" } else { "" };
        push_cell(size_row, &format!("{}{state}", size(segment.bytes())));
        for (row, text) in time_rows.iter_mut().zip(time_range_lines(segment)) {
            push_cell(row, &text);
        }
        bottom.push_str(&format!("{:-<BOX_WIDTH$}", "+"));
    }

    let [top, .., bottom] = &mut rows;
    top.push('>');
    bottom.push('>');
    rows
}

/// Appends one inner line of a box to a row of the picture.
fn push_cell(row: &mut String, text: &str) {
    row.push_str(&format!("| {text:width$}", width = BOX_WIDTH - 2));
}

/// Returns the times of a segment's first and newest record in four short lines.
fn time_range_lines(segment: &Segment) -> [String; 4] {
    let Some(first_batch) = segment.first_batch else {
        return ["no records", "", "", ""].map(str::to_owned);
    };
    if segment.max_timestamp < 0 {
        return ["no times", "", "", ""].map(str::to_owned);
    }

    let day_and_clock = |ms: i64| {
        let text = time::utc(ms);
        let (day, clock) = text.split_once(' ').unwrap_or((&text, ""));
        (day.to_owned(), clock.to_owned())
    };
    let (first_day, first_clock) = day_and_clock(first_batch.first_timestamp);
    let (newest_day, newest_clock) = day_and_clock(segment.max_timestamp);
    [first_day, format!("{first_clock} to"), newest_day, newest_clock]
}

/// Returns the numbers of the segments that are drawn, of a log with `count` segments.
fn drawn_segments(count: usize) -> Vec<usize> {
    if count <= BOXES_MAX {
        return (0..count).collect();
    }
    let half = BOXES_MAX / 2;
    (0..half).chain(count - half..count).collect()
}

/// Shows the configs that the forecast uses, and where they come from. `from_arguments` has the
/// configs that were given with `--config`.
///
/// # Errors
/// Writing to `out` failed.
pub fn settings(
    config: &LogConfig,
    has_topic_configs: bool,
    from_arguments: &BTreeMap<String, String>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let source = if has_topic_configs {
        "the topic's configs (from the metadata log) and Kafka's defaults"
    } else {
        "Kafka's defaults"
    };
    let with_arguments = if from_arguments.is_empty() { "" } else { ", with --config" };
    let or_unlimited = |limit: Option<u64>| match limit {
        Some(limit) => limit.to_string(),
        None => "unlimited".to_owned(),
    };
    writeln!(
        out,
        "The forecast uses {source}{with_arguments}: segment.bytes {}, segment.ms {}, \
         index.interval.bytes {}, retention.ms {}, retention.bytes {}; the server's own settings \
         are not known here, so pass them with --config NAME=VALUE",
        config.segment_bytes,
        config.segment_ms,
        config.index_interval_bytes,
        or_unlimited(config.retention_ms),
        or_unlimited(config.retention_bytes.map(|bytes| bytes.0)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_numbers_are_readable() {
        assert_eq!(size(900), "900 B");
        assert_eq!(size(1_044_700), "1020 KiB");
        assert_eq!(size(1 << 30), "1024 MiB");
        assert_eq!(grouped(1_044_700), "1,044,700");
        assert_eq!(grouped(528), "528");
    }

    #[test]
    fn of_many_segments_the_ends_are_drawn() {
        assert_eq!(drawn_segments(3), [0, 1, 2]);
        assert_eq!(drawn_segments(100), [0, 1, 2, 97, 98, 99]);
    }
}
