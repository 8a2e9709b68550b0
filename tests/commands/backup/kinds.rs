//! Every command that writes to a directory, on directories of the wrong kind.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use uringlog::Store;

use super::{Place, Running, lines};

const SERVE: &str = "serve --listen 127.0.0.1:0 --shards 1 --set journal.bytes=4194304 --dir";

/// The commands that change a stopped data directory, each up to the directory's name.
const TOOLS: [&str; 8] = [
    "recover",
    "repair --in-place",
    "remote claim",
    "remote download",
    "remote repair",
    "cluster found",
    "cluster leave --accept-loss",
    "cluster accept",
];

impl Place {
    /// A stopped `data`, and its backup `copy`.
    pub(super) fn backed_up() -> Place {
        let place = Place::new();
        place.stop(place.filled(3), "data");
        place.back_up("");
        place
    }

    /// Ends a server that starts in spite of everything.
    #[track_caller]
    fn check_refused(&self, line: &str, words: &str) {
        let before = self.tree("");
        let mut command = std::process::Command::new("timeout");
        command.args(["20", super::PROGRAM]).args(line.split_whitespace());
        command.current_dir(self.path(""));
        let said = super::said(command, b"");
        assert_eq!(said.code, Some(if line.starts_with("repair") { 2 } else { 1 }), "{line}");
        assert!(said.err.contains(words), "{line}: {}", said.err);
        assert!(self.tree("") == before, "{line} has changed something");
    }

    /// What a server logs until it is ready. It is then killed.
    fn start_log(&self, name: &str) -> String {
        let log = std::fs::File::create(self.path("log")).expect("ours");
        let mut command = self.command(&format!("{SERVE} {name}"));
        let mut server =
            Running(command.stdout(Stdio::piped()).stderr(log).spawn().expect("built"));
        let out = BufReader::new(server.0.stdout.take().expect("it is piped"));
        assert!(out.lines().map_while(Result::ok).any(|line| line.starts_with("ready: ")));
        let read = || std::fs::read_to_string(self.path("log")).expect("text");
        super::wait_until("the log", || read().contains("data in"));
        read()
    }
}

#[test]
fn no_tool_changes_a_backup() {
    let place = Place::backed_up();
    place.say("cluster found data").fine();
    place.say("backup data of-broker").fine();
    for backup in ["copy", "of-broker"] {
        let advice = format!("`uringlog restore {backup} NEW_DIR`");
        for tool in TOOLS {
            place.check_refused(&format!("{tool} {backup}"), &advice);
        }
        place.check_refused(&format!("repair --in-place {backup}/t-0"), "uringlog restore");
    }
    place.check_refused(&format!("{SERVE} of-broker"), "uringlog restore");
    place.check_refused("cluster seed data/cluster-founding.checkpoint copy", "is a backup");
    place.check_refused("man copy", "is a backup");
    for line in [SERVE, "backup data", "restore of-broker", "repair data --to"] {
        place.check_refused(&format!("{line} copy/new"), "which is a backup");
    }
}

#[test]
fn a_backup_of_an_earlier_release_is_known_as_one() {
    let place = Place::new();
    place.unpack_released_backup();
    place.check_refused("cluster found copy", "uringlog restore");
    place.check_refused(&format!("{SERVE} copy"), "uringlog restore");
}

#[test]
fn a_restored_directory_is_no_backup() {
    let place = Place::backed_up();
    place.say("restore copy new").fine();
    place.check_refused("backup data new --accept-loss", "was restored from a backup");
    place.say("repair copy --to repaired").fine();
    for name in ["new", "repaired"] {
        place.say(&format!("recover {name} --shards 1")).fine();
        assert!(!place.start_log(name).contains("is a backup"));
    }
    // An earlier release has left no marker in what it restored.
    place.shell("rm new/uringlog-backup.restored");
    assert!(!place.start_log("new").contains("is a backup"));
    place.say("recover new --shards 1").fine();
}

