//! A group's lag over the last minutes, and the rate at which it changes.

use std::collections::VecDeque;

use super::{per_second, saturating_sum};

const POINTS_MAX: usize = 60;
/// The shortest time between two points.
const SPACING_MS: i64 = 1_900;
/// The slope is computed from the points of this recent period, but from at least [`POINTS_MIN`]
/// points.
const RECENT_MS: i64 = 30_000;
const POINTS_MIN: usize = 4;
/// The points of a slope have to span this time, so that each half of them spans the usual interval
/// of commits.
const SPAN_MIN_MS: i64 = 10_000;

/// The lag at one time.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    pub time_ms: i64,
    pub lag: i64,
}

/// The recent lags of a group.
#[derive(Default, Debug)]
pub struct Trend {
    /// The oldest point comes first.
    points: VecDeque<Point>,
}

impl Trend {
    /// Adds a point, unless the previous one is too recent.
    pub fn add(&mut self, now_ms: i64, lag: i64) {
        if self.points.back().is_some_and(|last| now_ms - last.time_ms < SPACING_MS) {
            return;
        }
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(Point { time_ms: now_ms, lag });
    }

    pub fn points(&self) -> impl Iterator<Item = Point> {
        self.points.iter().copied()
    }

    /// The change of the lag in records per second, between the means of the earlier and the later
    /// half of the recent points. The lag of a healthy group rises until each commit, so a change
    /// that is small beside that swing counts as none. So does a change that `current_lag` has
    /// undone, as after a group has caught up at once.
    pub fn slope(&self, current_lag: i64) -> Option<f64> {
        let now_ms = self.points.back()?.time_ms;
        let recent_count =
            self.points().filter(|point| now_ms - point.time_ms <= RECENT_MS).count();
        let skipped_count = self.points.len().checked_sub(recent_count.max(POINTS_MIN))?;
        let points: Vec<_> = self.points().skip(skipped_count).collect();
        if now_ms - points[0].time_ms < SPAN_MIN_MS {
            return None;
        }

        // The halves have the same length, so their sums can stand in for their means.
        let half = points.len() / 2;
        let early = &points[..half];
        let late = &points[points.len() - half..];
        let lag_difference = sum_of_lags(late) - sum_of_lags(early);
        let time_difference_ms = sum_of_times(late) - sum_of_times(early);

        let mean_change = lag_difference.abs() as f64 / half as f64;
        let usual_swing = swing(early).min(swing(late));
        let is_significant = usual_swing as f64 / 2.0 < mean_change;
        let mut changes_since_early = early.iter().map(|point| current_lag.cmp(&point.lag));
        let has_lasted = changes_since_early.any(|change| change == lag_difference.cmp(&0));
        Some(if is_significant && has_lasted {
            per_second(lag_difference, time_difference_ms)
        } else {
            0.0
        })
    }
}

fn sum_of_lags(points: &[Point]) -> i64 {
    saturating_sum(points.iter().map(|point| point.lag))
}

fn sum_of_times(points: &[Point]) -> i64 {
    saturating_sum(points.iter().map(|point| point.time_ms))
}

/// The difference between the highest and the lowest lag.
fn swing(points: &[Point]) -> i64 {
    let lags = points.iter().map(|point| point.lag);
    lags.clone().max().unwrap_or(0) - lags.min().unwrap_or(0)
}
