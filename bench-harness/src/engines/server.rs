//! Runs a server in a process of its own. The server is uringlog (this program, started as
//! `serve`), Apache Kafka (started by `scripts/kafka`), or the minimal server [`crate::floor`].

pub mod cluster;
pub mod tls;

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

use self::tls::{Certificate, TlsListener};
use super::cgroup::Cgroup;
use crate::cell::{Context, Endings, EngineName, Mode};
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::parameters::Scale;

/// The setting for the number of shards. Without it a server gets one shard, and with an empty
/// value the server chooses.
pub const SHARDS: &str = "uringlog.shards";
/// The name under which the floor is recorded in place of an engine's name.
pub const FLOOR: &str = "floor";
/// The name of Kafka with its default of no syncs, where it stands beside durable servers.
pub const KAFKA_NO_SYNC: &str = "kafka-no-sync";
/// The name of uringlog in page-cache mode, where it stands beside that Kafka.
pub const URING_NO_SYNC: &str = "uring-no-sync";
/// The name of a uringlog that loads all old records into the page cache, and splices them.
pub const URING_SPLICE: &str = "uring-splice";
/// The name of one that copies them from the page cache instead.
pub const URING_COPY: &str = "uring-copy";

const ANY_PORT: &str = "127.0.0.1:0";
/// The script's path within the project.
pub const KAFKA_SCRIPT: &str = "scripts/kafka";
/// The Debian package has the project's scripts in this folder of `/usr`.
const PACKAGE_FOLDER: &str = "share/uringlog";
/// A server that takes longer for an orderly stop is killed.
const STOP_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A connection may fail that long before the server's process is seen to have ended.
const END_AFTER_FAILURE: Duration = Duration::from_millis(500);

/// A running server; killed when it is dropped.
pub struct Server {
    /// Host and port of its first listener.
    pub address: String,
    /// Host and port of its listener with TLS, if it was started with a certificate.
    tls_address: Option<String>,
    /// Holds a directory for each partition, `TOPIC-NUMBER`.
    pub data: PathBuf,
    /// The file that receives the server's messages.
    log: PathBuf,
    process: Process,
    /// Whether the harness has stopped or killed the server, so that its exit is expected.
    is_exit_expected: bool,
    endings: Endings,
}

/// What a server is started with besides its settings.
#[derive(Default)]
pub struct Surroundings<'a> {
    /// A cgroup to join.
    pub cgroup: Option<&'a Cgroup>,
    /// Options of Kafka's JVM, in the place of its heap size.
    pub java: Option<String>,
    /// With a certificate the server gets a second listener, which speaks TLS.
    pub certificate: Option<Certificate>,
}

impl Surroundings<'_> {
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        match self.cgroup {
            Some(cgroup) => cgroup.command(program),
            None => Command::new(program),
        }
    }
}

enum Process {
    /// A child process: uringlog or the floor. Its output pipe stays open for further messages.
    Child(Child),
    /// Kafka, which is not our child: a script started it and has exited.
    Kafka { pid: Pid, folder: PathBuf },
}

