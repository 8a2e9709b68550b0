//! What does the commit journal buy? This preset of [`plans`] runs every combination of partitions
//! and batch size, each long enough for the journal to wrap several times.
//!
//! # Figures
//!
//! Each way has the figures of `plans`, and:
//!
//! | figure | holds |
//! |---|---|
//! | `turns`, `is_cut` | how many turns there were; 1 if `seconds_max` ended the run |
//! | `cpu_of_others` | the share of all cores that other programs and the kernel's threads took |
//! | `handed_plans`, `handed_background_syncs` | plans; syncs that no append waits for |
//! | `journal_records`, `_plans`, `_copied`, `_written` | the journal's counters |
//! | `journal_full`, `journal_large` | plans that synced their own file: no space, or too large |
//! | `journal_segment_syncs` | partitions that were synced to free the journal's space |
//! | `turn_beside_syncs_p50` ..., `quiet_turn_p50` ... | turns with and without such syncs |
//! | `throughput_to_WAY`, `p50_to_WAY`, `p99.9_to_WAY`, `cpu_to_WAY` | `journal` over another way |

use std::path::PathBuf;

use itertools::{Itertools, iproduct};
use uringlog::shard::JournalOptions;

use super::cost::{Cost, Ratios};
use super::plans::run::{Cell, Limits, Measured, Variant, journal_options};
use super::plans::{self, Appends};
use super::{in_turn, sizes};
use crate::cell::{Context, Experiment};
use crate::failure::ExperimentError;
use crate::machine::{self, Where};
use crate::measure::{f64_of, u64_of, usize_of};
use crate::parameters::{
    Kind, Parameter, Parameters, Scaled, decimal, flag, number, numbers, same, scaled, sweep,
};
use crate::record::{Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "journal",
    question: "What does the commit journal buy, against a sync for each file?",
    parameters: PARAMETERS,
    seconds: scaled(2, 150, 2000),
    run,
    ..super::EXPERIMENT
};

const MIB: u64 = 1 << 20;
const SIZES: &[u64] = &[1 << 10, 4 << 10, 16 << 10, 64 << 10, 128 << 10, 256 << 10, MIB];
const VARIANTS: &str = "linked,journal,serial,pool,plain-journal";
const PARAMETERS: &[Parameter] = &[
    numbers("partitions", sweep(&[4], &[1, 4, 16, 100, 1000]), 1..=2000, "", "of a turn"),
    numbers("plan_bytes", sweep(&[16 << 10], SIZES), 128..=MIB, "bytes", "of each one's batch"),
    flag("paired", false, "combine only the first of both lists, the second of both, and so on"),
    number("turn_bytes_max", same(64 * MIB), 0..=u64::MAX, "bytes", "of a turn, unless paired"),
    Parameter {
        name: "variants",
        kind: Kind::Choices { default: VARIANTS, of: Variant::NAMES },
        unit: "",
        help: "the ways that are compared",
    },
    number("journal_bytes", scaled(MIB, 64 * MIB, 64 * MIB), 0..=u64::MAX, "bytes", "of its file"),
    number("plan_max", same(128 << 10), 0..=u64::MAX, "bytes", "larger plans sync their own files"),
    decimal("sustain", scaled(2.0, 10.0, 10.0), 0.0..=1e9, "", "journal lengths that a run writes"),
    decimal("seconds_max", scaled(0.2, 1.0, 20.0), 0.0..=1e9, "s", "after which a run ends anyway"),
    flag("pinned", true, "the shard's thread and its kernel workers stay on one core"),
    number("core", same(0), 0..=1023, "", "which core that is"),
    decimal("quiet_wait", Scaled::same(0.0), 0.0..=1e9, "s", "longest wait for an idle machine"),
];

