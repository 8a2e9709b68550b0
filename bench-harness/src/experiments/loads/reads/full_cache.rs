//! Gives a server a full page cache, as it has after a day: each new page must evict an old one.

use std::process::Stdio;

use tempfile::NamedTempFile;

use crate::cell::{Context, EngineName};
use crate::engines::cgroup::{self, Cgroup, Parent};
use crate::experiments::loads::contender::kafka_heap_bytes;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::measure::f64_of;
use crate::parameters::{Parameter, number, scaled};
use crate::record::{Recorder, unit};

pub const BYTES: Parameter = number(
    "replay_memory_bytes",
    scaled(128 << 20, 1 << 30, 1 << 30),
    128 << 20..=1 << 40,
    "bytes",
    "of a server and its page cache, besides Kafka's JVM",
);

/// The memory of Kafka's JVM outside its heap.
const OFF_HEAP_BYTES: u64 = 400 << 20;

/// The memory limit of one server, which includes its page cache.
pub struct Limit {
    pub cgroup: Cgroup,
    bytes: u64,
}

/// The pages of a sparse file, which leave the page cache when this is dropped.
pub struct FullCache {
    _file: NamedTempFile,
    /// The share of the limit that was in use when the cache was filled.
    used_share: f64,
}

/// Returns the cgroup below which limits can be set. Otherwise it tells the user why not.
pub fn parent(context: &Context) -> Option<Parent> {
    let tried = Parent::find().and_then(|parent| {
        Limit::new(context, &parent, EngineName::Uring)?;
        Ok(parent)
    });
    let tell = |why: &ExperimentError| {
        context.tell(&format!("a replay has free memory: {why}; {}", cgroup::REMEDY));
    };
    tried.inspect_err(tell).ok()
}

impl Limit {
    pub fn new(
        context: &Context,
        parent: &Parent,
        engine: EngineName,
    ) -> Result<Limit, ExperimentError> {
        let mut bytes = context.parameters.number(BYTES.name);
        if engine == EngineName::Kafka {
            bytes += kafka_heap_bytes(context) + OFF_HEAP_BYTES;
        }
        Ok(Limit { cgroup: parent.capped(engine.name(), bytes)?, bytes })
    }

    /// Pages are charged to the cgroup of their first reader, so a process in this one reads them.
    pub fn fill(&self, context: &Context) -> Result<FullCache, ExperimentError> {
        let folder = &context.folder;
        let file = NamedTempFile::new_in(folder).doing_to("make a file in", folder)?;
        file.as_file().set_len(self.bytes).doing_to("extend", file.path())?;
        let mut command = self.cgroup.command("cat");
        let status = command.arg(file.path()).stdout(Stdio::null()).status().doing("start cat")?;
        context.check()?;
        if !status.success() {
            return Err(ExperimentError::Wrong(format!("cat did not fill the cache: {status}")));
        }
        let used_share = f64_of(self.cgroup.used_bytes()) / f64_of(self.bytes);
        Ok(FullCache { _file: file, used_share })
    }
}

impl FullCache {
    pub fn record(&self, recorder: &mut Recorder) {
        recorder.figure("memory_used_share", self.used_share, unit::RATIO.told());
    }
}