impl Server {
    /// Starts the cell's engine in its mode, on a free port of the loopback device, with data in
    /// `name` of the cell's folder. Settings are the server's, by Kafka's names (`NAME`, `VALUE`).
    ///
    /// # Errors
    /// Fails if the server does not start. The error includes the server's messages.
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
        let mut settings = settings.to_vec();
        if is_ours {
            settings.push(("uringlog.write.cache.bytes.max", "0"));
        }
        Server::start(context, name, &settings)
    }

    /// Starts the cell's engine. uringlog listens on `address`; Kafka keeps its folder's port.
    pub fn start_on(
        context: &Context,
        name: &str,
        address: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        let engine = context.engine().expect("an experiment with servers has cells for engines");
        Server::launch(context, engine, &Surroundings::default(), name, address, settings)
    }

    /// Starts one of several servers of a cell, with its data in the folder `name`.
    pub fn start_as(
        context: &Context,
        engine: EngineName,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        Server::launch(context, engine, &Surroundings::default(), name, ANY_PORT, settings)
    }

    /// Starts an engine in `surroundings`, with its data in a folder of the engine's name.
    pub fn start_in(
        context: &Context,
        engine: EngineName,
        settings: &[(&str, &str)],
        surroundings: &Surroundings,
    ) -> Result<Server, ExperimentError> {
        Server::launch(context, engine, surroundings, engine.name(), ANY_PORT, settings)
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
        Ok(Server {
            address,
            tls_address: None,
            data,
            log,
            process,
            is_exit_expected: false,
            endings: context.endings.clone(),
        })
    }

    fn launch(
        context: &Context,
        engine: EngineName,
        surroundings: &Surroundings,
        name: &str,
        address: &str,
        settings: &[(&str, &str)],
    ) -> Result<Server, ExperimentError> {
        let folder = context.folder.join(name);
        let folder = folder.as_path();
        fs::create_dir_all(folder).doing_to("make the folder", folder)?;
        let log = context.logs.join(context.file_name(name)).with_added_extension("server.log");
        let mode = context.mode().unwrap_or(Mode::PageCache);
        let tls = surroundings.certificate.as_ref().map(TlsListener::new).transpose()?;
        let endings = &context.endings;
        let place = Place { engine, mode, folder, log, endings, surroundings, tls };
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

    /// Returns the address for a client, which speaks TLS if it has a certificate to trust.
    pub fn address_for(&self, certificate: Option<&Certificate>) -> &str {
        certificate.and(self.tls_address.as_ref()).unwrap_or(&self.address)
    }

    /// Connects a new client to the server.
    pub async fn client(&self) -> Result<Client, ExperimentError> {
        Ok(Client::connect(&self.address, ClientOptions::default()).await?)
    }

    /// Returns the server's process id.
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

    /// Moves the threads of a paused uringlog that was started on one core to `cores`, as if it had
    /// been started on those. The shard and the io_uring workers keep their core. New threads
    /// inherit the affinity of the main thread.
    pub fn spread_over(&self, cores: &[usize]) -> Result<(), ExperimentError> {
        let mut set = CpuSet::new();
        for core in cores {
            set.set(*core);
        }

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

    /// Suspends the server until [`Server::resume`]. For uringlog it also waits until system calls
    /// in progress, such as a sync, have returned.
    pub fn pause(&self) -> Result<(), ExperimentError> {
        kill_process(self.pid(), Signal::STOP).doing("pause the server")?;
        if matches!(self.process, Process::Kafka { .. }) {
            return Ok(());
        }
        let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let wait = || waitid(WaitId::Pid(self.pid()), until).map(drop);
        rustix::io::retry_on_intr(wait).doing("wait for the server to pause")
    }

    /// Lets the server continue after [`Server::pause`].
    pub fn resume(&self) -> Result<(), ExperimentError> {
        kill_process(self.pid(), Signal::CONT).doing("resume the server")
    }

    /// Waits up to `patience` for the server to exit unexpectedly. Returns a description of the
    /// exit with the server's last message, or `None` if the server still runs.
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

    /// Stops the server with SIGTERM, and waits for its exit.
    ///
    /// # Errors
    /// Fails if the server had exited before, does not exit in time, or exits with an error.
    pub fn stop(mut self) -> Result<(), ExperimentError> {
        self.is_exit_expected = true;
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
        let status = child.wait().doing("wait for the server")?;
        if !status.success() {
            return Err(ExperimentError::Wrong(format!(
                "the server's stop was not clean: {status}"
            )));
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit. Data that was only in the server's memory is lost.
    pub fn kill(mut self) -> Result<(), ExperimentError> {
        self.is_exit_expected = true;
        self.end().doing("kill the server")
    }

    /// Kills the server and removes its folder.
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
        // A server is dropped without a stop after a failure, whose cause may be the server's exit.
        if !self.is_exit_expected
            && let Some(how) = self.ending(END_AFTER_FAILURE)
        {
            self.endings.add(how);
        }
        // An error means that the server has exited already, or that it cannot be killed.
        drop(self.end());
        if let Process::Kafka { folder, .. } = &self.process {
            drop(fs::remove_file(folder.join("pid")));
        }
        // An empty log file is not worth keeping.
        if fs::metadata(&self.log).is_ok_and(|metadata| metadata.len() == 0) {
            drop(fs::remove_file(&self.log));
        }
    }
}

/// Describes a server that is about to be started.
struct Place<'a> {
    engine: EngineName,
    mode: Mode,
    folder: &'a Path,
    /// The file that receives the server's messages.
    log: PathBuf,
    endings: &'a Endings,
    surroundings: &'a Surroundings<'a>,
    tls: Option<TlsListener<'a>>,
}

impl Place<'_> {
    fn server(&self, address: String, process: Process) -> Server {
        let data = self.folder.join("data");
        let log = self.log.clone();
        Server {
            address,
            tls_address: self.tls.as_ref().map(|listener| listener.address.clone()),
            data,
            log,
            process,
            is_exit_expected: false,
            endings: self.endings.clone(),
        }
    }
}

