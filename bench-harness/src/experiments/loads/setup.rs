//! The servers that take part in a comparison, and how each is started.

use super::contender::{Contender, Cores, Launch};
use crate::cell::{Context, EngineName, Mode};
use crate::engines::cgroup::Cgroup;
use crate::engines::server::{KAFKA_NO_SYNC, Server, URING_NO_SYNC};
use crate::failure::ExperimentError;

/// The settings undo what the harness otherwise sets for a Kafka that syncs.
const DEFAULT_KAFKA: Setup = Setup {
    name: KAFKA_NO_SYNC,
    engine: EngineName::Kafka,
    settings: &[("log.flush.interval.messages", "9223372036854775807"), ("num.io.threads", "8")],
};

/// An engine with settings of its own, under the name that its figures get.
#[derive(Clone, Copy)]
pub struct Setup {
    pub name: &'static str,
    pub engine: EngineName,
    pub settings: &'static [(&'static str, &'static str)],
}

impl Setup {
    /// Returns a setup for each engine of the cell. Kafka does not sync by default, so it is joined
    /// by a uringlog in page-cache mode.
    pub fn of_engines(context: &Context) -> Vec<Setup> {
        let mut setups = Vec::new();
        for engine in context.engines.iter().copied() {
            setups.push(match engine {
                EngineName::Kafka => DEFAULT_KAFKA,
                _ => Setup { name: engine.name(), engine, settings: &[] },
            });
        }
        let pair = [EngineName::Uring, EngineName::Kafka];
        let has_both = pair.iter().all(|engine| context.engines.contains(engine));
        if has_both && context.appendix.is_measured() {
            setups.push(Setup { name: URING_NO_SYNC, engine: EngineName::Uring, settings: &[] });
        }
        setups
    }

    /// Starts the server and pauses it. A later start finds the same data.
    pub fn start(
        &self,
        context: &Context,
        cores: &Cores,
        launch: Launch<'_>,
        cgroup: Option<&Cgroup>,
    ) -> Result<Server, ExperimentError> {
        let mut context = match self.name {
            URING_NO_SYNC => context.in_mode(Mode::PageCache),
            _ => context.clone(),
        };
        context.folder.push(self.name);
        let settings = &[self.settings, launch.settings].concat();
        let launch = Launch { settings, ..launch };
        Ok(Contender::start_with(&context, self.engine, cgroup, cores, launch)?.server)
    }
}
