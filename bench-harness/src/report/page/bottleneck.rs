//! Names what limits uringlog's throughput in each load at full speed.

use itertools::Itertools;

use super::contender::URINGLOG;
use super::keys::{self, Key};
use super::row::{Scope, amount};
use crate::measure::{f64_of, u64_of};

/// A core or a device that is used to this share of its capacity limits the throughput.
const SATURATED: f64 = 0.85;

/// Returns a list with an item for each load.
pub fn list(scope: Scope) -> String {
    let loads = keys::THROUGHPUTS.into_iter().chain([keys::TAIL, keys::COLD]);
    loads.filter_map(|key| limit(scope, key)).join("\n")
}

fn limit(scope: Scope, throughput: Key) -> Option<String> {
    let load = keys::load_label(throughput.experiment, throughput.load?);
    let median = |key: Key| key.row(scope).median(URINGLOG);
    let bytes_per_second = median(throughput)?;
    let gigabytes_per_second = bytes_per_second / 1e9;
    let cores = throughput.server_cores();
    let server_cpu = gigabytes_per_second * median(throughput.with_figure("cpu_per_gb"))?;
    let server_busy = server_cpu / f64::from(cores);
    let generator_busy = median(throughput.with_figure("generator_busy"))?;
    let device_busy = throughput.row(scope).device.share_of_limit(URINGLOG, bytes_per_second);
    let server = amount(server_busy.min(1.0), "ratio");
    let generator = amount(generator_busy, "ratio");
    let source = scope.experiment(throughput.experiment)?;
    let machine_cores = f64_of(u64_of(source.run.machine.cores_usable));
    let shares_cores = machine_cores <= f64::from(cores);
    let cause = if shares_cores && SATURATED <= (server_cpu + generator_busy) / machine_cores {
        "the CPU is the limit, which the server shares with the load generator".to_owned()
    } else if SATURATED <= server_busy {
        format!("the server's core is the limit: it is {server} busy")
    } else if SATURATED <= generator_busy {
        format!("the load generator is the limit: it is {generator} busy")
    } else if device_busy.is_some_and(|busy| SATURATED <= busy) {
        format!(
            "the device is the limit: the server's core is {server} busy, and the load generator \
             {generator}"
        )
    } else {
        format!(
            "no core is saturated: the server's is {server} busy, and the load generator \
             {generator}"
        )
    };
    Some(format!("- With {load}, {cause}."))
}
