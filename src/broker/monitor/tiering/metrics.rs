//! The metrics of tiered storage. The broker's totals also exist without a bucket, so that alerts
//! and dashboards need no special case.

use super::partition::UploadLag;
use super::{TOTALS, TieredStorage, lag_of};
use crate::monitor::exposition::{Exposition, Labels};
use crate::monitor::survey::Row;
use crate::tiered::status::Work;

type Measure = fn(UploadLag) -> u64;

const LAGS: [(&str, &str, Measure); 4] = [
    ("segments", "Sealed segments that this broker has yet to upload.", |it| it.segments),
    ("bytes", "Size of the segments that wait for their upload.", |it| it.bytes),
    ("seconds", "Time since the last write to the oldest waiting segment.", |it| it.age.as_secs()),
    ("oldest_record_seconds", "Age of the oldest record that is only on the disk.", |lag| {
        lag.oldest_record.as_secs()
    }),
];

impl TieredStorage<'_> {
    pub fn write(&self, out: &mut Exposition) {
        let help = "Size of the segments that this broker's partitions have in the bucket.";
        out.single("uringlog_remote_size_bytes", help, self.remote_bytes());
        let help = "Size of the .log files of the tiered partitions on the disk.";
        out.single("uringlog_remote_local_size_bytes", help, self.local_bytes());
        let lag = self.lag();
        for (unit, help, measure) in LAGS {
            out.single(&format!("uringlog_remote_upload_lag_{unit}"), help, Some(measure(lag)));
        }
        for (name, help, place) in TOTALS {
            out.single(&format!("uringlog_remote_{name}_total"), help, Some(self.total(place)));
        }
        let works = Work::ALL.map(|it| (Labels::of("work", it.label()), it));
        let help = "Failures of work with the bucket, each after its retries.";
        out.family("uringlog_remote_failures_total", help, &works, |it| Some(self.failures(*it)));
        let help = "Failures that no success has followed yet, at most one for each partition.";
        out.family("uringlog_remote_problems", help, &works, |work| {
            Some(self.problems.iter().filter(|it| it.work == *work).count())
        });
        let help = "Pins of backups that keep expired objects from being deleted.";
        let pins = self.tier.map_or(0, |tier| tier.warnings.delaying_pins());
        out.single("uringlog_remote_delaying_pins", help, Some(pins));
        let help = "Tiered partitions that are compacted, or on a server without a bucket.";
        let count = self.misconfigured().len();
        out.single("uringlog_remote_misconfigured_partitions", help, Some(count));
    }
}

/// Writes the series of the tiered ones among these partitions.
pub fn write_partitions(out: &mut Exposition, series: &[(Labels, &Row<'_>)]) {
    if series.iter().all(|(_, row)| row.figures.tiered.is_none()) {
        return;
    }
    let help = "Size of its segments in the bucket.";
    out.family("uringlog_partition_remote_size_bytes", help, series, |row| {
        row.figures.tiered.as_ref().map(|it| it.bytes)
    });
    let help = "First offset that can be read from the disk.";
    out.family("uringlog_partition_local_start_offset", help, series, |row| {
        row.figures.tiered.as_ref().map(|it| it.local_start)
    });
    for (unit, help, measure) in LAGS {
        let name = format!("uringlog_partition_upload_lag_{unit}");
        out.family(&name, help, series, |row| lag_of(row).map(measure));
    }
}
