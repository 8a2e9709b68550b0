//! Draws ratios with their intervals on a logarithmic axis, on which right is better. A gain and a
//! loss by the same factor are equally far from the middle.

use super::chart::factor;
use super::draw::{MARGIN, titles};
use super::svg::{LINE, Svg, WIDTH, count, wrapped};
use crate::stats::Spread;

const LABEL_WIDTH: f64 = 300.0;
/// The room for a ratio's number, to the right of its axis.
const NUMBER_WIDTH: f64 = 56.0;
const ROW_HEIGHT: f64 = 17.0;
/// Further columns continue below.
const COLUMNS_MAX: usize = 2;
/// The factors at which an axis may end.
const REACHES: [f64; 7] = [2.0, 4.0, 10.0, 20.0, 50.0, 100.0, 1000.0];
const NOTE_LETTERS: usize = 105;
const VERDICTS_NOTE: &str =
    "Level: they differ by less than 10 %. Undecided: the repetitions scatter too much to tell.";
const PAUSES_NOTE: &str =
    "‡ The machine was paused during a measurement, which lowers its throughput.";

/// A chart with a line for each figure, and a column for each disk.
pub struct RatioChart {
    pub title: String,
    pub subtitle: String,
    pub columns: Vec<String>,
    pub groups: Vec<Group>,
    /// For each column, the count of verdicts among all measured figures. The list may be empty.
    pub tallies: Vec<String>,
    /// Sentences that stand below the chart.
    pub notes: Vec<String>,
}

/// Lines under a common heading.
pub struct Group {
    pub heading: &'static str,
    pub lines: Vec<RatioLine>,
}

pub struct RatioLine {
    pub label: String,
    /// There is one entry for each column.
    pub marks: Vec<Result<Mark, Gap>>,
}

/// The reason for which a line has no mark in a column.
#[derive(Clone, Copy)]
pub enum Gap {
    NoVerdict,
    NotMeasured,
}

#[derive(Clone, Copy)]
pub struct Mark {
    pub ratio: Spread,
    pub verdict: Verdict,
    /// Whether pauses of the machine have spoiled a turn of either contender.
    pub is_paused: bool,
}

/// The result of one contender against another, in one figure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Better,
    Worse,
    Level,
    Undecided,
}

/// The axis of a column, from `1 / reach` to `reach`.
struct Ruler {
    left: f64,
    right: f64,
    reach: f64,
}

impl Verdict {
    pub const ALL: [Verdict; 4] =
        [Verdict::Better, Verdict::Worse, Verdict::Level, Verdict::Undecided];

    pub fn word(self) -> &'static str {
        match self {
            Verdict::Better => "better",
            Verdict::Worse => "worse",
            Verdict::Level => "level",
            Verdict::Undecided => "undecided",
        }
    }

    fn class(self) -> &'static str {
        match self {
            Verdict::Better => "c0 bold",
            Verdict::Worse => "c1 bold",
            Verdict::Level | Verdict::Undecided => "faint",
        }
    }

    /// Each verdict has a shape of its own, so that nothing is told by colour alone.
    fn shape(self) -> usize {
        match self {
            Verdict::Better => 2,
            Verdict::Worse => 4,
            Verdict::Level => 1,
            Verdict::Undecided => 0,
        }
    }
}

impl Mark {
    fn number(&self) -> String {
        format!("{}×{}", factor(self.ratio.median), if self.is_paused { "‡" } else { "" })
    }
}

impl RatioChart {
    /// Returns the chart as the text of an SVG file.
    pub fn svg(&self) -> String {
        let mut svg = Svg::default();
        let mut top = titles(&mut svg, &self.title, &self.subtitle);
        let width = (WIDTH - LABEL_WIDTH) / count(self.columns.len().min(COLUMNS_MAX));
        let columns: Vec<usize> = (0..self.columns.len()).collect();
        for side_by_side in columns.chunks(COLUMNS_MAX) {
            let bottom = self.draw_labels(&mut svg, top + ROW_HEIGHT);
            let tallies_at = bottom + ROW_HEIGHT + 10.0;
            for (place, column) in side_by_side.iter().enumerate() {
                let left = LABEL_WIDTH + width * count(place);
                let ruler = Ruler { left, right: left + width - NUMBER_WIDTH, reach: self.reach() };
                svg.text("bold middle", (ruler.at(1.0), top), &self.columns[*column]);
                ruler.draw(&mut svg, top + ROW_HEIGHT, bottom);
                self.draw_marks(&mut svg, *column, &ruler, top + ROW_HEIGHT);
                if let Some(tally) = self.tallies.get(*column) {
                    svg.text("bold middle", (ruler.at(1.0), tallies_at), tally);
                }
            }
            draw_legend(&mut svg, bottom + 4.0);
            top = tallies_at;
            if !self.tallies.is_empty() {
                svg.text("bold", (MARGIN, tallies_at), "All rows of the report's tables");
                top += ROW_HEIGHT + 6.0;
            }
        }
        let bottom = self.draw_notes(&mut svg, top);
        svg.finish(&self.title, bottom)
    }

    fn lines(&self) -> impl Iterator<Item = &RatioLine> {
        self.groups.iter().flat_map(|group| &group.lines)
    }

