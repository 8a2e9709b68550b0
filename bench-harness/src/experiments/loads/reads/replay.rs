//! The loads `replay` and `replay-tls`: the consumers of a group read old records of many
//! partitions, whose segments are full.
//!
//! One segment is written, and every partition of every server gets a link to it. Linked files
//! share their page cache, so each partition is read in another range of offsets.

use std::fs;
use std::path::PathBuf;

use uringlog::now;

use super::{FETCH_BYTES, Load, Reading, SMALL_FETCH_BYTES};
use crate::aged::History;
use crate::cell::{Context, EngineName};
use crate::engines::server::tls::Certificate;
use crate::engines::server::{URING_COPY, URING_SPLICE};
use crate::experiments::load::{Kind, Plan};
use crate::experiments::loads::setup::Setup;
use crate::experiments::page_cache::sync_file_system;
use crate::failure::{Doing, DoingTo, ExperimentError};

pub const NAME: &str = "replay";
pub const WITH_TLS: &str = "replay-tls";
pub const CONSUMERS: i32 = 6;
const VALUE_BYTES: usize = 4000;

const THROUGH_PAGE_CACHE: (&str, &str) = ("uringlog.reads", "splice");
const SPLICE: Setup =
    Setup { name: URING_SPLICE, engine: EngineName::Uring, settings: &[THROUGH_PAGE_CACHE] };
const COPY: Setup = Setup {
    name: URING_COPY,
    engine: EngineName::Uring,
    settings: &[THROUGH_PAGE_CACHE, ("uringlog.splice.bytes.min", "2147483647")],
};

pub fn partitions(context: &Context) -> i32 {
    CONSUMERS * context.parameters.small("replay_partitions_each")
}

/// Returns the load [`NAME`] or [`WITH_TLS`].
///
/// # Errors
/// Fails if the file system has no hard links, or if no certificate can be made.
pub fn load(context: &Context, name: &'static str) -> Result<Load, ExperimentError> {
    check_links(context)?;
    let certificate = (name == WITH_TLS).then(|| Certificate::create(&context.folder));
    let certificate = certificate.transpose()?;
    let partitions = partitions(context);
    let offsets_each = history(context).segment_batches.cast_signed() / i64::from(partitions);
    Ok(Load {
        name,
        reading: Reading::Replay { offsets_each },
        producers: Plan { partitions, certificate, ..Plan::new(Kind::Produce, "", NAME) },
        consumers: CONSUMERS,
        partitions_each: partitions / CONSUMERS,
        fetch_bytes: FETCH_BYTES,
    })
}

/// Returns the further servers that show what direct reads and splice gain. With TLS nothing is
/// spliced. They differ in the work of the CPU, so a second disk would add nothing.
pub fn variants(context: &Context, load: &Load) -> &'static [Setup] {
    if !context.engines.contains(&EngineName::Uring) || !context.is_on_first_disk() {
        &[]
    } else if load.name == WITH_TLS {
        &[COPY]
    } else {
        &[SPLICE, COPY]
    }
}

/// Returns the loads that warm Kafka up, if `load` is a replay. Java compiles a method after a
/// certain number of calls, which small fetches from memory reach soonest. Large ones take other
/// branches, so the two alternate.
pub fn warm_up(load: &Load) -> Option<[Load; 2]> {
    let Reading::Replay { offsets_each } = load.reading else { return None };
    let large = Load { reading: Reading::Start { offsets: offsets_each }, ..load.clone() };
    Some([Load { fetch_bytes: SMALL_FETCH_BYTES, ..large.clone() }, large])
}

/// Writes the segment, and links it into the folders of partitions whose servers are stopped.
pub fn store(context: &Context, folders: &[PathBuf]) -> Result<(), ExperimentError> {
    let history = history(context);
    let original = context.folder.join("original");
    fs::create_dir(&original).doing_to("make the folder", &original)?;
    history.write(&original).doing_to("write", &original)?;
    for folder in folders {
        history.link(&original, folder).doing_to("link segments into", folder)?;
    }
    sync_file_system(&context.folder)
}

fn check_links(context: &Context) -> Result<(), ExperimentError> {
    let folder = tempfile::tempdir_in(&context.folder).doing("make a folder")?;
    let original = folder.path().join("original");
    fs::write(&original, []).doing_to("write", &original)?;
    fs::hard_link(original, folder.path().join("link")).doing("make a hard link")
}

fn history(context: &Context) -> History {
    let one_batch = History {
        sealed_segments: 1,
        segment_batches: 1,
        active_batches: 1,
        value_bytes: VALUE_BYTES,
        began: now(),
        step_ms: 1,
    };
    let batch_bytes = one_batch.batch(0).size().0;
    let segment_batches = context.parameters.number("replay_segment_bytes") / batch_bytes;
    let mut history = History { segment_batches, ..one_batch };
    // The records are a millisecond apart, and none lies in the future.
    history.began.0 -= history.log_end().cast_signed();
    history
}
