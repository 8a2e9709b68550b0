//! What the report draws.

use super::KINDS;
use crate::cell::Context;
use crate::experiments::load::Kind as Load;
use crate::experiments::loads::rate_figures::{figure_name, name};
use crate::experiments::loads::series::{CPU, MEMORY};
use crate::record::{Kind, Picture, Recorder};

/// Declares all pictures. This is done before measuring, so that a run that breaks off has them,
/// too.
pub fn declare(context: &Context, recorder: &mut Recorder) {
    let percents = context.parameters.numbers("percents");
    let middle = nearest(&percents, 50).unwrap_or(50);
    let most = nearest(&percents, 100).unwrap_or(100);
    for load in KINDS {
        at_fixed_rates(recorder, load);
        of_load(recorder, load, middle, most);
    }
    of_factors(recorder);
    of_both_sides(recorder);
}

/// The percentage that is nearest to `to`.
pub fn nearest(percents: &[u64], to: u64) -> Option<u64> {
    percents.iter().copied().min_by_key(|percent| percent.abs_diff(to))
}

fn at_fixed_rates(recorder: &mut Recorder, load: Load) {
    let figures =
        ["p50", "p99"].map(|quantile| format!("{}_latency_{quantile}", figure_name(load))).to_vec();
    let picture = Picture::new(
        &format!("{}-latency-at-fixed-rates", name(load)),
        &format!("Latency of {} at the same rates for all engines", name(load)),
        "A line ends at the last rate that is within the engine's maximum in every round.",
        Kind::Scaling { figures, against: "fixed_rate".to_owned() },
    );
    recorder.picture(picture.only("load", name(load)));
}

fn of_load(recorder: &mut Recorder, load: Load, middle: u64, most: u64) {
    let name = name(load);
    let figure = figure_name(load);
    let base = |picture: Picture| picture.only("load", name).only("varied", "nothing");
    let latency = format!("{figure}_latency");
    let [p50, p99, late] =
        ["p50", "p99", "p99_of_a_late_generator"].map(|quantile| format!("{latency}_{quantile}"));
    recorder.picture(base(Picture::new(
        &format!("{name}-latency-by-share"),
        &format!("Latency of {name} against the share of the maximum that is offered"),
        "Each engine is offered shares of its own maximum, so the same share is not the same rate. \
         Points that also stand under 'late generator' say more of the load generator than of the \
         server.",
        Kind::scaling(&[&p50, &p99, &late], "percent"),
    )));
    recorder.picture(base(Picture::new(
        &format!("{name}-latency-by-rate"),
        &format!("99th percentile of {name} against the rate"),
        "The same points against requests per second: at the same rate, the lower curve is the \
         faster engine, and the one that reaches further right serves more.",
        Kind::scaling(&[&format!("{latency}_p99_at_rate")], "rate"),
    )));
    for percent in [middle, most] {
        recorder.picture(
            base(Picture::new(
                &format!("{name}-percentiles-{percent}"),
                &format!("Latency of {name} by percentile at {percent} % of the maximum"),
                "Counted from the time that the schedule names, so that a stall of the server is \
                 seen by every request that was due in it.",
                Kind::percentiles(&[&latency]),
            ))
            .only("percent", percent),
        );
    }
    recorder.picture(
        base(Picture::new(
            &format!("{name}-over-time"),
            &format!("Latency of {name} over time at {most} % of the maximum"),
            "A level band means that the server keeps up with what is offered; one that climbs \
             from left to right is a queue that grows; stripes are stalls.",
            Kind::HeatMap { latency: latency.clone() },
        ))
        .only("percent", most),
    );
    recorder.picture(base(Picture::new(
        &format!("{name}-server-cpu"),
        &format!("CPU of the server for {name}, for each GB of records"),
        "Lower is better. Each engine is offered shares of its own maximum.",
        Kind::bars(&["server_cpu_per_gb"], "percent"),
    )));
}

fn of_factors(recorder: &mut Recorder) {
    let numeric = [("batch_records", "records in a batch"), ("partitions", "partitions")];
    for load in KINDS {
        for (factor, what) in numeric {
            recorder.picture(
                Picture::new(
                    &format!("{}-by-{}", name(load), factor.replace('_', "-")),
                    &format!("Greatest throughput of {} against {what}", name(load)),
                    "One factor is varied; all others stay as they were.",
                    Kind::scaling(&[&format!("throughput_by_{factor}")], factor),
                )
                .only("load", name(load)),
            );
        }
        recorder.picture(
            Picture::new(
                &format!("{}-by-acks", name(load)),
                &format!("Greatest throughput of {} by acks", name(load)),
                "With one replica, acks=all and acks=1 promise the same; acks=0 shows what the \
                 answers cost.",
                Kind::bars(&["throughput_by_acks"], "acks"),
            )
            .only("load", name(load)),
        );
    }
}

fn of_both_sides(recorder: &mut Recorder) {
    recorder.picture(
        Picture::new(
            "generator-busy",
            "How busy the load generator itself was",
            "The share of its core that it needed, time spent waiting for due times left out. \
             Near 1 it is itself the bottleneck, and what it measured is no longer the server.",
            Kind::scaling(&["generator_busy"], "percent"),
        )
        .only("varied", "nothing"),
    );
    recorder.picture(Picture::new(
        "server-memory",
        "Memory of the server over all loads",
        "Resident memory, page cache left out; loads begin at the marks.",
        Kind::timeline(&[MEMORY], &["load"]),
    ));
    recorder.picture(Picture::new(
        "server-cpu-over-time",
        "Cores that the server kept busy over all loads",
        "CPU time of the server for each second. Each engine is offered shares of its own maximum.",
        Kind::timeline(&[CPU], &["load"]),
    ));
}
