//! Copies committed batches to a [file of their own](crate::broker::files::truncated) before the
//! follower truncates them. It may be that no other replica still has them.

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::Driver;
use crate::broker::files::directory::sync_directory;
use crate::broker::files::truncated::{self, NotKept, TruncatedFiles};
use crate::format::batch::BatchHeader;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::replica::follower::Key;
use crate::shard::Partition;
use crate::units::{ByteCount, LeaderEpoch, Offset, usize_of};

const READ_BYTES: ByteCount = ByteCount(1 << 20);

/// The interval between counts of the files, by which monitoring notices that the operator has
/// removed some.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// Durably copies the local batches from offset `from` on to a file, and returns its path.
pub(super) async fn keep(
    driver: &Driver,
    (topic_id, number): Key,
    partition: &Partition,
    from: Offset,
) -> Result<PathBuf, NotKept> {
    let _copying = driver.membership.truncated.copying.lock().await;
    let name = driver.broker.image().topic_by_id(topic_id).map(|topic| topic.name.clone());
    let name = name.ok_or_else(|| io::Error::other("its topic is gone"))?;
    let key = (name, number);
    let start = from.max(partition.cell().log().local_start());
    let offsets = start..partition.stored_end();
    let epoch = partition.last_epoch().unwrap_or(LeaderEpoch::NONE);
    let root = driver.broker.shared.log_dir().path();
    let path = truncated::path_of(root, &key, topic_id, &offsets, epoch);

    // The file exists already if a crash has come between the copy and the truncation.
    let file = path.clone();
    let is_kept =
        run_blocking(driver, move |_, root| fs::is_file(file) && sync_directory(root).is_ok())
            .await;
    if is_kept {
        return Ok(path);
    }

    let outcome = copy(driver, partition, offsets, path.clone()).await;
    run_blocking(driver, |_, root| truncated::discard_draft(root)).await;
    outcome?;
    Ok(path)
}

/// Counts the files of truncated batches at the start, and then periodically while there are any.
/// One shard runs this.
pub(super) async fn count(driver: Rc<Driver>) {
    let files = &driver.membership.truncated;
    loop {
        if files.bytes() != Some(ByteCount(0)) {
            let _copying = files.copying.lock().await;
            // After a failure, the next round tries again.
            drop(run_blocking(&driver, TruncatedFiles::count).await);
        }
        tokio::time::sleep(COUNT_EVERY).await;
    }
}

/// Writes the batches at these offsets to a draft file, and renames the draft to `path`.
async fn copy(
    driver: &Driver,
    partition: &Partition,
    mut offsets: Range<Offset>,
    path: PathBuf,
) -> Result<(), NotKept> {
    let size = partition.stored_bytes_from(offsets.start).await.map_err(io::Error::other)?;
    let limit = driver.config.truncated_bytes_max;
    let mut draft = run_blocking(driver, move |files, root| files.begin(root, size, limit)).await?;
    while !offsets.is_empty() {
        let read = partition.read_stored(offsets.start, READ_BYTES).await;
        let batches = read.map_err(io::Error::other)?;
        let Some(end) = end_offset(&batches)? else { break };
        offsets.start = end;
        draft = run_blocking(driver, move |_, _| draft.write_all(&batches).map(|()| draft)).await?;
    }
    Ok(run_blocking(driver, move |files, root| files.finish(root, &draft, &path)).await?)
}

/// The offset after the last of these batches.
fn end_offset(mut batches: &[u8]) -> io::Result<Option<Offset>> {
    let mut end = None;
    while !batches.is_empty() {
        let header = BatchHeader::decode(batches).map_err(io::Error::other)?;
        end = header.last_offset().map(|last| last + 1);
        batches = batches.get(usize_of(header.size.0)..).unwrap_or_default();
    }
    Ok(end)
}

/// Runs `work` on another thread. The path that `work` gets is the data directory.
async fn run_blocking<T: Send + 'static>(
    driver: &Driver,
    work: impl FnOnce(&TruncatedFiles, &Path) -> T + Send + 'static,
) -> T {
    let shared = driver.broker.shared.clone();
    let membership = driver.membership.clone();
    let work = move || work(&membership.truncated, shared.log_dir().path());
    driver.broker.engine.spawn_blocking(work).await
}
