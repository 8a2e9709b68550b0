//! A disk that is full, fails or hangs: the response is 503, and 200 only for what is stored.

use super::{NDJSON, Server, TEXT, V2_JSON, assert_ok, assert_refused};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::mount::Mount;
use crate::support::process::Launch;
use crate::support::wait;

#[test]
fn a_full_disk_is_503_until_there_is_space() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=48m");
    let launch = Launch::at("uring", &mount.path().join("data")).wrapped(mount.wrapper());
    let mut server = Server::of(launch);
    server.kafka.create("t", 1, &[]);
    mount.fill("filler");
    let line = "x".repeat(900_000);
    let mut acknowledged = 0;
    let refusal = wait::for_some("the disk is full", || {
        let response = server.post("/topics/t", TEXT, &line);
        acknowledged += i64::from(response.status == 200);
        (response.status != 200).then_some(response)
    });
    assert_refused(&refusal, 503, &["space"]);
    assert_eq!(server.kafka.end("t", 0), acknowledged);
    assert_refused(&server.post("/topics/new", TEXT, "x"), 503, &["could not be created"]);
    std::fs::remove_file(mount.outside("filler")).expect("it is there");
    wait::until("writing resumes", || server.post("/topics/t", TEXT, "x").status == 200);
}

#[test]
fn one_partition_that_fails_or_hangs_makes_the_request_503() {
    for (fault, word) in [("EIO", "KAFKA_STORAGE_ERROR"), ("stall", "has not answered")] {
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let mut server = Server::of(disk.launch("uring", "data").journal(false));
        server.kafka.create("t", 2, &[]);
        let body = r#"{"records":[{"partition":0,"value":0},{"partition":1,"value":1}]}"#;
        assert_ok(&server.post("/topics/t", V2_JSON, body));
        let fault = disk.fail(&format!("{fault} sync t-1 0"));
        assert_refused(&server.post("/topics/t", V2_JSON, body), 503, &["may be stored", word]);
        assert_eq!(server.values("t", 0), ["0", "0"], "no batch is sent twice");
        assert_ok(&server.post("/topics/t/partitions/0", TEXT, "others go on"));
        drop(fault);
    }
}

#[test]
fn a_failing_dead_letter_topic_keeps_the_valid_records_for_the_retry() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let mut server = Server::of(disk.launch("uring", "data").journal(false));
    let path = "/topics/t?dead_letter_topic=dead";
    assert_ok(&server.post(path, NDJSON, "1\nbad"));
    let fault = disk.fail("EIO sync dead-0 0");
    assert_refused(&server.post(path, NDJSON, "2\nbad"), 503, &["dead_letter_topic"]);
    assert_ok(&server.post(path, NDJSON, "3"));
    assert_eq!(server.values("t", 0), ["1", "3"]);
    drop(fault);
}
