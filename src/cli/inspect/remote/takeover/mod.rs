//! `uringlog remote take-over`: continues the logs of a restored directory with the segments that
//! its server uploaded after the backup.
//!
//! ```text
//! list the bucket -> for each partition: find its continuation, stage a new folder
//!     -> change the metadata -> exchange the folders
//! ```
//!
//! The metadata comes before the folders, so no server has the bucket's records without the new
//! producer ids and leader epochs. After a kill, each partition has its old or its new folder.

mod listing;

mod origin;

mod local_log;

mod work_folder;

mod bare_logs;

pub(super) mod continuation;

mod survey;

mod producers;

mod completion;

mod new_folder;

mod metadata;

pub(super) mod lost_log;

use std::path::PathBuf;

pub use producers::Aborted;
pub use survey::{AbsentTopic, Survey, survey};

use self::bare_logs::Segments;
use self::continuation::Finding;
use self::listing::Listing;
use self::local_log::LocalLog;
use self::new_folder::NewFolder;
use self::origin::Origin;
use super::directory::{Folder, Stopped};
use super::{RemoteError, download, metadata_log};
use crate::broker::files::{member, remote_guard, tiered};
use crate::bucket::Bucket;
use crate::config::ServerConfig;
use crate::format::names::TopicName;
use crate::format::remote::RemotePartition;
use crate::tiered::objects::Objects;
use crate::units::{LeaderEpoch, Offset, TopicId};

/// The options of [`take_over`].
pub struct TakeoverOptions<'a> {
    /// The data directory.
    pub directory: PathBuf,
    /// Its bucket.
    pub bucket: &'a Bucket,
    /// The server's settings.
    pub config: &'a ServerConfig,
    /// The topics to bring back although the directory lacks them.
    pub topics: Vec<TopicName>,
    /// Whether local records that the bucket lacks may be given up.
    pub accepts_loss: bool,
}

/// The result of a takeover.
#[derive(Default, Debug)]
pub struct Takeover {
    /// The partitions that have gained records.
    pub partitions: Vec<TakenOver>,
    /// One line for each change to a topic, and for each topic that was left in the bucket.
    pub notes: Vec<String>,
    /// One line for each partition that was not taken over, with the remedy.
    pub faults: Vec<String>,
}

/// The result for one partition.
#[derive(Debug)]
pub struct TakenOver {
    /// The name of its folder.
    pub partition: String,
    /// The number of offsets that it has gained from the bucket.
    pub records: u64,
    /// Its new log start.
    pub log_start: Offset,
    /// Its new log end.
    pub log_end: Offset,
    /// Its new leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The transactions that had no marker.
    pub aborted: Vec<Aborted>,
    /// One line for each further thing that the operator should know.
    pub notes: Vec<String>,
}

/// The inputs that all partitions share.
struct Job<'a> {
    options: &'a TakeoverOptions<'a>,
    stopped: Stopped,
    listing: Listing,
    origin: Origin,
}

/// Takes the newer records over. A fault in one partition does not stop the others.
///
/// # Errors
/// The directory or the store cannot be used, or a named topic cannot be brought back.
pub fn take_over(options: &TakeoverOptions<'_>) -> Result<Takeover, RemoteError> {
    let job = Job::open(options)?;
    let revived = job.revived_topics()?;
    let mut done = Takeover::default();
    let mut folders = Vec::new();
    for name in job.listing.partitions() {
        let is_known = job.stopped.image.topic_by_id(name.topic_id).is_some();
        if !is_known && !revived.contains(&name.topic_id) {
            continue;
        }
        match job.stage(name) {
            Ok(folder) => folders.extend(folder),
            Err(error @ RemoteError::Store(_)) => return Err(error),
            Err(error) => done.faults.push(format!("{name}: not taken over: {error}")),
        }
    }
    if !folders.is_empty() {
        let change = metadata::Change::new(&job.stopped, &folders);
        metadata_log::append(&options.directory, &change.records)?;
        done.notes = change.notes;
        remote_guard::create(&options.directory)?;
        job.stopped.void_points(&Vec::from_iter(folders.iter().map(|folder| &folder.name)))?;
    }
    for folder in folders {
        done.partitions.push(folder.publish(&job.stopped)?);
    }
    for (name, id) in job.listing.absent_topics(&job.stopped.image) {
        if !revived.contains(&id) && job.stopped.image.topic(name.as_str()).is_none() {
            done.notes.push(format!(
                "{name}: left in the bucket, because the directory lacks this topic; unless it was \
                 deleted on purpose, run the command again with --topic {name}"
            ));
        }
    }
    Ok(done)
}

