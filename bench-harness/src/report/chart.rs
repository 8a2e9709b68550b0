//! A picture as plain data: what is drawn where, before anything is drawn.

/// Fewer ticks don't show how an axis runs.
const TICKS_MIN: usize = 3;

/// The quantity on an axis, which decides how its marks are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// Nanoseconds, written as time.
    Time,
    /// Seconds since the beginning.
    Seconds,
    /// 1/(1-q) for a quantile q, written as a percentile.
    Percentile,
    /// Bytes a second.
    Throughput,
    /// Anything else.
    Plain,
}

impl Scale {
    /// Returns the scale for values of this unit.
    pub fn of_unit(unit: &str) -> Scale {
        match unit {
            "ns" => Scale::Time,
            "bytes/s" => Scale::Throughput,
            _ => Scale::Plain,
        }
    }

    /// A value as people write it.
    pub fn shown(self, value: f64) -> String {
        match self {
            Scale::Time => time(value),
            Scale::Seconds => format!("{} s", rounded(value, 6)),
            Scale::Throughput => throughput(value),
            Scale::Percentile => percentile(value),
            Scale::Plain => number(value),
        }
    }
}

fn time(ns: f64) -> String {
    let (divisor, unit) = match ns.abs() {
        ..1e3 => (1.0, "ns"),
        1e3..1e6 => (1e3, "us"),
        1e6..1e9 => (1e6, "ms"),
        _ => (1e9, "s"),
    };
    format!("{} {unit}", digits(ns / divisor))
}

fn throughput(bytes: f64) -> String {
    let (divisor, unit) = match bytes {
        ..1e3 => (1.0, "B/s"),
        1e3..1e6 => (1e3, "kB/s"),
        1e6..1e9 => (1e6, "MB/s"),
        _ => (1e9, "GB/s"),
    };
    format!("{} {unit}", digits(bytes / divisor))
}

/// Formats a ratio. Near 1 it has two decimals, so that one percent shows.
pub fn factor(ratio: f64) -> String {
    match ratio {
        0.01..0.1 => rounded(ratio, 3),
        0.1..1.2 => rounded(ratio, 2),
        1.2..10.0 => rounded(ratio, 1),
        _ => digits(ratio),
    }
}

fn number(value: f64) -> String {
    let (divisor, unit) = match value.abs() {
        ..1e4 => (1.0, ""),
        1e4..1e6 => (1e3, " k"),
        1e6..1e9 => (1e6, " M"),
        _ => (1e9, " G"),
    };
    format!("{}{unit}", digits(value / divisor))
}

/// Formats a value to about three significant digits, without trailing zeros after the point.
pub fn digits(value: f64) -> String {
    let decimals = match value.abs() {
        ..0.001 => 7,
        0.001..0.01 => 5,
        0.01..0.1 => 4,
        0.1..1.0 => 3,
        1.0..10.0 => 2,
        10.0..100.0 => 1,
        _ => 0,
    };
    rounded(value, decimals)
}

fn rounded(value: f64, decimals: usize) -> String {
    let text = format!("{value:.decimals$}");
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text,
    }
}

fn percentile(inverse: f64) -> String {
    match inverse {
        ..1.5 => "0 %".to_owned(),
        ..5.0 => "50 %".to_owned(),
        _ => format!("{} %", rounded(100.0 - 100.0 / inverse, 8)),
    }
}

/// An axis.
#[derive(Clone, PartialEq, Debug)]
pub struct Axis {
    /// The name of the quantity.
    pub label: String,
    /// How its marks are written.
    pub scale: Scale,
    /// Whether the axis is logarithmic. All values on such an axis are positive.
    pub is_log: bool,
    /// Fixed ticks, each a value and its label. If there are `TICKS_MIN` or more they replace the
    /// computed ticks; fewer are added to those.
    pub marks: Vec<(f64, String)>,
}

/// A point with its range; without a range, `low` and `high` equal `y`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Point {
    pub x: f64,
    pub low: f64,
    pub y: f64,
    pub high: f64,
}

/// A line through points.
#[derive(Clone, PartialEq, Debug)]
pub struct Curve {
    /// The name that is written beside it.
    pub label: String,
    /// The engine, which decides the colour.
    pub engine: String,
    pub points: Vec<Point>,
}

