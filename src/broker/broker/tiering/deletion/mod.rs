//! Deletes the objects of deleted records. One task does that for the whole server, and sends no
//! request while nothing is due.
//!
//! ```text
//! survey -> ownership -> pins -> checkpoint -> for each partition: list, delete
//! ```
//!
//! A backup writes its pin before it chooses the point in time to copy, and the pins are read after
//! the survey. So a backup whose pin a round has missed lists none of that round's segments.

mod error;

mod timers;

mod survey;

mod schedule;

mod sweep;

mod unlisted;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use self::error::DeletionError;
pub(super) use self::schedule::enter;
use self::schedule::{Depth, Due};
use self::sweep::{Outcome, Sweep};
use self::timers::Timers;
use self::unlisted::Unlisted;
use super::retry_deadline::RetryDeadline;
use super::{RETRY_PAUSE_MAX, ownership};
use crate::broker::state::BrokerShard;
use crate::format::remote::RemotePartition;
use crate::tiered::Tier;
use crate::tiered::deletion::Expired;
use crate::tiered::pins::{PinnedRange, Pins, Purpose};
use crate::tiered::status::Work;

struct Collector {
    broker: Rc<BrokerShard>,
    tier: Arc<Tier>,
    timers: Timers,
    pins: Pins,
    unlisted: Unlisted,
    /// Each partition's last sweep in this run of the server.
    swept: BTreeMap<RemotePartition, Swept>,
    /// The partitions that have a problem in the status.
    failed: BTreeSet<RemotePartition>,
    /// Whether a sweep is due, and waits for a running backup.
    waits_for_backup: bool,
    /// The version of the image in the last round.
    image_version: u64,
}

struct Swept {
    expired: Expired,
    /// The pins that have kept an expired segment.
    kept_by: Vec<PinnedRange>,
}

/// A partition that may have segments to delete.
struct Target {
    name: RemotePartition,
    expired: Expired,
}

/// The task of the first shard.
pub(super) async fn run(broker: Rc<BrokerShard>, tier: Arc<Tier>) {
    let mut retry = RetryDeadline::new(tier.options.interval, RETRY_PAUSE_MAX);
    let mut collector = Collector::new(broker.clone(), tier.clone());
    loop {
        let outcome = collector.round().await;
        if broker.shared.is_stopping.load(Ordering::Relaxed) {
            return;
        }
        let pause = match outcome {
            Ok(()) => {
                tier.status.clear(Work::Deletion, None);
                retry.reset();
                tier.options.interval
            }
            Err(error) => {
                tier.status.fail(Work::Deletion, None, &error.to_string());
                collector.timers.request_thorough_survey();
                collector.timers.pins.reset();
                retry.postpone(Instant::now())
            }
        };
        tokio::time::sleep(pause).await;
    }
}

async fn check_ownership(broker: &BrokerShard, tier: &Arc<Tier>) -> Result<(), DeletionError> {
    ownership::check(broker, tier).await.map_err(DeletionError::NotOwner)
}

impl Collector {
    fn new(broker: Rc<BrokerShard>, tier: Arc<Tier>) -> Collector {
        Collector {
            broker,
            timers: Timers::new(tier.options),
            tier,
            pins: Pins::default(),
            unlisted: Unlisted::default(),
            swept: BTreeMap::new(),
            failed: BTreeSet::new(),
            waits_for_backup: false,
            image_version: 0,
        }
    }

    async fn round(&mut self) -> Result<(), DeletionError> {
        self.follow_changes();
        let looked = self.look_for_released_pins().await;
        let Some(depth) = self.timers.due_survey(Instant::now()) else { return looked };
        // The survey starts and cancels delays, which it must do also while the store is
        // unreachable.
        let targets = self.survey(depth).await?;
        looked?;
        let outcome = self.delete(targets).await;
        if !self.failed.is_empty() {
            self.timers.request_retry();
        }
        self.show_delaying_pins();
        outcome?;
        Ok(self.unlisted.report(&self.tier).await?)
    }

    /// Ends the pauses if something has happened that may free objects.
    fn follow_changes(&mut self) {
        if self.tier.activity.take_survey_request() {
            self.timers.survey.reset();
        }
        if self.tier.activity.take_backup_notice() {
            self.timers.pins.reset();
        }
        let version = self.broker.image_version();
        // A cluster's version rises twice a second without any change of its topics.
        if version != self.image_version && !self.broker.is_member() {
            self.timers.request_thorough_survey();
        }
        self.image_version = version;
    }

    fn waits_for_pins(&self) -> bool {
        self.waits_for_backup || self.swept.values().any(|last| !last.kept_by.is_empty())
    }

    async fn look_for_released_pins(&mut self) -> Result<(), DeletionError> {
        if !self.timers.pins.is_due(Instant::now()) {
            return Ok(());
        }
        if !self.waits_for_pins() {
            self.timers.pins.postpone(Instant::now());
            return Ok(());
        }
        let before = self.pins.revision();
        self.read_pins(Purpose::Watching).await?;
        if self.pins.revision() != before {
            self.timers.request_thorough_survey();
        }
        Ok(())
    }

    async fn read_pins(&mut self, purpose: Purpose) -> Result<(), DeletionError> {
        let mut pins = std::mem::take(&mut self.pins);
        let before = pins.revision();
        let request = self.tier.request(move |tier| {
            let outcome = pins.refresh(&tier.bucket, purpose);
            (pins, outcome)
        });
        let (pins, outcome) = request.await;
        self.pins = pins;
        outcome?;
        let has_changed = self.pins.revision() != before;
        if has_changed {
            // The pins may have released a partition that this round does not sweep.
            self.timers.survey.reset();
        }
        // A running backup ends soon, and then deletes the pins of older ones.
        if has_changed || self.pins.is_backup_running() {
            self.timers.pins.reset();
        }
        self.timers.pins.postpone(Instant::now());
        Ok(())
    }

