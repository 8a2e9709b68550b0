//! The page's pictures, each titled with what its data says.

use super::answer::{Answer, Verdict, matching};
use super::questions::{Measure, QUESTIONS, called};
use super::rounds;
use crate::parameters::shown;
use crate::report::chart::{Axis, Bar, Chart, Curve, Panel, Point, Scale, unique};
use crate::report::load::Run;
use crate::stats::{Spread, spread};

/// Fewer verdicts are taken in without a picture.
const OVERVIEW_MIN: usize = 3;

/// Name, chart and caption of each picture that the runs have data for. Where several runs answer a
/// question, the one with most rounds is drawn, then the newest.
pub fn all(runs: &[Run], answers: &[Answer]) -> Vec<(&'static str, Chart, String)> {
    let mut all = Vec::from_iter(overview(answers));
    for question in QUESTIONS.iter().filter(|it| !it.picture.is_empty()) {
        let best = |question| {
            let answers = runs.iter().filter_map(|run| Answer::of(run, question));
            answers.max_by_key(|it| (it.rounds(), &it.run.machine.date))
        };
        if let Some(answer) = best(*question).or_else(|| best(question.at_shares()?)) {
            all.push((question.picture, chart(&answer), caption(&answer)));
        }
    }
    all
}

fn overview(answers: &[Answer]) -> Option<(&'static str, Chart, String)> {
    let verdicts: Vec<Verdict> = answers.iter().filter_map(Answer::verdict).collect();
    let panel = |(title, is_rate): (&str, bool)| {
        let y = Axis::log("io_uring ÷ best alternative", Scale::Factor);
        let mut panel = Panel::new(Axis::linear("", Scale::Plain), y);
        title.clone_into(&mut panel.title);
        panel.events.push((1.0, "equal".to_owned()));
        for it in answers {
            let measure = it.question.measure;
            let ratio = it.ratio().filter(|_| (measure == Measure::Throughput) == is_rate);
            let what = if is_rate { String::new() } else { format!(": {}", measure.name()) };
            let label = format!("{}{what}{}", it.work(), super::which_run(it, answers));
            panel.bars.extend(ratio.map(|of| bar(("", &label), "uring", of)));
        }
        panel.bars.sort_by(|one, other| other.value.total_cmp(&one.value));
        panel
    };
    let panels = [("Throughput: right is better", true), ("Time and CPU: left is better", false)];
    let revisions = unique(answers.iter().map(|it| it.run.machine.revision.as_str())).join(", ");
    let chart = Chart {
        title: format!(
            "io_uring is ahead in {} of {} comparisons and behind in {}",
            verdicts.iter().filter(|it| it.is_better()).count(),
            verdicts.len(),
            verdicts.iter().filter(|it| it.is_worse()).count(),
        ),
        subtitle: format!("Median and range of all rounds and file systems; revision {revisions}"),
        panels: panels.map(panel).into_iter().filter(|it| !it.is_empty()).collect(),
    };
    let caption = "Where a range crosses the line at 1×, rounds or file systems disagree.";
    (OVERVIEW_MIN <= verdicts.len()).then(|| ("verdicts", chart, caption.to_owned()))
}

fn bar((group, label): (&str, &str), engine: &str, of: Spread) -> Bar {
    let (group, label, engine) = (group.to_owned(), label.to_owned(), engine.to_owned());
    Bar { group, label, engine, low: of.min, value: of.median, high: of.max }
}

fn chart(answer: &Answer) -> Chart {
    let tail = answer.question.tail().and_then(|it| Answer::of(answer.run, it));
    let panels = match answer.question.sweep {
        Some(_) => [answer].into_iter().chain(&tail).map(curves).collect(),
        None => vec![bars(answer)],
    };
    let machine = &answer.run.machine;
    let spread = match answer.rounds() {
        1 => "One round, spread unknown".to_owned(),
        count => format!("Median and range of {}", rounds(count)),
    };
    let subtitle = format!(
        "{spread}; {} cores; {} run, {} build of {}",
        machine.cores, machine.scale, machine.build, machine.revision
    );
    let title = finding(answer).or_else(|| reach(answer)).or_else(|| course(answer));
    let title = title.unwrap_or_else(|| answer.work());
    Chart { title, subtitle, panels }
}

fn finding(answer: &Answer) -> Option<String> {
    let (on, rival) = (answer.file_systems[0], called(answer.rival?));
    let (measure, ratio) = (answer.question.measure.name(), spread(&answer.ratios(on))?);
    let found = match answer.verdict_on(on)? {
        Verdict::Level => format!("io_uring and {rival} are level in {measure}"),
        Verdict::Unclear => format!("no clear gap in {measure} between io_uring and {rival}"),
        _ => format!("io_uring has {} the {measure} of {rival}", Scale::Factor.shown(ratio.median)),
    };
    Some(format!("{} on {on}: {found}", answer.work()))
}

