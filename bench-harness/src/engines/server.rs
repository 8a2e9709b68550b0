//! A server of the cell's engine in a process of its own: uringlog (this very program, started as
//! `serve`), the floor, or Apache Kafka by `scripts/kafka`.

pub mod cluster;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use uringlog::client::{Client, ClientOptions};
use uringlog::ring::affinity::allowed_cores;

use crate::cell::{Context, Endings, EngineName, Mode};
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::parameters::Scale;

/// The setting for more shards than one; with an empty value, as many as the server chooses.
pub const SHARDS: &str = "uringlog.shards";
/// The name that the floor has in the place of an engine's.
pub const FLOOR: &str = "floor";
/// The name of Kafka with its default of no syncs, where it stands beside durable servers.
pub const KAFKA_NO_SYNC: &str = "kafka-no-sync";

const ANY_PORT: &str = "127.0.0.1:0";
/// Where the project has it.
const KAFKA_SCRIPT: &str = "scripts/kafka";
/// How long an orderly stop may take before the process is killed.
const STOP_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// A connection may fail that long before the server's process is seen to have ended.
const END_AFTER_FAILURE: Duration = Duration::from_millis(500);

/// A running server; killed when it is dropped.
pub struct Server {
    /// Host and port of its first listener.
    pub address: String,
    /// Holds a directory for each partition, `TOPIC-NUMBER`.
    pub data: PathBuf,
    /// What it says.
    log: PathBuf,
    process: Process,
    /// Whether it was told to end.
    is_told: bool,
    endings: Endings,
}

/// What a server is started in.
#[derive(Default)]
pub struct Confinement {
    /// The `cgroup.procs` of a cgroup to join.
    pub cgroup: Option<PathBuf>,
    /// Options of Kafka's JVM, in the place of its heap size.
    pub java: Option<String>,
}

impl Confinement {
    /// The program joins the cgroup before it starts, so it sees the cap and all it takes counts.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let Some(cgroup) = &self.cgroup else { return Command::new(program) };
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(cgroup).arg(program);
        command
    }
}

enum Process {
    /// uringlog, a child of ours; its pipe stays open, so that it can say more.
    Child(Child),
    /// Kafka, a child of the script that has ended.
    Kafka { pid: Pid, folder: PathBuf },
}

impl Server {
    /// Starts the cell's engine in its mode, on a free port of the loopback device, with data in
    /// `name` of the cell's folder. Settings are the server's, by Kafka's names (`NAME`, `VALUE`).
    ///
    /// # Errors
    /// When it doesn't start, with what it said.
    pub fn start(
        context: &Context,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        Server::start_on(context, name, ANY_PORT, settings)
    }

    /// Starts a server for an experiment that reads the files right after an acknowledgement. Like
    /// Kafka and the library, uringlog then writes each batch to its segment first.
    pub fn start_writing_through(
        context: &Context,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        let is_ours = context.engine() != Some(EngineName::Kafka);
        let own = is_ours.then_some(("uringlog.write.cache.bytes.max", "0"));
        Server::start(context, name, &[settings, own.as_slice()].concat())
    }

    /// Starts the cell's engine. uringlog listens on `address`; Kafka keeps its folder's port.
    pub fn start_on(
        context: &Context,
        name: &str,
        address: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        let engine = context.engine().expect("an experiment with servers has cells for engines");
        Server::launch(context, engine, &Confinement::default(), name, address, settings)
    }

    /// Starts one of several servers of a cell, with its data in the folder `name`.
    pub fn start_as(
        context: &Context,
        engine: EngineName,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        Server::launch(context, engine, &Confinement::default(), name, ANY_PORT, settings)
    }

    /// Starts an engine within `confinement`, with its data in a folder of the engine's name.
    pub fn start_confined(
        context: &Context,
        engine: EngineName,
        settings: &[(&str, &str)],
        confinement: &Confinement,
    ) -> Result<Server, ExperimentError> {
        Server::launch(context, engine, confinement, engine.name(), ANY_PORT, settings)
    }

