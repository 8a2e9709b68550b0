//! Lays charts out. Lines and bars carry their names; nothing is told by colour alone.

use super::chart::{Axis, Bar, Chart, Curve, Panel, Scale, unique};
use super::svg::{At, COLOURS, LINE, Svg, WIDTH, count, width, wrapped};

pub const MARGIN: f64 = 12.0;
/// Room for the ticks of a y axis.
const LEFT: f64 = 66.0;
/// Room for the ticks and the label of an x axis.
const BELOW: f64 = 52.0;
/// The gap between a plot and the names of its lines. Dotted leader lines cross it.
const LEADER: f64 = 30.0;
/// The height of a plot if the chart has one panel. `HEIGHT_AMONG` applies if it has several.
const HEIGHT_ALONE: f64 = 260.0;
const HEIGHT_AMONG: f64 = 170.0;
/// More markers than this hide their line.
const MARKERS_MAX: usize = 40;
/// These engines have the same colour in every picture.
const ENGINES: [&str; 4] = ["uring", "plain-file", "kafka", "plain-direct"];
/// The first engine of each pair takes the colour of the second, unless the panel shows both. No
/// picture of the page does.
const STAND_INS: [(&str, &str); 2] =
    [("plain-pool", "plain-file"), ("kafka-no-sync", "plain-direct")];

/// The chart as the text of an SVG file.
pub fn svg(chart: &Chart) -> String {
    let mut svg = Svg::default();
    let mut top = titles(&mut svg, &chart.title, &chart.subtitle);
    let height = if chart.panels.len() == 1 { HEIGHT_ALONE } else { HEIGHT_AMONG };
    for panel in &chart.panels {
        if !panel.title.is_empty() {
            svg.text("bold", (MARGIN, top), &panel.title);
            top += LINE + 2.0;
        }
        let bottom = match panel.bars.is_empty() {
            true => plot(&mut svg, panel, top, height),
            false => bars(&mut svg, panel, top),
        };
        top = bottom + BELOW + 6.0;
    }
    svg.finish(&chart.title, top - 8.0)
}

/// Draws the title and the subtitle, and returns the y of the first line after them.
pub fn titles(svg: &mut Svg, title: &str, subtitle: &str) -> f64 {
    let mut top = 20.0;
    for line in wrapped(title, 72) {
        svg.text("title", (MARGIN, top), &line);
        top += 20.0;
    }
    for line in wrapped(subtitle, 100) {
        svg.text("faint", (MARGIN, top), &line);
        top += LINE;
    }
    top + 10.0
}

/// An axis with its place in the picture.
struct Ruler<'a> {
    axis: &'a Axis,
    range: (f64, f64),
    from: f64,
    to: f64,
}

impl Ruler<'_> {
    fn at(&self, value: f64) -> f64 {
        self.from + self.axis.share(value, self.range) * (self.to - self.from)
    }

    fn draw_below(&self, svg: &mut Svg, top: f64, bottom: f64) {
        let mut ticks = self.axis.ticks(self.range);
        ticks.sort_by(|one, other| one.0.total_cmp(&other.0));
        let mut free_from = 0.0;
        for (value, text) in ticks {
            let at = self.at(value);
            svg.path("thin grid", &[(at, top), (at, bottom + 4.0)]);
            if free_from <= at - width(&text) / 2.0 {
                svg.text("middle x", (at, bottom + 14.0), &text);
                free_from = at + width(&text) / 2.0 + 6.0;
            }
        }
        svg.path("thin faint", &[(self.from, bottom), (self.to, bottom)]);
        let middle = f64::midpoint(self.from, self.to);
        svg.text("middle faint", (middle, bottom + 33.0), &self.axis.title());
    }
}

