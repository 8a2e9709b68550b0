//! A rebalance as the operator sees it beforehand: each broker before and after, and the moves.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};

use super::planner::Role;
use super::survey::Survey;
use crate::cli::args::maintenance::Rebalance;
use crate::cli::cluster_reassign::joined;
use crate::cli::cluster_reassign::layout::Layout;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Table, left, plural, right};

/// More moves are listed only by `--dry-run` and `--json`.
const LISTED_MOVES_MAX: usize = 20;

pub struct Report<'a> {
    survey: &'a Survey,
    brokers: BTreeMap<i32, Change>,
    /// The partitions that get another list of replicas, with the bytes that are copied for each.
    moves: Vec<(&'a Layout, i64)>,
    /// Those that keep their list and only need an election.
    elections: Vec<&'a Layout>,
    /// Those that an earlier command has begun to move.
    under_way: Vec<&'a Layout>,
}

#[derive(Default)]
struct Change {
    before: Load,
    after: Load,
    incoming_bytes: i64,
}

#[derive(Default)]
struct Load {
    replicas: usize,
    leaders: usize,
    bytes: i64,
}

impl Load {
    fn add(&mut self, bytes: i64, leads: bool) {
        self.replicas += 1;
        self.leaders += usize::from(leads);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    fn json(&self) -> Value {
        json!({"replicas": self.replicas, "leaders": self.leaders, "bytes": self.bytes})
    }
}

impl<'a> Report<'a> {
    pub fn of(survey: &'a Survey) -> Report<'a> {
        let mut brokers =
            BTreeMap::from_iter(survey.brokers.keys().map(|it| (*it, Change::default())));
        let mut moves = Vec::new();
        let mut elections = Vec::new();
        let mut under_way = Vec::new();
        for (at, it) in survey.state.layouts.iter().enumerate() {
            let bytes = survey.partitions[at].bytes;
            let leader = survey.state.leaders[at];
            let is_whole = it.current.iter().all(|id| it.in_sync.contains(id));
            let is_moving = survey.state.moving.contains_key(&it.at());
            let is_left_alone = it.target == it.current && !is_whole && !is_moving;
            let next = if is_left_alone { leader } else { it.target[0] };
            let mut copied = 0_i64;
            for id in &it.current {
                brokers.entry(*id).or_default().before.add(bytes, *id == leader);
            }
            for id in &it.target {
                let change = brokers.entry(*id).or_default();
                change.after.add(bytes, *id == next);
                if !it.current.contains(id) {
                    change.incoming_bytes = change.incoming_bytes.saturating_add(bytes);
                    copied = copied.saturating_add(bytes);
                }
            }
            if it.target != it.current {
                moves.push((it, copied));
            } else if is_moving {
                under_way.push(it);
            } else if next != leader {
                elections.push(it);
            }
        }
        Report { survey, brokers, moves, elections, under_way }
    }

    /// The partitions that the command changes or waits for.
    pub fn work(&self) -> Vec<&'a Layout> {
        let others = self.under_way.iter().chain(&self.elections).copied();
        self.moves.iter().map(|(it, _)| *it).chain(others).collect()
    }

    /// A broker may get all its new replicas before it loses an old one.
    pub fn check_space(&self) -> Result<(), CommandError> {
        for (id, free) in &self.survey.free {
            let incoming = self.brokers[id].incoming_bytes;
            if *free < incoming {
                return Err(CommandError::Usage(format!(
                    "broker {id} would get {} and has {} free; make room, cordon it, or move less \
                     with --topic. Nothing was changed",
                    output::bytes(incoming),
                    output::bytes(*free)
                )));
            }
        }
        Ok(())
    }

