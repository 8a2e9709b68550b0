//! The `lost.jsonl` files of a directory must tell of all that is lost, and of nothing else.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;

use serde_json::Value;

use super::CheckResult;
use super::hit::{Debt, Hit, Hits, Place};
use super::model::{DAMAGED, Isolation, Model};
use crate::support::files;

pub const FILE_NAME: &str = "lost.jsonl";

struct Line {
    folder: String,
    /// `None` if it names none.
    offsets: Option<Range<i64>>,
    text: String,
}

/// For each hit, whether a loss is reported. `model` is the one of the directory before the flips.
pub fn check(
    root: &Path,
    hits: &Hits,
    model: &Model,
    debts: &BTreeSet<Debt>,
) -> CheckResult<Vec<bool>> {
    let lines = read(root);
    let is_undue = |line: &&Line| !hits.0.iter().any(|hit| is_due(line, hit, model));
    if let Some(Line { folder, text, .. }) = lines.iter().find(is_undue) {
        return Err(format!("{folder}/{FILE_NAME} reports more than was hit: {text}"));
    }
    let tells = |line: &Line, debt: &Debt| {
        let covers =
            |offset| line.offsets.as_ref().is_some_and(|offsets| offsets.contains(&offset));
        line.folder == debt.folder && debt.offset.is_none_or(covers)
    };
    match debts.iter().find(|debt| !lines.iter().any(|line| tells(line, debt))) {
        Some(debt) => Err(format!("a loss is not reported: {debt:?}")),
        None => {
            Ok(hits.0.iter().map(|hit| lines.iter().any(|line| is_due(line, hit, model))).collect())
        }
    }
}

fn is_due(line: &Line, hit: &Hit, model: &Model) -> bool {
    let is_hit_folder = line.folder == hit.folder();
    match hit.place {
        Place::Elsewhere | Place::Identity => return false,
        Place::Batch { .. } if !is_hit_folder => return false,
        // The offsets of a transaction in doubt have those of other producers between them.
        Place::Batch { is_marker: true, .. } => return true,
        Place::Batch { .. } | Place::Journal { .. } => {}
    }
    let topic = model.topics.iter().find(|topic| topic.folder() == line.folder);
    let (Some(topic), Some(offsets)) = (topic, &line.offsets) else { return true };
    let mut named =
        topic.required(Isolation::Uncommitted).filter(|entry| offsets.contains(&entry.0.offset));
    named.all(|record| hit.of_record(topic, record).is_some())
}

fn read(root: &Path) -> Vec<Line> {
    let is_new = |name: &str| root.join(name).is_dir() && !name.starts_with(DAMAGED);
    let mut lines = Vec::new();
    for folder in files::names(root, is_new).into_iter().chain([String::new()]) {
        let text = fs::read_to_string(root.join(&folder).join(FILE_NAME)).unwrap_or_default();
        for text in text.lines() {
            let fields: Value = serde_json::from_str(text).expect("a line is JSON");
            let to = fields["to_offset"].as_i64().unwrap_or(i64::MAX);
            let offsets = fields["from_offset"].as_i64().map(|from| from..to);
            lines.push(Line { folder: folder.clone(), offsets, text: text.to_owned() });
        }
    }
    lines
}
