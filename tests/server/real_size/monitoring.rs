//! The metrics, the status page and `topic describe` read no segment.

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};

use super::directory::{Aged, TOPIC};
use super::reads::{GROUP, commit_old_offsets};
use super::server::{self, Step};
use crate::support::process::{Broker, Launch};

const PAGES: [&str; 3] = ["/metrics", "/status", "/status?limit=1000&group=replay"];

/// Looks at the topic, and at a group that lags in every partition.
pub fn look_at_everything(aged: &Aged, launch: &Launch) {
    let broker = server::start(aged, launch);
    commit_old_offsets(aged, &mut broker.connect());

    let step = Step::begin("monitoring", &broker);
    let segments = aged.segment_count() + aged.partition_count();
    assert!(segments <= broker.gauge("partition_segments"));
    let sealed_bytes = aged.sealed_end() * aged.history.batch(0).size().0;
    assert!(aged.partition_count() * sealed_bytes < broker.gauge("log_size_bytes"));
    assert!(broker.gauge("group_lag_records") > 0);
    for page in PAGES {
        assert!(broker.get(page).contains(GROUP), "{page} lacks the group");
    }
    let described = describe(launch, &broker).output().expect("the program starts");
    assert!(described.status.success(), "{described:?}");
    let lines = String::from_utf8_lossy(&described.stdout).lines().count();
    assert!(aged.partitions().len() < lines, "{described:?}");
    step.end(aged, &broker, 0);
    server::await_idle(&broker);

    let mut describing = describe(launch, &broker);
    describing.stdout(Stdio::null()).stderr(Stdio::null());
    let mut describing = describing.spawn().expect("the program starts");
    let _unanswered = PAGES.map(|page| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, broker.http)).expect("--http");
        write!(stream, "GET {page} HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("the server runs");
        stream
    });
    server::stop(broker);
    describing.kill().expect("it is ours");
    describing.wait().expect("it is ours");
}

fn describe(launch: &Launch, broker: &Broker) -> Command {
    let mut command = launch.command(&["topic", "describe", TOPIC]);
    command.env("URINGLOG_BOOTSTRAP", format!("127.0.0.1:{}", broker.port()));
    command
}
