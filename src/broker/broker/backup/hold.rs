//! The moment in which a backup opens its files. The controller changes nothing and no segment is
//! renamed, while appends, reads and rolls go on.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::protocol::PartitionPoint;
use super::rendezvous::Rendezvous;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::placement::shard_of;
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::peers::Message;
use crate::internals::EngineInternals;
use crate::log::LogState;
use crate::shard::{Mailbox, runtime};
use crate::units::{Offset, Position};

/// How long a shard, the controller, or the swap of a compaction is waited for.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// How often the command hears that partitions are still being opened.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// Between two looks at a swap, and after a pause that was in vain.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// How often the shards try to meet during one hold.
const MEETINGS_MAX: usize = 20;

/// A shard copies about so many unwritten bytes before its clients go on.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// Why there is no point in time now.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    #[error("the server is stopping, or one of its shards does not answer")]
    Unanswered,
    #[error("the server is busy with a change of its topics")]
    Controller,
    #[error("a compaction does not finish; is the disk full?")]
    Swap,
    #[error("the server's shards are too busy to pause at the same time")]
    Late,
    #[error("a partition has stopped or resumed serving")]
    Changed,
}

/// A partition at the point, with the number of its log if it has one.
pub type Mark = (Option<u32>, PartitionPoint);

/// Ends when it is dropped.
pub struct Hold<'a> {
    shards: &'a [Mailbox<ShardCommand>],
    _controller: oneshot::Sender<()>,
    is_released: bool,
}

/// Has all partitions opened, since only an open one knows its end. Calls `tell` now and then, and
/// gives up when that returns `false`.
pub fn open_all(
    shards: &[Mailbox<ShardCommand>],
    mut tell: impl FnMut() -> bool,
) -> Result<(), HoldError> {
    let (response, responses) = mpsc::channel();
    for shard in shards {
        let response = response.clone();
        send(shard, move |broker| {
            let broker = broker.clone();
            runtime::spawn(async move {
                broker.openings.finish(|_| true).await;
                let _ = response.send(());
            });
        })?;
    }
    drop(response);
    let mut missing = shards.len();
    while 0 < missing {
        match responses.recv_timeout(TELL_EVERY) {
            Ok(()) => missing -= 1,
            Err(RecvTimeoutError::Timeout) if tell() => {}
            Err(_) => return Err(HoldError::Unanswered),
        }
    }
    Ok(())
}

