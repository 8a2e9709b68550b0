//! Figures of `end-to-end` that follow from recorded ones, some only once all rounds are there.

use std::collections::BTreeMap;

use crate::record::{Better, Figure};
use crate::stats::spread;

/// Adds the derived figures to a run's figures. Also drops the results at each fixed rate that was
/// beyond the maximum in any round.
pub fn add(figures: &mut Vec<Figure>) {
    let (mut loads, others): (Vec<_>, Vec<_>) =
        figures.drain(..).partition(|figure| figure.place.experiment == "end-to-end");
    // A rate that only the good rounds reached would show the good rounds alone.
    let beyond: Vec<_> = named(&loads, "rate_beyond_maximum").map(point).collect();
    let is_judged =
        |figure: &Figure| figure.figure.contains("_latency_") || figure.better != Better::None;
    loads.retain(|figure| {
        let is_fixed = figure.parameters.contains_key("fixed_rate");
        let is_beyond = is_fixed && is_judged(figure) && beyond.contains(&point(figure));
        !is_beyond && !figure.figure.ends_with("_at_rate")
    });
    let added = at_median_rates(&loads);
    figures.extend(others.into_iter().chain(loads).chain(added));
}

fn named<'a>(figures: &'a [Figure], name: &'a str) -> impl Iterator<Item = &'a Figure> {
    figures.iter().filter(move |figure| figure.figure == name)
}

/// Returns a key that is equal for all rounds of one measured point.
fn point(figure: &Figure) -> String {
    format!(
        "{:?}",
        (&figure.place.engine, &figure.place.mode, &figure.place.file_system, &figure.parameters)
    )
}

/// Returns the `_at_rate` figures, which are placed at their point's median offered rate. A share
/// of the maximum is another rate in each round, so the rounds would otherwise form a zigzag.
fn at_median_rates(figures: &[Figure]) -> Vec<Figure> {
    let mut rates: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for figure in named(figures, "offered_rate") {
        rates.entry(point(figure)).or_default().extend(figure.number());
    }
    let ends = ["_latency_p50", "_latency_p99", "server_cpu_per_gb"];
    let moved = |of: &Figure| {
        let mut figure = of.clone();
        figure.parameters.remove("percent")?;
        let rate = spread(rates.get(&point(of))?)?.median;
        figure.parameters.insert("rate".to_owned(), rate.round().into());
        figure.figure += "_at_rate";
        Some(figure)
    };
    let drawn = figures.iter().filter(|figure| ends.iter().any(|end| figure.figure.ends_with(end)));
    drawn.filter_map(moved).collect()
}
