//! The report, made from the recorded files of one or several runs: a page and its appendix, as
//! Markdown and as HTML, and a file with all figures of each experiment.

pub mod chart;
mod derived;
mod draw;
mod html;
mod intervals;
pub mod load;
mod markdown;
mod page;
pub mod publish;
mod select;
mod svg;
mod tables;

use std::fs;
use std::hash::Hash;
use std::path::{self, Path, PathBuf};

use indexmap::IndexMap;
use itertools::Itertools;

use crate::failure::{DoingTo, ExperimentError};
use crate::record::output::{RUN_FILE, file_name};
use crate::record::{Line, Picture};
use crate::registry::EXPERIMENTS;
use load::{Run, lines_of};

/// The experiments of which the page's appendix shows only the checks.
pub const CHECKED_EXPERIMENTS: [&str; 4] =
    ["roll-by-time", "offsets", "partitions", "batch-on-disk"];

/// The options of `report`.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Folders of runs, or the one that `figures` has published to.
    #[arg(value_name = "DIR", required = true)]
    pub folders: Vec<PathBuf>,
    /// The page's file; its HTML form, appendix and pictures go beside it [default: report.md in
    /// the folder; required for several].
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// A remark for readers, which stands at the top of the page.
    #[arg(long, value_name = "TEXT")]
    pub note: Option<String>,
    /// Leave an experiment out, of all runs or of the one in the folder named RUN; may be repeated.
    #[arg(long, value_name = "[RUN/]EXPERIMENT")]
    pub without: Vec<String>,
}

/// A picture that was drawn.
struct Drawn {
    picture: Picture,
    setting: select::Setting,
    /// The path of the SVG file, relative to the page's folder.
    path: String,
}

/// The report of a run as one file.
pub struct SingleFile {
    /// The page and its appendix, with the pictures embedded.
    pub html: String,
    /// The page's findings, as plain text.
    pub findings: String,
}

/// The files that accompany a page, and that it may therefore mention.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The page has its raw data, and a file for each experiment.
    Run,
    /// The page belongs to a published set (see `publish`), which has only a part of the raw data.
    Published,
    /// The page stands alone.
    SingleFile,
}

/// Where the files beside the page go.
struct Layout {
    folder: PathBuf,
    /// Keeps two reports in one folder apart; empty for `report.md`.
    prefix: String,
    form: Form,
}

impl Layout {
    fn beside(page: &Path, form: Form) -> Layout {
        let stem = page.file_stem().unwrap_or_default().to_string_lossy();
        let prefix = if stem == "report" { String::new() } else { file_name(&stem) + "-" };
        Layout { folder: page.parent().map_or_else(PathBuf::new, Path::to_owned), prefix, form }
    }

    fn appendix(&self, name: &str) -> String {
        format!("{}appendix/{}.md", self.prefix, file_name(name))
    }

    fn tables(&self) -> String {
        format!("{}figures.md", self.prefix)
    }

    fn picture(&self, name: &str) -> String {
        format!("pictures/{}{}.svg", self.prefix, file_name(name))
    }

    /// Returns the relative path from the page's folder to another folder.
    fn link(&self, to: &Path) -> String {
        let whole = |folder: &Path| {
            folder.canonicalize().or_else(|_| path::absolute(folder)).unwrap_or_default()
        };
        let from = whole(&self.folder.join("."));
        let to = whole(to);
        let same = from.iter().zip(&to).take_while(|pair| pair.0 == pair.1).count();
        let up = from.iter().skip(same).map(|_| Path::new("..").as_os_str());
        let way: PathBuf = up.chain(to.iter().skip(same)).collect();
        way.to_string_lossy().into_owned()
    }

    fn write(&self, path: &str, text: &str) -> Result<(), ExperimentError> {
        publish::put(&self.folder.join(path), text.as_bytes())
    }
}

/// Makes the report; returns the path of its page.
///
/// # Errors
/// A folder without a run, several without `out`, and files that can't be written.
pub fn write(options: &Options) -> Result<PathBuf, ExperimentError> {
    let path = match (&options.out, options.folders.as_slice()) {
        (Some(path), _) if path.is_dir() => path.join("report.md"),
        (Some(path), _) if path.extension() == Some("html".as_ref()) => path.with_extension("md"),
        (Some(path), _) => path.clone(),
        (None, [folder]) => folder.join("report.md"),
        (None, _) => {
            let text = "several runs have no report of their own; name its file with --out FILE";
            return Err(ExperimentError::Usage(text.to_owned()));
        }
    };
    let is_published = matches!(&options.folders[..], [folder] if data_of(folder) != *folder);
    let mut runs = runs(options)?;
    let layout = Layout::beside(&path, if is_published { Form::Published } else { Form::Run });
    if !is_published {
        layout.write(&layout.appendix("runs"), &markdown::head(&runs))?;
        for name in names(&runs) {
            let drawn = draw_all(&runs, &name, &layout)?;
            layout.write(&layout.appendix(&name), &markdown::experiment(&runs, &name, &drawn))?;
        }
    }
    let apart = options.folders.iter().map(|folder| folder.join(publish::CLUSTER_DATA));
    for folder in apart.filter(|folder| folder.is_dir()) {
        // A separate run of `cluster` is the newer one. It goes first, because the page takes an
        // experiment from the first run that has it.
        runs.insert(0, Run::load(&folder)?);
    }
    runs.iter_mut().for_each(Run::drop_unfinished);
    let page = page::of(&runs, &layout, options.note.as_deref().unwrap_or_default());
    for (path, svg) in &page.pictures {
        layout.write(path, svg)?;
    }
    let (text, tables) = page.text.split_at(page.appendix_at);
    layout.write(&layout.tables(), &format!("{}\n", tables.trim_end()))?;
    fs::write(&path, format!("{}\n", text.trim_end())).doing_to("write", &path)?;
    let html = path.with_extension("html");
    fs::write(&html, html::of(&page)).doing_to("write", &html)?;
    Ok(path)
}

