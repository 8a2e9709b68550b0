//! A server process, and commands that are run against it.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_uringlog");

/// A server on a free port, ended with the test.
pub struct Serving {
    child: Child,
    pub address: String,
    _directory: tempfile::TempDir,
}

/// What a command left behind.
#[derive(Debug)]
pub struct Said {
    pub out: String,
    pub err: String,
    pub code: Option<i32>,
}

impl Said {
    /// What it printed, having ended well.
    pub fn fine(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.err);
        self.out
    }

    /// What it said on standard error, having failed.
    pub fn failed(self) -> String {
        assert_eq!(self.code, Some(1), "{}", self.out);
        assert_eq!(self.out, "");
        self.err
    }
}

impl Serving {
    pub fn start() -> Serving {
        Serving::with_options(&[])
    }

    /// With ACLs, which don't bind the commands of the tests.
    pub fn with_authorizer() -> Serving {
        let class = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        Serving::with_options(&["--set", class, "--set", "super.users=User:ANONYMOUS"])
    }

    pub fn with_options(options: &[&str]) -> Serving {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut serve = Command::new(PROGRAM);
        serve.args(["serve", "--listen", "127.0.0.1:0", "--dir"]).arg(directory.path());
        serve.args(options);
        Serving::spawn(serve, directory)
    }

    /// Starts a `serve` command, with one shard and a small journal. It keeps its data in
    /// `directory`, which is removed after the server has ended.
    pub fn spawn(mut serve: Command, directory: tempfile::TempDir) -> Serving {
        let mut child = serve
            .args(["--shards", "1", "--set", "journal.bytes=4194304"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program is built");
        // By way of eprintln, so that it is shown only when the test fails.
        let log = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        std::thread::spawn(|| log.map_while(Result::ok).for_each(|line| eprintln!("{line}")));
        let out = child.stdout.take().expect("it is piped");
        let lines = BufReader::new(out).lines().map(|line| line.expect("text"));
        let ready = lines.take(2).find(|line| line.starts_with("ready: ")).expect("a line");
        let address = ready.split([' ', ',']).find(|word| word.starts_with("127.0.0.1:"));
        let address = address.expect("the line names the address").to_owned();
        Serving { child, address, _directory: directory }
    }

    /// A server with an empty topic.
    pub fn with_topic(name: &str) -> Serving {
        let server = Serving::start();
        server.fine(&format!("topic create {name} --partitions 1"));
        server
    }

    /// The command, its words apart by blanks.
    pub fn command(&self, line: &str) -> Command {
        command(line, &self.address)
    }

    pub fn say(&self, line: &str) -> Said {
        said(self.command(line), b"")
    }

    pub fn fine(&self, line: &str) -> String {
        self.say(line).fine()
    }

    /// Whether a topic has no records. A read that retention overtakes fails, and counts as no.
    pub fn is_emptied(&self, topic: &str) -> bool {
        let said = self.say(&format!("consume {topic}"));
        said.code == Some(0) && said.out.is_empty()
    }

    /// With this on standard input.
    pub fn feed(&self, line: &str, input: &[u8]) -> String {
        said(self.command(line), input).fine()
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.fine(&format!("{line} --json"))).expect("JSON")
    }

    /// Each line of what it prints.
    pub fn json_lines(&self, line: &str) -> Vec<Value> {
        let text = self.fine(&format!("{line} --json"));
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        kill_server(&mut self.child);
    }
}

/// Kills a server. Fails if the server has aborted before, as it does at a panic.
pub fn kill_server(server: &mut Child) {
    server.kill().expect("it is ours");
    let has_aborted = server.wait().expect("it ends").signal() == Some(libc::SIGABRT);
    assert!(!has_aborted || std::thread::panicking(), "the server has panicked");
}

/// A command that finds its server at this address.
pub fn command(line: &str, address: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(line.split_whitespace()).env("URINGLOG_BOOTSTRAP", address);
    command.env_remove("NO_COLOR").env_remove("RUST_LOG").env("URINGLOG_PROFILE", "");
    command
}

/// Runs it to its end.
pub fn said(mut command: Command, input: &[u8]) -> Said {
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = pipes.spawn().expect("the program is there");
    let mut pipe = child.stdin.take().expect("it is piped");
    // Few bytes: a pipe takes them whether they are read or not.
    pipe.write_all(input).expect("a pipe takes that much");
    drop(pipe);
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Said { out: text(output.stdout), err: text(output.stderr), code: output.status.code() }
}