/// Engines that got different rates can still be compared by how far they stay quick.
fn reach(answer: &Answer) -> Option<String> {
    const QUICK_NS: f64 = 1e7;
    let reach = |curve: &Curve| {
        let last = curve.points.iter().take_while(|it| it.y < QUICK_NS).last()?;
        Some(format!("{} with {}", answer.point_shown(last.x), curve.label))
    };
    let both: Vec<_> = curves(answer).curves.iter().take(2).filter_map(reach).collect();
    let (work, on, limit) = (answer.question.work, answer.file_systems[0], answer.shown(QUICK_NS));
    (answer.question.measure == Measure::Median && both.len() == 2)
        .then(|| format!("{work} on {on}: the median is below {limit} up to {}", both.join(", ")))
}

/// What can be said without a comparison: how the first engine does from end to end of the sweep.
fn course(answer: &Answer) -> Option<String> {
    let (question, on) = (&answer.question, answer.file_systems[0]);
    let curve = curves(answer).curves.into_iter().next()?;
    let at = |it: &Point| match question.sweep {
        Some(_) => format!("{} at {}", answer.shown(it.y), answer.point_shown(it.x)),
        None => answer.shown(it.y),
    };
    let ends = unique([curve.points.first()?, curve.points.last()?].into_iter().map(at));
    let (work, measure) = (question.work, question.measure.name());
    Some(format!("{work} on {on}: {measure} with {} is {}", curve.label, ends.join(" and ")))
}

fn axis(answer: &Answer) -> Axis {
    let label = match answer.question.measure {
        Measure::Cpu => "server CPU, seconds per GB",
        measure => measure.name(),
    };
    Axis::linear(label, Scale::of_unit(&answer.figures[0].unit))
}

/// io_uring and its rival have the same two colours all over the page.
fn coloured_as<'a>(answer: &Answer, engine: &'a str) -> &'a str {
    match engine {
        _ if engine == answer.question.ours => "uring",
        _ if answer.question.rivals.contains(&"plain-file") => engine,
        _ if Some(engine) == answer.rival => "plain-file",
        _ => engine,
    }
}

fn bars(answer: &Answer) -> Panel {
    let mut panel = Panel::new(Axis::linear("", Scale::Plain), axis(answer));
    for on in &answer.file_systems {
        for engine in answer.question.engines() {
            let of = answer.spread(engine, on, answer.point);
            panel.bars.extend(of.map(|of| bar((on, called(engine)), engine, of)));
        }
    }
    panel
}

fn curves(answer: &Answer) -> Panel {
    let question = &answer.question;
    let mut x = Axis::log(question.sweep.map_or("", |it| it.1), Scale::Plain);
    if !question.rivals.is_empty() {
        x.marks = answer.points().into_iter().map(|it| (it, Scale::Plain.shown(it))).collect();
    }
    let y = Axis { is_log: question.measure != Measure::Throughput, ..axis(answer) };
    let mut panel = Panel::new(x, y);
    for engine in question.engines() {
        let point = |x: f64| {
            let of = answer.spread(engine, answer.file_systems[0], x)?;
            Some(Point { x, low: of.min, y: of.median, high: of.max })
        };
        let points: Vec<_> = answer.points().into_iter().filter_map(point).collect();
        let (label, engine) = (called(engine).to_owned(), coloured_as(answer, engine).to_owned());
        panel.curves.extend((!points.is_empty()).then_some(Curve { label, engine, points }));
    }
    panel
}

fn caption(answer: &Answer) -> String {
    let mut text = answer.question.conditions.to_owned();
    for (name, value) in &answer.figures[0].parameters {
        text = text.replace(&format!("{{{name}}}"), &shown(value));
    }
    text += match answer.question.sweep.map(|it| it.0) {
        Some("fixed_rate") => {
            " All engines get the same rates; a line ends at the last one that is within the \
             engine's maximum in every round."
        }
        Some("rate") => {
            " This run has no fixed rates: each engine got shares of its own maximum, drawn at \
             their median rate."
        }
        _ => return text,
    };
    let mut flags = matching(answer.run, &answer.question, "generator_is_bottleneck");
    flags.retain(|it| it.place.file_system == answer.file_systems[0]);
    let late = flags.iter().filter(|it| it.value == 1).count();
    if 0 < late && answer.question.measure != Measure::Cpu {
        let all = flags.len();
        text += &format!(" The load generator fell behind in {late} of {all} measurements, ");
        text += "and its delay counts as latency.";
    }
    text
}