    /// Starts the [floor](crate::floor), whose data is one `NUMBER.log` for each partition.
    pub fn start_floor(context: &Context, partitions: i32) -> Result<Server, ExperimentError> {
        let journal_bytes = if context.scale == Scale::Quick { 4 << 20 } else { 64 << 20 };
        let data = context.folder.join(FLOOR).join("data");
        let log = context.logs.join(context.file_name(FLOOR)).with_added_extension("server.log");
        let mut command = Command::new(std::env::current_exe().doing("find this program")?);
        command.args(["serve-floor", "--dir"]).arg(&data);
        command.arg(format!("--partitions={partitions}"));
        command.arg(format!("--journal-bytes={journal_bytes}"));
        let (address, process) = spawn(command, FLOOR, &log)?;
        Ok(Server { address, data, log, process, is_told: false, endings: context.endings.clone() })
    }

    fn launch(
        context: &Context,
        engine: EngineName,
        confinement: &Confinement,
        name: &str,
        address: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        let folder = context.folder.join(name);
        let folder = folder.as_path();
        fs::create_dir_all(folder).doing_to("make the folder", folder)?;
        let log = context.logs.join(context.file_name(name)).with_added_extension("server.log");
        let mode = context.mode().unwrap_or(Mode::PageCache);
        let place = Place { engine, mode, folder, log, endings: &context.endings, confinement };
        match engine {
            EngineName::Kafka => start_kafka(&place, settings),
            EngineName::PlainPool | EngineName::PlainDirect | EngineName::PlainNoWriteCache => {
                let settings = [engine.settings(), settings].concat();
                let place = Place { engine: EngineName::PlainFile, ..place };
                start_uringlog(&place, address, &settings)
            }
            EngineName::Uring | EngineName::PlainFile => start_uringlog(&place, address, settings),
        }
    }

    /// A client of it.
    pub async fn client(&self) -> Result<Client, ExperimentError> {
        Ok(Client::connect(&self.address, ClientOptions::default()).await?)
    }

    /// Its process.
    pub fn pid(&self) -> Pid {
        match &self.process {
            Process::Child(child) => Pid::from_child(child),
            Process::Kafka { pid, .. } => *pid,
        }
    }

    /// CPU time of all its threads so far, kernel workers included.
    pub fn cpu(&self) -> Duration {
        crate::sys::cpu::time_of(self.pid()).unwrap_or_default()
    }

    /// Puts a paused uringlog that was started on one core as if it had had these: only its shard,
    /// and the threads that keep to a shard's core, stay. New threads take after the main one.
    pub fn spread_over(&self, cores: &[usize]) -> Result<(), ExperimentError> {
        let mut set = CpuSet::new();
        cores.iter().for_each(|core| set.set(*core));
        let threads = PathBuf::from(format!("/proc/{}/task", self.pid().as_raw_nonzero()));
        for thread in fs::read_dir(&threads).doing_to("list", &threads)?.flatten() {
            // A thread may have been ending when the others stopped.
            let Ok(name) = fs::read_to_string(thread.path().join("comm")) else { continue };
            let id = thread.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
            if id.is_some() && !name.starts_with("shard-") && !name.starts_with("iou-") {
                match sched_setaffinity(id, &set) {
                    Err(rustix::io::Errno::SRCH) => {}
                    other => other.doing("give the server its cores")?,
                }
            }
        }
        Ok(())
    }

    /// It does nothing until [`Server::resume`]. uringlog's system calls under way, such as a sync,
    /// are waited for.
    pub fn pause(&self) -> Result<(), ExperimentError> {
        kill_process(self.pid(), Signal::STOP).doing("pause the server")?;
        if matches!(self.process, Process::Kafka { .. }) {
            return Ok(());
        }
        let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let wait = || waitid(WaitId::Pid(self.pid()), until).map(drop);
        rustix::io::retry_on_intr(wait).doing("wait for the server to pause")
    }

    /// It goes on after [`Server::pause`].
    pub fn resume(&self) -> Result<(), ExperimentError> {
        kill_process(self.pid(), Signal::CONT).doing("resume the server")
    }

