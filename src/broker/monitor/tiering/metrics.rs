//! The metrics of tiered storage. The broker's totals also exist without a bucket, so that alerts
//! and dashboards need no special case.

use super::partition::UploadLag;
use super::{COUNTERS, Counter, TieredStorage, lag_of};
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::survey::Row;
use crate::tiered::status::Work;

/// A measure of the upload lag. It has a metric for the broker, and one for each partition.
struct LagMetric {
    name_suffix: &'static str,
    help: &'static str,
    value: fn(UploadLag) -> u64,
}

const LAG_METRICS: [LagMetric; 4] = [
    LagMetric {
        name_suffix: "segments",
        help: "Sealed segments that this broker has yet to upload.",
        value: |lag| lag.segments,
    },
    LagMetric {
        name_suffix: "bytes",
        help: "Size of the segments that wait for their upload.",
        value: |lag| lag.bytes,
    },
    LagMetric {
        name_suffix: "seconds",
        help: "Time since the last write to the oldest waiting segment.",
        value: |lag| lag.age.as_secs(),
    },
    LagMetric {
        name_suffix: "oldest_record_seconds",
        help: "Age of the oldest record that is only on the disk.",
        value: |lag| lag.oldest_record.as_secs(),
    },
];

impl TieredStorage<'_> {
    pub fn write(&self, out: &mut Exposition) {
        let help = "Size of the segments that this broker's partitions have in the bucket.";
        out.single("uringlog_remote_size_bytes", help, self.remote_bytes());
        let help = "Size of the .log files of the tiered partitions on the disk.";
        out.single("uringlog_remote_local_size_bytes", help, self.local_bytes());
        let lag = self.lag();
        for LagMetric { name_suffix, help, value } in LAG_METRICS {
            out.single(
                &format!("uringlog_remote_upload_lag_{name_suffix}"),
                help,
                Some(value(lag)),
            );
        }
        for Counter { name, help, field } in COUNTERS {
            out.single(
                &format!("uringlog_remote_{name}_total"),
                help,
                Some(self.counter_value(field)),
            );
        }

        let works = Work::ALL.map(|work| (Labels::of("work", work.label()), work));
        let help = "Failures of work with the bucket, each after its retries.";
        out.family("uringlog_remote_failures_total", help, &works, |work| {
            Some(self.failures(*work))
        });
        let help = "Failures that no success has followed yet, at most one for each partition.";
        out.family("uringlog_remote_problems", help, &works, |work| {
            Some(self.problems.iter().filter(|problem| problem.work == *work).count())
        });
        let help = "Pins of backups that keep expired objects from being deleted.";
        let pins = self.tier.map_or(0, |tier| tier.warnings.delaying_pins());
        out.single("uringlog_remote_delaying_pins", help, Some(pins));
        let help = "Tiered partitions that are compacted, or on a server without a bucket.";
        let count = self.misconfigured().len();
        out.single("uringlog_remote_misconfigured_partitions", help, Some(count));
    }
}

/// Writes the series of those partitions in `series` that are tiered.
pub fn write_partitions(out: &mut Exposition, series: &[(Labels, &Row<'_>)]) {
    if series.iter().all(|(_, row)| row.figures.tiered.is_none()) {
        return;
    }
    let help = "Size of its segments in the bucket.";
    out.family("uringlog_partition_remote_size_bytes", help, series, |row| {
        row.figures.tiered.as_ref().map(|tiered| tiered.bytes)
    });
    let help = "First offset that can be read from the disk.";
    out.family("uringlog_partition_local_start_offset", help, series, |row| {
        row.figures.tiered.as_ref().map(|tiered| tiered.local_start)
    });
    for LagMetric { name_suffix, help, value } in LAG_METRICS {
        let name = format!("uringlog_partition_upload_lag_{name_suffix}");
        out.family(&name, help, series, |row| lag_of(row).map(value));
    }
}
