//! The settings that a directory and its backups record, and what a start makes of them.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use super::{MANIFEST, Place, Running, wait_until};
use crate::serving::Serving;

const QUICK: &str = "--set log.initial.task.delay.ms=0 --set log.retention.check.interval.ms=20";
const WARNING: &str = "the default retention could delete records";
const RESTORED: &str = "uringlog-backup.restored";
const SETTINGS: &str = "uringlog-settings.json";

const SASL: &str = "--set listeners=SASL_PLAINTEXT://127.0.0.1:0 --set \
                    sasl.enabled.mechanisms=SCRAM-SHA-256,PLAIN --config secrets.properties";
const SECRETS: &str = "uringlog.first.user=admin\nuringlog.first.password=first-s3cret\n\
                       listener.name.sasl_plaintext.plain.sasl.jaas.config=\
                       org.apache.kafka.common.security.plain.PlainLoginModule required \
                       user_ada=\"plain-s3cret\";\n";
const AUTHORIZER: &str =
    "--set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

impl Place {
    /// Starts a server and kills it. Returns its log: as `Ok` if it got ready, as `Err` if not.
    fn start(&self, arguments: &str) -> Result<String, String> {
        let path = self.path("log");
        let small = "--set journal.bytes=1048576 --shards 1";
        let mut serve = self
            .command(&format!("serve {small} --set uringlog.reserve.bytes=0 --dir {arguments}"));
        if !arguments.contains("listeners=") {
            serve.args(["--listen", "127.0.0.1:0"]);
        }
        let log = File::create(&path).expect("ours");
        serve.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor")).stderr(log);
        let mut server = Running(serve.spawn().expect("it is built"));
        let read = || fs::read_to_string(&path).expect("text");
        let is_ready = || read().lines().any(|line| line.starts_with("ready: "));
        wait_until("the start", || is_ready() || server.0.try_wait().expect("ours").is_some());
        if is_ready() { Ok(read()) } else { Err(read()) }
    }
}

/// Writes two records to `topic` whose times are years ago.
fn produce_old(server: &Serving, topic: &str) {
    let records = "{\"t\":\"2020-03-01\"}\n{\"t\":\"2020-03-02\"}\n";
    // A topic that the load created would keep its records by a config of its own.
    server.fine(&format!("topic create {topic} --if-not-exists"));
    server.feed(&format!("produce {topic} --time-field t --allow-expired"), records.as_bytes());
}

/// The number of records in `t` after retention has had the chance to delete them.
fn left_after_retention(server: &Serving) -> usize {
    for _ in 0..2 {
        server.fine("topic create probe --config retention.ms=1 --config cleanup.policy=delete");
        server.feed("produce probe", b"gone\n");
        wait_until("retention", || server.is_emptied("probe"));
        server.fine("topic delete probe");
    }
    server.fine("consume t").lines().count()
}

/// Docker's option does not count, which the server advises where io_uring is refused.
fn mentions_security(log: &str) -> bool {
    log.replace("--security-opt", "").contains("security")
}

#[test]
fn no_default_deletes_what_was_kept_until_retention_is_set() {
    let place = Place::new();
    let server = place.serve("data --set log.retention.hours=-1");
    produce_old(&server, "t");
    place.stop(server, "data");
    place.say("backup data first").fine();
    place.say("restore first served").fine();
    assert_eq!(left_after_retention(&place.serve(&format!("served {QUICK}"))), 2);
    let log = place.start("served").expect("it starts");
    assert!(log.contains(WARNING) && log.contains("log.retention.ms=-1"), "{log}");

    place.say("backup served copy").fine();
    assert!(place.say("restore copy new").fine().contains("log.retention.ms=-1"));
    assert_eq!(left_after_retention(&place.serve(&format!("new {QUICK}"))), 2);
    let explicit = format!("new {QUICK} --set log.retention.hours=168");
    assert_eq!(left_after_retention(&place.serve(&explicit)), 0);
    assert!(!place.start("new").expect("it starts").contains(WARNING));

    let server = place.serve(&format!("served {QUICK}"));
    server.fine("config set broker/1 log.retention.ms=1000");
    assert_eq!(left_after_retention(&server), 0);
    drop(server);
    assert!(!place.start("served").expect("it starts").contains(WARNING));
}