    /// How it ended without having been told to, when it has within that time: for people, with
    /// the last thing that it said.
    pub fn ending(&mut self, patience: Duration) -> Option<String> {
        let pid = self.pid();
        if !ends_within(pid, patience) {
            return None;
        }
        let (status, log) = match &mut self.process {
            // Its last threads may still be about to end.
            Process::Child(child) => (child.wait().ok(), self.log.clone()),
            Process::Kafka { folder, .. } => (None, folder.join("server.log")),
        };
        let how = status.map_or(String::new(), |status| format!(": {status}"));
        let log = fs::read_to_string(log).unwrap_or_default();
        let last = log.lines().rfind(|line| !line.trim().is_empty());
        let last = last.map_or(String::new(), |line| format!("; it last said: {}", line.trim()));
        Some(format!("the server (process {}) has ended{how}{last}", pid.as_raw_nonzero()))
    }

    /// An orderly stop.
    ///
    /// # Errors
    /// When it doesn't end, or says that something was wrong.
    pub fn stop(mut self) -> Result<(), ExperimentError> {
        self.is_told = true;
        if let Some(how) = self.ending(Duration::ZERO) {
            return Err(ExperimentError::Wrong(how));
        }
        kill_process(self.pid(), Signal::TERM).doing("stop the server")?;
        if !ends_within(self.pid(), STOP_MAX) {
            let seconds = STOP_MAX.as_secs();
            return Err(ExperimentError::Wrong(format!(
                "the server did not stop within {seconds} s"
            )));
        }
        let Process::Child(child) = &mut self.process else { return Ok(()) };
        match child.wait().doing("wait for the server")? {
            status if status.success() => Ok(()),
            status => {
                Err(ExperimentError::Wrong(format!("the server's stop was not clean: {status}")))
            }
        }
    }

    /// SIGKILL, and its end is awaited: what it had only in its memory is gone.
    pub fn kill(mut self) -> Result<(), ExperimentError> {
        self.is_told = true;
        self.end().doing("kill the server")
    }

    /// Kills it, and removes its folder with all that it has stored.
    pub fn discard(self) -> Result<(), ExperimentError> {
        let folder = self.data.parent().expect("the data is in the server's folder").to_owned();
        self.kill()?;
        fs::remove_dir_all(&folder).doing_to("remove", &folder)
    }

    fn end(&mut self) -> std::io::Result<()> {
        match &mut self.process {
            Process::Child(child) => {
                child.kill()?;
                child.wait()?;
            }
            Process::Kafka { pid, .. } => {
                // It may have ended by itself.
                let _ = kill_process(*pid, Signal::KILL);
                ends_within(*pid, Duration::MAX);
            }
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Something has failed: perhaps because there is no server any more.
        if !self.is_told
            && let Some(how) = self.ending(END_AFTER_FAILURE)
        {
            self.endings.add(how);
        }
        // It has ended already, or nothing more can be done about it.
        drop(self.end());
        if let Process::Kafka { folder, .. } = &self.process {
            drop(fs::remove_file(folder.join("pid")));
        }
        // A server that has said nothing leaves nothing.
        if fs::metadata(&self.log).is_ok_and(|metadata| metadata.len() == 0) {
            drop(fs::remove_file(&self.log));
        }
    }
}

/// What is started where.
struct Place<'a> {
    engine: EngineName,
    mode: Mode,
    folder: &'a Path,
    /// What it says goes here.
    log: PathBuf,
    endings: &'a Endings,
    confinement: &'a Confinement,
}

impl Place<'_> {
    fn server(&self, address: String, process: Process) -> Server {
        let data = self.folder.join("data");
        let log = self.log.clone();
        Server { address, data, log, process, is_told: false, endings: self.endings.clone() }
    }
}

fn ends_within(pid: Pid, patience: Duration) -> bool {
    let started = Instant::now();
    while is_alive(pid) {
        if patience <= started.elapsed() {
            return false;
        }
        std::thread::sleep(LOOK_EVERY);
    }
    true
}

