//! Finds the partitions of share groups that an unfinished record holds up.
//!
//! Kafka's protocol shows no locks, only the start offset and the lag. The number of finished
//! records after the start offset follows from those and the log's end. A partition is held up if
//! they fill most of the group's window, and a second look finds no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use super::lag::Lag;
use super::share::setting;
use crate::client::{Asker, Client, GroupDescription, TopicPartition, timestamp};
use crate::coordinator::share::ShareGroupConfig;

/// The time between the two looks.
const PAUSE: Duration = Duration::from_secs(2);

/// A share-partition at one look.
#[derive(Clone, Copy)]
struct Window {
    start: i64,
    end: i64,
    lag: i64,
}

impl Window {
    fn of(row: &Lag) -> Option<Window> {
        let start = row.committed.filter(|it| row.log_start <= Some(*it))?;
        Some(Window { start, end: row.high_watermark?, lag: row.share.as_ref()?.lag? })
    }

    fn done(self) -> i64 {
        (self.end - self.start).saturating_sub(self.lag)
    }

    fn is_mostly_done(self, locks_max: i64) -> bool {
        0 < self.lag && locks_max < self.end - self.start && locks_max / 2 <= self.done()
    }

    fn is_held_since(self, before: Window, locks_max: i64) -> bool {
        let stands_still = self.start == before.start && self.done() <= before.done();
        // Kafka shows the start offset from before the last acknowledgement, so a window that is
        // entirely done has already moved.
        stands_still && self.is_mostly_done(locks_max) && self.done() != locks_max
    }
}

/// Marks the rows that are held up. It takes time only if some row seems to be.
pub(super) async fn mark(client: &Client, groups: &mut [(GroupDescription, Vec<Lag>)]) {
    let mut suspects = Vec::new();
    for (group, rows) in groups.iter_mut().filter(|it| it.0.has_members()) {
        if !rows.iter().filter_map(Window::of).any(|it| 0 < it.done()) {
            continue;
        }
        let own = setting(client, &group.id, "share.partition.max.record.locks").await;
        let locks_max = own.and_then(|it| it.parse().ok());
        let locks_max = locks_max.unwrap_or(ShareGroupConfig::default().locks_max);
        if rows.iter().filter_map(Window::of).any(|it| it.is_mostly_done(locks_max.into())) {
            suspects.push((group, rows, locks_max));
        }
    }
    if !suspects.is_empty() {
        tokio::time::sleep(PAUSE).await;
    }
    for (group, rows, locks_max) in suspects {
        let windows = look_again(client, &group.id, rows).await.unwrap_or_default();
        for row in rows {
            if let (Some(before), Some(now)) = (Window::of(row), windows.get(&row.at()))
                && now.is_held_since(before, locks_max.into())
                && let Some(share) = &mut row.share
            {
                share.full_window = Some(locks_max);
            }
        }
    }
}

/// Asks for the ends first, so that new records are not mistaken for finished ones.
async fn look_again(
    client: &Client,
    group: &str,
    rows: &[Lag],
) -> Option<BTreeMap<TopicPartition, Window>> {
    let wanted = Vec::from_iter(rows.iter().filter(|it| Window::of(it).is_some()).map(Lag::at));
    let ends = client.try_lookup_offsets(&wanted, timestamp::LATEST, Asker::Consumer).await.ok()?;
    let ends = BTreeMap::from_iter(ends);
    let offsets = client.share_offsets(group).await.ok()?;
    Some(BTreeMap::from_iter(offsets.iter().filter_map(|it| {
        let at = TopicPartition::new(&it.topic, it.key.index);
        let end = ends.get(&at)?.as_ref().ok()?.offset.max(0);
        Some((at, Window { start: it.start?, end, lag: it.lag? }))
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_window_that_is_nearly_done_and_stands_still_is_held() {
        let window = |(start, done, end)| Window { start, end, lag: end - start - done };
        for (before, now, is_held, why) in [
            ((5, 99, 500), (5, 99, 900), true, "one record is unfinished"),
            ((5, 99, 500), (105, 99, 500), false, "the start offset moves"),
            ((5, 60, 500), (5, 70, 500), false, "the window has room"),
            ((5, 10, 500), (5, 10, 500), false, "most records are being worked on"),
            ((5, 99, 105), (5, 99, 105), false, "no record waits"),
            ((5, 100, 500), (5, 100, 500), false, "the start offset is an old one"),
        ] {
            assert_eq!(window(now).is_held_since(window(before), 100), is_held, "{why}");
        }
    }
}
