//! A data directory that a killed server left, copies of it, and what is done to a copy before it
//! is opened.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use uringlog::Offset;
use uringlog::format::checkpoint::parse_offsets;
use uringlog::format::names::{FileKind, SegmentFile, Suffix};

use crate::cell::Context;
use crate::engines::files;
use crate::engines::server::{Server, block_on};
use crate::engines::sink::Sink;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::measure::{u64_of, usize_of};

/// The topic that all partitions belong to.
pub const TOPIC: &str = "restarts";
const CHECKPOINT: &str = "recovery-point-offset-checkpoint";
/// Folder of the server in the cell's; it holds `data`.
const SERVER: &str = "server";
/// These make the server write its checkpoint soon. By default it does so once a minute.
const SETTINGS: &[(&str, &str)] =
    &[("log.flush.offset.checkpoint.interval.ms", "100"), ("log.initial.task.delay.ms", "50")];
/// The size of the commit journal: enough for the newest appends, and little to copy for every
/// case.
const JOURNAL_BYTES: &str = "4194304";
/// The longest wait for a checkpoint that covers all full segments.
const CHECKPOINT_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Beyond `producer.id.expiration.ms`, which is a day.
const LONG_AGO: Duration = Duration::from_secs(2 * 86_400);

/// The state in which a log is found when it is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Case {
    /// The server was stopped in order.
    Clean,
    /// SIGKILL; the checkpoint knows how far the files were synced.
    Killed,
    /// SIGKILL before the first checkpoint was written.
    KilledBeforeCheckpoint,
    /// SIGKILL, and the files were last written to two days ago.
    KilledLongAgo,
    /// SIGKILL, and no index is there any more.
    IndexRemoved,
    /// SIGKILL, and the newest bytes of the log are missing.
    TornTail,
}

impl Case {
    /// All, in the order of the tables.
    pub const ALL: &'static [Case] = &[
        Case::Clean,
        Case::Killed,
        Case::KilledBeforeCheckpoint,
        Case::KilledLongAgo,
        Case::IndexRemoved,
        Case::TornTail,
    ];

    /// The name of the case in figures.
    pub fn name(self) -> &'static str {
        match self {
            Case::Clean => "clean",
            Case::Killed => "killed",
            Case::KilledBeforeCheckpoint => "killed-before-checkpoint",
            Case::KilledLongAgo => "killed-two-days-ago",
            Case::IndexRemoved => "index-removed",
            Case::TornTail => "torn-tail",
        }
    }
}

/// Two data directories: one that a killed server left, and the same after an orderly stop.
pub struct Scene<'a> {
    context: &'a Context,
    partitions: u32,
    killed: PathBuf,
    clean: PathBuf,
    torn_bytes: u64,
}

