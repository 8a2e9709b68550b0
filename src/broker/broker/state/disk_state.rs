//! Tracks whether the disk of a cluster's member hangs, and which brokers lead meanwhile.
//!
//! The shards change their image together, so one shard that waits for the disk keeps all of them
//! on an old image. During a hang the other shards therefore use the image of the observer, which
//! follows the cluster's metadata log. By that image they give up leaderships and tell clients the
//! new leaders.

use std::sync::Arc;

use tokio::sync::watch;

use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::units::LeaderEpoch;

/// The state of the disk. The thread `cluster` writes it, and the shards and the monitor read it.
#[derive(Default)]
pub struct DiskState {
    is_hung: watch::Sender<bool>,
    /// The last image that arrived during a hang. It is kept after the hang, because a leadership
    /// that has ended must not begin again in the same epoch.
    image: watch::Sender<Option<Arc<Image>>>,
}

impl DiskState {
    /// Whether the disk hangs now.
    pub fn is_hung(&self) -> bool {
        *self.is_hung.borrow()
    }

    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.is_hung.send_replace(is_hung);
    }

    /// Subscribes to the start and the end of hangs.
    pub(crate) fn hangs(&self) -> watch::Receiver<bool> {
        self.is_hung.subscribe()
    }

    pub(crate) fn set_image(&self, image: Arc<Image>) {
        self.image.send_replace(Some(image));
    }

    /// Subscribes to the images that arrive during hangs.
    pub(crate) fn images(&self) -> watch::Receiver<Option<Arc<Image>>> {
        self.image.subscribe()
    }

    /// Whether this leader epoch of a partition has ended during a hang.
    pub(crate) fn has_ended(&self, (topic_id, number): Id, epoch: LeaderEpoch) -> bool {
        let image = self.image.borrow();
        let Some(image) = image.as_ref() else { return false };
        let Some(topic) = image.topic_by_id(topic_id) else { return false };
        topic.leader_epoch(number).is_some_and(|newest_epoch| epoch < newest_epoch)
    }
}

impl BrokerShard {
    /// The image from which clients learn of leaders and coordinators.
    pub(crate) fn image_for_clients(&self) -> Arc<Image> {
        if let Some(cluster) = &self.shared.cluster
            && cluster.disk.is_hung()
            && let Some(image) = cluster.disk.image.borrow().clone()
        {
            return image;
        }
        self.image()
    }
}