/// A rectangle of a heat map; heat goes from 0 to 1.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Patch {
    pub x: (f64, f64),
    pub y: (f64, f64),
    pub heat: f64,
}

/// A bar with its range.
#[derive(Clone, PartialEq, Debug)]
pub struct Bar {
    /// The heading of the bar's group.
    pub group: String,
    /// The name that is written beside it.
    pub label: String,
    /// The engine, which decides the colour.
    pub engine: String,
    pub low: f64,
    pub value: f64,
    pub high: f64,
}

/// One coordinate system.
#[derive(Clone, PartialEq, Debug)]
pub struct Panel {
    /// The panel's heading. It is empty when the chart's title says all.
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    pub curves: Vec<Curve>,
    pub patches: Vec<Patch>,
    pub bars: Vec<Bar>,
    /// Values that are marked with a vertical line, each with its label.
    pub events: Vec<(f64, String)>,
}

/// Panels below each other.
#[derive(Clone, PartialEq, Debug)]
pub struct Chart {
    pub title: String,
    /// How the data was measured, for readers who get the picture without its page.
    pub subtitle: String,
    pub panels: Vec<Panel>,
}

impl Panel {
    /// Creates an empty panel with these axes.
    pub fn new(x: Axis, y: Axis) -> Panel {
        let curves = vec![];
        let patches = vec![];
        let bars = vec![];
        let events = vec![];
        Panel { title: String::new(), x, y, curves, patches, bars, events }
    }

    /// Whether there is nothing to be seen.
    pub fn is_empty(&self) -> bool {
        self.curves.iter().all(|curve| curve.points.is_empty())
            && self.patches.is_empty()
            && self.bars.is_empty()
    }

    /// Groups of the bars, in their order.
    pub fn groups(&self) -> Vec<&str> {
        unique(self.bars.iter().map(|bar| bar.group.as_str()))
    }

    /// Labels of bars and curves with the engine that decides their colour, in their order.
    pub fn legend(&self) -> Vec<(&str, &str)> {
        let bars = self.bars.iter().map(|bar| (bar.label.as_str(), bar.engine.as_str()));
        let curves = self.curves.iter().map(|curve| (curve.label.as_str(), curve.engine.as_str()));
        unique(bars.chain(curves))
    }

    /// Least and greatest x.
    pub fn x_range(&self) -> (f64, f64) {
        let points = self.curves.iter().flat_map(|curve| &curve.points).map(|point| point.x);
        let patches = self.patches.iter().flat_map(|patch| [patch.x.0, patch.x.1]);
        let marks = self.x.marks.iter().map(|mark| mark.0);
        range(points.chain(patches).chain(marks), &self.x)
    }

    /// Least and greatest y.
    pub fn y_range(&self) -> (f64, f64) {
        let points = self.curves.iter().flat_map(|curve| &curve.points);
        let points = points.flat_map(|point| [point.low, point.y, point.high]);
        let patches = self.patches.iter().flat_map(|patch| [patch.y.0, patch.y.1]);
        let bars = self.bars.iter().flat_map(|bar| [bar.low, bar.value, bar.high]);
        range(points.chain(patches).chain(bars), &self.y)
    }
}

/// Removes duplicates, and keeps the order of first occurrence.
pub fn unique<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}

/// Returns the ends of an axis for these values. A linear axis begins at 0, except that an axis of
/// elapsed seconds begins at the first value.
fn range(values: impl Iterator<Item = f64>, axis: &Axis) -> (f64, f64) {
    let values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
    let most = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    if axis.scale == Scale::Seconds {
        let first = values.iter().copied().fold(f64::INFINITY, f64::min);
        let is_harmless = first.is_finite() && first < most;
        return if is_harmless { (first, most) } else { (0.0, 1.0) };
    }
    if axis.scale == Scale::Percentile {
        return (1.0, most.max(10.0) * 1.1);
    }
    if !axis.is_log {
        return (0.0, if 0.0 < most { most * 1.05 } else { 1.0 });
    }
    let least = values.iter().copied().filter(|value| 0.0 < *value).fold(f64::INFINITY, f64::min);
    if !least.is_finite() || least == most {
        let at = if least.is_finite() { least } else { 1.0 };
        return (at / 2.0, at * 2.0);
    }
    (least / 1.1, most * 1.1)
}

