//! Infers the unit of a field of times from a sample, and checks every time against that unit.

use std::collections::BTreeSet;

use super::number::{self, Count, Decimal, Unit};
use super::{Hints, is_automatic, read};
use crate::ingest::error::excerpt;
use crate::ingest::{Cause, Options, SAMPLE_LINES_MAX};
use crate::units::Timestamp;

/// Programs with different units may write to one log. So a number in another unit than the
/// sample's is accepted if its time is this close to the sample's times, which can't be a
/// coincidence.
const OTHER_UNIT_DISTANCE_MS_MAX: u64 = 366 * 86_400_000;
/// The numbers of a sample are taken for dates without separators only if they spell this many
/// different days. Counts since 1970 hardly ever spell that many valid dates and times.
const COMPACT_DAYS_MIN: usize = 4;

/// Reads the time field of each record.
#[derive(Default)]
pub(in crate::ingest) struct Times {
    /// The texts of the field, while the sample is read.
    collected: Option<Vec<String>>,
    hints: Hints,
    /// The unit that was inferred from the sample's numbers.
    unit: Option<Unit>,
    /// The median time among the sample's numbers in the inferred unit.
    median_ms: i64,
}

impl Times {
    pub fn need_sample(options: &Options) -> bool {
        let is_layout = options.time_format.as_ref().is_some_and(|format| format.contains('%'));
        options.time_field.is_some() && !is_layout
    }

    /// A reader for the first pass over the sample, which only collects the texts.
    pub fn collecting() -> Times {
        Times { collected: Some(Vec::new()), ..Times::default() }
    }

    /// Returns the reader for the whole input, with the facts that the collected texts show.
    pub fn inferred(self) -> Times {
        let texts = self.collected.unwrap_or_default();
        let numbers: Vec<Decimal<'_>> =
            texts.iter().filter_map(|text| Decimal::parse(text)).collect();
        let clear_counts: Vec<Count> = numbers
            .iter()
            .filter(|number| number.other_reading(Hints::default()).is_none())
            .filter_map(Decimal::count_by_size)
            .collect();
        let are_most_clear = 2 * clear_counts.len() > numbers.len();
        let median = median_of_usual_unit(clear_counts);

        let old_unit = match median {
            Some(median) if are_most_clear && number::is_unusual(median.ms) => Some(median.unit),
            _ => None,
        };
        let precise_floats = numbers.iter().filter(|number| number.is_precise_float()).count();
        // The first six digits stand for the day of a date without separators.
        let days: BTreeSet<&str> = texts.iter().filter_map(|text| text.get(..6)).collect();
        let hints = Hints {
            old_unit,
            is_exact: precise_floats > 0 && 2 * precise_floats >= numbers.len(),
            is_compact: days.len() >= COMPACT_DAYS_MIN && number::share_a_layout(&texts),
        };
        Times {
            collected: None,
            hints,
            unit: median.map(|median| median.unit),
            median_ms: median.map_or(0, |median| median.ms),
        }
    }

    /// Parses the time of one record. During the first pass over the sample, it returns a dummy.
    pub fn read(&mut self, text: &str, options: &Options) -> Result<Timestamp, Cause> {
        if let Some(texts) = &mut self.collected {
            if texts.len() < SAMPLE_LINES_MAX {
                texts.push(excerpt(text.trim()));
            }
            return Ok(Timestamp(0));
        }
        let time = read(text, options.time_format.as_deref(), self.hints, options.spelling)?;
        if options.time_format.is_none() {
            self.check_unit(text, time, options)?;
        }
        Ok(time)
    }

    /// Fails for a count whose size suggests another unit than the sample's, unless its time is
    /// close to the sample's times.
    fn check_unit(&self, text: &str, time: Timestamp, options: &Options) -> Result<(), Cause> {
        let Some(usual_unit) = self.unit else { return Ok(()) };
        if time.0.abs_diff(self.median_ms) <= OTHER_UNIT_DISTANCE_MS_MAX {
            return Ok(());
        }
        let count = Decimal::parse(text.trim()).and_then(|number| number.count_by_size());
        let Some(Count { unit, .. }) = count else { return Ok(()) };
        if unit == usual_unit {
            return Ok(());
        }

        let usual_option = options.spelling.option("time_format", usual_unit.option());
        let mixed_option = options.spelling.option("time_format", "auto");
        Err(Cause::ambiguous(
            &format!("the unit of the time {:?}", excerpt(text)),
            format!("it counts {} like the other times ({usual_option})", usual_unit.name()),
            format!("it counts {} and the units are mixed ({mixed_option})", unit.name()),
        ))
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

/// Chooses the most frequent unit, and returns the median of the counts in it. In a tie, a unit
/// whose median is a usual time wins, and then the unit with the later median.
fn median_of_usual_unit(mut counts: Vec<Count>) -> Option<Count> {
    counts.sort_unstable();
    let median_of = |group: &[Count]| group[group.len() / 2];
    let groups = counts.chunk_by(|one, next| one.unit == next.unit);
    let best_group = groups.max_by_key(|group| {
        let median_ms = median_of(group).ms;
        (group.len(), !number::is_unusual(median_ms), median_ms)
    });
    best_group.map(median_of)
}
