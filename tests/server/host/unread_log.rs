//! A standard error that nobody reads, as behind a container's stalled log driver.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, mkfifoat};

use crate::support::process::{Broker, Launch};

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The lines of so many requests are more than the server holds.
const REQUESTS: usize = 1_500;

/// Starts a server whose standard error is a full named pipe, and returns that pipe.
fn start_with_a_full_pipe(folder: &Path) -> (Broker, File) {
    let path = folder.join("log");
    mkfifoat(CWD, &path, Mode::RWXU).expect("a named pipe");
    let pipe = File::options().read(true).write(true).open(&path).expect("it opens at once");
    let mut filler = File::options();
    let mut filler =
        filler.write(true).custom_flags(libc::O_NONBLOCK).open(&path).expect("it has a reader");
    while filler.write(b"\n").is_ok() {}
    let redirect = ["sh", "-c", r#"exec "$@" 2>"$0""#, path.to_str().expect("the name is ASCII")];
    let launch = Launch::new("auto").set(AUTHORIZER).set("super.users=User:ANONYMOUS");
    let launch = launch.with(&["--log-level", "trace"]).wrapped(redirect);
    (launch.start(), pipe)
}

/// The shard logs the authorization of each request.
fn log_until_lines_are_dropped(broker: &Broker) {
    let topic = "t".repeat(200);
    let mut client = broker.connect();
    client.create(&topic, 1, &[]);
    for _ in 0..REQUESTS {
        assert_eq!(client.end(&topic, 0), 0);
    }
    assert_ne!(broker.count("log_lines_dropped"), 0);
}

#[test]
fn a_server_starts_serves_and_stops_although_its_log_is_not_read() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (broker, _pipe) = start_with_a_full_pipe(folder.path());
    log_until_lines_are_dropped(&broker);
    let (stopped, _) = broker.stop();
    assert!(stopped.status.success());
}

#[test]
fn the_log_says_how_many_lines_it_lacks_once_it_is_read_again() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (broker, pipe) = start_with_a_full_pipe(folder.path());
    log_until_lines_are_dropped(&broker);
    assert!(broker.get("/status").contains("The log lacks"));
    let mut lines = BufReader::new(pipe).lines().map(|line| line.expect("text"));
    let report = lines.find(|line| line.contains("log lines were dropped")).expect("a report");
    let dropped = broker.count("log_lines_dropped");
    assert!(report.contains(&format!(" {dropped} log lines")), "{report}");
}
