//! Directories and ports that can't be had: the server says why and ends with an error.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::refusal::lacks_io_uring;
use crate::skip::skip;
use crate::support::batch::{self, of};
use crate::support::mount::Mount;
use crate::support::process::{Launch, SharedDirectory, directory, free_ports};
use crate::support::{ENGINES, sampled, wait};

pub const NOBODY: u32 = 65_534;

fn open_to_all(path: &Path) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is ours");
}

/// A copy of the binary that another user may run, wherever this one lies.
pub fn public_binary(place: &SharedDirectory) -> PathBuf {
    open_to_all(place.path());
    let to = place.path().join("uringlog");
    let from = env!("CARGO_BIN_EXE_uringlog");
    if fs::hard_link(from, &to).is_err() {
        fs::copy(from, &to).expect("there is room for a copy");
    }
    to
}

/// Returns whether servers can run as another user, and otherwise reports the test as skipped.
pub fn can_change_user() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skip("running a server as another user needs root");
    }
    is_root
}

pub fn by_nobody() -> [String; 4] {
    let user = |flag: &str| format!("--{flag}={NOBODY}");
    ["setpriv".to_owned(), user("reuid"), user("regid"), "--clear-groups".to_owned()]
}

pub fn assert_says(output: &str, words: &[&str]) {
    for word in words {
        assert!(output.contains(word), "`{word}` is missing in:\n{output}");
    }
}

#[test]
fn a_directory_without_permission_is_named_with_the_remedy() {
    if !can_change_user() {
        return;
    }
    let bin = directory();
    let place = directory();
    let binary = public_binary(&bin);
    open_to_all(place.path());
    let closed = place.path().join("data");
    fs::create_dir(&closed).expect("it is ours");
    let absent = place.path().join("absent");
    for path in [&closed, &absent] {
        let launch = Launch::at("auto", path).binary(binary.clone()).wrapped(by_nobody());
        let output = launch.refusal();
        assert_says(&output, &[&path.display().to_string(), "ermission", "--dir"]);
    }
    assert!(fs::read_dir(&closed).expect("it is there").next().is_none(), "nothing was left in it");
}

#[test]
fn a_file_system_that_has_shut_down_is_named_as_failed() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    const SHUT_DOWN: &str = "import fcntl, os, sys\n\
                             fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, bytes(4))";
    let mount = Mount::xfs(320);
    fs::create_dir(mount.outside("data")).expect("it is ours");
    let mut python = std::process::Command::new("python3");
    assert!(python.args(["-c", SHUT_DOWN]).arg(mount.outside("")).status().expect("run").success());
    let data = mount.path().join("data");
    let launch = Launch::at("auto", &data).wrapped(mount.wrapper());
    assert_says(&launch.refusal(), &["Input/output error", "dmesg"]);
    for tool in [&["recover"][..], &["doctor", "--dir"]] {
        let output = launch.command(tool).arg(&data).output().expect("it is built");
        assert_eq!(output.status.code(), Some(1));
        let said = [output.stdout, output.stderr].concat();
        assert_says(&String::from_utf8_lossy(&said), &["Input/output error"]);
    }
}

#[test]
fn a_directory_on_a_read_only_file_system_is_named_with_the_remedy() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("ro");
    for path in [mount.path().to_owned(), mount.path().join("data")] {
        let output = Launch::at("auto", &path).wrapped(mount.wrapper()).refusal();
        assert_says(&output, &[&mount.path().display().to_string(), "ead-only", "--dir"]);
    }
}

#[test]
fn a_file_in_place_of_the_directory_is_named() {
    let place = directory();
    let file = place.path().join("data");
    fs::write(&file, "not a directory").expect("it is ours");
    let output = Launch::at("auto", &file).refusal();
    assert_says(&output, &[&file.display().to_string()]);
    assert_eq!(fs::read(&file).expect("still there"), b"not a directory");
}

#[test]
fn a_port_in_use_is_named_and_nothing_is_written() {
    let port = free_ports(2);
    let _holder = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("it is free");
    let launch = Launch::new("auto").shards(2);
    let output = launch.refusal_on(port);
    assert_says(&output, &[&format!("127.0.0.1:{port}"), "use", "--listen"]);
    // The refusal has cost nothing.
    let broker = launch.start();
    broker.connect().create("topic", 2, &[]);
}

#[test]
fn a_corrupt_meta_properties_is_named_with_its_line_and_left_alone() {
    let cases: [(&[u8], &str); 5] = [
        (b"", "meta.properties"),
        (b"\x00\x01\x02noise\xff\xfe", "meta.properties"),
        (b"version=1\nnode.id=one\ncluster.id=AAAAAAAAAAAAAAAAAAAAAA\n", "meta.properties:2"),
        (b"version=7\nnode.id=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAA\n", "meta.properties:1"),
        (b"version=1\nnode.id=9\ncluster.id=AAAAAAAAAAAAAAAAAAAAAA\n", "meta.properties:2"),
    ];
    for (text, named) in cases {
        let place = directory();
        let file = place.path().join("meta.properties");
        fs::write(&file, text).expect("it is ours");
        let output = Launch::at("auto", place.path()).refusal();
        assert_says(&output, &[named]);
        assert_eq!(fs::read(&file).expect("still there"), text, "it is left alone");
    }
}

#[test]
fn a_directory_in_use_is_refused_and_its_holder_named_and_undisturbed() {
    for engine in sampled(ENGINES) {
        let place = directory();
        let broker = Launch::at(engine, place.path()).start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        client.accepted("topic", 0, of(&["first"]));
        let output = Launch::at(engine, place.path()).refusal();
        assert_says(&output, &[".lock", &format!("process {}", broker.pid())]);
        client.accepted("topic", 0, of(&["second"]));
        assert_eq!(batch::consume(&mut client, "topic", 0, 0).len(), 2);
        // However the holder ends, its lock is gone with it.
        drop(client);
        let broker = broker.kill().start();
        let mut client = broker.connect();
        assert_eq!(batch::consume(&mut client, "topic", 0, 0).len(), 2);
    }
}

#[test]
fn unknown_settings_and_values_out_of_range_are_refused_with_what_is_meant() {
    let cases = [
        ("log.segment.byte=1", vec!["log.segment.byte", "log.segment.bytes"]),
        ("log.segment.bytes=many", vec!["log.segment.bytes", "many"]),
        ("message.max.bytes=-1", vec!["message.max.bytes", "-1"]),
        ("node.id", vec!["node.id"]),
    ];
    for (setting, words) in cases {
        let output = Launch::new("auto").set(setting).refusal();
        assert_says(&output, &words);
    }
}

#[test]
fn the_start_line_names_broker_address_shards_and_engine() {
    if lacks_io_uring() {
        return;
    }
    for engine in ENGINES {
        let port = free_ports(3);
        let other = port + 2;
        let launch = Launch::new(engine)
            .shards(2)
            .set(&format!("listeners=PLAINTEXT://127.0.0.1:{port},OTHER://127.0.0.1:{other}"))
            .set("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT");
        let broker = launch.spawn(port);
        let first = format!("ready: broker 1 on 127.0.0.1:{port}, 2 shards ");
        let rest = format!(", engine {engine}\n");
        let second = format!("ready: the same broker at 127.0.0.1:{other}\n");
        // Lines of standard error may come between the two.
        wait::until("both lines are there", || broker.output().contains(&second));
        assert_says(&broker.output(), &[&first, &rest]);
    }
}
