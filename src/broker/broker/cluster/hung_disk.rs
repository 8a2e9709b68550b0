//! Samples the shards and the block device for [`crate::replica::hung_disk`], and runs its probes.
//!
//! Nothing here waits for the disk, except the probe's own thread.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};

use crate::broker::cluster::agent::Agent;
use crate::broker::state::Shared;
use crate::disk::device;
use crate::internals::fs::{self, File};
use crate::logger;
use crate::replica::hung_disk::{CHECK_EVERY_MS, Detector, Sample};

/// Positions in a block device's `stat` file. Flushes are counted since Linux 5.5.
const WRITES_FIELD: usize = 4;
const IN_FLIGHT_FIELD: usize = 8;
const FLUSHES_FIELD: usize = 15;

/// The time from the detection of a hang until clients are disconnected. By then the new leaders
/// are known.
const DISCONNECT_AFTER_MS: u64 = 4 * CHECK_EVERY_MS;

/// During a hang, a shard that is silent for longer counts as blocked by the disk.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Watches the disk of the data directory.
pub(super) struct DiskWatch<'a> {
    agent: &'a Agent,
    shared: &'a Shared,
    detector: Detector,
    /// The block device's `stat` file. It is `None` for a file system without a block device of its
    /// own, such as NFS.
    device_stat: Option<File>,
    /// The thread of the last probe, which is a small write and a sync.
    probe: Option<JoinHandle<()>>,
    hung_for_ms: u64,
}

impl<'a> DiskWatch<'a> {
    pub async fn new(agent: &'a Agent, shared: &'a Shared) -> DiskWatch<'a> {
        let directory = shared.log_dir().path().to_owned();
        let opening = crate::tasks::spawn_blocking(move || open_device_stat(&directory));
        let device_stat = opening.await.ok().flatten();
        let detector = Detector::new(agent.config.session_timeout_ms);
        DiskWatch { agent, shared, detector, device_stat, probe: None, hung_for_ms: 0 }
    }

    /// Takes a sample and acts on it. Call this every [`CHECK_EVERY_MS`]. Returns whether the disk
    /// has completed the last probe.
    pub fn check(&mut self) -> bool {
        let sample = self.sample();
        let was_hung = self.detector.is_hung();
        let directory = self.shared.log_dir().path();
        let should_probe = self.detector.check(sample);
        if should_probe {
            let thread = std::thread::Builder::new().name("disk-probe".to_owned());
            let directory = directory.to_owned();
            let started = thread.spawn(move || probe(&directory));
            self.probe = started.inspect_err(|_| crate::threads::note_limit()).ok();
        }

        let is_hung = self.detector.is_hung();
        if is_hung != was_hung {
            self.agent.membership.disk.set_hung(is_hung);
            let directory = directory.to_owned();
            // Another thread logs the change, because the server's log may be on the same disk.
            drop(crate::tasks::spawn_blocking(move || log_change(&directory, is_hung)));
        }
        self.hung_for_ms = if is_hung { self.hung_for_ms + CHECK_EVERY_MS } else { 0 };
        self.disconnect_clients();
        !sample.is_probing
    }

    /// Disconnects clients during a hang. A client whose request waits for the disk would look for
    /// the new leader only after its timeout. So all connections are closed once, and a blocked
    /// shard accepts no connections until it runs again.
    fn disconnect_clients(&self) {
        let is_due = DISCONNECT_AFTER_MS <= self.hung_for_ms;
        for watchdog in &self.shared.watchdogs {
            let is_blocked = is_due && SILENCE_MAX < watchdog.silence();
            watchdog.sockets.set_refusing(is_blocked);
            if is_blocked || self.hung_for_ms == DISCONNECT_AFTER_MS {
                watchdog.sockets.shut_down();
            }
        }
    }

    fn sample(&self) -> Sample {
        let mut sample = self.device_stat.as_ref().and_then(read_device).unwrap_or_default();
        sample.is_probing = self.probe.as_ref().is_some_and(|thread| !thread.is_finished());
        // The age of a write is counted in the watchdog's intervals, which are called beats.
        let beats_to_ms = |beats: u32| u64::from(beats) * CHECK_EVERY_MS;
        for watchdog in &self.shared.watchdogs {
            let writes = *watchdog.writes();
            let silence_ms = u64::try_from(watchdog.silence().as_millis()).unwrap_or(u64::MAX);
            sample.delay_ms = sample.delay_ms.max(silence_ms).max(beats_to_ms(writes.oldest));
            sample.awaited_ms = sample.awaited_ms.max(beats_to_ms(writes.oldest_awaited));
            sample.completions = sample.completions.wrapping_add(writes.syncs);
        }
        sample
    }
}

fn log_change(directory: &Path, is_hung: bool) {
    let directory = directory.display();
    if is_hung {
        logger::error!(
            "the disk of {directory} hangs: a write or sync has had no answer for longer than \
             broker.session.timeout.ms. Until it answers, this broker gives up its leaderships and \
             leaves the ISRs, except where it has the last in-sync replica; check the disk"
        );
    } else {
        logger::warn!("the disk of {directory} answers again; its replicas come back");
    }
}

/// Touches the directory and syncs it, which needs no space and leaves no file. Errors are ignored:
/// they show that the disk responds, and a partition that gets an error fails by itself.
fn probe(directory: &Path) {
    let Ok(file) = fs::open(directory) else { return };
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let _ = futimens(&file, &Timestamps { last_access: now, last_modification: now });
    drop(file.sync_all());
}

fn open_device_stat(directory: &Path) -> Option<File> {
    fs::open(device::folder_of(directory).ok()?.join("stat")).ok()
}

fn read_device(stat: &File) -> Option<Sample> {
    let mut bytes = [0; 512];
    let length = stat.read_at(&mut bytes, 0).ok()?;
    let text = str::from_utf8(&bytes[..length]).ok()?;
    let field = |index| text.split_whitespace().nth(index)?.parse::<u64>().ok();
    let writes = field(WRITES_FIELD)?;
    let flushes = field(FLUSHES_FIELD).unwrap_or(0);
    Some(Sample {
        completions: writes.wrapping_add(flushes),
        is_device_busy: 0 < field(IN_FLIGHT_FIELD)?,
        ..Sample::default()
    })
}