#[test]
fn a_start_without_its_settings_empties_neither_the_directory_nor_the_next_backup() {
    let place = Place::new();
    produce_old(&place.serve("data --set log.retention.minutes=-1"), "t");
    for _ in 0..2 {
        assert_eq!(left_after_retention(&place.serve(&format!("data {QUICK}"))), 2);
    }
    place.say("backup data copy").fine();
    place.say("restore copy new").fine();
    assert_eq!(left_after_retention(&place.serve(&format!("new {QUICK}"))), 2);

    place.shell("rm data/uringlog-settings.*");
    assert_eq!(left_after_retention(&place.serve(&format!("data {QUICK}"))), 0);
}

#[test]
fn each_start_is_compared_with_the_last_one_and_the_check_agrees() {
    let place = Place::new();
    fs::write(place.path("secrets.properties"), SECRETS).expect("ours");
    let start = |options: &str| place.start(&format!("data {options}"));
    let renamed = "--set listeners=USERS://127.0.0.1:0 --set sasl.enabled.mechanisms=SCRAM-SHA-512 \
                   --set listener.security.protocol.map=USERS:SASL_PLAINTEXT";
    for options in ["", &format!("{SASL} --rest 127.0.0.1:0"), &format!("{renamed} {AUTHORIZER}")] {
        assert!(!mentions_security(&start(options).expect("it has no less")), "{options}");
    }
    let refusal = start("").expect_err("its configuration is forgotten");
    let checked = place.say("config check --dir data");
    assert_eq!(checked.code, Some(0), "the options of `serve` may add security");
    for part in ["had SASL without TLS", "ACLs were enforced", "--allow-less-security"] {
        assert!(refusal.contains(part) && checked.out.contains(part), "{refusal} {checked:?}");
    }
    let allowed = place.say("config check --dir data --set uringlog.allow.less.security=true");
    assert!(!allowed.fine().contains("would be refused"));

    let log = start(&format!("{SASL} --allow-less-security")).expect("it is allowed");
    assert!(log.contains("less security than before: ACLs were enforced"), "{log}");
    assert!(!mentions_security(&start(SASL).expect("it was accepted")));
    assert!(!start("").expect_err("the logins still count").contains("ACLs"));
}

#[test]
fn the_sample_with_unaccepted_security_is_read() {
    let place = Place::new();
    drop(place.serve("data"));
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples/settings-1");
    fs::copy(samples.join("unaccepted.json"), place.path("data").join(SETTINGS)).expect("ours");
    assert!(
        place.start("data").expect_err("nobody has accepted it").contains("ACLs were enforced")
    );
    place.say("backup data copy").fine();
    assert!(place.say("restore copy new").fine().contains("had TLS, logins or ACLs"));
    assert!(place.start("new").expect_err("nobody has accepted it").contains("had SASL"));
    let log = place.start("data --allow-less-security").expect("it is allowed");
    assert!(log.contains("log.retention.ms=-1"), "{log}");
    assert!(!mentions_security(&place.start("data").expect("it was accepted")));
}

#[test]
fn the_cleanup_policy_and_the_retention_of_offsets_are_kept_too() {
    let place = Place::new();
    let kept = [
        "log.cleanup.policy=compact",
        "offsets.retention.minutes=500000",
        "log.cleaner.enable=false",
        "log.cleaner.delete.retention.ms=999999999",
        "log.cleaner.min.compaction.lag.ms=5000",
    ];
    let options = kept.map(|setting| format!("--set {setting}")).join(" ");
    let server = place.serve(&format!("data {options} --set log.retention.ms=3600000"));
    server.fine("topic create t");
    server.feed(
        "produce t --time-field t --key-field t --allow-expired",
        b"{\"t\":\"2020-03-01\"}\n",
    );
    place.back_up("");
    place.say("restore copy new").fine();
    let restored = place.serve(&format!("new {QUICK}"));
    assert_eq!(left_after_retention(&restored), 1);
    drop(restored);
    let log = place.start("new").expect("it starts");
    assert!(
        kept[1..].iter().all(|setting| log.contains(setting))
            && log.contains("log.cleanup.policy=,")
            && !log.contains("log.retention.ms"),
        "{log}"
    );
}

#[test]
fn a_backup_without_settings_keeps_everything_until_retention_is_set() {
    let place = Place::new();
    place.unpack_released_backup();
    place.say("restore copy new").fine();
    for _ in 0..2 {
        assert_eq!(left_after_retention(&place.serve(&format!("new {QUICK}"))), 2);
    }
    let log = place.start("new").expect("it starts");
    assert!(log.contains(WARNING) && log.contains("offsets.retention.minutes"), "{log}");
    let explicit = format!("new {QUICK} --set log.retention.hours=168");
    assert_eq!(left_after_retention(&place.serve(&explicit)), 0);
}