impl<'a> Scene<'a> {
    /// Starts a server, has it filled, kills it; then starts it on a copy and stops it in order.
    pub fn make(
        context: &'a Context,
        partitions: u32,
        settings: &[(&str, u64)],
        fill: impl AsyncFnOnce(&Sink) -> Result<(), ExperimentError>,
    ) -> Result<Scene<'a>, ExperimentError> {
        let scene = Scene {
            context,
            partitions,
            killed: context.folder.join("killed"),
            clean: context.folder.join("clean"),
            torn_bytes: context.parameters.number("torn_bytes"),
        };
        for folder in [&scene.killed, &scene.clean, &scene.server()] {
            remove(folder)?;
        }
        let server = scene.start()?;
        block_on(async {
            let sink = Sink::wire(&server, TOPIC, partitions, settings).await?;
            fill(&sink).await?;
            scene.await_checkpoint(&sink).await
        })?;
        server.kill()?;
        let data = scene.data();
        fs::rename(&data, &scene.killed).doing_to("rename", &data)?;
        copy(&scene.killed, &data)?;
        scene.start()?.stop()?;
        fs::rename(&data, &scene.clean).doing_to("rename", &data)?;
        Ok(scene)
    }

    fn server(&self) -> PathBuf {
        self.context.folder.join(SERVER)
    }

    fn data(&self) -> PathBuf {
        self.server().join("data")
    }

    /// Waits until the checkpoint covers every partition's full segments, which were synced
    /// when they rolled. Gives up silently after [`CHECKPOINT_MAX`].
    async fn await_checkpoint(&self, sink: &Sink) -> Result<(), ExperimentError> {
        let until = Instant::now() + CHECKPOINT_MAX;
        while Instant::now() < until {
            self.context.check()?;
            let points = recovery_points(&self.data(), self.partitions);
            let mut is_reached = points.iter().all(Option::is_some);
            for (partition, point) in (0..self.partitions).zip(points) {
                let segments = files::segments(&sink.directory(partition))?;
                let last = segments.last().map_or(0, |segment| segment.base);
                is_reached &= point.is_some_and(|offset| last <= offset);
            }
            if is_reached {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Replaces the server's data directory with a fresh copy for the case, and returns its
    /// path.
    ///
    /// # Errors
    /// Fails if files can't be copied, or if `torn_bytes` leaves nothing of the last segment.
    pub fn prepare(&self, case: Case) -> Result<PathBuf, ExperimentError> {
        let data = self.data();
        remove(&data)?;
        let source = if case == Case::Clean { &self.clean } else { &self.killed };
        copy(source, &data)?;
        // These cases are about what Kafka's files say; `startup` has durable points.
        remove(&data.join(uringlog::format::durable_points::FILE_NAME))?;
        match case {
            Case::Clean | Case::Killed => {}
            Case::KilledBeforeCheckpoint => remove(&data.join(CHECKPOINT))?,
            Case::KilledLongAgo => {
                let then = SystemTime::now() - LONG_AGO;
                self.each_file(&data, |path, _| set_modified(path, then))?;
            }
            Case::IndexRemoved => self.each_file(&data, |path, kind| {
                let is_index = matches!(kind, FileKind::Index | FileKind::TimeIndex);
                if is_index { remove(path) } else { Ok(()) }
            })?,
            Case::TornTail => self.tear(&data)?,
        }
        Ok(data)
    }

    /// Starts the server on what was prepared.
    pub fn start(&self) -> Result<Server, ExperimentError> {
        // A background sync would make what a start scans depend on when the kill comes.
        let is_uringlog = self.context.engine().is_some_and(|engine| engine.of_library().is_some());
        let uringlog_settings = is_uringlog.then_some(("uringlog.sync.interval.ms", "0"));
        start(self.context, SERVER, &[SETTINGS, uringlog_settings.as_slice()].concat())
    }

    /// The log that Kafka keeps of its start; empty for others.
    pub fn said(&self) -> String {
        fs::read_to_string(self.server().join("server.log")).unwrap_or_default()
    }

    /// A partition's directory in a copy.
    pub fn directory(data: &Path, partition: u32) -> PathBuf {
        data.join(format!("{TOPIC}-{partition}"))
    }

    fn each_file(
        &self,
        data: &Path,
        what: impl Fn(&Path, FileKind) -> Result<(), ExperimentError>,
    ) -> Result<(), ExperimentError> {
        for partition in 0..self.partitions {
            let directory = Scene::directory(data, partition);
            for (name, _) in files::listing(&directory)? {
                let file = SegmentFile::parse(&name).filter(|file| file.suffix == Suffix::None);
                if let Some(file) = file {
                    what(&directory.join(name), file.kind)?;
                }
            }
        }
        Ok(())
    }

    /// Cuts the newest bytes of partition 0 off.
    fn tear(&self, data: &Path) -> Result<(), ExperimentError> {
        let directory = Scene::directory(data, 0);
        let segments = files::segments(&directory)?;
        let last =
            segments.last().ok_or_else(|| ExperimentError::Wrong("no segment".to_owned()))?;
        let bytes = last.log.map_or(0, |size| size.bytes);
        let Some(left) = bytes.checked_sub(self.torn_bytes).filter(|rest| 0 < *rest) else {
            return Err(ExperimentError::Usage(format!(
                "torn_bytes={}: the last segment has {bytes} bytes only; lower it",
                self.torn_bytes
            )));
        };
        let path = log_path(&directory, last.base);
        let file = File::options().write(true).open(&path).doing_to("open", &path)?;
        file.set_len(left).doing_to("shorten", &path)
    }
}

/// Starts a server in a folder of the cell, with the journal that the parameter asks for.
pub fn start(
    context: &Context,
    folder: &str,
    settings: &[(&str, &str)],
) -> Result<Server, ExperimentError> {
    let journal = match context.parameters.choice("journal") {
        "always" => "true",
        "never" => "false",
        other => other,
    };
    let is_uringlog = context.engine().is_some_and(|engine| engine.of_library().is_some());
    let uringlog_settings = [("journal.enable", journal), ("journal.bytes", JOURNAL_BYTES)];
    let mut settings: Vec<(&str, &str)> = settings.to_vec();
    if is_uringlog {
        settings.extend(uringlog_settings);
    }
    Server::start_writing_through(context, folder, &settings)
}

/// A segment's `.log`.
pub fn log_path(directory: &Path, base: u64) -> PathBuf {
    directory.join(SegmentFile::new(Offset(base), FileKind::Log).to_string())
}

/// Returns each partition's recovery point from the checkpoint of a data directory.
pub fn recovery_points(data: &Path, partitions: u32) -> Vec<Option<u64>> {
    let bytes = fs::read(data.join(CHECKPOINT)).unwrap_or_default();
    let known = parse_offsets(&bytes).unwrap_or_default();
    let of_topic = || known.iter().filter(|entry| entry.topic.as_str() == TOPIC);
    let of = |number: u32| {
        of_topic().find(|entry| entry.partition.0 == number).map(|entry| entry.offset.0)
    };
    (0..partitions).map(of).collect()
}

/// Removes a file or a folder, if it exists.
fn remove(path: &Path) -> Result<(), ExperimentError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other.doing_to("remove", path),
    }
}

