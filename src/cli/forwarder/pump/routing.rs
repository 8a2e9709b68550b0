//! Finds each partition's way to the hub, and has the hub verified before batches take that way.

use std::rc::Rc;

use super::Pump;
use super::replies::Reply;
use crate::client::TopicPartition;
use crate::forward::HubTopic;
use crate::forwarder::hub::Leader;
use crate::forwarder::link::Link;
use crate::forwarder::sides::{Channel, Local};
use crate::forwarder::trouble::Trouble;
use crate::forwarder::verification::Verification;
use crate::units::TopicId;

/// While records flow to a topic with fewer partitions than its local one, it is looked up so
/// often, in case it has been grown.
const SMALL_TOPIC_LOOKUP_EVERY_MS: u64 = 10_000;

/// A local partition, and the way to its partition at the hub.
pub(super) struct Path<C> {
    pub at: TopicPartition,
    pub topic_id: TopicId,
    pub hub_at: TopicPartition,
    pub hub_topic: HubTopic,
    pub may_read: bool,
    pub link: Rc<Link<C>>,
    pub link_number: u64,
}

impl<L: Local, C: Channel> Pump<L, C> {
    /// Tells the partitions of new and ended connections, and of an operator's wish to verify.
    pub(super) fn follow_links(&mut self) {
        let wanted = self.setup.status.verification_requests();
        let is_asked = std::mem::replace(&mut self.verification_requests, wanted) != wanted;
        for (at, source) in &mut self.sources {
            if is_asked {
                source.state.distrust_hub();
                source.must_verify = true;
            } else if let Some(partition) = source.state.hub_partition() {
                source.state.note_link(self.hub.open_link(&at.topic, partition));
            }
        }
    }

    /// The partition's way to the hub, if that is open.
    pub(super) fn path(&mut self, at: TopicPartition) -> Option<Path<C>> {
        let now_ms = self.now_ms();
        let source = self.sources.get_mut(&at)?;
        let state = &mut source.state;
        let due_since_ms = *source.due_since_ms.get_or_insert(now_ms);
        let topic_id = state.topic_id();
        let route = self.hub.route(&at.topic, topic_id, state.has_records());
        let is_fresh = due_since_ms <= route.looked_up_ms;
        if route.topic.is_some() || route.access.circle.is_some() {
            state.note_circle(route.access.circle);
        }
        // After a move to another cluster or name, the missing topic has never had the records.
        let must_verify = source.must_verify && state.hub_name() == Some(&route.full_name);
        if route.is_refused && is_fresh && !state.has_records() && !must_verify {
            state.waive_verification();
            source.must_verify = false;
            source.due_since_ms = None;
            source.trouble = None;
        }
        let hub_topic = route.topic.clone()?;
        let may_read = !route.access.denies_reading;
        let may_have_grown = hub_topic.partitions < source.siblings
            && route.looked_up_ms + SMALL_TOPIC_LOOKUP_EVERY_MS <= now_ms;

        // A mapping lasts, and the hub's topic may have grown since the last lookup.
        let chosen = state.destination_in(&hub_topic);
        if may_have_grown || (chosen.is_none() && !is_fresh) {
            self.hub.refresh(&at.topic);
        }
        let partition = match chosen {
            Some(partition) => partition,
            None if is_fresh => self.map_anew(&at, &hub_topic),
            None => return None,
        };
        if hub_topic.partitions <= partition {
            self.miss_partition(&at, partition, is_fresh);
            return None;
        }
        let Leader { link, number } = self.hub.leader(&at.topic, partition, now_ms)?;
        let hub_at = TopicPartition::new(&self.setup.config.hub_name(&at.topic), partition);
        let path = Path { at, topic_id, hub_at, hub_topic, may_read, link, link_number: number };
        self.hub.is_announced(&path.at.topic).then_some(path)
    }

    /// Moves a partition to its own number at the hub, if the two topics have become equally large.
    /// Returns whether it has moved.
    pub(super) fn keep_number(&mut self, path: &Path<C>) -> bool {
        let Path { at, hub_at, hub_topic, .. } = path;
        let source = self.source(at);
        if !source.state.may_keep_number(hub_topic, at.partition, source.siblings) {
            return false;
        }
        let partition = source.state.map(hub_topic, at.partition, source.siblings);
        let text = format!(
            "the hub's topic has as many partitions as this one now, so the records from offset {} \
             on go to its partition {partition} instead of {}. Their order is not kept across this \
             change",
            source.state.place().offset,
            hub_at.partition
        );
        self.report.warn(at, &text);
        self.has_more = true;
        true
    }

    pub(super) fn verify(&mut self, local: &L, path: Path<C>) {
        let verification = Verification {
            inquiry: self.source(&path.at).state.inquire(path.may_read),
            local: local.clone(),
            at: path.at.clone(),
            link: path.link.clone(),
            hub_at: path.hub_at.clone(),
            hub_topic_id: path.hub_topic.id,
            others: self.hub.others(&path.link.address),
            network: self.hub.network().clone(),
            unpacked_bytes_max: self.setup.unpacked_bytes_max,
        };
        self.questions += 1;
        self.requests
            .spawn_local(async move { Reply::Verified { result: verification.run().await, path } });
    }

    /// Waits for a partition that the hub's topic had. A broker with old metadata does not know it,
    /// and neither does a hub that was restored from before the topic's growth.
    fn miss_partition(&mut self, at: &TopicPartition, partition: i32, is_fresh: bool) {
        if !is_fresh {
            return self.hub.refresh(&at.topic);
        }
        let cause = format!("the hub's topic has lost its partition {partition}");
        let now_ms = self.now_ms();
        let source = self.source(at);
        source.fail(Trouble::new(cause, "add partitions to the hub's topic"), now_ms);
        source.due_since_ms = None;
        self.hub.ask_elsewhere();
    }

    /// Maps a partition that has no destination in this topic, and returns its partition there.
    fn map_anew(&mut self, at: &TopicPartition, topic: &HubTopic) -> i32 {
        let source = self.source(at);
        let earlier = source.state.hub_name().map(str::to_owned);
        let partition = source.state.map(topic, at.partition, source.siblings);
        let offset = source.state.place().offset;
        if let Some(earlier) = earlier {
            let name = &topic.full_name;
            let change = if earlier == *name {
                format!("the hub's topic {name} has been made anew")
            } else {
                format!("the hub's cluster id and topic have changed from {earlier} to {name}")
            };
            let text = format!(
                "{change}; its partition {partition} gets the records from offset {offset} on, and \
                 no earlier ones"
            );
            self.report.warn(at, &text);
        }
        self.setup.circles.add_destination(topic.id);
        partition
    }
}