    fn marks(&self) -> impl Iterator<Item = &Mark> {
        self.lines().flat_map(|line| line.marks.iter().flatten())
    }

    /// Returns the chart as lines for a terminal.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for group in &self.groups {
            text += &format!("\n{}\n", group.heading);
            for line in &group.lines {
                text += &format!("  {:48}", line.label);
                for mark @ Mark { ratio, verdict, .. } in line.marks.iter().flatten() {
                    let [min, max] = [ratio.min, ratio.max].map(factor);
                    text += &format!(" {}: {}", verdict.word(), mark.number());
                    // A single round has no interval, and one without width would look certain.
                    if ratio.min < ratio.max {
                        text += &format!(" ({min} to {max})");
                    }
                }
                text += "\n";
            }
        }
        text
    }

    /// Returns the shortest axis that holds all medians. One wide interval is not to shrink the
    /// rest of the chart.
    fn reach(&self) -> f64 {
        let factors = self.marks().map(|mark| mark.ratio.median.max(mark.ratio.median.recip()));
        let largest = factors.fold(1.0, f64::max);
        REACHES.into_iter().find(|reach| largest <= *reach).unwrap_or(largest)
    }

    /// Returns the y after the last line.
    fn draw_labels(&self, svg: &mut Svg, mut y: f64) -> f64 {
        for group in &self.groups {
            svg.text("bold", (MARGIN, y), group.heading);
            y += ROW_HEIGHT;
            for (number, line) in group.lines.iter().enumerate() {
                if number % 2 == 0 {
                    let corners = [(0.0, y - ROW_HEIGHT / 2.0), (WIDTH, y + ROW_HEIGHT / 2.0)];
                    svg.rectangle("grid", corners, 0.35);
                }
                svg.text("", (MARGIN, y), &line.label);
                y += ROW_HEIGHT;
            }
        }
        y
    }

    fn draw_marks(&self, svg: &mut Svg, column: usize, ruler: &Ruler, mut y: f64) {
        for group in &self.groups {
            y += ROW_HEIGHT;
            for line in &group.lines {
                let middle = (ruler.at(1.0) + 5.0, y);
                match line.marks[column] {
                    Ok(mark) => ruler.draw_mark(svg, mark, y),
                    Err(Gap::NoVerdict) => svg.text("faint", middle, "no verdict"),
                    Err(Gap::NotMeasured) => svg.text("faint", middle, "not measured"),
                }
                y += ROW_HEIGHT;
            }
        }
    }

    /// Returns the y after the last note.
    fn draw_notes(&self, svg: &mut Svg, mut y: f64) -> f64 {
        let mut notes = vec![VERDICTS_NOTE];
        notes.extend(self.notes.iter().map(String::as_str));
        if self.marks().any(|mark| mark.is_paused) {
            notes.push(PAUSES_NOTE);
        }
        for line in notes.into_iter().flat_map(|note| wrapped(note, NOTE_LETTERS)) {
            svg.text("faint", (MARGIN, y), &line);
            y += LINE;
        }
        y
    }
}

impl Ruler {
    fn at(&self, ratio: f64) -> f64 {
        let from_middle = ratio.log(self.reach).clamp(-1.0, 1.0);
        self.left + (self.right - self.left) * (from_middle + 1.0) / 2.0
    }

    fn draw(&self, svg: &mut Svg, top: f64, bottom: f64) {
        svg.text("end c1", (self.at(1.0) - 5.0, top), "← worse");
        svg.text("c0", (self.at(1.0) + 5.0, top), "better →");
        let ticks =
            [(self.reach.recip(), "thin grid"), (1.0, "thin faint"), (self.reach, "thin grid")];
        for (ratio, class) in ticks {
            let x = self.at(ratio);
            svg.path(class, &[(x, top + ROW_HEIGHT / 2.0), (x, bottom - 5.0)]);
            svg.text("middle faint", (x, bottom + 4.0), &format!("{}×", factor(ratio)));
        }
    }

    fn draw_mark(&self, svg: &mut Svg, mark: Mark, y: f64) {
        let Mark { ratio, verdict, .. } = mark;
        let class = verdict.class();
        let line = format!("line {class}");
        svg.path(&line, &[(self.at(ratio.min), y), (self.at(ratio.max), y)]);
        // An arrowhead shows that the interval continues beyond the axis.
        for (end, inwards) in [(ratio.min, 4.0), (ratio.max, -4.0)] {
            if self.reach < end.max(end.recip()) {
                let x = self.at(end);
                svg.path(&line, &[(x + inwards, y - 4.0), (x, y), (x + inwards, y + 4.0)]);
            }
        }
        svg.marker(class, (self.at(ratio.median), y), verdict.shape());
        svg.text(class, (self.right + 7.0, y), &mark.number());
    }
}

fn draw_legend(svg: &mut Svg, y: f64) {
    for (number, verdict) in Verdict::ALL.into_iter().enumerate() {
        let x = MARGIN + 5.0 + 60.0 * count(number);
        svg.marker(verdict.class(), (x, y), verdict.shape());
        svg.text("faint", (x + 8.0, y), verdict.word());
    }
}
