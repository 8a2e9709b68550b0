//! Three brokers of one engine under an Apache Kafka controller, on loopback.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Pid;

use super::{KAFKA_SCRIPT, Process, Server, Surroundings, free_port, script};
use crate::cell::{Context, EngineName};
use crate::failure::{Doing, ExperimentError};

const BROKERS: [&str; 3] = ["1", "2", "3"];
const CONTROLLER: &str = "100";
/// The timeouts are this long so that a paused cluster resumes with all its brokers in sync.
const LONG_MS: &str = "3600000";
const SETTINGS: [(&str, &str); 2] =
    [("replica.lag.time.max.ms", LONG_MS), ("log.segment.delete.delay.ms", "0")];
/// These settings let the kernel size Kafka's socket buffers, as it does uringlog's.
const KAFKA_SETTINGS: [&str; 3] = [
    "socket.send.buffer.bytes=-1",
    "socket.receive.buffer.bytes=-1",
    "replica.socket.receive.buffer.bytes=-1",
];
/// The JVM options of `kafka-server-start.sh`. In addition, compiler threads never exit, so that
/// their CPU time can be read.
const KAFKA_JAVA: [(&str, &str); 2] = [
    ("KAFKA_HEAP", "-Xms1G -Xmx1G"),
    (
        "KAFKA_JVM",
        "-XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
         -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
         -XX:-UseDynamicNumberOfCompilerThreads",
    ),
];

/// A running cluster. Its processes are killed when it is dropped.
pub struct Cluster {
    pub brokers: Vec<Server>,
    controller: Server,
}

impl Cluster {
    /// Starts the cluster in a folder that is named after the engine.
    pub fn start(context: &Context, engine: EngineName) -> Result<Cluster, ExperimentError> {
        let top = context.folder.join(engine.name());
        let port = free_port()?;
        let mut format = kafka("format-controllers")?;
        format.arg(&top).arg(format!("{CONTROLLER}@{port}"));
        run_to_end(format.arg(format!("broker.session.timeout.ms={LONG_MS}")))?;
        let controller_node = KafkaNode { folder: top.join(CONTROLLER), port };
        let controller = start_nodes(context, &[controller_node], &[])?.remove(0);

        let mut brokers = Vec::new();
        let mut kafka_nodes = Vec::new();
        for id in BROKERS {
            let port = free_port()?;
            if engine == EngineName::Kafka {
                let mut format = kafka("format-broker")?;
                format.arg(top.join(id)).arg(format!("{id}@{port}")).arg(top.join(CONTROLLER));
                format.args(SETTINGS.map(|(name, value)| format!("{name}={value}")));
                run_to_end(format.args(KAFKA_SETTINGS))?;
                kafka_nodes.push(KafkaNode { folder: top.join(id), port });
                continue;
            }
            let membership = [("node.id", id), ("uringlog.join", controller.address.as_str())];
            let name = format!("{engine}-{id}");
            let address = format!("127.0.0.1:{port}");
            let surroundings = &Surroundings::default();
            let settings = [membership, SETTINGS].concat();
            brokers.push(Server::launch(
                context,
                engine,
                surroundings,
                &name,
                &address,
                &settings,
            )?);
        }
        brokers.extend(start_nodes(context, &kafka_nodes, &KAFKA_JAVA)?);
        Ok(Cluster { brokers, controller })
    }

    /// Suspends all processes until [`Cluster::resume`].
    pub fn pause(&self) -> Result<(), ExperimentError> {
        for broker in &self.brokers {
            broker.pause()?;
        }
        self.controller.pause()
    }

    pub fn resume(&self) -> Result<(), ExperimentError> {
        self.controller.resume()?;
        for broker in &self.brokers {
            broker.resume()?;
        }
        Ok(())
    }
}

/// A Kafka controller or broker whose folder has been formatted.
struct KafkaNode {
    folder: PathBuf,
    port: u16,
}

/// Starts the nodes together, with the environment variables in `java`.
fn start_nodes(
    context: &Context,
    nodes: &[KafkaNode],
    java: &[(&str, &str)],
) -> Result<Vec<Server>, ExperimentError> {
    let mut command = kafka("up")?;
    command.args(nodes.iter().map(|node| &node.folder)).envs(java.to_vec());
    let started = run_to_end(&mut command);

    let adopt = |KafkaNode { folder, port }: &KafkaNode| {
        let pid_text = fs::read_to_string(folder.join("pid")).ok()?;
        let pid = Pid::from_raw(pid_text.trim().parse().ok()?)?;
        Some(Server {
            tls_address: None,
            address: format!("127.0.0.1:{port}"),
            data: folder.join("data"),
            log: folder.join("server.log"),
            process: Process::Kafka { pid, folder: folder.clone() },
            is_exit_expected: false,
            endings: context.endings.clone(),
        })
    };
    // The nodes are adopted even if one has failed to start, so that dropping kills the others.
    let servers = nodes.iter().filter_map(adopt).collect();
    started.map(|()| servers)
}

fn kafka(subcommand: &str) -> Result<Command, ExperimentError> {
    let mut command = Command::new(script(KAFKA_SCRIPT)?);
    command.arg(subcommand).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

fn run_to_end(command: &mut Command) -> Result<(), ExperimentError> {
    let output = command.output().doing("start scripts/kafka")?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(ExperimentError::Wrong(format!(
        "kafka did not start: {}: {}",
        output.status,
        stderr.trim()
    )))
}
