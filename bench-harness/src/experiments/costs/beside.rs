//! How long clients wait while the server creates partitions, compacts or is backed up.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use uringlog::client::{Alteration, Resource};
use uringlog::{BatchBuilder, Codec, NewRecord};

use super::clients::{
    Load, METRICS, TOPIC, connect, free_address, idle, metric, paced_beside, quantile, repeat,
};
use super::{Column, LONGEST_WAIT, MB, P99, Part, Rows, in_turn, settle, with_server};
use crate::cell::{Context, Mode};
use crate::engines::server::{SHARDS, Server, block_on};
use crate::engines::sink::Sink;
use crate::experiments::load::Kind;
use crate::experiments::page_cache::sync_file_system;
use crate::failure::{Doing, ExperimentError};
use crate::measure::u64_of;
use crate::record::unit;

const COLUMNS: &[Column] = &[P99, LONGEST_WAIT, ("duration", unit::SECONDS, "lasts, s", 1.0)];

pub const LONG_WORK: Part = Part {
    name: "long-work",
    title: "Clients beside long work",
    method: "Each of 100 connections (10 in a quick run) fetches a cached record ten times a \
             second while the only shard does the work. A wait counts from when the request was \
             due.",
    modes: &[Mode::Device],
    columns: COLUMNS,
    run: |context, rows| each(context, rows, &[nothing_to_fetch_beside, creation, compaction]),
};

pub const BACKUP: Part = Part {
    name: "backup",
    title: "Producers beside a backup",
    method: "A client produces 1,000 records a second (100 in a quick run) while `uringlog \
             backup` copies a server with two shards to the same disk, and a wait counts from \
             when the request was due. Later backups follow each other without a pause, and their \
             time is that of one.",
    modes: &[Mode::Device],
    columns: COLUMNS,
    run: |context, rows| each(context, rows, &[no_backup, large_backup, wide_backup]),
};

const TWO_SHARDS: &[(&str, &str)] = &[(SHARDS, "2")];
const COMPACTION_MAX: Duration = Duration::from_secs(600);