impl<'a> Job<'a> {
    fn open(options: &'a TakeoverOptions<'a>) -> Result<Job<'a>, RemoteError> {
        if member::is_member(&options.directory) {
            return Err(RemoteError::Refused(format!(
                "{} belongs to a cluster's broker, and only a standalone server can take records \
                 over; if the cluster is lost, run `uringlog cluster leave` on it first",
                options.directory.display()
            )));
        }
        let stopped = Stopped::open(&options.directory)?;
        download::check_recovered(&stopped)?;
        let listing = Listing::read(options.bucket)?;
        // A topic id that the directory knows proves that the prefix is the right one. A topic that
        // is only named in the options proves nothing, so the prefix's owner is checked.
        if listing.partitions().next().is_none() || !options.topics.is_empty() {
            stopped.check_prefix(options.bucket)?;
        }
        Ok(Job { options, stopped, listing, origin: Origin::read(&options.directory) })
    }

    /// The ids of the named topics that the directory lacks.
    fn revived_topics(&self) -> Result<Vec<TopicId>, RemoteError> {
        let image = &self.stopped.image;
        let absent = self.listing.absent_topics(image);
        let mut revived = Vec::new();
        for name in &self.options.topics {
            let own = image.topic(name.as_str()).map(|topic| &topic.name);
            match (absent.get(name), own.or_else(|| image.colliding(name))) {
                (Some(id), None) => revived.push(*id),
                (Some(_), Some(other)) => {
                    return Err(RemoteError::Refused(format!(
                        "the bucket's topic {name} is another one than the directory's {other}. To \
                         replace the directory's topic and lose its records, delete it, stop the \
                         server, and run this command again"
                    )));
                }
                // An earlier run may have brought the topic back.
                (None, _) if own.is_some() => {}
                (None, _) => {
                    return Err(RemoteError::Refused(format!(
                        "{} has no segment of a topic {name}; check the name and --remote",
                        self.options.bucket.location()
                    )));
                }
            }
        }
        Ok(revived)
    }

    /// Stages the partition's new folder. Returns `None` if the bucket has nothing newer.
    fn stage(&self, name: &RemotePartition) -> Result<Option<NewFolder>, RemoteError> {
        let folder = Folder {
            key: (name.topic.clone(), name.partition),
            name: name.to_string(),
            path: self.options.directory.join(name.to_string()),
        };
        let mut local = LocalLog::read(&folder.path, name)?;
        local.start = local.start.max(self.recorded_start(&folder, name)?);
        let objects = Objects { bucket: self.options.bucket, partition: name };
        let segments = Segments { objects, root: &self.options.directory };
        let finding = continuation::find(segments, &self.listing, &local, &self.origin)?;
        let continuation = match finding {
            Finding::Nothing => return Ok(None),
            Finding::Reused(reused) => return Err(RemoteError::Refused(reused.to_string())),
            Finding::Newer(continuation) => continuation,
        };
        self.check_catalog(&folder, &local)?;
        if !continuation.local_end.is_file_end {
            let reason = "its last segment is damaged; run `uringlog repair` first";
            return Err(RemoteError::Refused(reason.to_owned()));
        }
        NewFolder::stage(self, objects, folder, &local, &continuation).map(Some)
    }

    /// The highest log start that the files at the root have for the partition.
    fn recorded_start(
        &self,
        folder: &Folder,
        name: &RemotePartition,
    ) -> Result<Offset, RemoteError> {
        let checkpointed = match self.stopped.image.topic_by_id(name.topic_id) {
            // The checkpoint's line would be that of another topic with this name.
            None => Offset(0),
            Some(_) if folder.path.exists() => self.stopped.log_start(folder, name.topic_id)?,
            Some(_) => self.stopped.lines(folder).log_start.unwrap_or_default(),
        };
        Ok(checkpointed.max(self.origin.deleted_before(name)))
    }

    /// Refuses a folder whose catalog is damaged or missing. A new catalog would hide that fault,
    /// and the older records would be lost.
    fn check_catalog(&self, folder: &Folder, local: &LocalLog) -> Result<(), RemoteError> {
        let topic = self.stopped.image.topic(folder.key.0.as_str());
        let Some(topic) = topic else { return Ok(()) };
        if !folder.path.exists() {
            return Ok(());
        }
        let lines = self.stopped.lines(folder);
        let unlisted = tiered::remote_records(&folder.path, &topic.overrides, lines)?;
        if local.has_unusable_catalog || unlisted.is_some() {
            let reason = "its catalog is damaged or missing; run `uringlog remote repair` first";
            return Err(RemoteError::Refused(reason.to_owned()));
        }
        Ok(())
    }
}
