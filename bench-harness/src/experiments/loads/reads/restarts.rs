//! The loads in which each turn has a server that has just started. Such a server has neither
//! written nor checked the records, so it can trust none of them.

use std::fs;
use std::path::PathBuf;

use super::full_cache::{self, Limit};
use super::turn::Turn;
use super::{Load, Reading, prepare, replay};
use crate::cell::Context;
use crate::engines::cgroup::Parent;
use crate::experiments::loads::alternation::{self, Rounds};
use crate::experiments::loads::contender::{Cores, Launch};
use crate::experiments::loads::setup::Setup;
use crate::experiments::loads::steady::Entrant;
use crate::failure::{DoingTo, ExperimentError};
use crate::record::Recorder;

/// A load, and what its servers are started with.
struct Restarts<'a> {
    context: &'a Context,
    cores: &'a Cores,
    load: &'a Load,
    /// The parent of the servers' cgroups, if their page cache is to be full.
    parent: Option<Parent>,
}

/// Stores the load's records, gives the servers their turns, and removes their data.
pub fn compare(
    context: &Context,
    recorder: &mut Recorder,
    cores: &Cores,
    load: &Load,
    rounds: Rounds,
) -> Result<(), ExperimentError> {
    let mut context = context.clone();
    context.folder.push(load.name);
    let context = &context;
    let is_replay = matches!(load.reading, Reading::Replay { .. });
    let mut setups = Setup::of_engines(context);
    let mut restarts = Restarts { context, cores, load, parent: None };
    if is_replay {
        setups.extend(replay::variants(context, load));
        restarts.parent = full_cache::parent(context);
    }
    let mut folders = Vec::new();
    for setup in &setups {
        folders.extend(restarts.create(setup)?);
    }
    if is_replay {
        replay::store(context, &folders)?;
    }

    let names = Vec::from_iter(setups.iter().map(|setup| setup.name));
    alternation::by_name(context, recorder, load.name, &names, rounds, |at, recorder| {
        restarts.take_turn(recorder, &setups[at])
    })?;
    fs::remove_dir_all(&context.folder).doing_to("remove", &context.folder)
}

impl Restarts<'_> {
    fn launch(&self) -> Launch<'_> {
        Launch { certificate: self.load.producers.certificate.as_ref(), ..Launch::default() }
    }

    /// Leaves a stopped server with the load's topic, and returns the folders of the partitions.
    fn create(&self, setup: &Setup) -> Result<Vec<PathBuf>, ExperimentError> {
        let server = setup.start(self.context, self.cores, self.launch(), None)?;
        let entrant = Entrant { name: setup.name, server: &server };
        prepare(self.context, &entrant, self.load)?;
        let folders = entrant.folders(&self.load.producers);
        server.resume()?;
        server.stop()?;
        Ok(folders)
    }

    fn take_turn(&self, recorder: &mut Recorder, setup: &Setup) -> Result<(), ExperimentError> {
        let Restarts { context, cores, load, parent } = self;
        let limit = parent.as_ref().map(|parent| Limit::new(context, parent, setup.engine));
        let limit = limit.transpose()?;
        let cgroup = limit.as_ref().map(|limit| &limit.cgroup);
        let server = setup.start(context, cores, self.launch(), cgroup)?;
        let entrant = Entrant { name: setup.name, server: &server };
        entrant.await_topic(context, &load.producers)?;
        if entrant.is_kafka() {
            if let Some([small, large]) = replay::warm_up(load) {
                entrant.warm_up(context, cores, || {
                    Turn::take(context, &entrant, &small)?;
                    Ok(Turn::take(context, &entrant, &large)?.compiler_share())
                })?;
            }
            server.spread_over(cores.of_server())?;
        }

        let full_cache = limit.as_ref().map(|limit| limit.fill(context)).transpose()?;
        Turn::take(context, &entrant, load)?.record(recorder, &entrant, load);
        if let Some(full_cache) = full_cache {
            full_cache.record(recorder);
        }
        server.resume()?;
        server.stop()
    }
}