/// Draws curves or a heat map, and returns the y of the plot's bottom.
fn plot(svg: &mut Svg, panel: &Panel, top: f64, height: f64) -> f64 {
    svg.text("faint", (MARGIN, top), &panel.y.title());
    let curves: Vec<&Curve> =
        panel.curves.iter().filter(|curve| !curve.points.is_empty()).collect();
    let names: Vec<_> = curves.iter().map(|curve| wrapped(&curve.label, 30)).collect();
    let heights: Vec<f64> = names.iter().map(|lines| LINE * count(lines.len()) + 3.0).collect();
    let top = top + 18.0;
    let bottom = top + height.max(heights.iter().sum());
    let right = WIDTH - MARGIN - LEADER - widest(names.iter().flatten());
    let x = Ruler { axis: &panel.x, range: panel.x_range(), from: LEFT, to: right };
    let y = Ruler { axis: &panel.y, range: panel.y_range(), from: bottom, to: top };
    for (value, text) in panel.y.ticks(y.range) {
        svg.path("thin grid", &[(LEFT, y.at(value)), (right, y.at(value))]);
        svg.text("end y", (LEFT - 6.0, y.at(value)), &text);
    }
    x.draw_below(svg, top, bottom);
    for patch in &panel.patches {
        let corners = [(x.at(patch.x.0), y.at(patch.y.1)), (x.at(patch.x.1), y.at(patch.y.0))];
        svg.rectangle("c0", corners, 0.1 + 0.9 * patch.heat);
    }
    events(svg, panel, &x, top, bottom);
    let last = curves.iter().filter_map(|curve| curve.points.last());
    let ends: Vec<At> = last.map(|point| (x.at(point.x), y.at(point.y))).collect();
    let wanted: Vec<_> = ends.iter().map(|end| end.1).zip(heights).collect();
    for (number, level) in apart(&wanted, top, bottom).into_iter().enumerate() {
        let colour = colour(panel, &curves[number].engine);
        let end = ends[number];
        curve(svg, curves[number], &x, &y, &colour, number);
        // A long leader line would look like more of the curve. A curve that ends early is
        // identified by its marker alone.
        if right - end.0 < 2.0 * LEADER {
            svg.path("thin leader faint", &[end, (right, end.1), (right + 14.0, level)]);
        }
        svg.marker(&colour, (right + 20.0, level), number);
        svg.block(&colour, (right + LEADER, level), &names[number]);
    }
    bottom
}

/// Draws the median as a line, in a band from each point's `low` to its `high`.
fn curve(svg: &mut Svg, of: &Curve, x: &Ruler, y: &Ruler, colour: &str, number: usize) {
    if of.points.iter().any(|point| point.low < point.high) {
        let upper = of.points.iter().map(|point| (x.at(point.x), y.at(point.high)));
        let lower = of.points.iter().rev().map(|point| (x.at(point.x), y.at(point.low)));
        let class = if of.points.len() == 1 { "thin" } else { "band" };
        svg.path(&format!("{class} {colour}"), &upper.chain(lower).collect::<Vec<_>>());
    }
    let places: Vec<At> = of.points.iter().map(|point| (x.at(point.x), y.at(point.y))).collect();
    svg.path(&format!("line {colour} d{}", number % 4), &places);
    let is_distribution = matches!(x.axis.scale, Scale::Percentile | Scale::Time);
    let has_all = places.len() <= MARKERS_MAX && !is_distribution;
    for place in places.iter().rev().take(if has_all { MARKERS_MAX } else { 1 }) {
        svg.marker(colour, *place, number);
    }
}

/// Returns a y for each label such that no labels overlap. `wanted` has each label's preferred y
/// and its height.
fn apart(wanted: &[(f64, f64)], mut top: f64, mut bottom: f64) -> Vec<f64> {
    let mut order: Vec<usize> = (0..wanted.len()).collect();
    order.sort_by(|one, other| wanted[*one].0.total_cmp(&wanted[*other].0));
    let mut levels = vec![0.0; wanted.len()];
    for &at in &order {
        levels[at] = wanted[at].0.max(top + wanted[at].1 / 2.0);
        top = levels[at] + wanted[at].1 / 2.0;
    }
    for &at in order.iter().rev() {
        levels[at] = levels[at].min(bottom - wanted[at].1 / 2.0);
        bottom = levels[at] - wanted[at].1 / 2.0;
    }
    levels
}

fn events(svg: &mut Svg, panel: &Panel, x: &Ruler, top: f64, bottom: f64) {
    // Overlapping labels are unreadable, so a label is left out if it would cover the last one.
    let mut free_from = 0.0;
    for (value, text) in &panel.events {
        let at = x.at(*value);
        svg.path("thin faint d2", &[(at, top), (at, bottom)]);
        let left = at.min(WIDTH - MARGIN - width(text));
        if free_from <= left && !text.is_empty() {
            svg.text("faint", (left, top - 5.0), text);
            free_from = left + width(text) + 6.0;
        }
    }
}