#[test]
fn a_start_with_less_security_is_refused_until_it_is_allowed() {
    let place = Place::new();
    fs::write(place.path("secrets.properties"), SECRETS).expect("ours");
    fs::write(place.path("token"), "token-s3cret").expect("ours");
    let acls = format!("{AUTHORIZER} --set super.users=User:admin");
    let locked = format!("{SASL} {acls} --http 127.0.0.1:0 --http-token-file token");
    place.start(&format!("data {locked}")).expect("it starts");
    place.back_up("");
    place.shell("! grep -r s3cret copy");

    assert!(place.say("restore copy new").fine().contains("had TLS, logins or ACLs"));
    let before = [place.tree("data"), place.tree("new")];
    // The start is refused before it binds this address.
    let open = "PLAINTEXT://192.0.2.1:0";
    for (options, reason) in [
        (String::new(), "ACLs were enforced"),
        (acls.clone(), "had SASL without TLS, and listener PLAINTEXT has neither"),
        (SASL.to_owned(), "ACLs were enforced"),
        (locked.replace("listeners=", &format!("listeners={open},")), "listener PLAINTEXT has"),
        (format!("{locked} --set allow.everyone.if.no.acl.found=true"), "allow.everyone"),
        (locked.replace("--http-token-file token", ""), "the HTTP port had a token"),
    ] {
        for name in ["data", "new"] {
            let refusal = place.start(&format!("{name} {options}")).expect_err(reason);
            let has_remedy = refusal.contains("--allow-less-security");
            assert!(refusal.contains(reason) && has_remedy, "{refusal}");
        }
    }
    assert!([place.tree("data"), place.tree("new")] == before);

    let log = place.start("new --allow-less-security").expect("it is allowed");
    assert!(log.contains("less security than the backup's"), "{log}");
    place.start("new").expect("it was accepted");
}

#[test]
fn settings_of_version_1_are_read_however_they_were_saved_unless_they_are_damaged() {
    let place = Place::new();
    place.unpack_released_backup();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples/settings-1");
    let sample = fs::read_to_string(sample.join(SETTINGS)).expect("it is there");
    let crc = serde_json::from_str::<serde_json::Value>(&sample).expect("JSON")["crc"].clone();
    place.shell(&format!("sed -i 's/^{{/{{\"settings_crc\":{crc},/' copy/{MANIFEST}"));
    place.shell(&format!("touch copy/{RESTORED}"));
    let save = |text: &str| fs::write(place.path("copy").join(SETTINGS), text).expect("ours");
    for saved in [sample.clone(), format!("\u{feff}{}", sample.replace('\n', "\r\n"))] {
        save(&saved);
        assert!(place.start("copy").expect_err("it is open").contains("ACLs were enforced"));
    }
    save(&sample.replace("2592000000", "2592000"));
    assert!(place.start("copy").expect_err("nothing is known").contains("it is damaged"));
    let log = place.start("copy --allow-less-security").expect("it is allowed");
    assert!(log.contains("log.retention.ms=-1"), "{log}");
    save(&sample);
    let log = place.start("copy --allow-less-security").expect("it is allowed");
    assert!(log.contains("log.retention.ms=2592000000"), "{log}");
}

#[test]
fn settings_count_as_not_recorded_after_another_program_has_served_the_directory() {
    let place = Place::new();
    let server = place.serve("data");
    server.fine("topic create t --partitions 1");
    produce_old(&server, "t");
    place.stop(server, "data");
    assert_eq!(place.back_up("")["warnings"], serde_json::json!([]));
    place.say("restore copy restored").fine();
    // An earlier release removes leftovers of journals when it starts; Kafka notes an election.
    let earlier = "rm *.journal.tmp; cat /proc/sys/kernel/random/boot_id > boot-id";
    let kafka = "echo '{\"leaderEpoch\":2}' > __cluster_metadata-0/quorum-state";
    for (source, traces) in [("data", earlier), ("data", kafka), ("restored", earlier)] {
        place.shell(&format!("rm -rf used copy new; cp -a {source} used; cd used; {traces}"));
        let said = place.say("backup used copy");
        assert!(said.err.contains("has not recorded its settings"), "{said:?}");
        place.say("restore copy new").fine();
        assert_eq!(left_after_retention(&place.serve(&format!("new {QUICK}"))), 2);
        drop(place.serve("used"));
        assert!(!place.say("backup used copy").err.contains("has not recorded"));
    }
}