/// The options of the command `journal`, which stand for the preset's parameters.
#[derive(clap::Args, Clone)]
pub struct Options {
    /// `PATH=LABEL`: a folder on the file system under test, and what to call it; may be repeated.
    #[arg(long = "dir", required = true)]
    pub dirs: Vec<Where>,
    /// Which cells.
    #[arg(long, default_value = "grid")]
    mode: Mode,
    /// Partitions that get a batch in each turn.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 4, 16, 100, 1000])]
    partitions: Vec<u32>,
    /// Sizes of their batches.
    #[arg(long, value_delimiter = ',', value_parser = sizes::bytes,
          default_value = "1k,4k,16k,64k,128k,256k,1m")]
    plan_bytes: Vec<u64>,
    /// `PARTITIONSxBYTES`, such as 16x16k: these cells instead of all combinations.
    #[arg(long, value_delimiter = ',')]
    cells: Vec<Cell>,
    /// Combinations with more bytes a turn are left out.
    #[arg(long, value_parser = sizes::bytes, default_value = "64m")]
    turn_bytes_max: u64,
    /// linked, unlinked, journal, pwrite, serial, pool, plain-journal, pool-journal.
    #[arg(long, value_delimiter = ',', default_value = VARIANTS)]
    variants: Vec<String>,
    #[arg(long, default_value_t = 3)]
    pub rounds: u32,
    /// Length of the journal's file; the product's when not given.
    #[arg(long, value_parser = sizes::bytes)]
    journal_bytes: Option<u64>,
    /// Larger plans sync their own files; the product's limit when not given, `none` for no limit.
    #[arg(long, value_parser = sizes::limit)]
    plan_max: Option<u64>,
    /// A run writes this many times the journal's length in batches.
    #[arg(long, default_value_t = 10.0)]
    sustain: f64,
    /// Or it ends after so many seconds.
    #[arg(long, default_value_t = 20.0)]
    seconds_max: f64,
    /// Core of the shard's thread and of its kernel workers; `none` leaves them free.
    #[arg(long, default_value = "0")]
    core: String,
    /// Before each run, wait at most so many seconds until others leave the machine alone.
    #[arg(long, default_value_t = 0.0)]
    quiet_wait: f64,
    /// The report; raw figures go beside it, as JSON lines. Both are written anew.
    #[arg(long)]
    pub out: Option<PathBuf>,
}

/// Which cells are measured.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    /// All combinations of partitions and sizes.
    Grid,
    /// One partition, single small batches: 1 x 1 KB and 1 x 16 KB.
    Single,
}

impl Options {
    /// The arguments of `--set` that mean the same.
    pub fn settings(&self) -> Vec<String> {
        let single = [1 << 10, 16 << 10].map(|batch_bytes| Cell { partitions: 1, batch_bytes });
        let cells = if self.mode == Mode::Single { &single[..] } else { &self.cells };
        let (partitions, bytes) = match cells {
            [] => (self.partitions.clone(), self.plan_bytes.clone()),
            _ => cells.iter().map(|cell| (cell.partitions, u64_of(cell.batch_bytes))).unzip(),
        };
        let product = JournalOptions::default();
        vec![
            format!("partitions={}", partitions.iter().join(",")),
            format!("plan_bytes={}", bytes.iter().join(",")),
            format!("paired={}", !cells.is_empty()),
            format!("turn_bytes_max={}", self.turn_bytes_max),
            format!("variants={}", self.variants.join(",")),
            format!("journal_bytes={}", self.journal_bytes.unwrap_or(product.bytes.0)),
            format!("plan_max={}", self.plan_max.unwrap_or(JournalOptions::SMALL_PLAN_BYTES_MAX.0)),
            format!("sustain={}", self.sustain),
            format!("seconds_max={}", self.seconds_max),
            format!("quiet_wait={}", self.quiet_wait),
            if self.core == "none" { "pinned=false".into() } else { format!("core={}", self.core) },
        ]
    }
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let is_chosen =
        |variant: &Variant| parameters.choice("variants").split(',').contains(&variant.name());
    let variants = in_turn(context, &Variant::all().filter(is_chosen).collect_vec());
    if variants.iter().any(|variant| variant.is_ring()) {
        super::need_ring()?;
    }
    let journal =
        journal_options(parameters.number("journal_bytes"), parameters.number("plan_max"));
    let limits = Limits {
        bytes: (parameters.decimal("sustain") * f64_of(journal.bytes.0)) as u64,
        time: parameters.seconds("seconds_max"),
        core: parameters.flag("pinned").then(|| parameters.length("core")),
        is_warmed: true,
        ..Limits::default()
    };
    let cells = cells(parameters);
    let mut ratios = Ratios::new("Appends");
    let progress = context.progress(u64_of(cells.len() * variants.len()), "the journal");
    for cell in cells {
        recorder.vary("partitions", cell.partitions);
        recorder.vary("plan_bytes", cell.batch_bytes);
        let mut all = Vec::new();
        for variant in variants.iter().copied() {
            context.check()?;
            machine::await_quiet(parameters.seconds("quiet_wait"));
            let measured = plans::run::run(&context.folder, variant, cell, limits, journal)?;
            record_counters(recorder, variant, &measured);
            all.push(plans::appends(variant, measured));
            progress.advance(1);
        }
        record_ratios(recorder, &all);
        let outcomes = all.iter().map(|appends| plans::record(appends, recorder)).collect_vec();
        ratios.point(recorder, &cell.to_string(), &outcomes);
    }
    ratios.finish(recorder);
    plans::notes(recorder);
    super::cost::notes(recorder);
    Ok(())
}

