//! Deletes the objects of deleted records. One task does that for the whole server, and sends no
//! request while nothing is due.
//!
//! ```text
//! survey -> ownership -> pins -> checkpoint -> for each partition: list, delete
//! ```
//!
//! A backup pins before it fixes its instant, and the pins are read after the survey. So a backup
//! whose pin a round has missed lists none of that round's segments.

mod survey;

mod schedule;

mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(super) use self::schedule::enter;
use self::sweep::{Outcome, Sweep};
use super::{RETRY_PAUSE_MAX, ownership};
use crate::broker::state::BrokerShard;
use crate::format::remote::RemotePartition;
use crate::tiered::Tier;
use crate::tiered::deletion::Expired;
use crate::tiered::pins::Pins;
use crate::tiered::status::Work;

/// Work that waits for a backup, a folder or a remedy is tried again after so many rounds.
const THOROUGH_EVERY: u32 = 10;

struct Collector {
    broker: Rc<BrokerShard>,
    tier: Arc<Tier>,
    pins: Pins,
    /// Each partition's last sweep in this run of the server.
    swept: BTreeMap<RemotePartition, Swept>,
    /// The partitions that have a problem in the status.
    failed: BTreeSet<RemotePartition>,
    /// The rounds until the next thorough one.
    countdown: u32,
}

struct Swept {
    expired: Expired,
    /// The partition's pins, if they have kept a segment.
    pinned: Option<Vec<Range<u64>>>,
}

/// The task of the first shard.
pub(super) async fn run(broker: Rc<BrokerShard>, tier: Arc<Tier>) {
    let (interval, (pins, swept, failed)) = (tier.options.interval, Default::default());
    let mut collector = Collector { broker, tier: tier.clone(), pins, swept, failed, countdown: 0 };
    let (mut pause, mut version) = (interval, 0);
    loop {
        let current = collector.broker.image().version;
        // A cluster's version rises twice a second without any change of its topics.
        let has_changed = version != current && !collector.broker.is_member();
        let is_thorough = collector.countdown == 0 || has_changed;
        collector.countdown = if is_thorough { THOROUGH_EVERY } else { collector.countdown } - 1;
        version = current;
        match collector.round(is_thorough).await {
            _ if collector.broker.shared.is_stopping.load(Ordering::Relaxed) => return,
            Ok(()) => {
                tier.status.clear(Work::Deletion, None);
                pause = interval;
            }
            Err(message) => {
                tier.status.fail(Work::Deletion, None, &message);
                (pause, collector.countdown) = (pause.saturating_mul(2).min(RETRY_PAUSE_MAX), 0);
            }
        }
        tokio::time::sleep(pause).await;
    }
}

impl Collector {
    async fn round(&mut self, is_thorough: bool) -> Result<(), String> {
        let due = self.due(is_thorough).await?;
        if due.is_empty() {
            return Ok(());
        }
        ownership::check(&self.broker, &self.tier).await?;
        let mut pins = std::mem::take(&mut self.pins);
        let read = self.tier.request(move |it| (pins.refresh(&it.bucket), pins)).await;
        self.pins = read.1;
        read.0?;
        if self.pins.hold_all() {
            return Ok(());
        }
        if due.iter().any(|(name, expired)| self.last(name, *expired).is_none()) {
            let written = self.broker.checkpoint().await;
            written.map_err(|it| format!("the log starts cannot be saved: {}", it.message))?;
        }
        for (name, expired) in due {
            self.sweep(name, expired).await?;
        }
        Ok(())
    }

    /// The partitions that may have segments to delete.
    async fn due(&mut self, is_thorough: bool) -> Result<Vec<(RemotePartition, Expired)>, String> {
        let all = schedule::update(&self.broker, &self.tier, is_thorough).await?;
        // A topic whose tiering is on again gets new objects, which no earlier sweep has covered.
        self.swept.retain(|name, last| {
            all.get(name).is_some_and(|now| now.is_none_or(|it| it.includes(last.expired)))
        });
        let is_over =
            |name: &RemotePartition| all.get(name).is_none_or(|it| *it == Some(Expired::default()));
        for name in self.failed.extract_if(.., is_over) {
            self.tier.status.clear(Work::Deletion, Some(&name));
        }
        let is_due = |(name, expired): &(RemotePartition, Expired)| match self.last(name, *expired)
        {
            _ if *expired == Expired::default() => false,
            Some(last) => is_thorough && last.pinned.is_some(),
            None => is_thorough || !(self.pins.hold_all() || self.failed.contains(name)),
        };
        Ok(all.into_iter().filter_map(|(name, it)| Some((name, it?))).filter(is_due).collect())
    }

    /// Fails only for a reason that concerns all partitions.
    async fn sweep(&mut self, name: RemotePartition, expired: Expired) -> Result<(), String> {
        let (broker, tier, pinned) = (&*self.broker, &self.tier, self.pins.bases(&name));
        // The listing of a deleted topic's partition has to come after its last upload.
        let is_early = expired.is_all && tier.activity.uploading_from(&name).is_some();
        if is_early || self.last(&name, expired).and_then(|it| it.pinned.as_ref()) == Some(&pinned)
        {
            return Ok(());
        }
        let outcome = Sweep { broker, tier, name: &name, expired, pinned: &pinned }.run().await;
        self.swept.remove(&name);
        if outcome.is_ok() && self.failed.remove(&name) {
            tier.status.clear(Work::Deletion, Some(&name));
        }
        match outcome {
            Ok(Outcome::Unfinished) => self.countdown = 0,
            Ok(Outcome::Complete) if expired == survey::ALL => {
                schedule::forget(broker, tier, name).await?;
            }
            Ok(outcome @ (Outcome::Complete | Outcome::Pinned)) => {
                let pinned = (outcome == Outcome::Pinned).then_some(pinned);
                self.swept.insert(name, Swept { expired, pinned });
            }
            Err(message) => {
                ownership::check(broker, tier).await?;
                tier.status.fail(Work::Deletion, Some(&name), &message);
                self.failed.insert(name);
            }
        }
        Ok(())
    }

    /// The partition's last sweep, if that has covered these segments.
    fn last(&self, name: &RemotePartition, expired: Expired) -> Option<&Swept> {
        self.swept.get(name).filter(|it| it.expired.includes(expired))
    }
}