    async fn survey(&mut self, depth: Depth) -> Result<Vec<Target>, DeletionError> {
        let now = Instant::now();
        let update = schedule::update(&self.broker, &self.tier, depth).await?;
        self.timers.note_survey(now, depth, update.is_delay_running);
        self.forget_outdated(&update.due);
        self.unlisted.starts = update.inherited;
        let mut targets = Vec::new();
        for (name, expired) in update.due {
            let Some(expired) = expired else { continue };
            let target = Target { name, expired };
            if self.needs_sweep(&target, depth) {
                targets.push(target);
            }
        }
        Ok(targets)
    }

    /// Drops the sweeps and the problems that do not describe their partitions any more.
    fn forget_outdated(&mut self, due: &Due) {
        // A topic whose tiering is on again gets new objects, which no earlier sweep has covered.
        self.swept.retain(|name, last| match due.get(name) {
            Some(Some(expired)) => expired.includes(last.expired),
            Some(None) => true,
            None => false,
        });
        let is_over = |name: &RemotePartition| match due.get(name) {
            Some(Some(expired)) => *expired == Expired::default(),
            Some(None) => false,
            None => true,
        };
        for name in self.failed.extract_if(.., is_over) {
            self.tier.status.clear(Work::Deletion, Some(&name));
        }
    }

    fn needs_sweep(&self, target: &Target, depth: Depth) -> bool {
        if target.expired == Expired::default() {
            return false;
        }
        match self.last_sweep(target) {
            Some(last) if last.kept_by.is_empty() => false,
            Some(last) => {
                let pinned = self.pins.ranges(&target.name);
                last.kept_by.iter().any(|range| !pinned.contains(range))
            }
            None => depth == Depth::Thorough || !self.failed.contains(&target.name),
        }
    }

    async fn delete(&mut self, targets: Vec<Target>) -> Result<(), DeletionError> {
        if targets.is_empty() {
            // The target that waits may be a deleted topic, which only a thorough survey finds.
            self.waits_for_backup &= self.pins.is_backup_running();
            return Ok(());
        }
        if !self.pins.is_backup_running() {
            check_ownership(&self.broker, &self.tier).await?;
            self.read_pins(Purpose::Deleting).await?;
        }
        self.waits_for_backup = self.pins.is_backup_running();
        if self.waits_for_backup {
            return Ok(());
        }
        if targets.iter().any(|target| self.last_sweep(target).is_none()) {
            let written = self.broker.checkpoint().await;
            written.map_err(|refusal| DeletionError::Checkpoint(refusal.message))?;
        }
        for target in targets {
            self.sweep(target).await?;
        }
        Ok(())
    }

    /// Fails only for a reason that concerns all partitions.
    async fn sweep(&mut self, Target { name, expired }: Target) -> Result<(), DeletionError> {
        // The listing of a deleted topic's partition has to come after its last upload.
        if expired.is_all && self.tier.activity.uploading_from(&name).is_some() {
            self.timers.request_thorough_survey();
            return Ok(());
        }
        let pinned = self.pins.ranges(&name);
        let sweep =
            Sweep { broker: &self.broker, tier: &self.tier, name: &name, expired, pinned: &pinned };
        let outcome = sweep.run().await;
        self.swept.remove(&name);
        if outcome.is_ok() && self.failed.remove(&name) {
            self.tier.status.clear(Work::Deletion, Some(&name));
        }
        match outcome {
            Ok(Outcome::Unfinished) => self.timers.request_thorough_survey(),
            Ok(Outcome::Finished { kept_by }) if kept_by.is_empty() && expired == survey::ALL => {
                schedule::forget(&self.broker, &self.tier, name).await?;
            }
            Ok(Outcome::Finished { kept_by }) => {
                if !kept_by.is_empty() {
                    self.timers.pins.reset();
                    self.timers.pins.postpone(Instant::now());
                }
                self.swept.insert(name, Swept { expired, kept_by });
            }
            Err(error) => {
                check_ownership(&self.broker, &self.tier).await?;
                self.tier.status.fail(Work::Deletion, Some(&name), &error.to_string());
                self.failed.insert(name);
            }
        }
        Ok(())
    }

    /// The partition's last sweep, if that has covered the target's segments.
    fn last_sweep(&self, target: &Target) -> Option<&Swept> {
        let last = self.swept.get(&target.name)?;
        last.expired.includes(target.expired).then_some(last)
    }

    fn show_delaying_pins(&self) {
        let mut partitions_by_pin = BTreeMap::<&str, Vec<&RemotePartition>>::new();
        for (name, last) in &self.swept {
            for range in &last.kept_by {
                partitions_by_pin.entry(&range.key).or_default().push(name);
            }
        }
        let location = self.tier.bucket.location();
        let mut sentences = BTreeMap::new();
        for (key, partitions) in partitions_by_pin {
            if let Some(sentence) = self.pins.explain_finished(location, key, &partitions) {
                sentences.insert(key.to_owned(), sentence);
            }
        }
        if self.waits_for_backup {
            sentences.extend(self.pins.explain_running(location));
        }
        self.tier.warnings.set_delaying_pins(&sentences);
    }
}
