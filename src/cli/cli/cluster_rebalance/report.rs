//! A rebalance as the operator sees it beforehand: each broker before and after, and the moves.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};

use super::planner::Role;
use super::survey::Survey;
use crate::cli::args::maintenance::Rebalance;
use crate::cli::cluster_reassign::join_ids;
use crate::cli::cluster_reassign::layout::Layout;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Table, left, plural, right};

/// More moves are listed only by `--dry-run` and `--json`.
const LISTED_MOVES_MAX: usize = 20;

pub struct Report<'a> {
    survey: &'a Survey,
    brokers: BTreeMap<i32, Change>,
    moves: Vec<Move<'a>>,
    /// The partitions that keep their replicas and only need an election.
    elections: Vec<&'a Layout>,
    /// The partitions that an earlier command has begun to move.
    under_way: Vec<&'a Layout>,
}

/// A partition that gets another list of replicas.
struct Move<'a> {
    layout: &'a Layout,
    bytes_to_copy: i64,
}

/// The effect of the rebalance on one broker.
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
    fn add(&mut self, bytes: i64, is_leader: bool) {
        self.replicas += 1;
        self.leaders += usize::from(is_leader);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    fn json(&self) -> Value {
        json!({"replicas": self.replicas, "leaders": self.leaders, "bytes": self.bytes})
    }
}

impl<'a> Report<'a> {
    pub fn of(survey: &'a Survey) -> Report<'a> {
        let mut brokers: BTreeMap<i32, Change> =
            survey.brokers.keys().map(|&id| (id, Change::default())).collect();
        let mut moves = Vec::new();
        let mut elections = Vec::new();
        let mut under_way = Vec::new();
        for (position, layout) in survey.state.layouts.iter().enumerate() {
            let bytes = survey.partitions[position].bytes;
            let old_leader = survey.state.leaders[position];
            let is_in_sync = layout.current.iter().all(|id| layout.in_sync.contains(id));
            let is_moving = survey.state.moving.contains_key(&layout.partition());
            // A partition that stays where it is gets no election while a replica is out of sync.
            let is_left_alone = !layout.is_changed() && !is_moving && !is_in_sync;
            let new_leader = if is_left_alone { old_leader } else { layout.preferred_leader() };

            for &id in &layout.current {
                brokers.entry(id).or_default().before.add(bytes, id == old_leader);
            }
            let mut bytes_to_copy = 0_i64;
            for &id in &layout.target {
                let change = brokers.entry(id).or_default();
                change.after.add(bytes, id == new_leader);
                if !layout.current.contains(&id) {
                    change.incoming_bytes = change.incoming_bytes.saturating_add(bytes);
                    bytes_to_copy = bytes_to_copy.saturating_add(bytes);
                }
            }

            if layout.is_changed() {
                moves.push(Move { layout, bytes_to_copy });
            } else if is_moving {
                under_way.push(layout);
            } else if new_leader != old_leader {
                elections.push(layout);
            }
        }
        Report { survey, brokers, moves, elections, under_way }
    }

    /// The partitions that the command changes or waits for.
    pub fn work(&self) -> Vec<&'a Layout> {
        let mut work: Vec<&Layout> = self.moves.iter().map(|planned| planned.layout).collect();
        work.extend(&self.under_way);
        work.extend(&self.elections);
        work
    }

