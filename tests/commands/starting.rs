//! What `uringlog serve` says to a person and to systemd, from its start to its stop.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::serving::{command, said};

/// A server in a working directory, with the test as its service manager. Killed when dropped.
struct Service<'a> {
    child: Child,
    home: &'a Path,
    manager: UnixDatagram,
}

impl Service<'_> {
    /// `kind` is `@` for an abstract socket.
    fn start<'a>(home: &'a Path, options: &str, kind: &str) -> Service<'a> {
        let name = home.join(uuid::Uuid::new_v4().to_string()).display().to_string();
        let address = match kind {
            "@" => SocketAddr::from_abstract_name(&name),
            _ => SocketAddr::from_pathname(&name),
        };
        let manager = UnixDatagram::bind_addr(&address.expect("short")).expect("it is free");
        manager.set_read_timeout(Some(Duration::from_secs(60))).expect("not zero");
        let log = File::create(home.join("log")).expect("ours");
        let mut command = command(&format!("serve {options}"), "");
        command.current_dir(home).env("NOTIFY_SOCKET", format!("{kind}{name}"));
        command.env("URINGLOG_SHARDS", "1").env("URINGLOG_JOURNAL_BYTES", "4194304");
        command.stdout(log.try_clone().expect("a descriptor")).stderr(log);
        let service = Service { child: command.spawn().expect("it is built"), home, manager };
        service.await_state("READY=1\n");
        service
    }

    fn await_state(&self, state: &str) {
        let mut told = [0; 200];
        self.manager.recv(&mut told).unwrap_or_else(|error| panic!("{error}: {}", self.log()));
        assert!(told.starts_with(state.as_bytes()));
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.join("log")).expect("text")
    }

    fn address_after(&self, words: &str) -> String {
        let log = self.log();
        let (_, rest) = log.split_once(words).expect(&log);
        rest.split([',', '/', '\n']).next().expect("a first piece").to_owned()
    }

    /// Stops it; what it has said holds the first texts and none of the second.
    fn stop(mut self, present: &[&str], absent: &[&str]) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("it runs");
        self.await_state("STOPPING=1\n");
        assert!(self.child.wait().expect("it ends").success());
        let log = self.log();
        assert!(log.ends_with("stopped: all data is safe on disk\n"), "{log}");
        present.iter().for_each(|text| assert!(log.contains(text), "no {text:?} in {log}"));
        absent.iter().for_each(|text| assert!(!log.contains(text), "{text:?} in {log}"));
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        crate::serving::kill_server(&mut self.child);
    }
}

#[test]
fn a_start_says_where_the_data_is_and_how_it_was_left() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let home = temporary.path().canonicalize().expect("it is there");
    let version = said(command("--version", ""), b"").fine();
    let first = format!("{}, data in {}/data (new)\n", version.trim(), home.display());
    let service = Service::start(&home, "--port 0", "");
    let next = format!("uringlog consume greetings -b {}", service.address_after("broker 1 on "));
    service.stop(&[&first, "records are on disk", &next], &["recover", "commit journal"]);

    let service = Service::start(&home, "--port 0 -v", "@");
    for line in ["topic create t", "topic delete t"] {
        said(command(line, &service.address_after("broker 1 on ")), b"").fine();
    }
    service.stop(&["created topic t", "deleted topic t"], &["(new)", "greetings", "not clean"]);

    drop(Service::start(&home, "--port 0", ""));
    Service::start(&home, "--port 0", "").stop(&["not clean: recovering", "recovered"], &[]);
}

#[test]
fn a_server_runs_from_kafkas_file_alone() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = "broker.id=7\nlisteners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:1\n\
                advertised.listeners=PLAINTEXT://box.invalid:19092\nlog.dirs=logs\n\
                num.io.threads=8\nuringlog.http=127.0.0.1:0\nuringlog.durability=page-cache\n";
    fs::write(home.path().join("any.toml"), file).expect("written");
    let service = Service::start(home.path(), "--config any.toml", "");
    let kafka = service.address_after("broker 7 on ");
    let http = service.address_after("http://");
    said(command("health", &kafka), b"").fine();
    assert!(said(command("cluster describe", &kafka), b"").fine().contains("box.invalid:19092"));
    assert!(said(command("health", &http), b"").failed().contains("speaks HTTP"));
    for (path, status) in [("/", " 200 "), ("/health", " 404 ")] {
        let mut stream = TcpStream::connect(&http).expect("open");
        let mut page = String::new();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("sent");
        stream.read_to_string(&mut page).expect("text");
        assert!(page.contains(status) && page.contains("/livez"), "{page}");
    }
    service.stop(&["/logs (new)", "without effect here: num.io.threads;", "page cache"], &[]);
    Service::start(home.path(), "--config any.toml --dir other", "").stop(&["/other (new)"], &[]);
}

#[test]
fn sighup_does_not_end_a_service() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let service = Service::start(home.path(), "--port 0", "");
    kill_process(Pid::from_child(&service.child), Signal::HUP).expect("it runs");
    said(command("health", &service.address_after("broker 1 on ")), b"").fine();
    service.stop(&[], &[]);
}
