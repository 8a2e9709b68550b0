//! The text of the appendix, and how any text is kept from becoming markup.

use itertools::Itertools;

use super::chart::{Scale, digits};
use super::load::{Run, lines_of};
use super::{Drawn, grouped, tables};
use crate::measure::f64_of;
use crate::noise::Noise;
use crate::record::machine::MachineRecord;
use crate::record::output::State;
use crate::record::{Line, Place};
use crate::registry::EXPERIMENTS;
use crate::stats::spread;

/// Escapes text so that Markdown shows it literally and on one line, also inside a table.
pub fn plain(text: &str) -> String {
    let letters: Vec<char> = text.chars().collect();
    let is_word = |at: usize| letters.get(at).is_some_and(|letter| letter.is_alphanumeric());
    let mut escaped = String::new();
    for (at, letter) in letters.iter().copied().enumerate() {
        let is_emphasis = letter == '_' && !(is_word(at.wrapping_sub(1)) && is_word(at + 1));
        if is_emphasis || "\\`*[]<>|&~#$".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(if letter.is_control() { ' ' } else { letter });
    }
    escaped
}

/// Like [`plain`], for text that begins a line, where it could also start a list, a rule or code.
pub fn plain_paragraph(text: &str) -> String {
    let mut escaped = plain(text).trim().to_owned();
    let digits = escaped.bytes().take_while(u8::is_ascii_digit).count();
    let markers = if digits == 0 { ['-', '+'] } else { ['.', ')'] };
    if escaped[digits..].starts_with(markers) {
        escaped.insert(digits, '\\');
    }
    escaped
}

/// Returns the fragment that links to a heading, by the rule of the common Markdown hosts.
pub fn anchor(heading: &str) -> String {
    let is_kept = |letter: &char| letter.is_alphanumeric() || matches!(letter, '-' | '_');
    heading.to_lowercase().replace(' ', "-").chars().filter(is_kept).collect()
}

/// Commands as a block, one a line.
pub fn fenced(commands: &[&str]) -> String {
    let lines =
        commands.iter().map(|command| format!("$ {}\n", command.replace(char::is_control, " ")));
    format!("```console\n{}```\n", lines.collect::<String>())
}

/// Formats a table, without the columns and rows that are empty but for their heads.
pub fn table(heads: &[&str], mut rows: Vec<Vec<String>>) -> String {
    rows.retain(|row| row[1..].iter().any(|cell| !cell.is_empty()));
    if rows.is_empty() {
        return String::new();
    }
    let used = (0..heads.len()).filter(|at| rows.iter().any(|row| !row[*at].is_empty()));
    let used: Vec<usize> = used.collect();
    let rows = rows.iter().map(|row| used.iter().map(|at| row[*at].clone()).collect_vec());
    whole_table(&used.iter().map(|at| heads[*at]).collect_vec(), rows)
}

/// Formats a table with all its columns and rows. Numbers align right.
pub fn whole_table(heads: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows = rows.collect_vec();
    let is_number = |cell: &String| cell.chars().next().is_none_or(|first| first.is_ascii_digit());
    let has_numbers =
        |at: usize| 0 < at && rows.iter().filter_map(|row| row.get(at)).all(is_number);
    let rule: String =
        (0..heads.len()).map(|at| if has_numbers(at) { "--:|" } else { "---|" }).collect();
    let rows: String = rows.iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
    format!("| {} |\n|{rule}\n{rows}\n", heads.join(" | "))
}

/// Describes each run: its command, what is missing from it, its machine and that machine's noise.
pub fn head(runs: &[Run]) -> String {
    let mut text = "# Runs\n\n".to_owned();
    text += "Medians with their range over the rounds, unless said otherwise. Every figure stands \
             in `results.json`, every histogram and series beside it.\n\n";
    for run in runs {
        if 1 < runs.len() {
            text += &format!("## Run {}\n\n", plain(&run.label));
        }
        text += &state(run);
        text += &machine(&run.machine);
        text += &noise(&run.noise);
    }
    text
}

fn state(run: &Run) -> String {
    let mut text = String::new();
    match run.state.state {
        State::Complete => {}
        State::Running => {
            text += "**Partial: this run has not ended, or was killed.** What follows is what it \
                     had recorded by then.\n\n";
        }
        State::Partial => {
            let gone = run.state.cells.len();
            let planned = run.state.planned;
            text += &format!(
                "**Partial: {gone} of {planned} cells were gone about, and some of them are not \
                 done; see below.**\n\n"
            );
        }
    }
    text += &(fenced(&[&run.state.command]) + "\n");
    for name in &run.left_out {
        text += &format!("- left out of this report: {}\n", plain(name));
    }
    for skipped in &run.state.skipped {
        text += &format!("- skipped: {skipped}\n");
    }
    for cell in run.state.cells.iter().filter(|cell| cell.state != "done") {
        let reason = plain(cell.reason.as_deref().unwrap_or_default());
        text += &format!("- {}: **{}**: {reason}\n", plain(&cell.place.shown()), cell.state);
    }
    text + "\n"
}

