//! Infers the unit of a field of times from a sample, and checks every time against that unit.

use std::collections::BTreeSet;

use super::number::{self, Decimal, Unit};
use super::{Hints, is_automatic, read};
use crate::ingest::error::excerpt;
use crate::ingest::{Cause, Options, SAMPLE_LINES_MAX};
use crate::units::Timestamp;

/// Programs with different units may write to one log. A number in another unit than the sample's
/// is accepted if that unit puts it this close to the sample's times, which is no coincidence.
const OTHER_UNIT_DISTANCE_MS_MAX: u64 = 366 * 86_400_000;
/// Counts since 1970 hardly ever spell valid dates and times on so many different days.
const COMPACT_DAYS_MIN: usize = 4;

/// Reads the time field of each record.
#[derive(Default)]
pub(in crate::ingest) struct Times {
    /// The texts of the field, while the sample is read.
    collected: Option<Vec<String>>,
    hints: Hints,
    unit: Option<Unit>,
    /// The median time among the sample's numbers in the inferred unit.
    median_ms: i64,
}

impl Times {
    pub fn need_sample(options: &Options) -> bool {
        let is_layout = options.time_format.as_ref().is_some_and(|it| it.contains('%'));
        options.time_field.is_some() && !is_layout
    }

    pub fn collecting() -> Times {
        Times { collected: Some(Vec::new()), ..Times::default() }
    }

    /// Ends the sample. The most frequent unit is taken, and in a tie the most plausible.
    pub fn inferred(self) -> Times {
        let texts = self.collected.unwrap_or_default();
        let numbers = Vec::from_iter(texts.iter().filter_map(|it| Decimal::parse(it)));
        let clear = numbers.iter().filter(|it| it.other_reading(false).is_none());
        let mut votes = Vec::from_iter(clear.filter_map(Decimal::by_size));
        let is_clear = 2 * votes.len() > numbers.len();
        votes.sort_unstable();
        let medians =
            votes.chunk_by(|one, next| one.0 == next.0).map(|it| (it.len(), it[it.len() / 2]));
        let best = medians.max_by_key(|(count, (_, ms))| (*count, !number::is_unusual(*ms), *ms));
        let best = best.map(|it| it.1);
        let days = BTreeSet::from_iter(texts.iter().filter_map(|it| it.get(..6)));
        let hints = Hints {
            old_unit: best.filter(|it| is_clear && number::is_unusual(it.1)).map(|it| it.0),
            is_exact: 2 * numbers.iter().filter(|it| it.is_precise_float()).count()
                >= numbers.len().max(1),
            is_compact: days.len() >= COMPACT_DAYS_MIN && number::share_a_layout(&texts),
        };
        Times {
            collected: None,
            hints,
            unit: best.map(|it| it.0),
            median_ms: best.map_or(0, |it| it.1),
        }
    }

    pub fn read(&mut self, text: &str, options: &Options) -> Result<Timestamp, Cause> {
        if let Some(texts) = &mut self.collected {
            texts.extend((texts.len() < SAMPLE_LINES_MAX).then(|| excerpt(text.trim())));
            return Ok(Timestamp(0));
        }
        let time = read(text, options.time_format.as_deref(), self.hints, options.spelling)?;
        if options.time_format.is_none()
            && let Some(usual) = self.unit
            && time.0.abs_diff(self.median_ms) > OTHER_UNIT_DISTANCE_MS_MAX
            && let Some((unit, _)) = Decimal::parse(text.trim()).and_then(|it| it.by_size())
            && unit != usual
        {
            let [same, own] =
                [usual.option(), "auto"].map(|it| options.spelling.option("time_format", it));
            return Err(Cause::ambiguous(
                &format!("the unit of the time {:?}", excerpt(text)),
                format!("it counts {} like the other times ({same})", usual.name()),
                format!("it counts {} and the units are mixed ({own})", unit.name()),
            ));
        }
        Ok(time)
    }

    /// Describes the reading of the times, if there is a time field.
    pub fn describe(&self, options: &Options) -> Option<String> {
        options.time_field.as_ref()?;
        Some(match (&options.time_format, self.unit.map(Unit::name)) {
            (Some(format), _) if !is_automatic(format) => format!("times as {:?}", excerpt(format)),
            (None, Some(unit)) => format!("times in {unit} since 1970"),
            _ => "times as written (UTC without a zone)".to_owned(),
        })
    }
}