/// A zombie is no longer alive: whoever started it hasn't looked yet.
fn is_alive(pid: Pid) -> bool {
    let text = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    let state = |text: String| text.rsplit_once(") ").map(|halves| halves.1.starts_with('Z'));
    text.ok().and_then(state) == Some(false)
}

fn start_uringlog(
    place: &Place<'_>,
    listen: &str,
    settings: &[(&str, &str)],
) -> Result<Server, ExperimentError> {
    let Place { engine, mode, folder, log, confinement, .. } = place;
    let data = folder.join("data");
    let program = std::env::current_exe().doing("find this program")?;
    let mut command = confinement.command(program);
    command.args(["serve", "--listen", listen]);
    if settings.iter().all(|(name, _)| *name != SHARDS) {
        command.args(["--shards", "1"]);
    }
    command.args(["--engine", engine.name(), "--durability", mode.name(), "--dir"]).arg(&data);
    for (name, value) in settings.iter().filter(|setting| **setting != (SHARDS, "")) {
        command.arg("--set").arg(format!("{name}={value}"));
    }
    let (address, process) = spawn(command, engine.name(), log)?;
    Ok(place.server(address, process))
}

/// Starts a child, and waits for the line that names its address.
fn spawn(
    mut command: Command,
    engine: &str,
    log: &Path,
) -> Result<(String, Process), ExperimentError> {
    let errors = File::create(log).doing_to("write", log)?;
    // A group of its own: Ctrl-C is the harness's, which then stops its servers.
    command.stdout(Stdio::piped()).stderr(errors).stdin(Stdio::null()).process_group(0);
    let mut child = command.spawn().doing("start the server")?;
    for line in BufReader::new(child.stdout.as_mut().expect("it is piped")).lines() {
        let line = line.doing("read what the server says")?;
        let ready = line.strip_prefix("ready: broker ");
        if let Some((address, _)) =
            ready.and_then(|line| line.split_once(" on ")?.1.split_once(','))
        {
            return Ok((address.to_owned(), Process::Child(child)));
        }
    }
    // It has closed its output, so it has ended or is about to.
    let status = child.wait().doing("wait for the server")?;
    let said = fs::read_to_string(log).unwrap_or_default();
    let said = match said.trim() {
        "" => String::new(),
        said => format!(": {said}"),
    };
    Err(ExperimentError::Wrong(format!("{engine} did not start: {status}{said}")))
}

fn start_kafka(place: &Place<'_>, settings: &[(&str, &str)]) -> Result<Server, ExperimentError> {
    let Place { mode, folder, log, .. } = place;
    let script = script(KAFKA_SCRIPT)?;
    // A folder that was used before has its port in it.
    let used = fs::read_to_string(folder.join("server.properties")).ok();
    let port = match used.as_deref().and_then(port_of) {
        Some(port) => port,
        None => free_port()?,
    };
    let mut command = place.confinement.command(script);
    command.envs(place.confinement.java.iter().map(|heap| ("KAFKA_HEAP", heap)));
    command.arg("start").arg(folder).arg(port.to_string());
    if *mode == Mode::Device {
        command.arg("log.flush.interval.messages=1");
    }
    for (name, value) in settings {
        command.arg(format!("{name}={value}"));
    }
    let out = File::create(log).doing_to("write", log)?;
    let errors = out.try_clone().doing_to("write", log)?;
    command.stdout(out).stderr(errors).stdin(Stdio::null()).process_group(0);
    let status = command.status().doing("start scripts/kafka")?;
    let failed = |what: &str| {
        let said = fs::read_to_string(log).unwrap_or_default();
        ExperimentError::Wrong(format!("kafka did not start: {what}: {}", said.trim()))
    };
    if !status.success() {
        return Err(failed(&status.to_string()));
    }
    let pid = fs::read_to_string(folder.join("pid")).unwrap_or_default();
    let pid = pid.trim().parse().ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| failed("it left no process number"))?;
    Ok(place.server(format!("127.0.0.1:{port}"), Process::Kafka { pid, folder: folder.into() }))
}

