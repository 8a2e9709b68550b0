//! A *freeze* is the period in which a backup opens its files. During a freeze the controller
//! changes nothing and no segment is renamed, while appends, reads and rolls go on.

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
use crate::broker::lowering;
use crate::broker::metadata::image::Image;
use crate::broker::metadata::placement::shard_of;
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::peers::Call;
use crate::internals::EngineInternals;
use crate::log::LogState;
use crate::shard::{Mailbox, runtime};
use crate::units::{Offset, Position};

/// The longest wait for a shard, for the controller, or for a compaction to swap its segments.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The interval at which the command is told that partitions are still being opened.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The pause between two checks on a swap, and after a rendezvous that has failed.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// The most attempts at a rendezvous of the shards during one freeze.
const MEETINGS_MAX: usize = 20;

/// A shard copies about this many unwritten bytes at a time, and then serves its clients again.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// The reason why the server can't provide a consistent point in time now.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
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

/// A partition at the backup's point in time.
pub struct Mark {
    /// The number of the partition's log in the engine, or `None` if the log is not open or is
    /// offline.
    log_number: Option<u32>,
    pub point: PartitionPoint,
}

/// The place up to which a backup takes the bytes of a log.
struct BackupEnd {
    /// See [`Mark::log_number`].
    log_number: Option<u32>,
    segment: Offset,
    position: Position,
}

/// A freeze that is in force. It ends when it is dropped.
pub struct Freeze<'a> {
    shards: &'a [Mailbox<ShardCommand>],
    _controller: oneshot::Sender<()>,
    is_thawed: bool,
}

/// Opens all partitions, because only an open partition knows its end, and lowers the offsets of
/// groups to the cuts that this finds. It calls `tell_waiting` periodically, and gives up when that
/// returns `false`.
pub fn open_all(
    shards: &[Mailbox<ShardCommand>],
    mut tell_waiting: impl FnMut() -> bool,
) -> Result<(), FreezeError> {
    on_all(shards, &mut tell_waiting, async |broker| broker.openings.finish(|_| true).await)?;
    on_all(shards, &mut tell_waiting, lowering::catch_up)
}

/// Runs `work` on all shards, and waits for its end.
fn on_all(
    shards: &[Mailbox<ShardCommand>],
    mut tell_waiting: impl FnMut() -> bool,
    work: impl AsyncFn(&BrokerShard) + Copy + Send + 'static,
) -> Result<(), FreezeError> {
    let (sender, receiver) = mpsc::channel();
    for shard in shards {
        let sender = sender.clone();
        send(shard, move |broker| {
            let broker = broker.clone();
            runtime::spawn(async move {
                work(&broker).await;
                let _ = sender.send(());
            });
        })?;
    }
    drop(sender);

    let mut busy_shards = shards.len();
    while 0 < busy_shards {
        match receiver.recv_timeout(TELL_EVERY) {
            Ok(()) => busy_shards -= 1,
            Err(RecvTimeoutError::Timeout) => {
                if !tell_waiting() {
                    return Err(FreezeError::Unanswered);
                }
            }
            Err(RecvTimeoutError::Disconnected) => return Err(FreezeError::Unanswered),
        }
    }
    Ok(())
}

impl<'a> Freeze<'a> {
    /// Pauses the controller, and waits until no log renames its files any more.
    pub fn begin(shards: &'a [Mailbox<ShardCommand>]) -> Result<Freeze<'a>, FreezeError> {
        let (sender, receiver) = mpsc::channel();
        send(&shards[0], move |broker| {
            if let Some(tier) = &broker.shared.tier {
                tier.activity.note_backup();
            }
            let broker = broker.clone();
            runtime::spawn(async move {
                let outcome = broker.freeze_controller().await;
                drop(sender.send(outcome));
            });
        })?;
        let Ok(Ok(controller)) = receiver.recv_timeout(WAIT_MAX) else {
            return Err(FreezeError::Controller);
        };
        let freeze = Freeze { shards, _controller: controller, is_thawed: false };

        let began = Instant::now();
        loop {
            let are_stable = freeze.ask_all(freeze_names)?;
            if !are_stable.contains(&false) {
                return Ok(freeze);
            }
            if WAIT_MAX < began.elapsed() {
                return Err(FreezeError::Swap);
            }
            sleep(RETRY_AFTER);
        }
    }

    /// Marks where all partitions stood at one instant. Returns the marks of each shard.
    pub fn point(&self) -> Result<Vec<Vec<Mark>>, FreezeError> {
        for _ in 0..MEETINGS_MAX {
            let rendezvous = Arc::new(Rendezvous::new(self.shards.len()));
            let by_shard = self.ask_all(move |broker| {
                let mut marks = rendezvous.meet(|| open_marks(broker))?;
                marks.extend(unopened_marks(broker, &marks));
                Some(marks)
            })?;
            if let Some(marks) = by_shard.into_iter().collect::<Option<Vec<_>>>() {
                return Ok(marks);
            }
            sleep(RETRY_AFTER);
        }
        Err(FreezeError::Late)
    }

    /// The image that the shards have, or `None` on a standalone server.
    pub fn cluster_image(&self) -> Result<Option<Arc<Image>>, FreezeError> {
        let mut images = self.ask_all(BrokerShard::image)?;
        Ok(images.pop().filter(|image| image.is_of_cluster()))
    }

    /// Copies, for each of the first few marks, the bytes that only the write cache has. It stops
    /// after about [`UNWRITTEN_BYTES_MAX`], so the caller asks again for the remaining marks.
    pub fn unwritten(&self, shard: usize, marks: &[Mark]) -> Result<Vec<Vec<u8>>, FreezeError> {
        let end_of = |mark: &Mark| BackupEnd {
            log_number: mark.log_number,
            segment: Offset(mark.point.segment),
            position: Position(mark.point.position),
        };
        let ends: Vec<_> = marks.iter().map(end_of).collect();

        let (sender, receiver) = mpsc::channel();
        send(&self.shards[shard], move |broker| {
            let copies = copy_unwritten(broker, &ends);
            drop(sender.send(copies));
        })?;
        let copies = receiver.recv_timeout(WAIT_MAX).map_err(|_| FreezeError::Unanswered)?;
        copies.ok_or(FreezeError::Changed)
    }

    /// Ends the freeze. It fails if any log has not kept the names of its files throughout.
    pub fn thaw(mut self) -> Result<(), FreezeError> {
        let were_frozen = self.ask_all(thaw_names)?;
        self.is_thawed = true;
        if were_frozen.contains(&false) { Err(FreezeError::Changed) } else { Ok(()) }
    }

    /// Runs `call` on all shards at once, and returns the results in the order of the shards.
    fn ask_all<T: Send + 'static>(
        &self,
        call: impl Fn(&BrokerShard) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, FreezeError> {
        let mut receivers = Vec::new();
        for shard in self.shards {
            let (sender, receiver) = mpsc::channel();
            let call = call.clone();
            send(shard, move |broker| drop(sender.send(call(broker))))?;
            receivers.push(receiver);
        }

        let mut results = Vec::new();
        for receiver in &receivers {
            let result = receiver.recv_timeout(WAIT_MAX).map_err(|_| FreezeError::Unanswered)?;
            results.push(result);
        }
        Ok(results)
    }
}

impl Drop for Freeze<'_> {
    fn drop(&mut self) {
        if self.is_thawed {
            return;
        }
        for shard in self.shards {
            // An error means that the shard has stopped, and so has nothing to thaw.
            let _ = send(shard, |broker| {
                thaw_names(broker);
            });
        }
    }
}