impl Axis {
    /// Creates a linear axis for figures of this unit.
    pub fn of_unit(unit: &str) -> Axis {
        match Scale::of_unit(unit) {
            Scale::Time => Axis::linear("time taken", Scale::Time),
            Scale::Throughput => Axis::linear("throughput", Scale::Throughput),
            scale => Axis::linear(unit, scale),
        }
    }

    /// Makes the axis logarithmic.
    #[must_use]
    pub fn logarithmic(self) -> Axis {
        Axis { is_log: true, ..self }
    }

    /// Creates a linear axis.
    pub fn linear(label: &str, scale: Scale) -> Axis {
        Axis { label: label.to_owned(), scale, is_log: false, marks: Vec::new() }
    }

    /// Creates a logarithmic axis.
    pub fn log(label: &str, scale: Scale) -> Axis {
        Axis { is_log: true, ..Axis::linear(label, scale) }
    }

    /// Returns the text that is written along the axis.
    pub fn title(&self) -> String {
        let is_log = self.is_log && self.scale != Scale::Percentile;
        format!("{}{}", self.label, if is_log { " (log scale)" } else { "" })
    }

    /// Where a value lies between the ends of a range, from 0 to 1.
    pub fn share(&self, value: f64, (from, to): (f64, f64)) -> f64 {
        let share = match self.is_log {
            true => (value.max(from) / from).ln() / (to / from).ln(),
            false => (value - from) / (to - from),
        };
        share.clamp(0.0, 1.0)
    }

    /// Returns the ticks within a range, each as its value and its label.
    pub fn ticks(&self, (from, to): (f64, f64)) -> Vec<(f64, String)> {
        if TICKS_MIN <= self.marks.len() {
            return self.marks.clone();
        }
        let computed = match self.is_log {
            // The median, at 1/(1-q) = 2, gets a tick because everybody looks for it.
            true if self.scale == Scale::Percentile => {
                let ticks = log_ticks(from, to).into_iter().filter(|tick| 0.1 < (tick - 2.0).abs());
                ticks.chain([2.0]).filter(|tick| *tick <= to).collect()
            }
            true => log_ticks(from, to),
            false => linear_ticks(from, to),
        };
        let far = |at: &f64| {
            self.marks.iter().all(|(mark, _)| 0.05 < self.distance(*at, *mark, (from, to)))
        };
        let computed = computed.into_iter().filter(far).map(|at| (at, self.scale.shown(at)));
        computed.chain(self.marks.iter().cloned()).collect()
    }

    fn distance(&self, one: f64, other: f64, range: (f64, f64)) -> f64 {
        (self.share(one, range) - self.share(other, range)).abs()
    }
}

/// About five round numbers.
fn linear_ticks(from: f64, to: f64) -> Vec<f64> {
    let ticks = round_numbers(from, to, 5.0);
    if ticks.len() < TICKS_MIN { round_numbers(from, to, 8.0) } else { ticks }
}

fn round_numbers(from: f64, to: f64, steps_max: f64) -> Vec<f64> {
    let rough = (to - from) / steps_max;
    let decade = 10f64.powf(rough.log10().floor());
    let step =
        [1.0, 2.0, 5.0, 10.0].map(|factor| factor * decade).into_iter().find(|step| rough <= *step);
    let step = step.unwrap_or(decade);
    let ticks = (0u32..100).map(|number| (from / step).ceil() * step + step * f64::from(number));
    ticks.take_while(|tick| *tick <= to).collect()
}