fn ends_within(pid: Pid, patience: Duration) -> bool {
    let started = Instant::now();
    while is_alive(pid) {
        if patience <= started.elapsed() {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Whether the process exists and is not a zombie, which has exited but has not been reaped.
fn is_alive(pid: Pid) -> bool {
    let path = format!("/proc/{}/stat", pid.as_raw_nonzero());
    let Ok(stat) = fs::read_to_string(path) else { return false };
    // The state follows the program's name, which is in parentheses.
    stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

fn start_uringlog(
    place: &Place<'_>,
    listen: &str,
    settings: &[(&str, &str)],
) -> Result<Server, ExperimentError> {
    let Place { engine, mode, folder, log, surroundings, .. } = place;
    let data = folder.join("data");
    let program = std::env::current_exe().doing("find this program")?;
    let mut command = surroundings.command(program);
    // The user's variables may configure a production server, and no figure would record them.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"URINGLOG_") {
            command.env_remove(name);
        }
    }
    command.args(["serve", "--listen", listen]);
    if settings.iter().all(|(name, _)| *name != SHARDS) {
        command.args(["--shards", "1"]);
    }
    command.args(["--engine", engine.name(), "--durability", mode.name(), "--dir"]).arg(&data);
    for (name, value) in settings.iter().filter(|setting| **setting != (SHARDS, "")) {
        command.arg("--set").arg(format!("{name}={value}"));
    }
    for setting in place.tls.iter().flat_map(|listener| listener.of_uringlog(listen)) {
        command.arg("--set").arg(setting);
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
    // The server gets its own process group, so that Ctrl-C reaches only the harness, which then
    // stops its servers.
    command.stdout(Stdio::piped()).stderr(errors).stdin(Stdio::null()).process_group(0);
    let mut child = command.spawn().doing("start the server")?;
    for line in BufReader::new(child.stdout.as_mut().expect("it is piped")).lines() {
        let line = line.doing("read what the server says")?;
        if let Some(address) = ready_address(&line) {
            return Ok((address.to_owned(), Process::Child(child)));
        }
    }
    // The server has closed its output, so it has exited or is about to.
    let status = child.wait().doing("wait for the server")?;
    let said = fs::read_to_string(log).unwrap_or_default();
    let said = match said.trim() {
        "" => String::new(),
        said => format!(": {said}"),
    };
    Err(ExperimentError::Wrong(format!("{engine} did not start: {status}{said}")))
}

/// Extracts the address from a line of the form `ready: broker ID on ADDRESS, ...`.
fn ready_address(line: &str) -> Option<&str> {
    let (_id, rest) = line.strip_prefix("ready: broker ")?.split_once(" on ")?;
    let (address, _) = rest.split_once(',')?;
    Some(address)
}

fn start_kafka(place: &Place<'_>, settings: &[(&str, &str)]) -> Result<Server, ExperimentError> {
    let Place { mode, folder, log, .. } = place;
    let script = script(KAFKA_SCRIPT)?;
    // A folder that was used before keeps the ports in its properties.
    let properties = fs::read_to_string(folder.join("server.properties")).ok();
    let port = match properties.as_deref().and_then(port_of) {
        Some(port) => port,
        None => free_port()?,
    };

    let mut command = place.surroundings.command(script);
    if let Some(heap) = &place.surroundings.java {
        command.env("KAFKA_HEAP", heap);
    }
    command.arg("start").arg(folder).arg(port.to_string());
    if *mode == Mode::Device {
        command.arg("log.flush.interval.messages=1");
    }
    for (name, value) in settings {
        command.arg(format!("{name}={value}"));
    }
    let address = format!("127.0.0.1:{port}");
    if let Some(listener) = &place.tls {
        command.args(listener.of_kafka(&address)?);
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
    let mut server = place.server(address, Process::Kafka { pid, folder: folder.into() });
    if let Some(properties) = &properties {
        server.tls_address = tls::address_in(properties).map(str::to_owned);
    }
    Ok(server)
}

/// Finds a script by its path within the project. The search goes upwards from the program, then
/// from the folder where the program was built, and last from the current folder.
///
/// # Errors
/// [`ExperimentError::Skipped`] when it is in none of them.
pub fn script(path: &str) -> Result<PathBuf, ExperimentError> {
    let here = std::env::current_dir().ok();
    let program = std::env::current_exe().ok();
    let built = Some(PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    for start in [program, built, here].into_iter().flatten() {
        for folder in start.ancestors() {
            let candidates = [folder.join(path), folder.join(PACKAGE_FOLDER).join(path)];
            if let Some(file) = candidates.into_iter().find(|file| file.is_file()) {
                return Ok(file);
            }
        }
    }
    Err(ExperimentError::Skipped(format!(
        "{path} is not found; run in the project's folder, or in the unpacked archive"
    )))
}

/// Returns the port that a broker with these properties listens on.
fn port_of(properties: &str) -> Option<u16> {
    let line = properties.lines().find_map(|line| line.strip_prefix("advertised.listeners="))?;
    let (_host, port) = line.rsplit_once(':')?;
    port.trim().parse().ok()
}

/// Returns a loopback port that is free at the moment.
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
    if let Some(last_core) = allowed_cores().pop() {
        crate::measure::pin(last_core)?;
    }
    let outcome = block_on(work);
    sched_setaffinity(None, &cores).doing("give this thread its cores back")?;
    outcome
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
            tls_address: None,
            data: folder.join("server/data"),
            log,
            process: Process::Child(command.spawn().expect("it starts")),
            is_exit_expected: false,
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
    fn a_used_folder_tells_its_ports() {
        let properties = "node.id=1\nadvertised.listeners=PLAINTEXT://127.0.0.1:40123\nx=y\n";
        assert_eq!(port_of(properties), Some(40_123));
        assert_eq!(port_of("node.id=1\n"), None);
        let with_tls =
            format!("{properties}listeners=PLAINTEXT://a:1,SSL://b:2,CONTROLLER://c:3\n");
        assert_eq!((tls::address_in(properties), tls::address_in(&with_tls)), (None, Some("b:2")));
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