    /// Fails if a broker has no room for its new replicas. The replicas that it gives up do not
    /// count, because it may get all new replicas before it loses an old one.
    pub fn check_space(&self) -> Result<(), CommandError> {
        for (id, free) in &self.survey.free_bytes {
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
        for warning in &self.survey.warnings {
            output::say(&format!("warning: {warning}"));
        }
        if output.json {
            return output.line(out, "", &self.json(options.dry_run));
        }

        let mut text = self.brokers_table().render(output.colour, output.width) + "\n";
        if !self.moves.is_empty() {
            let rows_max = if options.dry_run { usize::MAX } else { LISTED_MOVES_MAX };
            text += &self.moves_table(rows_max).render(output.colour, output.width);
            if self.moves.len() > rows_max {
                let omitted = self.moves.len() - rows_max;
                text += &format!("and {omitted} more, which --dry-run lists\n");
            }
            text += "\n";
        }
        output::print(out, &format!("{text}{}\n", self.summary()))
    }

    fn summary(&self) -> String {
        if self.moves.is_empty() && self.elections.is_empty() && self.under_way.is_empty() {
            let is_balanced = self.survey.warnings.is_empty();
            let text = if is_balanced { "balanced: nothing to move" } else { "nothing to move" };
            return text.to_owned();
        }

        let mut new_replicas = 0;
        let mut new_leaders = self.elections.len();
        for Move { layout, .. } in &self.moves {
            new_replicas += layout.target.iter().filter(|id| !layout.current.contains(id)).count();
            if layout.preferred_leader() != layout.current[0] {
                new_leaders += 1;
            }
        }
        let mut text = format!(
            "{} to move, {} to copy, {} to change",
            plural(new_replicas, "replica"),
            output::bytes(self.bytes_to_copy()),
            plural(new_leaders, "leader")
        );
        if !self.under_way.is_empty() {
            text += &format!(", beside {} under way", plural(self.under_way.len(), "reassignment"));
        }
        text
    }

    fn bytes_to_copy(&self) -> i64 {
        self.moves.iter().map(|planned| planned.bytes_to_copy).fold(0, i64::saturating_add)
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
        let change_cell = |old: String, new: String| {
            if old == new { Cell::from(old) } else { Cell::from(format!("{old} -> {new}")) }
        };
        for (id, Change { before, after, .. }) in &self.brokers {
            let broker = &self.survey.brokers[id];
            table.row([
                Cell::from(*id),
                Cell::from(broker.rack.as_deref().unwrap_or("-")),
                Cell::from(state_name(broker.role)),
                change_cell(before.replicas.to_string(), after.replicas.to_string()),
                change_cell(before.leaders.to_string(), after.leaders.to_string()),
                change_cell(output::bytes(before.bytes), output::bytes(after.bytes)),
            ]);
        }
        table
    }

    fn moves_table(&self, rows_max: usize) -> Table {
        let columns =
            [left("TOPIC"), right("PARTITION"), left("FROM"), left("TO"), right("COPIES")];
        let mut table = Table::new(&columns);
        for Move { layout, bytes_to_copy } in self.moves.iter().take(rows_max) {
            table.row([
                Cell::from(layout.topic.clone()),
                Cell::from(layout.index.to_string()),
                Cell::from(join_ids(&layout.current)),
                Cell::from(join_ids(&layout.target)),
                Cell::from(output::bytes(*bytes_to_copy)),
            ]);
        }
        table
    }

    /// Returns the report as JSON, which has every field of `reassign --json` and some more.
    fn json(&self, is_dry_run: bool) -> Value {
        let brokers = self.brokers.iter().map(|(id, Change { before, after, .. })| {
            let broker = &self.survey.brokers[id];
            json!({
                "id": id, "rack": broker.rack, "state": state_name(broker.role),
                "before": before.json(), "after": after.json(),
            })
        });
        let partitions = self.moves.iter().map(|Move { layout, bytes_to_copy }| {
            json!({
                "topic": layout.topic, "partition": layout.index,
                "from": layout.current, "replicas": layout.target, "bytes": bytes_to_copy,
            })
        });
        json!({
            "version": 1,
            "brokers": brokers.collect::<Value>(),
            "partitions": partitions.collect::<Value>(),
            "bytes": self.bytes_to_copy(),
            "elections": self.elections.len(),
            "under_way": self.under_way.len(),
            "warnings": self.survey.warnings,
            "dry_run": is_dry_run,
        })
    }
}

fn state_name(role: Role) -> &'static str {
    match role {
        Role::Open => "up",
        Role::Cordoned => "cordoned",
        Role::Excluded => "excluded",
    }
}