#[test]
fn settings_that_an_earlier_releases_backup_has_left_in_place_count_as_not_recorded() {
    let place = Place::new();
    drop(place.serve("data"));
    place.say("backup data newer").fine();
    place.unpack_released_backup();
    place.shell("cp newer/uringlog-settings.* copy");
    place.say("restore copy new").fine();
    place.say("repair copy --to repaired").fine();
    for name in ["new", "repaired"] {
        assert_eq!(left_after_retention(&place.serve(&format!("{name} {QUICK}"))), 2);
    }
}

#[test]
fn a_backup_that_has_lost_its_settings_is_damaged_and_does_not_start_open() {
    let place = Place::new();
    drop(place.serve("open"));
    place.say("backup open other").fine();
    place.start(&format!("data {AUTHORIZER}")).expect("it starts");
    place.back_up("");
    for damage in [format!("rm bad/{SETTINGS}"), format!("cp other/{SETTINGS} bad")] {
        place.shell(&format!("rm -rf bad new; cp -a copy bad; {damage}"));
        let refusal = place.say("restore bad new").failed();
        assert!(refusal.contains("is damaged") && refusal.contains(SETTINGS), "{refusal}");
        place.say("restore bad new --allow-damage").fine();
        assert!(place.start("new").expect_err("it is open").contains("its security is not known"));
        place.start("new --allow-less-security").expect("it is allowed");
        place.start("new").expect("it was accepted");
    }
    place.shell("rm -r copy/*.tmp new");
    place.say("restore copy new").fine();
    assert!(place.start("new").expect_err("it is open").contains("ACLs were enforced"));
}

#[test]
fn a_password_that_was_set_at_run_time_is_named_and_not_shown() {
    let place = Place::new();
    let server = place.serve("data");
    let name = "listener.name.plaintext.ssl.key.password";
    server.feed("config set broker/1 --file /dev/stdin", format!("{name}=s3cret\n").as_bytes());
    let said = place.say("backup data copy");
    assert!(said.err.contains(&format!("{name} was set at run time")), "{said:?}");
    assert!(!said.err.contains("s3cret") && !said.fine().contains("s3cret"));
}

#[test]
fn advised_additions_are_logged_once_and_a_restore_starts_with_them() {
    let place = Place::new();
    fs::write(place.path("secrets.properties"), SECRETS).expect("ours");
    let before = format!("{SASL} {AUTHORIZER} --http 127.0.0.1:0 --set super.users=User:admin");
    place.start(&format!("data {before}")).expect("it starts");
    let after = format!("{before};User:ops --set uringlog.metrics.public=true")
        .replace("listeners=", "listeners=PLAINTEXT://127.0.0.1:0,");

    let log = place.start(&format!("data {after}")).expect("it starts");
    for addition in ["User:ops is now", "is now public", "PLAINTEXT is new on loopback"] {
        assert!(log.contains(addition), "{log}");
    }
    place.back_up("");
    place.say("restore copy new").fine();
    let without_logins = after
        .replace(",SASL_PLAINTEXT://127.0.0.1:0", "")
        .replace("--config secrets.properties", "");
    let refusal = place.start(&format!("new {without_logins}")).expect_err("logins are lost");
    assert!(refusal.contains("--allow-less-security"), "{refusal}");
    for directory in ["data", "new"] {
        let log = place.start(&format!("{directory} {after}")).expect("it starts");
        assert!(!log.contains("access has changed"), "{log}");
    }
}

#[test]
fn the_check_and_the_start_name_what_overrides_the_configuration() {
    let place = Place::new();
    let server = place.serve("data --set offsets.retention.minutes=500000");
    server.fine("config set brokers log.retention.ms=7200000");
    let check = |hours| {
        place.say(&format!("config check --dir data --set log.retention.hours={hours}")).fine()
    };
    assert!(!check(2).contains("overridden"));
    let checked = check(1);
    drop(server);

    let log = place.start("data --set log.retention.hours=1").expect("it starts");
    for text in [&checked, &log] {
        assert!(text.contains("hours=1 is overridden by log.retention.ms=7200000"), "{text}");
        assert!(text.contains("apply: offsets.retention.minutes=500000"), "{text}");
    }
    let advice = checked.lines().find_map(|line| line.split_once("run: uringlog "));
    place.serve("data").fine(advice.expect("there is advice").1);
    assert!(!check(1).contains("overridden"));
}

#[test]
fn a_token_is_remembered_while_its_port_is_off() {
    let place = Place::new();
    fs::write(place.path("token"), "token-s3cret").expect("ours");
    place.start("data --http 127.0.0.1:0 --http-token-file token").expect("it starts");
    place.start("data").expect("a closed port shows nothing");
    assert!(
        place.start("data --http 127.0.0.1:0").expect_err("it is open").contains("had a token")
    );
}