type Case = fn(&Context, &mut Rows<'_>) -> Result<(), ExperimentError>;

fn each(context: &Context, rows: &mut Rows<'_>, cases: &[Case]) -> Result<(), ExperimentError> {
    in_turn(context, cases).into_iter().try_for_each(|case| case(context, rows))
}

/// Adds the row of some work. Its duration is the seconds that it returns, or else all of it.
fn row(
    context: &Context,
    rows: &mut Rows<'_>,
    case: &str,
    server: &Server,
    kind: Kind,
    work: impl FnOnce() -> Result<Option<f64>, ExperimentError>,
) -> Result<(), ExperimentError> {
    let (waits, seconds) = paced_beside(context, server, kind, || {
        let began = Instant::now();
        Ok(work()?.unwrap_or_else(|| began.elapsed().as_secs_f64()))
    })?;
    rows.add(case, &[quantile(&waits, 0.99), quantile(&waits, 1.0), seconds]);
    Ok(())
}

fn nothing_to_fetch_beside(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    with_server(context, &[], |server| {
        row(context, rows, "nothing", server, Kind::Fetch, || idle(context).map(|_| None))
    })
}

fn many_partitions(context: &Context) -> u32 {
    u32::try_from(context.parameters.number("many_partitions")).expect("bounded by the table")
}

fn creation(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let partitions = many_partitions(context);
    with_server(context, &[], |server| {
        let create = || block_on(Sink::wire(server, TOPIC, partitions, &[])).map(|_| None);
        let case = format!("creating {partitions} partitions");
        row(context, rows, &case, server, Kind::Fetch, create)?;
        let is_made = |partition: &u32| server.data.join(format!("{TOPIC}-{partition}")).is_dir();
        rows.expect(
            "partitions",
            u64_of((0..partitions).filter(is_made).count()),
            partitions.into(),
        );
        Ok(())
    })
}

fn compaction(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let metrics = free_address()?;
    let bytes = context.parameters.number("case_mb") * MB;
    let records = bytes / 100;
    with_server(
        context,
        &[(METRICS, metrics.as_str()), ("log.cleaner.backoff.ms", "20")],
        |server| {
            block_on(async {
                let settings = [("segment.bytes", (bytes / 4).min(1 << 30))];
                let topic = Sink::wire(server, TOPIC, 1, &settings).await?;
                for first in (0..records).step_by(5000) {
                    context.check()?;
                    let mut batch = BatchBuilder::new(Codec::None);
                    let now = uringlog::now();
                    for key in
                        (first..first + 5000).map(|number| (number % (records / 4)).to_be_bytes())
                    {
                        batch.push(&NewRecord {
                            key: Some(&key),
                            ..NewRecord::value(now, &[7; 100])
                        });
                    }
                    topic.append(0, batch.build()).await?;
                }
                Ok(())
            })?;
            sync_file_system(&context.folder)?;
            let case = format!("compacting {records} records");
            row(context, rows, &case, server, Kind::Fetch, || {
                let compact = [Alteration::Set("cleanup.policy".to_owned(), "compact".to_owned())];
                let topic = Resource::Topic(TOPIC.to_owned());
                let until = Instant::now() + COMPACTION_MAX;
                block_on(async {
                    Ok(server.client().await?.alter_settings(&topic, &compact, false).await?)
                })?;
                while Instant::now() < until && metric(&metrics, "cleaner_rounds_total")? == 0 {
                    context.check()?;
                    thread::sleep(Duration::from_millis(100));
                }
                Ok(None)
            })?;
            // Each key comes four times, and the active segment is not compacted.
            let dropped = metric(&metrics, "cleaner_records_dropped_total")?;
            rows.expect("most_records_are_dropped", records / 2 <= dropped, true);
            Ok(())
        },
    )
}

fn no_backup(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    with_server(context, TWO_SHARDS, |server| {
        settle(context)?;
        row(context, rows, "nothing", server, Kind::Produce, || idle(context).map(|_| None))
    })
}

fn large_backup(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let batches = context.parameters.number("backup_mb") * MB / 250_000;
    let load = Load { partitions: &[0, 1, 2, 3], record_bytes: 250_000, in_flight: 16, batches };
    backups(context, rows, load)
}

fn wide_backup(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let count = many_partitions(context);
    let partitions = &Vec::from_iter(0..count.cast_signed());
    backups(
        context,
        rows,
        Load { partitions, record_bytes: 25_000, in_flight: 64, batches: count.into() },
    )
}

/// The first backup of what the load has written, and later ones.
fn backups(context: &Context, rows: &mut Rows<'_>, load: Load<'_>) -> Result<(), ExperimentError> {
    let partitions = u32::try_from(load.partitions.len()).expect("bounded by the table");
    let bytes = load.batches * u64_of(load.record_bytes);
    let what = format!("{} MB in {partitions} partitions", bytes.div_ceil(MB));
    with_server(context, TWO_SHARDS, |server| {
        block_on(async {
            Sink::wire(server, TOPIC, partitions, &[]).await?;
            load.produce(context, server, &connect(server).await?).await
        })?;
        settle(context)?;
        let mut copied = 0;
        row(context, rows, &format!("the first backup of {what}"), server, Kind::Produce, || {
            copied = back_up(server)?;
            Ok(None)
        })?;
        rows.expect("all_is_copied", bytes <= copied, true);
        row(context, rows, &format!("later backups of {what}"), server, Kind::Produce, || {
            repeat(context, || back_up(server).map(|bytes| copied = bytes)).map(Some)
        })?;
        rows.expect("all_is_copied", bytes <= copied, false);
        Ok(())
    })
}

/// Returns the bytes that it had to copy.
fn back_up(server: &Server) -> Result<u64, ExperimentError> {
    let mut command = Command::new(std::env::current_exe().doing("find this program")?);
    command.args(["backup", "--json"]).arg(&server.data).arg(server.data.with_file_name("backup"));
    let output = command.output().doing("run the backup")?;
    let summary = serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default();
    let copied = if output.status.success() { summary["copied_bytes"].as_u64() } else { None };
    copied.ok_or_else(|| {
        ExperimentError::Wrong(format!(
            "the backup failed: {}",
            String::from_utf8_lossy(&output.stderr)
        ))
    })
}
