//! The load `replay`: the consumers of a group read old records of many partitions, whose segments
//! are full.
//!
//! One segment is written, and every partition of every server gets a link to it. Linked files
//! share their page cache, so each partition is read in another range of offsets.

use std::{fs, io};

use uringlog::now;

use super::{FETCH_BYTES, Load, Reading};
use crate::aged::History;
use crate::cell::Context;
use crate::experiments::load::{Kind, Plan};
use crate::experiments::loads::contender::Cores;
use crate::experiments::loads::steady::Servers;
use crate::experiments::page_cache::sync_file_system;
use crate::failure::{DoingTo, ExperimentError};

pub const NAME: &str = "replay";
pub const CONSUMERS: i32 = 6;
const VALUE_BYTES: usize = 4000;

pub fn partitions(context: &Context) -> i32 {
    CONSUMERS * context.parameters.small("replay_partitions_each")
}

pub fn load(context: &Context) -> Load {
    let partitions = partitions(context);
    let offsets_each = history(context).segment_batches.cast_signed() / i64::from(partitions);
    Load {
        name: NAME,
        reading: Reading::Replay { offsets_each },
        producers: Plan { partitions, ..Plan::new(Kind::Produce, "", NAME) },
        consumers: CONSUMERS,
        partitions_each: partitions / CONSUMERS,
        fetch_bytes: FETCH_BYTES,
    }
}

/// Fails if the file system under test has no hard links.
pub fn check_links(context: &Context) -> io::Result<()> {
    let folder = tempfile::tempdir_in(&context.folder)?;
    let original = folder.path().join("original");
    fs::write(&original, [])?;
    fs::hard_link(original, folder.path().join("link"))
}

/// Gives the servers the load's topic. They are restarted for that, and so returned.
pub fn prepare(
    context: &Context,
    cores: &Cores,
    servers: Servers,
    load: &Load,
) -> Result<Servers, ExperimentError> {
    let plan = &load.producers;
    let history = history(context);
    let original = context.folder.join(NAME);
    fs::create_dir(&original).doing_to("make the folder", &original)?;
    history.write(&original).doing_to("write", &original)?;
    let mut folders = Vec::new();
    for entrant in servers.entrants() {
        entrant.create_topic(context, plan)?;
        folders.extend(entrant.folders(plan));
    }

    servers.stop()?;
    for folder in folders {
        history.link(&original, &folder).doing_to("link segments into", &folder)?;
    }
    sync_file_system(&context.folder)?;
    let servers = Servers::start_again(context, cores)?;
    servers.entrants().iter().try_for_each(|entrant| entrant.await_topic(context, plan))?;
    Ok(servers)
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
