//! Three brokers of one engine under an Apache Kafka controller, on loopback.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Pid;

use super::{Confinement, KAFKA_SCRIPT, Process, Server, free_port, script};
use crate::cell::{Context, EngineName};
use crate::failure::{Doing, ExperimentError};

const BROKERS: [&str; 3] = ["1", "2", "3"];
const CONTROLLER: &str = "100";
/// A cluster that was paused is to go on as it was.
const LONG_MS: &str = "3600000";
const SETTINGS: [(&str, &str); 2] =
    [("replica.lag.time.max.ms", LONG_MS), ("log.segment.delete.delay.ms", "0")];
/// The kernel sizes the buffers, as it does uringlog's.
const KAFKA_SETTINGS: [&str; 3] = [
    "socket.send.buffer.bytes=-1",
    "socket.receive.buffer.bytes=-1",
    "replica.socket.receive.buffer.bytes=-1",
];
/// As `kafka-server-start.sh` has them, and compiler threads stay, so that their time can be read.
const KAFKA_JAVA: [(&str, &str); 2] = [
    ("KAFKA_HEAP", "-Xms1G -Xmx1G"),
    (
        "KAFKA_JVM",
        "-XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
         -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
         -XX:-UseDynamicNumberOfCompilerThreads",
    ),
];

/// Its processes are killed when it is dropped.
pub struct Cluster {
    pub brokers: Vec<Server>,
    controller: Server,
}

impl Cluster {
    /// Starts it in a folder of the engine's name.
    pub fn start(context: &Context, engine: EngineName) -> Result<Cluster, ExperimentError> {
        let top = context.folder.join(engine.name());
        let port = free_port()?;
        let mut format = kafka("format-controllers")?;
        format.arg(&top).arg(format!("{CONTROLLER}@{port}"));
        finish(format.arg(format!("broker.session.timeout.ms={LONG_MS}")))?;
        let controller = up(context, &[(top.join(CONTROLLER), port)], &[])?.remove(0);
        let mut brokers = Vec::new();
        let mut formatted = Vec::new();
        for id in BROKERS {
            let port = free_port()?;
            if engine == EngineName::Kafka {
                let mut format = kafka("format-broker")?;
                format.arg(top.join(id)).arg(format!("{id}@{port}")).arg(top.join(CONTROLLER));
                format.args(SETTINGS.map(|(name, value)| format!("{name}={value}")));
                finish(format.args(KAFKA_SETTINGS))?;
                formatted.push((top.join(id), port));
                continue;
            }
            let own = [("node.id", id), ("uringlog.join", controller.address.as_str())];
            let name = format!("{engine}-{id}");
            let address = format!("127.0.0.1:{port}");
            let confinement = &Confinement::default();
            let settings = [own, SETTINGS].concat();
            brokers.push(Server::launch(context, engine, confinement, &name, &address, &settings)?);
        }
        brokers.extend(up(context, &formatted, &KAFKA_JAVA)?);
        Ok(Cluster { brokers, controller })
    }

    /// It does nothing until [`Cluster::resume`].
    pub fn pause(&self) -> Result<(), ExperimentError> {
        self.brokers.iter().chain([&self.controller]).try_for_each(Server::pause)
    }

    pub fn resume(&self) -> Result<(), ExperimentError> {
        [&self.controller].into_iter().chain(&self.brokers).try_for_each(Server::resume)
    }
}

/// Starts formatted nodes together, each given by its folder and its port.
fn up(
    context: &Context,
    nodes: &[(PathBuf, u16)],
    java: &[(&str, &str)],
) -> Result<Vec<Server>, ExperimentError> {
    let started = finish(kafka("up")?.args(nodes.iter().map(|node| &node.0)).envs(java.to_vec()));
    let adopt = |(folder, port): &(PathBuf, u16)| {
        let pid = Pid::from_raw(fs::read_to_string(folder.join("pid")).ok()?.trim().parse().ok()?)?;
        Some(Server {
            address: format!("127.0.0.1:{port}"),
            data: folder.join("data"),
            log: folder.join("server.log"),
            process: Process::Kafka { pid, folder: folder.clone() },
            is_told: false,
            endings: context.endings.clone(),
        })
    };
    // If one has failed, the others have to be killed.
    let servers = nodes.iter().filter_map(adopt).collect();
    started.map(|()| servers)
}

fn kafka(subcommand: &str) -> Result<Command, ExperimentError> {
    let mut command = Command::new(script(KAFKA_SCRIPT)?);
    command.arg(subcommand).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

fn finish(command: &mut Command) -> Result<(), ExperimentError> {
    let output = command.output().doing("start scripts/kafka")?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(ExperimentError::Wrong(format!("kafka did not start: {}: {}", output.status, said.trim())))
}