/// Powers of ten; with 2 and 5 between them when there are few, every second or third when many.
fn log_ticks(from: f64, to: f64) -> Vec<f64> {
    let decades = (to / from).log10();
    let between: &[f64] = if decades < 3.0 { &[1.0, 2.0, 5.0] } else { &[1.0] };
    let every = if decades <= 10.0 { 1 } else { 3 };
    let first = from.log10().floor();
    let last = to.log10().ceil();
    let exponents = (0u32..64).map(|number| first + f64::from(number * every));
    let ticks = exponents
        .take_while(|exponent| *exponent <= last)
        .flat_map(|exponent| between.iter().map(move |factor| factor * 10f64.powf(exponent)));
    let ticks: Vec<f64> = ticks.filter(|tick| from <= *tick && *tick <= to).collect();
    if ticks.len() < TICKS_MIN { linear_ticks(from, to) } else { ticks }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_people_do() {
        let cases = [
            (Scale::Time, 950.0, "950 ns"),
            (Scale::Time, 1e3, "1 us"),
            (Scale::Time, 5.25e6, "5.25 ms"),
            (Scale::Time, 2e9, "2 s"),
            (Scale::Plain, 1048.0, "1048"),
            (Scale::Plain, 1_044_700.0, "1.04 M"),
            (Scale::Percentile, 1.0, "0 %"),
            (Scale::Percentile, 10.0, "90 %"),
            (Scale::Percentile, 1000.0, "99.9 %"),
            (Scale::Seconds, 2.5, "2.5 s"),
        ];
        for (scale, value, expected) in cases {
            assert_eq!(scale.shown(value), expected);
        }
    }

    #[test]
    fn ticks_are_round_and_within_the_range() {
        let linear = Axis::linear("", Scale::Plain);
        let places =
            |ticks: Vec<(f64, String)>| ticks.into_iter().map(|tick| tick.0).collect::<Vec<_>>();
        assert_eq!(places(linear.ticks((0.0, 10.0))), [0.0, 2.0, 4.0, 6.0, 8.0, 10.0]);
        let log = Axis::log("", Scale::Plain);
        assert_eq!(places(log.ticks((0.9, 1100.0))), [1.0, 10.0, 100.0, 1000.0]);
        assert_eq!(places(log.ticks((1.0, 10.0))), [1.0, 2.0, 5.0, 10.0]);
        let marked = Axis { marks: vec![(1000.0, "no limit".to_owned())], ..log };
        let ticks = marked.ticks((0.9, 1100.0));
        assert_eq!(ticks.last(), Some(&(1000.0, "no limit".to_owned())));
        assert_eq!(ticks.len(), 4);
        // Written twice, a mark looks bold.
        let percentiles = Axis::log("", Scale::Percentile);
        assert_eq!(places(percentiles.ticks((0.9, 60.0))), [1.0, 5.0, 10.0, 20.0, 50.0, 2.0]);
        assert_eq!(places(percentiles.ticks((0.9, 1100.0))), [1.0, 10.0, 100.0, 1000.0, 2.0]);
    }

    #[test]
    fn every_axis_has_three_ticks_that_read_differently() {
        let axes = [
            Axis::log("", Scale::Plain),
            Axis::linear("", Scale::Plain),
            Axis::linear("", Scale::Seconds),
            Axis::log("", Scale::Percentile),
        ];
        for axis in axes {
            for from in (-20..60).map(|exponent| 1.37f64.powi(exponent)) {
                for factor in [1.0, 1.01, 1.3, 2.2, 4.0, 9.0, 400.0, 1e5] {
                    let ticks = axis.ticks(range([from, from * factor].into_iter(), &axis));
                    let texts = unique(ticks.iter().map(|tick| &tick.1));
                    assert!(TICKS_MIN <= texts.len(), "{from} x {factor}: {ticks:?}");
                }
            }
        }
    }

    #[test]
    fn shares_follow_the_axis() {
        let linear = Axis::linear("", Scale::Plain);
        let log = Axis::log("", Scale::Plain);
        assert!((linear.share(5.0, (0.0, 10.0)) - 0.5).abs() < 1e-9);
        assert!((log.share(10.0, (1.0, 100.0)) - 0.5).abs() < 1e-9);
        assert!(log.share(0.0, (1.0, 100.0)).abs() < 1e-9);
    }

    #[test]
    fn a_panel_spans_what_it_shows() {
        let mut panel = Panel::new(Axis::log("", Scale::Plain), Axis::linear("", Scale::Plain));
        assert!(panel.is_empty());
        let point = Point { x: 10.0, low: 1.0, y: 2.0, high: 4.0 };
        let other = Point { x: 1000.0, ..point };
        let label = "uring".to_owned();
        let engine = "uring".to_owned();
        panel.curves.push(Curve { label, engine, points: vec![point, other] });
        assert!(!panel.is_empty());
        let (from, to) = panel.x_range();
        assert!(from < 10.0 && 1000.0 < to);
        assert_eq!(panel.y_range(), (0.0, 4.2));
        assert_eq!(panel.legend(), [("uring", "uring")]);
    }
}