    pub fn show(&self, options: &Rebalance, out: &mut impl Write) -> Result<(), CommandError> {
        let output = options.server.output();
        self.survey.warnings.iter().for_each(|it| output::say(&format!("warning: {it}")));
        if output.json {
            return output.line(out, "", &self.json(options.dry_run));
        }
        let mut text = self.brokers_table().render(output.colour, output.width) + "\n";
        let listed = if options.dry_run { usize::MAX } else { LISTED_MOVES_MAX };
        if !self.moves.is_empty() {
            text += &self.moves_table(listed).render(output.colour, output.width);
            if let more @ 1.. = self.moves.len().saturating_sub(listed) {
                text += &format!("and {more} more, which --dry-run lists\n");
            }
            text += "\n";
        }
        output::print(out, &format!("{text}{}\n", self.summary()))
    }

    fn summary(&self) -> String {
        let copies = |it: &Layout| it.target.iter().filter(|id| !it.current.contains(id)).count();
        let replicas: usize = self.moves.iter().map(|(it, _)| copies(it)).sum();
        let new_leaders = self.moves.iter().filter(|(it, _)| it.target[0] != it.current[0]).count();
        let changes = format!(
            "{} to move, {} to copy, {} to change",
            plural(replicas, "replica"),
            output::bytes(self.bytes()),
            plural(new_leaders + self.elections.len(), "leader")
        );
        match (self.under_way.len(), self.moves.len() + self.elections.len()) {
            (0, 0) if self.survey.warnings.is_empty() => "balanced: nothing to move".to_owned(),
            (0, 0) => "nothing to move".to_owned(),
            (0, _) => changes,
            (count, _) => format!("{changes}, beside {} under way", plural(count, "reassignment")),
        }
    }

    fn bytes(&self) -> i64 {
        self.moves.iter().map(|(_, bytes)| *bytes).fold(0, i64::saturating_add)
    }

    fn brokers_table(&self) -> Table {
        let mut table = Table::new(&[
            right("BROKER"),
            left("RACK"),
            left("STATE"),
            right("REPLICAS"),
            right("LEADERS"),
            right("SIZE"),
        ]);
        let both = |old: String, new: String| match old == new {
            true => Cell::from(old),
            false => Cell::from(format!("{old} -> {new}")),
        };
        for (id, Change { before, after, .. }) in &self.brokers {
            let broker = &self.survey.brokers[id];
            table.row([
                Cell::from(*id),
                Cell::from(broker.rack.as_deref().unwrap_or("-")),
                Cell::from(state(broker.role)),
                both(before.replicas.to_string(), after.replicas.to_string()),
                both(before.leaders.to_string(), after.leaders.to_string()),
                both(output::bytes(before.bytes), output::bytes(after.bytes)),
            ]);
        }
        table
    }

    fn moves_table(&self, listed: usize) -> Table {
        let columns =
            [left("TOPIC"), right("PARTITION"), left("FROM"), left("TO"), right("COPIES")];
        let mut table = Table::new(&columns);
        for (it, bytes) in self.moves.iter().take(listed) {
            let from = joined(&it.current);
            let to = joined(&it.target);
            let bytes = output::bytes(*bytes);
            table.row([it.topic.clone(), it.index.to_string(), from, to, bytes].map(Cell::from));
        }
        table
    }

    /// Has all fields of `reassign --json`.
    fn json(&self, is_dry_run: bool) -> Value {
        let brokers = self.brokers.iter().map(|(id, Change { before, after, .. })| {
            let broker = &self.survey.brokers[id];
            json!({
                "id": id, "rack": broker.rack, "state": state(broker.role),
                "before": before.json(), "after": after.json(),
            })
        });
        let partitions = self.moves.iter().map(|(it, bytes)| {
            json!({
                "topic": it.topic, "partition": it.index,
                "from": it.current, "replicas": it.target, "bytes": bytes,
            })
        });
        json!({
            "version": 1,
            "brokers": brokers.collect::<Value>(),
            "partitions": partitions.collect::<Value>(),
            "bytes": self.bytes(),
            "elections": self.elections.len(),
            "under_way": self.under_way.len(),
            "warnings": self.survey.warnings,
            "dry_run": is_dry_run,
        })
    }
}

fn state(role: Role) -> &'static str {
    match role {
        Role::Open => "up",
        Role::Cordoned => "cordoned",
        Role::Excluded => "excluded",
    }
}
