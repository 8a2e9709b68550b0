//! The sentences that state a comparison's result. Each of the four results has its own.

use itertools::Itertools;

use super::ratio::Direction;
use super::row::{Pair, Row};
use crate::record::Better;

/// The result of one contender against another, in one figure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Faster,
    Slower,
    Level,
    Undecided,
}

/// A figure that gets a sentence of its own.
pub struct Headline<'a> {
    /// The sentence's opening, such as "With 1 MB batches".
    pub situation: String,
    /// The words that follow the two values. They are empty if the unit says enough.
    pub measure: &'static str,
    pub row: Row<'a>,
}

impl Verdict {
    /// Judges a ratio of two figures for which `better` is the good direction.
    pub fn of(direction: Direction, better: Better) -> Verdict {
        match (direction, better) {
            (Direction::Level, _) => Verdict::Level,
            (Direction::Open, _) => Verdict::Undecided,
            (Direction::Higher, Better::Higher) | (Direction::Lower, Better::Lower) => {
                Verdict::Faster
            }
            (Direction::Higher | Direction::Lower, _) => Verdict::Slower,
        }
    }

    pub fn word(self) -> &'static str {
        match self {
            Verdict::Faster => "faster",
            Verdict::Slower => "slower",
            Verdict::Level => "level",
            Verdict::Undecided => "undecided",
        }
    }
}

impl Headline<'_> {
    /// Returns the sentence about a pair, if both contenders have the figure.
    pub fn sentence(&self, pair: Pair) -> Option<String> {
        let Headline { situation, measure, row } = self;
        let one = pair.one.label;
        let other = pair.other.label;
        let values =
            format!("{} against {} {measure}", row.shown(pair.one)?, row.shown(pair.other)?);
        let values = values.trim_end();
        Some(match row.verdict(pair)? {
            Verdict::Faster => format!("{situation}, {one} is **faster** than {other}: {values}."),
            Verdict::Slower => format!("{situation}, {one} is **slower** than {other}: {values}."),
            Verdict::Level => format!("{situation}, {one} is **level** with {other}: {values}."),
            Verdict::Undecided => {
                let has_few_rounds = row.ratio(pair)?.has_few_rounds;
                let why = if has_few_rounds { "are too few" } else { "scatter too much" };
                format!(
                    "{situation}, it is **undecided** whether {one} is faster than {other}: \
                     {values}, but the rounds {why}."
                )
            }
        })
    }
}

/// Sums up the verdicts on a pair in all rows. Returns `None` if no row has both contenders.
pub fn summary(rows: &[Row], pair: Pair) -> Option<String> {
    let counts = rows.iter().filter_map(|row| row.verdict(pair)).counts_by(Verdict::word);
    let count = |verdict: Verdict| counts.get(verdict.word()).copied().unwrap_or(0);
    let faster = count(Verdict::Faster);
    let slower = count(Verdict::Slower);
    let level = count(Verdict::Level);
    let undecided = count(Verdict::Undecided);
    let total = faster + slower + level + undecided;
    if total == 0 {
        return None;
    }

    let one = pair.one.label;
    let other = pair.other.label;
    let result = match (faster, slower) {
        (0, 0) if level < undecided => {
            format!("It is undecided whether {one} is faster than {other}.")
        }
        (0, 0) => format!("{one} is level with {other}: no figure shows a clear difference."),
        (_, 0) => format!(
            "{one} is faster than {other} in {faster} of {total} figures, and slower in none."
        ),
        (0, _) => format!(
            "{one} is slower than {other} in {slower} of {total} figures, and faster in none."
        ),
        _ => format!(
            "{one} is faster than {other} in {faster} of {total} figures, and slower in {slower}."
        ),
    };
    let rest = match (level, undecided) {
        (0, 0) => String::new(),
        (_, 0) => format!(" They are level in {level}."),
        (0, _) => format!(" The rounds leave {undecided} undecided."),
        _ => format!(" They are level in {level}, and the rounds leave {undecided} undecided."),
    };
    Some(format!("**{result}**{rest}"))
}