/// Sends a closure to run on a shard. The closure must return quickly.
pub fn send(
    shard: &Mailbox<ShardCommand>,
    call: impl FnOnce(&Rc<BrokerShard>) + Send + 'static,
) -> Result<(), FreezeError> {
    let message: Call = Box::new(call);
    shard.send_blocking(ShardCommand::Look(message)).map_err(|_| FreezeError::Unanswered)
}

/// Forbids all logs of a shard to rename files. Returns `false` while a compaction is still
/// swapping segments.
fn freeze_names(broker: &BrokerShard) -> bool {
    let mut are_all_stable = true;
    for cell in broker.engine.core().partitions.cells() {
        are_all_stable &= cell.log_mut().freeze_names();
    }
    are_all_stable
}

/// Allows all logs of a shard to rename files again. Returns whether all were still frozen.
fn thaw_names(broker: &BrokerShard) -> bool {
    let mut were_all_frozen = true;
    for cell in broker.engine.core().partitions.cells() {
        were_all_frozen &= cell.log_mut().thaw_names();
    }
    were_all_frozen
}

/// Marks the shard's open partitions. This runs while all shards pause, so its cost must not grow
/// with the size of a log.
fn open_marks(broker: &BrokerShard) -> Vec<Mark> {
    let mut marks = Vec::new();
    for cell in broker.engine.core().partitions.cells() {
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
            first_dirty: log.first_dirty().map(|offset| offset.0),
            is_compacted: log.is_or_was_compacted(),
        };
        let log_number = point.offline.is_none().then_some(cell.number);
        marks.push(Mark { log_number, point });
    }
    marks
}

/// Marks the shard's partitions that could not be opened, and new ones that are not created yet.
fn unopened_marks(broker: &BrokerShard, open_marks: &[Mark]) -> Vec<Mark> {
    let marked_folders = LazyCell::new(|| {
        open_marks.iter().map(|mark| mark.point.folder.as_str()).collect::<HashSet<_>>()
    });
    let mut marks = Vec::new();
    let image = broker.image();
    for topic in image.topics() {
        for number in topic.partitions() {
            let is_unopened_here = shard_of(topic.id, number, broker.shared.shards) == broker.shard
                && image.role(topic, number, broker.shared.node) != Role::None
                && broker.open_partition(topic.id, number).is_none();
            if !is_unopened_here {
                continue;
            }
            // A log joins the engine a moment before the broker knows it, so it may have a mark.
            let folder = format!("{}-{number}", topic.name);
            if marked_folders.contains(folder.as_str()) {
                continue;
            }

            let mut offline = broker.unopened(&(topic.name.clone(), number));
            if offline.is_none() && broker.openings.is_old((topic.id, number)) {
                offline = Some("it is not open".to_owned());
            }
            let topic_id = topic.id.0;
            let point = PartitionPoint { folder, topic_id, offline, ..Default::default() };
            marks.push(Mark { log_number: None, point });
        }
    }
    marks
}

/// Does the work of [`Freeze::unwritten`] on the shard. Returns `None` if a log has been closed or
/// has gone offline.
fn copy_unwritten(broker: &BrokerShard, ends: &[BackupEnd]) -> Option<Vec<Vec<u8>>> {
    let mut copies = Vec::new();
    let mut copied_bytes = 0;
    for end in ends {
        let copy = match end.log_number {
            Some(number) => {
                let cell = broker.engine.core().partitions.cell(number)?;
                cell.log().unwritten_before((end.segment, end.position))?
            }
            None => Vec::new(),
        };
        copied_bytes += copy.len();
        copies.push(copy);
        if UNWRITTEN_BYTES_MAX <= copied_bytes {
            break;
        }
    }
    Some(copies)
}
