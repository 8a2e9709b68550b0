//! Names the differences between two runs that keep their figures from being compared.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;

use crate::record::Figure;
use crate::report::load::Run;

/// The values that each parameter has in a run, by experiment and parameter.
type Settings<'a> = BTreeMap<(&'a str, &'a str), BTreeSet<String>>;

/// Returns a line for another processor, and for each setting of which the runs share no value.
pub(super) fn lines(before: &Run, after: &Run) -> Vec<String> {
    let mut lines = Vec::new();
    let [old, new] = [before, after].map(|run| &run.machine.processor);
    if old != new {
        lines.push(format!("the processors differ: {old} in A, {new} in B"));
    }
    let settings_after = settings(&after.figures);
    for (key, old) in settings(&before.figures) {
        if let Some(new) = settings_after.get(&key)
            && old.is_disjoint(new)
        {
            let (experiment, name) = key;
            let old = old.iter().join(", ");
            let new = new.iter().join(", ");
            lines.push(format!("{experiment} differs in {name}: {old} in A, {new} in B"));
        }
    }
    lines
}

fn settings(figures: &[Figure]) -> Settings<'_> {
    let mut settings = Settings::new();
    for Figure { place, parameters, .. } in figures {
        let mut add = |name, value| {
            settings.entry((&place.experiment, name)).or_default().insert(value);
        };
        add("--engines", place.engine.clone());
        add("--durability", place.mode.clone());
        add("--fs", place.file_system.clone());
        for (name, value) in parameters {
            add(name, value.to_string());
        }
    }
    settings
}
