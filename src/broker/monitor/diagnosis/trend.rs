//! A group's lag over the last minutes, and which way it goes.

use std::collections::VecDeque;

use super::{per_second, sum};

const POINTS_MAX: usize = 60;
const SPACING_MS: i64 = 1_900;
/// The direction is that of so long a time, or of the fewest points that give one.
const RECENT_MS: i64 = 30_000;
const POINTS_MIN: usize = 4;
/// Each half has to span the usual interval of commits.
const SPAN_MIN_MS: i64 = 10_000;

/// Times and lags, oldest first.
#[derive(Default, Debug)]
pub struct Trend(VecDeque<(i64, i64)>);

impl Trend {
    pub fn add(&mut self, now_ms: i64, lag: i64) {
        if self.0.back().is_none_or(|(at, _)| SPACING_MS <= now_ms - at) {
            if self.0.len() == POINTS_MAX {
                self.0.pop_front();
            }
            self.0.push_back((now_ms, lag));
        }
    }

    pub fn points(&self) -> impl Iterator<Item = (i64, i64)> {
        self.0.iter().copied()
    }

    /// The change in records per second, between the means of two halves. The lag of a healthy
    /// group rises until each commit, so a change that is small beside that swing counts as none.
    pub fn slope(&self) -> Option<f64> {
        let (now_ms, _) = *self.0.back()?;
        let recent = self.points().filter(|(at, _)| now_ms - at <= RECENT_MS).count();
        let older = self.0.len().checked_sub(recent.max(POINTS_MIN))?;
        let points = Vec::from_iter(self.points().skip(older));
        if now_ms - points[0].0 < SPAN_MIN_MS {
            return None;
        }
        let half = points.len() / 2;
        let early = &points[..half];
        let late = &points[points.len() - half..];
        let gain =
            |of: fn(&(i64, i64)) -> i64| sum(late.iter().map(of)) - sum(early.iter().map(of));
        let records = gain(|it| it.1);
        let ms = gain(|it| it.0);
        let swing = swing(early).min(swing(late));
        let is_clear = swing as f64 / 2.0 < records.abs() as f64 / half as f64;
        Some(if is_clear { per_second(records, ms) } else { 0.0 })
    }
}

fn swing(points: &[(i64, i64)]) -> i64 {
    let lags = points.iter().map(|it| it.1);
    lags.clone().max().unwrap_or(0) - lags.min().unwrap_or(0)
}
