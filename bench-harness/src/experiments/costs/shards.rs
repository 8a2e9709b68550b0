//! What it costs that any connection may ask for any partition.

use uringlog::PartitionId;
use uringlog::broker::metadata::placement::shard_of;
use uringlog::client::Connection;

use super::clients::{
    Load, METRICS, TOPIC, connect, free_address, leave_first_core, metric, quantile,
};
use super::{CPU_PER_BATCH, MB, Part, Rows, THROUGHPUT, in_turn, warm, with_server};
use crate::cell::{Context, Mode};
use crate::engines::server::{SHARDS, Server, block_on};
use crate::engines::sink::Sink;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::unit;

pub const HAND_OVER: Part = Part {
    name: "hand-over",
    title: "A partition on another shard",
    method: "One connection writes to one partition of a server with two shards, one batch a \
             request. The client keeps off the core of the partition's shard, so on two cores it \
             shares one with the other shard.",
    modes: &[Mode::PageCache],
    columns: &[CPU_PER_BATCH, ("p50", unit::NS, "p50, µs", 1e3)],
    run: hand_over,
};

pub const SPREAD: Part = Part {
    name: "shards",
    title: "One client and several shards",
    method: "One connection writes batches of 10 KB to 16 partitions in turn, one a request and \
             64 in flight. The client shares the machine's cores with the shards, so this shows \
             what shards cost and not how throughput grows with them.",
    modes: Mode::ALL,
    columns: &[CPU_PER_BATCH, THROUGHPUT],
    run: spread,
};

const FOLLOWS: &str = "uringlog.connection.follow.enable";
/// More than the requests after which a connection moves.
const WARM_UP_BATCHES: u64 = 200;

fn hand_over(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    // The shard that the connection begins on, and whether it may move to the partition's.
    let cases = [
        ("on the connection's shard", 0, true),
        ("on another shard", 1, false),
        ("after the connection has moved", 1, true),
    ];
    for (case, shard, may_move) in in_turn(context, &cases) {
        let metrics = free_address()?;
        let follows = may_move.to_string();
        let settings = [(SHARDS, "2"), (METRICS, metrics.as_str()), (FOLLOWS, follows.as_str())];
        with_server(context, &settings, |server| {
            block_on(async {
                let topic = Sink::wire(server, TOPIC, 2, &[]).await?;
                let id = server.client().await?.metadata(Some(&[TOPIC])).await?.topics[0].id;
                let partitions = &[i32::from(shard_of(id, PartitionId(0), 2) != 0)];
                let connection = connect_to_shard(server, &metrics, shard).await?;
                leave_first_core()?;
                let batches = context.parameters.number("round_trips");
                let small = Load { partitions, record_bytes: 100, in_flight: 1, batches };
                let large = Load { in_flight: 16, ..large(context, partitions) };
                let warm_up = Load { batches: WARM_UP_BATCHES, ..small };
                warm_up.produce(context, server, &connection).await?;
                warm::touch_and_free(context.parameters.number("case_mb") * MB);
                for (name, load) in [("100 B, 1 in flight", small), ("10 KB, 16 in flight", large)]
                {
                    let before = metric(&metrics, "handovers_total")?;
                    let took = load.produce(context, server, &connection).await?;
                    let cpu = took.server_cpu / f64_of(load.batches);
                    rows.add(&format!("{name}, {case}"), &[cpu, quantile(&took.latencies, 0.5)]);
                    let handovers = metric(&metrics, "handovers_total")? - before;
                    rows.expect("is_handed_over", load.batches <= handovers, !may_move);
                }
                let moved = metric(&metrics, "connections_moved_total")?;
                rows.expect("connections_moved", moved, u64::from(shard != 0 && may_move));
                let sent = WARM_UP_BATCHES + small.batches + large.batches;
                rows.expect("records_stored", topic.appended().await?, sent);
                Ok(())
            })
        })?;
    }
    Ok(())
}

/// A connection goes to the shard that has the fewest, so those that miss stay open meanwhile.
async fn connect_to_shard(
    server: &Server,
    metrics: &str,
    shard: usize,
) -> Result<Connection, ExperimentError> {
    let opened = || metric(metrics, &format!("connections_opened_total{{shard=\"{shard}\"}}"));
    let before = opened()?;
    let mut missed = Vec::new();
    for _ in 0..16 {
        let connection = connect(server).await?;
        if before < opened()? {
            return Ok(connection);
        }
        missed.push(connection);
    }
    Err(ExperimentError::Wrong(format!(
        "none of {} connections came to shard {shard}",
        missed.len()
    )))
}

fn spread(context: &Context, rows: &mut Rows<'_>) -> Result<(), ExperimentError> {
    let partitions = Vec::from_iter(0..16);
    let load = large(context, &partitions);
    let bytes = context.parameters.number("case_mb") * MB;
    let cases = [("1 shard", "1"), ("2 shards", "2"), ("4 shards", "4")];
    for (case, shards) in in_turn(context, &cases) {
        with_server(context, &[(SHARDS, shards)], |server| {
            block_on(async {
                let topic = Sink::wire(server, TOPIC, 16, &[]).await?;
                let connection = connect(server).await?;
                let warm_up = Load { batches: WARM_UP_BATCHES, ..load };
                warm_up.produce(context, server, &connection).await?;
                warm::touch_and_free(bytes);
                let took = load.produce(context, server, &connection).await?;
                let cpu = took.server_cpu / f64_of(load.batches);
                rows.add(case, &[cpu, f64_of(bytes) * 1e9 / took.wall]);
                let sent = WARM_UP_BATCHES + load.batches;
                rows.expect("records_stored", topic.appended().await?, sent);
                Ok(())
            })
        })?;
    }
    Ok(())
}

/// `case_mb` in batches of 10 KB.
fn large<'a>(context: &Context, partitions: &'a [i32]) -> Load<'a> {
    let batches = context.parameters.number("case_mb") * MB / 10_000;
    Load { partitions, record_bytes: 10_000, in_flight: 64, batches }
}