impl<'a> Hold<'a> {
    pub fn begin(shards: &'a [Mailbox<ShardCommand>]) -> Result<Hold<'a>, HoldError> {
        let (response, answered) = mpsc::channel();
        send(&shards[0], move |broker| {
            if let Some(tier) = &broker.shared.tier {
                tier.activity.note_backup();
            }
            let broker = broker.clone();
            runtime::spawn(async move { drop(response.send(broker.hold_controller().await)) });
        })?;
        let held = answered.recv_timeout(WAIT_MAX).ok().and_then(Result::ok);
        let _controller = held.ok_or(HoldError::Controller)?;
        let hold = Hold { shards, _controller, is_released: false };
        let began = Instant::now();
        while hold.ask_all(hold_names)?.contains(&false) {
            if WAIT_MAX < began.elapsed() {
                return Err(HoldError::Swap);
            }
            sleep(RETRY_AFTER);
        }
        Ok(hold)
    }

    /// Where the partitions of each shard stood at one instant.
    pub fn point(&self) -> Result<Vec<Vec<Mark>>, HoldError> {
        for _ in 0..MEETINGS_MAX {
            let rendezvous = Arc::new(Rendezvous::new(self.shards.len()));
            let met = self.ask_all(move |broker| {
                let mut marks = rendezvous.meet(|| open_marks(broker))?;
                marks.extend(other_marks(broker, &marks));
                Some(marks)
            })?;
            if let Some(marks) = met.into_iter().collect::<Option<Vec<_>>>() {
                return Ok(marks);
            }
            sleep(RETRY_AFTER);
        }
        Err(HoldError::Late)
    }

    /// The image that the shards have; `None` for a standalone server.
    pub fn cluster_image(&self) -> Result<Option<Arc<Image>>, HoldError> {
        Ok(self.ask_all(BrokerShard::image)?.pop().filter(|it| it.is_of_cluster()))
    }

    /// The bytes that only the write cache has, of as many of these as make one portion.
    pub fn unwritten(&self, shard: usize, marks: &[Mark]) -> Result<Vec<Vec<u8>>, HoldError> {
        let end = |it: &PartitionPoint| (Offset(it.segment), Position(it.position));
        let ends = Vec::from_iter(marks.iter().map(|(number, it)| (*number, end(it))));
        let (response, answered) = mpsc::channel();
        send(&self.shards[shard], move |broker| drop(response.send(unwritten(broker, &ends))))?;
        answered
            .recv_timeout(WAIT_MAX)
            .map_err(|_| HoldError::Unanswered)?
            .ok_or(HoldError::Changed)
    }

    /// Fails if some log has not kept its names.
    pub fn release(mut self) -> Result<(), HoldError> {
        let were_held = self.ask_all(release_names)?;
        self.is_released = true;
        if were_held.contains(&false) { Err(HoldError::Changed) } else { Ok(()) }
    }

    /// Asks all shards at once; the responses are in their order.
    fn ask_all<T: Send + 'static>(
        &self,
        look: impl Fn(&BrokerShard) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, HoldError> {
        let mut responses = Vec::new();
        for shard in self.shards {
            let (response, answered) = mpsc::channel();
            let look = look.clone();
            send(shard, move |broker| drop(response.send(look(broker))))?;
            responses.push(answered);
        }
        let responses = responses.iter().map(|it| it.recv_timeout(WAIT_MAX));
        responses.collect::<Result<_, _>>().map_err(|_| HoldError::Unanswered)
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        for shard in self.shards.iter().filter(|_| !self.is_released) {
            // A shard that has stopped holds nothing.
            let _ = send(shard, |broker| _ = release_names(broker));
        }
    }
}

pub fn send(
    shard: &Mailbox<ShardCommand>,
    look: impl FnOnce(&Rc<BrokerShard>) + Send + 'static,
) -> Result<(), HoldError> {
    let look: Message = Box::new(look);
    shard.send_blocking(ShardCommand::Look(look)).map_err(|_| HoldError::Unanswered)
}

/// Whether no swap is under way.
fn hold_names(broker: &BrokerShard) -> bool {
    broker.engine.core().cells().iter().filter(|cell| !cell.log_mut().hold_names()).count() == 0
}

/// Whether all were held.
fn release_names(broker: &BrokerShard) -> bool {
    broker.engine.core().cells().iter().filter(|cell| !cell.log_mut().release_names()).count() == 0
}

/// This is the work during the pause, so it takes nothing that grows with a log.
fn open_marks(broker: &BrokerShard) -> Vec<Mark> {
    let mut marks = Vec::new();
    for cell in broker.engine.core().cells() {
        let log = cell.log();
        let cursors = log.cursors();
        let (segment, position) = log.watermark_position();
        let offline = match log.state() {
            LogState::Offline(cause) => Some(cause.to_string()),
            LogState::Serving | LogState::ReadOnly(_) => None,
        };
        let point = PartitionPoint {
            folder: cell.directory.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            topic_id: log.topic_id().0,
            offline,
            log_start: cursors.log_start.0,
            local_start: log.local_start().0,
            high_watermark: cursors.high_watermark.0,
            log_end: cursors.log_end.0,
            segment: segment.0,
            position: position.0,
            unwritten: 0,
            first_dirty: log.first_dirty().map(|it| it.0),
            is_compacted: log.is_or_was_compacted(),
        };
        marks.push((point.offline.is_none().then_some(cell.number), point));
    }
    marks
}

/// The shard's partitions that could not be opened, and new ones that are not made yet.
fn other_marks(broker: &BrokerShard, open: &[Mark]) -> Vec<Mark> {
    // A log joins the engine a moment before the broker knows it.
    let open = LazyCell::new(|| open.iter().map(|it| it.1.folder.as_str()).collect::<HashSet<_>>());
    let mut marks = Vec::new();
    let image = broker.image();
    for topic in image.topics() {
        let is_other = |number: &_| {
            shard_of(topic.id, *number, broker.shared.shards) == broker.shard
                && image.role(topic, *number, broker.shared.node) != Role::None
                && broker.open_partition(topic.id, *number).is_none()
        };
        for number in topic.partitions().filter(is_other) {
            let folder = format!("{}-{number}", topic.name);
            let is_old = broker.openings.is_old((topic.id, number));
            let offline = broker.unopened(&(topic.name.clone(), number));
            let offline = offline.or_else(|| is_old.then(|| "it is not open".to_owned()));
            if !open.contains(folder.as_str()) {
                let topic_id = topic.id.0;
                marks.push((
                    None,
                    PartitionPoint { folder, topic_id, offline, ..Default::default() },
                ));
            }
        }
    }
    marks
}

fn unwritten(
    broker: &BrokerShard,
    ends: &[(Option<u32>, (Offset, Position))],
) -> Option<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    let mut bytes = 0;
    for (number, end) in ends {
        let own = match number {
            Some(number) => broker.engine.core().cell(*number)?.log().unwritten_before(*end)?,
            None => Vec::new(),
        };
        bytes += own.len();
        all.push(own);
        if UNWRITTEN_BYTES_MAX <= bytes {
            break;
        }
    }
    Some(all)
}
