//! What one run says to a question. Ratios are taken within a round, where engines took turns.

use std::collections::BTreeSet;

use super::questions::Question;
use crate::record::Figure;
use crate::report::chart::{Scale, digits, unique};
use crate::report::load::Run;
use crate::report::ranks::{LEVEL, PAIRS_MIN, signed_rank};
use crate::stats::{Spread, spread};

/// A smaller factor is no difference.
const FACTOR_MIN: f64 = 1.05;

/// How io_uring fares.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    Wins,
    /// In every round, of too few for a test.
    Ahead,
    Level,
    Unclear,
    /// Better on one file system and worse on another.
    Mixed,
    Behind,
    Loses,
}

impl Verdict {
    /// Of one merit for each round.
    fn of(merits: &[f64]) -> Option<Verdict> {
        let (all, least) = (spread(merits)?, FACTOR_MIN.ln());
        let along: Vec<f64> = merits.iter().map(|it| it * all.median.signum()).collect();
        let side = |better, worse| if 0.0 < all.median { better } else { worse };
        Some(if -least < all.min && all.max < least {
            Verdict::Level
        } else if all.median.abs() < least {
            Verdict::Unclear
        } else if signed_rank(&along) <= LEVEL {
            side(Verdict::Wins, Verdict::Loses)
        } else if merits.len() < PAIRS_MIN && along.iter().all(|it| 0.0 < *it) {
            side(Verdict::Ahead, Verdict::Behind)
        } else {
            Verdict::Unclear
        })
    }

    pub fn is_better(self) -> bool {
        self <= Verdict::Ahead
    }

    pub fn is_worse(self) -> bool {
        Verdict::Behind <= self
    }

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The figures of a run that answer a question.
pub struct Answer<'a> {
    pub question: Question,
    pub run: &'a Run,
    /// At least one.
    pub figures: Vec<&'a Figure>,
    /// In the order of the command line; at least one.
    pub file_systems: Vec<&'a str>,
    /// The point of the sweep that is judged; zero without a sweep.
    pub point: f64,
    /// The best engine without io_uring there, on the first file system.
    pub rival: Option<&'static str>,
}

impl<'a> Answer<'a> {
    /// `None` where the run has not measured it.
    pub fn of(run: &'a Run, question: Question) -> Option<Answer<'a>> {
        let engines = question.engines();
        let mut figures = matching(run, &question, question.figure);
        // A point too short for the kernel's CPU clock reads zero, which is no measurement.
        figures.retain(|it| engines.contains(&&*it.place.engine) && Some(0.0) < it.number());
        let file_systems = unique(figures.iter().map(|it| it.place.file_system.as_str()));
        let mut answer = Answer { question, run, figures, file_systems, point: 0.0, rival: None };
        answer.point = answer.middle()?;
        answer.rival = answer.rival_on(answer.file_systems[0]);
        Some(answer)
    }

    /// The same, judged at another point of its sweep.
    pub fn at(&self, point: f64) -> Answer<'a> {
        let (figures, file_systems) = (self.figures.clone(), self.file_systems.clone());
        Answer { figures, file_systems, point, ..*self }
    }

    /// One answer for each value that a numeric parameter has, rising.
    pub fn by(&self, parameter: &str) -> Vec<(u64, Answer<'a>)> {
        let of = |figure: &Figure| figure.parameters.get(parameter)?.as_u64();
        let values = BTreeSet::from_iter(self.figures.iter().filter_map(|it| of(it)));
        let part = |value| {
            let mut part = self.at(self.point);
            part.figures.retain(|it| of(it) == Some(value));
            (value, part)
        };
        values.into_iter().map(part).collect()
    }

