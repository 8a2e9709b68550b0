//! Finds the partitions of share groups that an unfinished record holds up.
//!
//! Kafka's protocol shows no locks, only the start offset and the lag. The number of finished
//! records after the start offset follows from those two and the log's end. A group's *window* is
//! the range of offsets after the start offset that may be locked at once. A partition is held up
//! if finished records fill most of the window, and later samples show no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::lag::Lag;
use super::share;
use crate::client::{Asker, Client, GroupDescription, TopicPartition, timestamp};
use crate::monitor::diagnosis::is_slow_record;

/// The time between two samples.
const PAUSE: Duration = Duration::from_secs(2);
/// If at most this many records of a window are unfinished, one `PAUSE` without progress marks the
/// partition as held up. More records may be a consumer's ordinary batch, so the time limit of the
/// status page applies to them.
const FEW_RECORDS: i64 = 10;

/// One sample of a share group's progress in a partition.
#[derive(Clone, Copy)]
struct Window {
    start: i64,
    end: i64,
    lag: i64,
}

impl Window {
    fn of(row: &Lag) -> Option<Window> {
        let start = row.committed.filter(|start| row.log_start <= Some(*start))?;
        Some(Window { start, end: row.high_watermark?, lag: row.share.as_ref()?.lag? })
    }

    fn done(self) -> i64 {
        (self.end - self.start).saturating_sub(self.lag)
    }

    fn is_mostly_done(self, locks_max: i64) -> bool {
        0 < self.lag && locks_max < self.end - self.start && locks_max / 2 < self.done()
    }

    fn is_held_up_since(self, before: Window, locks_max: i64) -> bool {
        let stands_still = self.start == before.start && self.done() <= before.done();
        // Kafka shows the start offset from before the last acknowledgement, so a window that is
        // entirely done has already moved.
        stands_still && self.is_mostly_done(locks_max) && self.done() != locks_max
    }
}

/// Marks the rows that are held up. This waits only while some row seems to be held up.
pub(super) async fn mark(client: &Client, groups: &mut [(GroupDescription, Vec<Lag>)]) {
    let groups = groups.iter_mut().filter(|(group, _)| group.is_share() && group.has_members());
    join_all(groups.map(|(group, rows)| watch(client, &group.id, rows))).await;
}

async fn watch(client: &Client, group: &str, rows: &mut [Lag]) {
    let config = share::config(rows);
    let locks_max = i64::from(config.locks_max);
    let began = Instant::now();
    let suspects = rows.iter_mut().filter_map(|row| Some((Window::of(row)?, row)));
    let mut suspects: Vec<_> =
        suspects.filter(|(window, _)| window.is_mostly_done(locks_max)).collect();
    // Records in an open transaction do not wait for the window.
    suspects.retain(|(window, row)| {
        !config.is_committed
            || row.last_stable.is_none_or(|stable| locks_max < stable - window.start)
    });
    while !suspects.is_empty() {
        tokio::time::sleep(PAUSE).await;
        let partitions: Vec<_> = suspects.iter().map(|(_, row)| row.at()).collect();
        let windows = sample_windows(client, group, &partitions).await.unwrap_or_default();
        let quiet_ms = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);
        suspects.retain_mut(|(before, row)| {
            let now =
                windows.get(&row.at()).filter(|window| window.is_held_up_since(*before, locks_max));
            let Some(now) = now else { return false };
            let Some(share) = &mut row.share else { return false };
            share.is_held_up = (1..=FEW_RECORDS).contains(&(locks_max - now.done()))
                || is_slow_record(config.locks_max, now.done(), quiet_ms);
            !share.is_held_up
        });
    }
}

/// The windows of each group in the previous sample of `top`.
#[derive(Default)]
pub(in crate::cli) struct Windows(BTreeMap<String, BTreeMap<TopicPartition, Window>>);

impl Windows {
    /// Corrects the rows' counts of finished records. The lag and the log end come from two
    /// requests, so records that arrive in between look finished. The previous sample's count is
    /// kept unless it has surely risen, so that the group's lag history shows no false progress.
    pub(in crate::cli) async fn steady(
        &mut self,
        client: &Client,
        groups: &mut [(GroupDescription, Vec<Lag>)],
    ) {
        let mut earlier = std::mem::take(&mut self.0);
        for (group, rows) in
            groups.iter_mut().filter(|(group, _)| group.is_share() && group.has_members())
        {
            let earlier = earlier.remove(&group.id).unwrap_or_default();
            let doubtful = |row: &Lag| {
                let old = *earlier.get(&row.at())?;
                let new = Window::of(row)?;
                (old.start == new.start && old.end < new.end).then_some((old, new))
            };
            let partitions: Vec<_> =
                rows.iter().filter(|row| doubtful(row).is_some()).map(Lag::at).collect();
            if !partitions.is_empty() {
                let resampled =
                    sample_windows(client, &group.id, &partitions).await.unwrap_or_default();
                for row in rows.iter_mut() {
                    if let Some((old, new)) = doubtful(row)
                        && let Some(resampled) = resampled.get(&row.at())
                        && resampled.start == old.start
                        && resampled.done() <= old.done()
                        && let Some(share) = &mut row.share
                    {
                        share.lag = Some(old.lag.saturating_add(new.end - old.end));
                    }
                }
            }
            let windows = rows.iter().filter_map(|row| Some((row.at(), Window::of(row)?)));
            self.0.insert(group.id.clone(), windows.collect());
        }
    }
}

/// Samples the windows again. The logs' ends are fetched first, so that new records are not
/// mistaken for finished ones.
async fn sample_windows(
    client: &Client,
    group: &str,
    partitions: &[TopicPartition],
) -> Option<BTreeMap<TopicPartition, Window>> {
    let ends =
        client.try_lookup_offsets(partitions, timestamp::LATEST, Asker::Consumer).await.ok()?;
    let ends = BTreeMap::from_iter(ends);
    let offsets = client.share_offsets(group).await.ok()?;
    let windows = offsets.iter().filter_map(|offset| {
        let at = TopicPartition::new(&offset.topic, offset.key.index);
        let end = ends.get(&at)?.as_ref().ok()?.offset.max(0);
        Some((at, Window { start: offset.start?, end, lag: offset.lag? }))
    });
    Some(windows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_window_that_is_nearly_done_and_stands_still_is_held() {
        let window = |(start, done, end)| Window { start, end, lag: end - start - done };
        for (before, now, is_held_up, why) in [
            ((5, 99, 500), (5, 99, 900), true, "one record is unfinished"),
            ((5, 99, 500), (105, 99, 500), false, "the start offset moves"),
            ((5, 60, 500), (5, 70, 500), false, "the window has room"),
            ((5, 10, 500), (5, 10, 500), false, "most records are being worked on"),
            ((5, 99, 105), (5, 99, 105), false, "no record waits"),
            ((5, 100, 500), (5, 100, 500), false, "the start offset is an old one"),
        ] {
            assert_eq!(window(now).is_held_up_since(window(before), 100), is_held_up, "{why}");
        }
    }
}