/// A script of the project, by its path there: in the folder that the harness is run in or one
/// above it, or above the program, or where it was built.
///
/// # Errors
/// [`ExperimentError::Skipped`] when it is in none of them.
pub fn script(path: &str) -> Result<PathBuf, ExperimentError> {
    let here = std::env::current_dir().ok();
    let program = std::env::current_exe().ok();
    let built = Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    let starts = [here, program, built];
    starts
        .into_iter()
        .flatten()
        .find_map(|start| {
            start.ancestors().map(|folder| folder.join(path)).find(|file| file.is_file())
        })
        .ok_or_else(|| {
            ExperimentError::Skipped(format!("{path} is not found; run in the project's folder"))
        })
}

/// Where a broker with these properties listens.
fn port_of(properties: &str) -> Option<u16> {
    let line = properties.lines().find_map(|line| line.strip_prefix("advertised.listeners="))?;
    line.rsplit_once(':')?.1.trim().parse().ok()
}

/// A port of the loopback device that nobody has now.
pub fn free_port() -> Result<u16, ExperimentError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).doing("find a free port")?;
    Ok(listener.local_addr().doing("find a free port")?.port())
}

/// Runs client work to its end, on this thread.
pub fn block_on<T>(
    work: impl Future<Output = Result<T, ExperimentError>>,
) -> Result<T, ExperimentError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.doing("make a runtime for the client")?;
    tokio::task::LocalSet::new().block_on(&runtime, work)
}

/// Like [`block_on`], on the last core. A server's only shard takes the first, and a round trip
/// differs by half between a client that shares that core and one that does not.
pub fn block_on_last_core<T>(
    work: impl Future<Output = Result<T, ExperimentError>>,
) -> Result<T, ExperimentError> {
    let cores = sched_getaffinity(None).doing("ask for this thread's cores")?;
    allowed_cores().pop().map_or(Ok(()), crate::measure::pin)?;
    let done = block_on(work);
    sched_setaffinity(None, &cores).doing("give this thread its cores back").and(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Not uringlog, but a child of ours that says something and ends.
    fn one_that_ends(folder: &Path, endings: &Endings) -> Server {
        let log = folder.join("said.log");
        let mut command = Command::new("sh");
        command.args(["-c", "echo its last words >&2; exit 3"]);
        command.stderr(File::create(&log).expect("a file"));
        Server {
            address: String::new(),
            data: folder.join("server/data"),
            log,
            process: Process::Child(command.spawn().expect("it starts")),
            is_told: false,
            endings: endings.clone(),
        }
    }

    #[test]
    fn a_server_that_ended_is_named_with_its_last_words() {
        let folder = tempfile::tempdir().expect("a folder");
        let endings = Endings::default();
        let mut server = one_that_ends(folder.path(), &endings);
        let how = server.ending(STOP_MAX).expect("it ends at once");
        assert!(how.ends_with("exit status: 3; it last said: its last words"), "{how}");
        assert_eq!(server.stop().expect_err("it had ended").to_string(), format!("wrong: {how}"));
        let lost = || ExperimentError::Wrong("lost".to_owned());
        assert_eq!(endings.explain(lost()).to_string(), "wrong: lost");
        drop(one_that_ends(folder.path(), &endings));
        let text = endings.explain(lost()).to_string();
        assert!(text.contains("has ended") && text.ends_with("(wrong: lost)"), "{text}");
    }

    #[test]
    fn a_used_folder_tells_its_port() {
        let properties = "node.id=1\nadvertised.listeners=PLAINTEXT://127.0.0.1:40123\nx=y\n";
        assert_eq!(port_of(properties), Some(40_123));
        assert_eq!(port_of("node.id=1\n"), None);
    }

    #[test]
    fn the_script_is_found_and_a_process_knows_whether_it_lives() {
        assert!(script(KAFKA_SCRIPT).is_ok_and(|file| file.is_file()));
        assert!(is_alive(rustix::process::getpid()));
        let mut child = Command::new("true").spawn().expect("it starts");
        let pid = Pid::from_child(&child);
        child.wait().expect("it ends");
        assert!(!is_alive(pid));
    }
}
