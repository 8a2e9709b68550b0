//! Describes the builds, machines, disks and contenders of a report.

use itertools::Itertools;

use super::contender::{BEST_PLAIN, Contender, DIRECT, OPPONENT, PLAIN_FILES};
use super::experiments;
use super::keys::{CATCH_UP, ONE_HOST, READS};
use super::ratio::ROUNDS_MIN;
use super::row::ExperimentFigures;
use crate::machine::{FileSystem, UNKNOWN_REVISION};
use crate::measure::{f64_of, usize_of};
use crate::record::machine::MachineRecord;
use crate::record::output::State;
use crate::report::chart::{Scale, unique};
use crate::report::load::Run;
use crate::report::markdown::{plain, table};
use crate::stats::spread;

/// Returns the warnings that a reader must see before quoting anything.
pub fn warnings(runs: &[Run]) -> Vec<String> {
    let mut warnings = Vec::new();
    for run in runs {
        if run.state.state != State::Complete {
            let done = run.state.cells.iter().filter(|cell| cell.state == "done").count();
            let planned = run.state.planned;
            let label = plain(&run.label);
            warnings
                .push(format!("**Partial:** {label} finished {done} of {planned} measurements."));
        }
        if run.machine.build == "debug" || run.machine.scale == "quick" {
            warnings.push("**Not for quoting:** a quick run or a debug build is too rough.".into());
        }
        let has_mode = |mode| run.figures.iter().any(|figure| figure.place.mode == mode);
        if has_mode("page-cache") && !has_mode("device") {
            warnings.push("**Page-cache mode:** no server syncs before it acknowledges.".into());
        }
        let needs_rounds = run.figures.iter().any(|figure| !figure.parameters.contains_key("turn"));
        if needs_rounds && usize_of(run.machine.rounds.into()) < ROUNDS_MIN {
            warnings.push(
                "**Few rounds:** one or two show the behaviour and the size of a result, but can't \
                 tell a difference between engines from noise. Use `--rounds 5` for that."
                    .to_owned(),
            );
        }
    }
    unique(warnings.into_iter())
}

/// Describes the setup in a subtitle, for readers who get the picture without its page.
pub fn subtitle(source: &ExperimentFigures) -> String {
    let machine = &source.run.machine;
    let mode = if source.place.mode == "page-cache" { "page-cache mode, " } else { "" };
    let disk = source.disk().map(FileSystem::name).unwrap_or_default();
    format!("{mode}{disk}, {}, {}", cores(machine), build(machine))
}

/// Describes a run's build, machine and disks.
pub fn description(run: &Run) -> String {
    let machine = &run.machine;
    let day = machine.date.split('T').next().unwrap_or_default();
    let mut text = plain(&format!(
        "{} was measured on {day}. Servers and clients share {} ({}), {} GB of memory and \
         Linux {}.",
        build(machine),
        cores(machine),
        machine.processor,
        machine.memory_bytes / 1_000_000_000,
        machine.kernel,
    ));
    for file_system in &machine.file_systems {
        text += &format!(" {}", disk(run, file_system));
    }
    text
}

/// Names the builds and machines, for readers who get a chart without its page.
pub fn builds(runs: &[Run]) -> String {
    let machines = runs.iter().map(|run| &run.machine);
    let builds = machines.map(|machine| format!("{} on {}", build(machine), cores(machine)));
    format!("Measured with {}.", builds.unique().join(" and "))
}

/// Returns a table that explains the name of each server that took part.
pub fn contenders(runs: &[Run], servers: &[Contender]) -> String {
    let took_part = |server: &Contender| {
        runs.iter().flat_map(|run| &run.figures).any(|figure| figure.place.engine == server.engine)
    };
    let has_plain_files = PLAIN_FILES.iter().any(took_part);
    let is_shown = |server: &&Contender| {
        took_part(server) || ([OPPONENT, BEST_PLAIN].contains(server) && has_plain_files)
    };
    let lines = servers.iter().filter(is_shown).map(|server| {
        let mut meaning = server.meaning.to_owned();
        if *server == OPPONENT {
            meaning += &format!(" Its configuration is {}.", opponent(runs));
        }
        vec![server.label.into(), meaning]
    });
    table(&["contender", "meaning"], lines.collect())
}

/// Names the configuration that [`OPPONENT`] stands for, which can differ between experiments.
pub fn opponent(runs: &[Run]) -> String {
    let places = runs.iter().flat_map(|run| &run.figures).map(|figure| &figure.place);
    let engines = places.map(|place| (&place.experiment, place.engine.as_str())).unique();
    let by_experiment = engines.into_group_map();
    let first_of =
        |engines: &Vec<&str>| PLAIN_FILES.into_iter().find(|plain| engines.contains(&plain.engine));
    let compared = by_experiment.iter().filter(|(experiment, _)| is_compared(experiment));
    let chosen = compared.filter_map(|(_, engines)| first_of(engines)).collect_vec();
    let names = PLAIN_FILES.iter().filter(|plain| chosen.contains(plain)).map(|plain| {
        let remark =
            if *plain == DIRECT { ", which is what runs where io_uring is refused" } else { "" };
        format!("{}{remark}", plain.label)
    });
    names.collect_vec().join(", or else ")
}

/// Whether the page compares io_uring with plain files in an experiment.
fn is_compared(experiment: &str) -> bool {
    [ONE_HOST, READS, CATCH_UP].contains(&experiment) || experiments::has_section(experiment)
}

fn build(machine: &MachineRecord) -> String {
    let MachineRecord { version, revision, .. } = machine;
    if revision == UNKNOWN_REVISION {
        format!("uringlog {version}")
    } else {
        format!("uringlog {version} ({revision})")
    }
}

fn cores(machine: &MachineRecord) -> String {
    match machine.cores_usable {
        1 => "1 core".to_owned(),
        count => format!("{count} cores"),
    }
}

/// Describes a file system, and the time of a sync on it.
fn disk(run: &Run, file_system: &FileSystem) -> String {
    let mut text = format!("The run used {} ({}).", file_system.name(), file_system.short_kind());
    let samples = run.noise.iter().filter(|sample| sample.file_system == file_system.label);
    let sync_times: Vec<f64> = samples.map(|sample| f64_of(sample.sync_ns)).collect();
    if let Some(times) = spread(&sync_times) {
        let [median, min, max] =
            [times.median, times.min, times.max].map(|ns| Scale::Time.shown(ns));
        text += &format!(" There, appending 4 KiB and syncing took {median} ({min} to {max}).");
    }
    if file_system.model.is_some() {
        text += " That disk is a model: a program that keeps the data in memory, and limits the \
                 latency, requests and bandwidth. It has not been compared with a real device.";
    } else if file_system.is_on_loop_device() {
        text += " It is a loop device, so each request also passes through another file system.";
    }
    plain(&text)
}
