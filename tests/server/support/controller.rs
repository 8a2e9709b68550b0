//! A controller of Apache Kafka, for a test that needs a cluster.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::process::{Launch, free_ports};
use super::wait;
use crate::skip::skip;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/kafka");
const NODE_ID: &str = "100";

/// A running controller, which is killed when it is dropped.
pub struct Controller {
    child: Child,
    address: String,
    _directory: TempDir,
}

impl Controller {
    /// Returns `None`, with the test reported as skipped, if Apache Kafka is not installed.
    pub fn start() -> Option<Controller> {
        if !is_kafka_installed() {
            skip("it needs Apache Kafka: scripts/kafka install");
            return None;
        }
        let directory = tempfile::tempdir().expect("a temporary directory");
        let port = free_ports(1);
        let address = format!("127.0.0.1:{port}");
        let mut format = Command::new(SCRIPT);
        format.arg("format-controllers").arg(directory.path()).arg(format!("{NODE_ID}@{address}"));
        let formatted = format.output().expect("the script starts");
        assert!(formatted.status.success(), "{formatted:?}");

        let mut run = Command::new(SCRIPT);
        run.arg("run").arg(directory.path().join(NODE_ID));
        let child = run.stdout(Stdio::null()).spawn().expect("the script starts");
        let controller = Controller { child, address, _directory: directory };
        wait::until("the controller listens", || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        });
        Some(controller)
    }

    /// Makes a launch start a broker of this cluster.
    pub fn member(&self, launch: Launch, node_id: i32) -> Launch {
        launch.with(&["--join", &self.address, "--node-id", &node_id.to_string()])
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The script would download Kafka, which a test must not cause.
fn is_kafka_installed() -> bool {
    let home_cache = std::env::home_dir().unwrap_or_default().join(".cache");
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or(home_cache, PathBuf::from);
    let mut entries = fs::read_dir(cache.join("uringlog")).into_iter().flatten().flatten();
    entries.any(|entry| {
        let is_kafka = entry.file_name().to_string_lossy().starts_with("kafka-");
        is_kafka && entry.path().join(".complete").exists()
    })
}
