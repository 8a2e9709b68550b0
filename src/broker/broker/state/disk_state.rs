//! Whether a member's disk hangs, and who leads meanwhile.
//!
//! The shards change their image together, so one that waits for the disk keeps all on an old one.
//! During a hang the others therefore look at the observer's image to resign and to direct clients.

use std::sync::Arc;

use tokio::sync::watch;

use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::units::LeaderEpoch;

/// Written by the thread `cluster`, and read by the shards and the monitor.
#[derive(Default)]
pub struct DiskState {
    is_hung: watch::Sender<bool>,
    /// The last image of a hang. It outlasts the hang, because a leadership that has ended must
    /// not begin again in the same epoch.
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

    pub(crate) fn hangs(&self) -> watch::Receiver<bool> {
        self.is_hung.subscribe()
    }

    pub(crate) fn set_image(&self, image: Arc<Image>) {
        self.image.send_replace(Some(image));
    }

    pub(crate) fn images(&self) -> watch::Receiver<Option<Arc<Image>>> {
        self.image.subscribe()
    }

    /// Whether this leader epoch of a partition has ended during a hang.
    pub(crate) fn has_ended(&self, (topic, number): Id, epoch: LeaderEpoch) -> bool {
        let image = self.image.borrow();
        Some(epoch) < image.as_ref().and_then(|it| it.topic_by_id(topic)?.leader_epoch(number))
    }
}

impl BrokerShard {
    /// The image from which clients learn of leaders and coordinators.
    pub(crate) fn image_for_clients(&self) -> Arc<Image> {
        let hung = self.shared.cluster.as_ref().filter(|it| it.disk.is_hung());
        hung.and_then(|it| it.disk.image.borrow().clone()).unwrap_or_else(|| self.image())
    }
}
