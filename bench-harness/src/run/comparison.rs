//! The experiments that compare the ring with plain files. `host` and `figures` run them alike.

use std::time::Duration;

use super::cells::Choice;
use crate::cell::EngineName::{self, Kafka, PlainDirect, PlainFile, PlainPool, Uring};
use crate::cell::{Appendix, Mode};
use crate::parameters::Setting;

/// An experiment of the comparison, and the part of it that the report shows.
pub struct Part {
    pub experiment: &'static str,
    engines: &'static [EngineName],
    rounds: Rounds,
    /// The usual duration of a cell without Kafka.
    seconds: u64,
}

#[derive(Clone, Copy)]
enum Rounds {
    /// Each engine has a cell for each round.
    Cells,
    /// One cell has all rounds, and counts them by its parameter `turns`.
    Turns,
}

/// The opponent is direct plain files. The other two configurations are for the appendix.
const OURS: &[EngineName] = &[Uring, PlainFile, PlainPool, PlainDirect];
const WITH_KAFKA: &[EngineName] = EngineName::SERVERS;
/// Kafka brings up to three more contenders, and has to warm up.
const KAFKA_TIME_FACTOR: u64 = 2;

pub const PARTS: [Part; 7] = [
    Part { experiment: "roll-by-size", engines: OURS, rounds: Rounds::Cells, seconds: 3 },
    Part { experiment: "sparse-index", engines: OURS, rounds: Rounds::Cells, seconds: 1 },
    Part { experiment: "retention", engines: OURS, rounds: Rounds::Cells, seconds: 7 },
    Part { experiment: "device-limit", engines: &[], rounds: Rounds::Turns, seconds: 30 },
    Part { experiment: "one-host", engines: WITH_KAFKA, rounds: Rounds::Turns, seconds: 540 },
    Part { experiment: "reads", engines: WITH_KAFKA, rounds: Rounds::Turns, seconds: 300 },
    Part { experiment: "catch-up", engines: WITH_KAFKA, rounds: Rounds::Turns, seconds: 340 },
];

/// The default number of rounds for each result of the report's main tables. Five are the fewest
/// for an interval with 90 % confidence, and six or seven only widen it.
pub const ROUNDS: u32 = 5;
/// The most rounds for a result that only the appendix shows.
pub const APPENDIX_ROUNDS: u32 = 3;

/// The parameters that count the rounds of the experiments with only one cell.
const TURNS: [&str; 5] = [
    "device-limit.turns",
    "one-host.turns",
    "one-host.paced_turns",
    "reads.turns",
    "catch-up.turns",
];
const SETTINGS: [&str; 4] = [
    "roll-by-size.details=false",
    "sparse-index.details=false",
    "retention.details=false",
    "retention.cost_interval_us=5000",
];
const SETTINGS_UNLESS_QUICK: [&str; 2] =
    ["retention.cost_before_ms=1000", "retention.file_delete_delay_ms=2000"];
/// These parameters count requests that wait for the disk one after another.
const SERIAL_COUNTS: [(&str, u128); 4] = [
    ("roll-by-size.cost_rolls", 300),
    ("retention.cost_segments", 3000),
    ("sparse-index.time_records", 30_000),
    ("sparse-index.cold_lookups", 1000),
];
/// The serial counts are divided by the milliseconds of a sync, but by no more than this.
const DIVISOR_MAX: u128 = 10;

/// The size of a comparison, as the command line gives it.
#[derive(clap::Args, Clone, Copy)]
pub struct Size {
    /// Rough figures in little time, to try the command.
    #[arg(long)]
    pub quick: bool,
    /// How often each result of the main tables is measured [default: 5, or 1 with --quick].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: Option<u32>,
}

impl Size {
    /// Returns the number of rounds for the main tables.
    pub fn main_rounds(self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { ROUNDS })
    }

    /// Returns the settings of all parts, for a disk on which a sync takes `sync_time`. A slow disk
    /// gets fewer requests, so that the run takes about as long on any disk.
    pub fn settings(self, sync_time: Duration) -> Vec<Setting> {
        let mut settings = Vec::from(SETTINGS.map(setting));
        if !self.quick {
            settings.extend(SETTINGS_UNLESS_QUICK.map(setting));
            let divisor = sync_time.as_millis().clamp(1, DIVISOR_MAX);
            for (key, count) in SERIAL_COUNTS {
                settings.push(setting(&format!("{key}={}", count / divisor)));
            }
        }
        settings.extend(TURNS.map(|key| setting(&format!("{key}={}", self.main_rounds()))));
        settings
    }
}

/// Parses a `KEY=VALUE` that the harness has written itself.
pub fn setting(text: &str) -> Setting {
    text.parse().expect("the text has an equals sign")
}

impl Part {
    /// Returns the part for the experiment of a choice, if that belongs to the comparison.
    pub fn of(choice: &Choice) -> Option<&'static Part> {
        PARTS.iter().find(|part| part.experiment == choice.experiments[0].name)
    }

    /// Restricts a choice to this part's engines, mode and rounds, and estimates its time.
    pub fn narrow(&self, mut choice: Choice, size: Size) -> Choice {
        choice.engines.retain(|engine| self.engines.contains(engine));
        choice.modes.retain(|mode| *mode == Mode::Device);
        choice.appendix = Appendix::Rounds(APPENDIX_ROUNDS);
        if let Rounds::Turns = self.rounds {
            choice.rounds = 1;
        }
        if !size.quick {
            let factor = if choice.engines.contains(&Kafka) { KAFKA_TIME_FACTOR } else { 1 };
            choice.seconds = Some(self.cell_seconds(size) * factor);
        }
        choice
    }

    fn cell_seconds(&self, size: Size) -> u64 {
        match self.rounds {
            Rounds::Turns => self.seconds * u64::from(size.main_rounds()) / u64::from(ROUNDS),
            Rounds::Cells => self.seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_gets_fewer_serial_requests() {
        let size = Size { quick: false, rounds: None };
        for (sync_us, segments) in [(50, 3000), (1900, 3000), (4000, 750), (60_000, 300)] {
            let settings = size.settings(Duration::from_micros(sync_us));
            assert!(settings.contains(&setting(&format!("retention.cost_segments={segments}"))));
        }
    }
}