    /// Chosen for each file system: the best one on one may be far behind on the next.
    fn rival_on(&self, file_system: &str) -> Option<&'static str> {
        let merits = self.question.rivals.iter().filter_map(|rival| {
            let median = self.spread(rival, file_system, self.point)?.median;
            Some((*rival, self.question.measure.merit(median)))
        });
        merits.max_by(|one, other| one.1.total_cmp(&other.1)).map(|it| it.0)
    }

    fn x(&self, figure: &Figure) -> f64 {
        self.question.sweep.and_then(|it| figure.parameters.get(it.0)?.as_f64()).unwrap_or(0.0)
    }

    /// Of the sweep, rising.
    pub fn points(&self) -> Vec<f64> {
        let mut points = unique(self.figures.iter().map(|it| self.x(it)));
        points.sort_by(f64::total_cmp);
        points
    }

    /// Of the points that the judged engines have reached on most file systems.
    fn middle(&self) -> Option<f64> {
        let reached = |point: &f64| {
            let places = self.figures.iter().filter(|it| self.x(it) == *point).map(|it| &it.place);
            let judged = places.filter(|it| !self.question.beside.contains(&&*it.engine));
            unique(judged.map(|it| (&it.engine, &it.file_system))).len()
        };
        let mut points = self.points();
        let most = points.iter().map(reached).max()?;
        points.retain(|it| reached(it) == most);
        Some(points[points.len() / 2])
    }

    fn values_at(&self, engine: &str, file_system: &str, point: f64) -> Vec<(u32, f64)> {
        let here = self.figures.iter().filter(|it| {
            it.place.engine == engine && it.place.file_system == file_system && self.x(it) == point
        });
        here.filter_map(|it| Some((it.place.round, it.number()?))).collect()
    }

    fn values(&self, engine: &str, file_system: &str) -> Vec<(u32, f64)> {
        self.values_at(engine, file_system, self.point)
    }

    /// Over the rounds.
    pub fn spread(&self, engine: &str, file_system: &str, point: f64) -> Option<Spread> {
        let values = self.values_at(engine, file_system, point);
        spread(&values.iter().map(|it| it.1).collect::<Vec<_>>())
    }

    /// io_uring over its rival, for each round that has both.
    pub fn ratios(&self, file_system: &str) -> Vec<f64> {
        let theirs =
            self.rival_on(file_system).map(|it| self.values(it, file_system)).unwrap_or_default();
        let ratio = |(round, ours)| Some(ours / theirs.iter().find(|it| it.0 == round)?.1);
        self.values(self.question.ours, file_system).into_iter().filter_map(ratio).collect()
    }

    /// The same for all file systems.
    pub fn all_ratios(&self) -> Vec<f64> {
        self.file_systems.iter().flat_map(|it| self.ratios(it)).collect()
    }

    /// Of the ratios of all file systems.
    pub fn ratio(&self) -> Option<Spread> {
        spread(&self.all_ratios())
    }

    pub fn verdict_on(&self, file_system: &str) -> Option<Verdict> {
        let merits = self.ratios(file_system).into_iter().map(|it| self.question.measure.merit(it));
        Verdict::of(&merits.collect::<Vec<_>>())
    }

    /// What more than half of the file systems say, unless one says the opposite.
    pub fn verdict(&self) -> Option<Verdict> {
        let mut all: Vec<_> =
            self.file_systems.iter().filter_map(|it| self.verdict_on(it)).collect();
        all.sort();
        let (best, worst) = (*all.first()?, *all.last()?);
        let (upper, lower) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
        Some(match (upper, lower) {
            _ if best.is_better() && worst.is_worse() => Verdict::Mixed,
            _ if lower.is_better() => lower,
            _ if upper.is_worse() || upper == lower => upper,
            _ => Verdict::Unclear,
        })
    }

    /// That were really measured on the first file system: pairs, where there are any.
    pub fn rounds(&self) -> usize {
        match self.ratios(self.file_systems[0]).len() {
            0 => unique(self.figures.iter().map(|it| it.place.round)).len(),
            pairs => pairs,
        }
    }

    /// Whether the load generator was the bottleneck in a round that is judged.
    pub fn has_late_generator(&self) -> bool {
        let of = if self.question.sweep.is_none() { "maximum_" } else { "" };
        let flags = matching(self.run, &self.question, &format!("{of}generator_is_bottleneck"));
        let mut judged =
            flags.iter().filter(|it| !self.question.beside.contains(&&*it.place.engine));
        judged.any(|it| it.value == 1 && self.x(it) == self.point)
    }

    /// The work, with the point that is judged.
    pub fn work(&self) -> String {
        match self.question.sweep {
            Some(_) => format!("{}, {}", self.question.work, self.point_shown(self.point)),
            None => self.question.work.to_owned(),
        }
    }

    pub fn point_shown(&self, point: f64) -> String {
        let what = self.question.sweep.map_or("", |it| it.1);
        let is_one = point == 1.0 && !what.contains('/');
        let what = if is_one { what.replacen("s ", " ", 1) } else { what.to_owned() };
        let what = if is_one { what.trim_end_matches('s') } else { &what };
        format!("{} {what}", Scale::Plain.shown(point))
    }

    /// A value with its unit, which no line break parts from it.
    pub fn shown(&self, value: f64) -> String {
        let text = match Scale::of_unit(&self.figures[0].unit) {
            Scale::Plain => format!("{} s", digits(value)),
            scale => scale.shown(value),
        };
        text.replace(' ', "\u{a0}")
    }
}

/// Figures of this name that were measured under the question's conditions.
pub fn matching<'a>(run: &'a Run, question: &Question, name: &str) -> Vec<&'a Figure> {
    let is_it = |it: &&Figure| {
        let get = |name: &str| it.parameters.get(name);
        it.figure == name
            && it.place.experiment == question.experiment
            && it.place.tier == question.tier
            && question.only.iter().all(|(name, value)| get(name).is_some_and(|it| it == value))
            && question.sweep.is_none_or(|sweep| get(sweep.0).is_some_and(|it| it.is_number()))
    };
    run.figures.iter().filter(is_it).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_claims_no_more_than_its_rounds_show() {
        let cases: [(&[f64], Verdict); 8] = [
            (&[1.2, 1.3, 1.1, 1.4, 1.2], Verdict::Wins),
            (&[0.8, 0.7, 0.9, 0.6, 0.8, 1.01], Verdict::Loses),
            (&[1.2, 1.3, 0.9, 1.4, 1.2], Verdict::Unclear),
            (&[1.01, 1.02, 1.03, 1.02, 1.01], Verdict::Level),
            (&[9.0, 9.0, 9.0, 9.0], Verdict::Ahead),
            (&[0.5], Verdict::Behind),
            (&[0.9, 3.0], Verdict::Unclear),
            (&[0.5, 1.0, 2.0], Verdict::Unclear),
        ];
        for (ratios, expected) in cases {
            let merits: Vec<f64> = ratios.iter().map(|it| it.ln()).collect();
            assert_eq!(Verdict::of(&merits), Some(expected), "{ratios:?}");
        }
    }
}
