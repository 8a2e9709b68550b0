//! The metrics of the REST port. A broker without it has no such series.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::monitor::exposition::{Exposition, Labels};

/// The counters and gauges of the REST port.
#[derive(Debug, Default)]
pub struct RestTraffic {
    /// The number of requests for each HTTP status.
    requests: Mutex<BTreeMap<u16, u64>>,
    /// Records that the broker has acknowledged.
    pub records_written: AtomicU64,
    /// Invalid records that successful writes have stored in a dead-letter topic.
    pub records_dead_lettered: AtomicU64,
    /// Invalid records that successful writes have dropped.
    pub records_skipped: AtomicU64,
    /// Records in responses.
    pub records_read: AtomicU64,
    /// Bytes of request bodies, as they were sent.
    pub received_bytes: AtomicU64,
    /// Bytes of response bodies.
    pub sent_bytes: AtomicU64,
    /// The number of times that a request was refused memory because other requests held it.
    pub memory_refusals: AtomicU64,
    /// The number of connections that are open.
    pub connections: AtomicUsize,
    /// The memory that requests have currently reserved.
    pub in_flight_bytes: AtomicUsize,
}

impl RestTraffic {
    /// Counts a request whose response has this status.
    pub fn count_request(&self, status: u16) {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        *requests.entry(status).or_default() += 1;
    }

    pub(super) fn write(&self, out: &mut Exposition) {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // These series exist from the start, because a rate needs the zero before the first
        // request.
        for status in [200, 503] {
            requests.entry(status).or_default();
        }
        let series: Vec<_> = requests
            .into_iter()
            .map(|(status, count)| (Labels::of("status", status), count))
            .collect();
        let help = "Requests to the REST port, by status.";
        out.family("uringlog_rest_requests_total", help, &series, |count| Some(*count));

        let series = [
            (
                Labels::of("action", "dead_letter"),
                self.records_dead_lettered.load(Ordering::Relaxed),
            ),
            (Labels::of("action", "skip"), self.records_skipped.load(Ordering::Relaxed)),
        ];
        let help = "Invalid records that were stored in a dead-letter topic or skipped.";
        out.family("uringlog_rest_invalid_records_total", help, &series, |count| Some(*count));

        for (name, help, counter) in [
            ("records_written", "Records stored by the REST port.", &self.records_written),
            ("records_read", "Records sent by the REST port.", &self.records_read),
            ("received_bytes", "Bytes of request bodies, as sent.", &self.received_bytes),
            ("memory_refusals", "Times that a request found no memory.", &self.memory_refusals),
            ("sent_bytes", "Bytes of response bodies.", &self.sent_bytes),
        ] {
            let name = format!("uringlog_rest_{name}_total");
            out.single(&name, help, Some(counter.load(Ordering::Relaxed)));
        }
        for (name, help, gauge) in [
            ("connections", "Open connections to the REST port.", &self.connections),
            ("in_flight_bytes", "Memory that REST requests hold.", &self.in_flight_bytes),
        ] {
            out.single(&format!("uringlog_rest_{name}"), help, Some(gauge.load(Ordering::Relaxed)));
        }
    }
}