fn set_modified(path: &Path, at: SystemTime) -> Result<(), ExperimentError> {
    let file = File::options().append(true).open(path).doing_to("open", path)?;
    file.set_modified(at).doing_to("date back", path)
}

/// Copies a folder with its times; holes stay holes, which `fs::copy` does not promise.
fn copy(from: &Path, to: &Path) -> Result<(), ExperimentError> {
    let copied = Command::new("cp").arg("-aT").args([from, to]).output().doing("run cp")?;
    if copied.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&copied.stderr);
    Err(ExperimentError::Wrong(format!("{} is not copied: {}", from.display(), said.trim())))
}

/// Counts the bytes in which two files differ, including the tail that only the longer one has.
pub fn differing_bytes(one: &[u8], other: &[u8]) -> u64 {
    let common = one.iter().zip(other).filter(|(one, other)| one != other).count();
    u64_of(common + one.len().abs_diff(other.len()))
}

/// Records that are readable from the beginning to the end of a partition.
pub async fn readable(sink: &Sink, partition: u32) -> Result<u64, ExperimentError> {
    use uringlog::format::batch::BatchHeader;
    const RESPONSE_BYTES: u32 = 1 << 20;
    let mut offset = 0;
    let mut records = 0;
    let end = sink.end(partition).await?;
    while offset < end {
        let bytes = sink.read(partition, offset, RESPONSE_BYTES).await?;
        let mut rest = &bytes[..];
        let before = offset;
        while let Ok(header) = BatchHeader::decode(rest) {
            let Some(behind) = rest.get(usize_of(header.size.0)..) else { break };
            let last = header.last_offset().map_or(0, |offset| offset.0);
            records += u64::try_from(header.record_count).unwrap_or_default();
            offset = last + 1;
            rest = behind;
        }
        if offset == before {
            return Err(ExperimentError::Wrong(format!("offset {offset} of {end} can't be read")));
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;

    #[test]
    fn a_copy_is_the_same_and_keeps_holes_and_times() {
        let folder = tempfile::tempdir().expect("a folder");
        let from = folder.path().join("from");
        let to = folder.path().join("to");
        fs::create_dir_all(from.join("inner")).expect("a folder");
        fs::write(from.join("inner/full"), b"bytes").expect("a file");
        let sparse = File::create(from.join("sparse")).expect("a file");
        sparse.set_len(10 << 20).expect("a hole");
        sparse.write_all_at(b"end", (1 << 20) + 5).expect("some bytes");
        let then = SystemTime::now() - LONG_AGO;
        set_modified(&from.join("sparse"), then).expect("dated back");
        copy(&from, &to).expect("copied");
        for name in ["inner/full", "sparse"] {
            let read = |folder: &Path| fs::read(folder.join(name)).expect("it is there");
            assert_eq!(read(&from), read(&to), "{name}");
        }
        let metadata = fs::metadata(to.join("sparse")).expect("it is there");
        assert!(metadata.blocks() * 512 < 1 << 20, "{} blocks", metadata.blocks());
        let modified = metadata.modified().expect("a time");
        assert!(modified.duration_since(then).unwrap_or_default() < Duration::from_secs(1));
    }

    #[test]
    fn differences_are_counted_with_the_tail() {
        assert_eq!(differing_bytes(b"abc", b"abc"), 0);
        assert_eq!(differing_bytes(b"abc", b"axcde"), 3);
        assert_eq!(differing_bytes(b"", b"ab"), 2);
    }
}