fn cells(parameters: &Parameters) -> Vec<Cell> {
    let partitions = parameters.numbers("partitions");
    let bytes = parameters.numbers("plan_bytes");
    let cell = |(partitions, bytes): (u64, u64)| Cell {
        partitions: u32::try_from(partitions).expect("bounded by the table"),
        batch_bytes: usize_of(bytes),
    };
    if parameters.flag("paired") {
        return partitions.into_iter().zip(bytes).map(cell).collect();
    }
    let fits = |cell: &Cell| cell.turn_bytes() <= parameters.number("turn_bytes_max");
    iproduct!(partitions, bytes).map(cell).filter(fits).collect()
}

fn record_counters(recorder: &mut Recorder, variant: Variant, measured: &Measured) {
    let Measured { handed, journal, .. } = measured;
    recorder.as_engine(variant.name());
    recorder.figure("cpu_of_others", measured.others, unit::RATIO);
    let mut counts = vec![
        ("turns", measured.turns),
        ("is_cut", measured.is_cut.into()),
        ("handed_plans", handed.plans),
        ("handed_background_syncs", handed.settling_syncs),
    ];
    if variant.has_journal() {
        counts.extend([
            ("journal_records", journal.records),
            ("journal_plans", journal.plans),
            ("journal_full", journal.full),
            ("journal_large", journal.large),
            ("journal_segment_syncs", journal.segment_syncs),
        ]);
        recorder.figure("journal_copied", journal.copied, unit::BYTES.told());
        recorder.figure("journal_written", journal.written, unit::BYTES.told());
        recorder.latency("turn_beside_syncs", &measured.settling);
        recorder.latency("quiet_turn", &measured.quiet);
    }
    for (name, count) in counts {
        recorder.figure(name, count, unit::COUNT.told());
    }
}

/// Compares the ring's journal with each way without a journal, within this round.
fn record_ratios(recorder: &mut Recorder, all: &[Appends]) {
    let Some(journal) = all.iter().find(|appends| appends.variant == Variant::Journal) else {
        return;
    };
    let measures = |cost: &Cost| {
        let at = |quantile| f64_of(cost.latency.total().value_at_quantile(quantile));
        let bytes = f64_of(cost.bytes);
        let wall = cost.wall.as_secs_f64();
        let cpu = cost.cpu.as_secs_f64() / bytes;
        [("throughput", bytes / wall), ("p50", at(0.5)), ("p99.9", at(0.999)), ("cpu", cpu)]
    };
    recorder.as_engine(Variant::Journal.name());
    for Appends { variant, cost, .. } in all.iter().filter(|appends| !appends.variant.has_journal())
    {
        for ((name, own), (_, other)) in measures(&journal.cost).into_iter().zip(measures(cost)) {
            if (own / other).is_finite() {
                recorder.figure(&format!("{name}_to_{}", variant.name()), own / other, unit::RATIO);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_and_cells_are_read() {
        let place: Where = "/mnt/a=XFS on a loop image".parse().expect("a place");
        assert_eq!((place.path.to_str(), &*place.label), (Some("/mnt/a"), "XFS on a loop image"));
        for wrong in ["", "/mnt", "/mnt=", "=XFS"] {
            assert!(wrong.parse::<Where>().is_err(), "{wrong}");
        }
        let cell = Cell { partitions: 16, batch_bytes: 16 << 10 };
        assert_eq!("16x16k".parse(), Ok(cell));
        for wrong in ["16", "0x1k", "2001x1k", "1x64", "1x2m", "x", "1x"] {
            assert!(wrong.parse::<Cell>().is_err(), "{wrong}");
        }
    }
}