fn machine(machine: &MachineRecord) -> String {
    let MachineRecord { host, kernel, processor, cores, .. } = machine;
    let gigabytes = machine.memory_bytes / 1_000_000_000;
    let mut text = format!(
        "- machine: {host}, {cores} cores ({processor}), {gigabytes} GB, Linux {kernel}, \
         io_uring: {}\n",
        machine.io_uring
    );
    for file_system in &machine.file_systems {
        text += &format!(
            "- file system **{}**: {}; {}\n",
            plain(&file_system.label),
            file_system.kind,
            file_system.device
        );
    }
    let MachineRecord { version, revision, rustc, build, .. } = machine;
    text += &format!("- uringlog {version}, revision {revision}, {build} build, {rustc}\n");
    if build == "debug" {
        text += "- **a debug build: its times say little**\n";
    }
    if machine.java != "not asked" {
        text += &format!("- Java for Kafka: {}\n", machine.java);
    }
    let MachineRecord { date, scale, rounds, seed, load_before, .. } = machine;
    text += &format!(
        "- {date}, {scale} run, rounds {rounds}, seed {seed}, load average before {load_before}\n\n"
    );
    text
}

/// Formats the times of the calibration loop before, between and after the cells.
fn noise(noise: &[Noise]) -> String {
    let cpu = noise.iter().map(|sample| ("fixed arithmetic".to_owned(), f64_of(sample.cpu_ns)));
    let syncs = noise.iter().sorted_by_key(|sample| sample.file_system.clone()).map(|sample| {
        (format!("4 KiB and fdatasync on {}", plain(&sample.file_system)), f64_of(sample.sync_ns))
    });
    let rows = grouped(cpu.chain(syncs)).into_iter().filter_map(|(what, values)| {
        let of = spread(&values)?;
        let [median, min, max] = [of.median, of.min, of.max].map(|time| Scale::Time.shown(time));
        let percent = digits(100.0 * (of.max - of.min) / of.median);
        Some(vec![what, median, min, max, format!("{percent} %")])
    });
    let table = whole_table(&["work", "median", "least", "most", "spread"], rows);
    format!("Noise: what the same work took before, between and after the cells.\n\n{table}")
}

/// One experiment: checks, tables, pictures, notes, all figures.
pub fn experiment(runs: &[Run], name: &str, drawn: &[Drawn]) -> String {
    let known = EXPERIMENTS.iter().find(|experiment| experiment.name == name);
    let question = known.map_or("", |experiment| experiment.question);
    let mut text = format!("# {}\n\n{question}\n\n", plain(name));
    for run in runs.iter().filter(|run| run.experiments().any(|known| known == name)) {
        let label = plain(&run.label);
        let revision = plain(&run.machine.revision);
        text += &format!("[Run {label}](runs.md), revision {revision}:\n\n");
        text += &(fenced(&[&run.state.command]) + "\n");
    }
    text += &tables::checks(runs, name);
    text += &tables::recorded(runs, name);
    for picture in drawn {
        text += &caption(runs, name, picture);
    }
    text += &notes(runs, name);
    text += &tables::figures(runs, name);
    text
}

fn caption(runs: &[Run], name: &str, drawn: &Drawn) -> String {
    let Drawn { picture, setting, path, .. } = drawn;
    let cells = runs.iter().flat_map(|run| &run.state.cells).map(|cell| &cell.place);
    let here = cells.filter(|place| {
        place.experiment == name
            && place.mode == setting.mode
            && place.file_system == setting.file_system
    });
    let rounds = here.map(|place| place.round + 1).max().unwrap_or_default();
    let mode = match setting.mode.as_str() {
        "none" => String::new(),
        mode => format!("{mode} mode; "),
    };
    format!(
        "![{title}](../{path})\n\n{see}\n\n*{title}. File system: {file_system}; {mode}\
         rounds: {rounds}*\n\n",
        title = picture.title,
        see = picture.see,
        file_system = plain(&setting.file_system),
    )
}

/// Lists an experiment's notes, each once.
fn notes(runs: &[Run], name: &str) -> String {
    let notes = lines_of(runs, name).filter_map(|(_, line)| match line {
        Line::Note { place, text } => Some(format!("- {}\n", of_cell(text, place))),
        _ => None,
    });
    let text: String = notes.unique().collect();
    if text.is_empty() { text } else { format!("What differs, and why:\n\n{text}\n") }
}

/// Adds the cell's name to a `Mark:` or `Partial:` note, which applies to that cell alone. Other
/// notes apply to all cells.
fn of_cell(note: &str, place: &Place) -> String {
    let Place { engine, mode, file_system, round, .. } = place;
    let file_system = plain(file_system);
    for word in ["Mark: ", "Partial: "] {
        if let Some(rest) = note.strip_prefix(word) {
            return format!("{word}{engine}, {mode}, {file_system}, round {round}: {rest}");
        }
    }
    note.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_says_of_which_cell_it_is() {
        let place = Place::example("uring", 1);
        assert_eq!(of_cell("Mark: slow", &place), "Mark: uring, device, ext4, round 1: slow");
        assert_eq!(of_cell("All the same", &place), "All the same");
    }
}