/// Builds the report of the run in `folder` without writing any file.
///
/// # Errors
/// A folder without a run.
pub fn single_file(folder: &Path) -> Result<SingleFile, ExperimentError> {
    let mut runs = runs(&Options { folders: vec![folder.to_owned()], ..Options::default() })?;
    runs.iter_mut().for_each(Run::drop_unfinished);
    let layout = Layout::beside(&folder.join("report.md"), Form::SingleFile);
    let page = page::of(&runs, &layout, "");
    Ok(SingleFile { html: html::of(&page), findings: page.summary.trim_start().to_owned() })
}

/// Returns the folder that holds the run: `data` in a published set, otherwise `folder` itself.
pub fn data_of(folder: &Path) -> PathBuf {
    let data = folder.join(publish::DATA);
    let is_set = data.join(RUN_FILE).is_file() && !folder.join(RUN_FILE).exists();
    if is_set { data } else { folder.to_owned() }
}

fn runs(options: &Options) -> Result<Vec<Run>, ExperimentError> {
    let runs = options.folders.iter().map(|folder| Run::load(&data_of(folder)));
    let mut runs = runs.collect::<Result<Vec<Run>, ExperimentError>>()?;
    runs.iter().for_each(Run::tell_losses);
    tell_apart(&mut runs);
    for what in &options.without {
        let (label, name) = what.rsplit_once('/').unwrap_or(("", what));
        let has = |run: &Run| {
            (label.is_empty() || run.label == label) && run.experiments().any(|known| known == name)
        };
        if !runs.iter().any(has) {
            return Err(ExperimentError::Usage(format!("--without {what}: no run has that")));
        }
        for run in runs.iter_mut().filter(|run| has(run)) {
            run.lines.remove(name);
            run.figures.retain(|figure| figure.place.experiment != name);
            run.left_out.push(name.to_owned());
        }
    }
    for run in &mut runs {
        derived::add(&mut run.figures);
    }
    Ok(runs)
}

/// Numbers the runs whose label is taken, as folders of different hosts may have the same name.
fn tell_apart(runs: &mut [Run]) {
    for at in 1..runs.len() {
        let same = runs[..at].iter().filter(|other| other.label == runs[at].label).count();
        if 0 < same {
            runs[at].label += &format!(" ({})", at + 1);
        }
    }
}

/// Experiments of the runs, in the registry's order; those that it doesn't know any more are last.
fn names(runs: &[Run]) -> Vec<String> {
    let there = runs.iter().flat_map(Run::experiments).cloned().unique();
    let place = |name: &String| EXPERIMENTS.iter().position(|experiment| experiment.name == name);
    there.sorted_by_key(|name| (place(name).unwrap_or(usize::MAX), name.clone())).collect()
}

fn draw_all(
    runs: &[Run],
    experiment: &str,
    layout: &Layout,
) -> Result<Vec<Drawn>, ExperimentError> {
    let mut drawn = Vec::new();
    for picture in pictures(runs, experiment) {
        for (setting, chart) in select::charts(runs, experiment, &picture) {
            let name =
                format!("{experiment}-{}-{}-{}", picture.name, setting.mode, setting.file_system);
            let path = layout.picture(&name);
            layout.write(&path, &draw::svg(&chart))?;
            drawn.push(Drawn { picture: picture.clone(), setting, path });
        }
    }
    Ok(drawn)
}

/// Returns the pictures that an experiment declared, one for each name.
fn pictures(runs: &[Run], experiment: &str) -> Vec<Picture> {
    let declared = lines_of(runs, experiment).filter_map(|(_, line)| match line {
        Line::Picture { picture, .. } => Some(picture),
        _ => None,
    });
    declared.unique_by(|picture| picture.name.clone()).cloned().collect()
}

/// Values by key, in the order in which the keys come first.
fn grouped<K: Hash + Eq, T>(keyed: impl Iterator<Item = (K, T)>) -> IndexMap<K, Vec<T>> {
    let mut groups: IndexMap<K, Vec<T>> = IndexMap::new();
    for (key, value) in keyed {
        groups.entry(key).or_default().push(value);
    }
    groups
}