#[test]
fn the_restored_backup_of_a_broker_leaves_its_cluster_first() {
    let place = Place::backed_up();
    place.say("cluster found data").fine();
    place.back_up("");
    place.say("restore copy new").fine();
    for tool in ["recover", "repair --in-place", "cluster accept"] {
        place.check_refused(&format!("{tool} new"), "`uringlog cluster leave new` first");
    }
    place.say("cluster leave new").fine();
    assert_eq!(place.serve("new").fine("consume t"), lines("a", 3));
}

#[test]
fn no_server_starts_on_a_backup_however_it_is_reached() {
    let place = Place::backed_up();
    place.shell(
        "rm copy/.lock; ln -s copy link; mkdir all; cp -a copy all/night-1; cp -a data linked; \
         rm -r linked/t-0; ln -s ../copy/t-0 linked/t-0; cp -a copy grown; \
         echo damage >> grown/t-0/00000000000000000000.log",
    );
    let root = place.path("").canonicalize().expect("it exists");
    let advice = |name: &str| format!("`uringlog restore {} NEW_DIR`", root.join(name).display());
    for (name, backup) in [
        ("copy", "copy"),
        ("copy --allow-less-security", "copy"),
        ("link", "link"),
        ("all", "all/night-1"),
        ("linked", "copy"),
        ("grown", "grown"),
    ] {
        place.check_refused(&format!("{SERVE} {name}"), &advice(backup));
    }
    place.check_refused(&SERVE.replace("--dir", "--set log.dirs=copy"), &advice("copy"));
    let checked = place.say("config check --dir copy");
    assert!(checked.code != Some(0) && checked.out.contains(&advice("copy")), "{checked:?}");
}

#[test]
fn a_backup_that_an_earlier_release_has_served_stays_usable() {
    let place = Place::backed_up();
    super::produce(&place.serve_as_earlier_release("copy"), "t", "newer\n");
    place.shell("touch copy/uringlog-backup.served");
    assert_eq!(place.serve("copy").fine("consume t"), lines("a", 3) + "newer\n");
}

#[test]
fn neither_a_program_nor_a_server_opens_the_backup_of_a_store() {
    let place = Place::new();
    Store::open(place.path("data")).wait().expect("it is new").close().wait().expect("it closes");
    place.say("backup data copy").fine();
    place.check_refused(&format!("{SERVE} copy"), "uringlog restore");
    let before = place.tree("copy");
    let refusal = Store::open(place.path("copy")).wait().expect_err("it is a backup").to_string();
    assert!(refusal.contains("uringlog restore"), "{refusal}");
    assert!(place.tree("copy") == before);
    place.say("restore copy new").fine();
    Store::open(place.path("new")).wait().expect("it is a store again");
}

#[test]
fn other_wrong_directories_are_named_and_left_alone() {
    let place = Place::backed_up();
    place.shell(
        "mkdir -p controller/__cluster_metadata-0 copy.uringlog-partial notes; touch notes/todo; \
         cp data/meta.properties controller; cp data/__cluster_metadata-0/*.log \
         controller/__cluster_metadata-0; touch controller/__cluster_metadata-0/quorum-state; \
         cp -a data copy.uringlog-partial/next",
    );
    for tool in TOOLS.into_iter().chain([SERVE]) {
        place.check_refused(&format!("{tool} controller"), "Apache Kafka controller");
        place.check_refused(&format!("{tool} copy.uringlog-partial/next"), "unfinished backup");
    }
    place.check_refused(&format!("{SERVE} data/t-0"), "the folder of one partition");
    place.check_refused("recover .", "did you mean ./controller?");
    place.check_refused("cluster accept data", "a standalone server");
    place.check_refused("restore copy data/new", "lies inside");
    for options in ["--in-place", "--to new"] {
        place.check_refused(&format!("repair notes {options}"), "no log directory");
    }
}