/// Draws the bars horizontally, so that names of any length fit. Returns the y of their bottom.
fn bars(svg: &mut Svg, panel: &Panel, top: f64) -> f64 {
    let top = top - 6.0;
    let mut rows = Vec::new();
    let mut bottom = top;
    for group in panel.groups() {
        if !group.is_empty() {
            svg.text("bold", (MARGIN, bottom + 12.0), format!("{} {group}", panel.x.label).trim());
            bottom += 22.0;
        }
        for bar in panel.bars.iter().filter(|bar| bar.group == group) {
            let name = wrapped(&bar.label, 46);
            let height = LINE * count(name.len().max(1)) + 6.0;
            rows.push((bar, name, bottom + height / 2.0));
            bottom += height;
        }
    }
    let heads =
        panel.groups().into_iter().map(|group| width(&format!("{} {group}", panel.x.label)));
    let names = heads.fold(widest(rows.iter().flat_map(|row| &row.1)), f64::max);
    let from = 2.0 * MARGIN + names.min(WIDTH / 2.0);
    let ruler = Ruler { axis: &panel.y, range: panel.y_range(), from, to: WIDTH - 70.0 };
    ruler.draw_below(svg, top, bottom);
    events(svg, panel, &ruler, top, bottom);
    for (of, name, level) in rows {
        svg.block("end", (from - 8.0, level), &name);
        bar(svg, of, &ruler, &colour(panel, &of.engine), level);
    }
    bottom
}

fn bar(svg: &mut Svg, bar: &Bar, ruler: &Ruler, colour: &str, level: f64) {
    let [low, value, high] = [bar.low, bar.value, bar.high].map(|number| ruler.at(number));
    // A logarithmic axis has no zero, so a bar's length would mean nothing and a marker is drawn.
    match ruler.axis.is_log {
        true => svg.marker(colour, (value, level), 0),
        false => svg.rectangle(colour, [(ruler.from, level - 7.0), (value, level + 7.0)], 0.7),
    }
    if low < high {
        let end = |x: f64| [(x, level), (x, level - 3.0), (x, level + 3.0), (x, level)];
        svg.path("thin", &[end(low), end(high)].concat());
    }
    let beside = if ruler.axis.is_log { ruler.to } else { high };
    svg.text("", (beside + 8.0, level), &ruler.axis.scale.shown(bar.value));
}

fn widest<'a>(lines: impl Iterator<Item = &'a String>) -> f64 {
    lines.map(|line| width(line)).fold(0.0, f64::max)
}

fn colour(panel: &Panel, engine: &str) -> String {
    let drawn: Vec<&str> = panel.legend().into_iter().map(|(_, engine)| engine).collect();
    let owners = drawn.iter().map(|engine| colour_owner(engine, &drawn));
    let all = unique(ENGINES.into_iter().chain(owners));
    let owner = colour_owner(engine, &drawn);
    format!("c{}", all.iter().position(|known| *known == owner).unwrap_or_default() % COLOURS)
}

/// Returns the engine whose colour `engine` has, in a panel that shows the engines in `drawn`.
fn colour_owner<'a>(engine: &'a str, drawn: &[&str]) -> &'a str {
    match STAND_INS.into_iter().find(|(stand_in, _)| *stand_in == engine) {
        Some((_, owner)) if !drawn.contains(&owner) => owner,
        Some(_) | None => engine,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::chart::{Patch, Point};

    /// One panel of each kind: what is told must be in the text.
    #[test]
    fn everything_that_is_to_be_seen_is_drawn() {
        let axes = || (Axis::log("size", Scale::Plain), Axis::log("latency", Scale::Time));
        let mut lines = Panel::new(axes().0, axes().1);
        let point = |x: f64| Point { x, low: 1e3, y: 2e3, high: 4e3 };
        let points = vec![point(1.0), point(1000.0)];
        for engine in ["uring", "plain-file & more"] {
            let label = engine.to_owned();
            let engine = engine.to_owned();
            lines.curves.push(Curve { label, engine, points: points.clone() });
        }
        lines.events.push((10.0, "roll".to_owned()));
        let mut heat = Panel::new(Axis::linear("time", Scale::Seconds), axes().1);
        heat.title = "of uring".to_owned();
        heat.patches.push(Patch { x: (0.0, 1.0), y: (1e3, 1e4), heat: 0.5 });
        let mut bars = Panel::new(axes().0, Axis::linear("rate", Scale::Plain));
        let group = "one".to_owned();
        let label = "kafka".to_owned();
        let engine = label.clone();
        bars.bars.push(Bar { group, label, engine, low: 1.0, value: 2.0, high: 3.0 });
        let title = "A title".to_owned();
        let subtitle = "<b>".to_owned();
        let text = svg(&Chart { title, subtitle, panels: vec![lines, heat, bars] });
        let parts = ["<svg", "A title", "uring", "plain-file &amp; more", "roll", "of uring"];
        for part in parts.iter().chain(&["latency", "kafka", "size one", "&lt;b", "2 us"]) {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert_eq!(text.matches("\"band c").count(), 2);
    }

    #[test]
    fn labels_make_room_for_each_other_within_the_plot() {
        let wanted = [(99.0, 10.0), (0.0, 10.0), (98.0, 20.0), (40.0, 10.0)];
        assert_eq!(apart(&wanted, 0.0, 100.0), [95.0, 5.0, 80.0, 40.0]);
    }
}
