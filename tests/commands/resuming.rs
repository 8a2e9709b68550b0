//! `produce` says how to continue where it stops, and reads other encodings.

use crate::serving::{Serving, said};

/// The option that a stopped run advises.
fn advice(error: &str) -> String {
    let start = error.find("--skip-records").unwrap_or_else(|| panic!("{error}"));
    error[start..].lines().next().expect("it has a line").to_owned()
}

#[test]
fn the_advice_stores_each_remaining_record_once() {
    for (format, broken, mended) in [
        ("csv", "k,v\n1,\"a\nb\"\n2\n3,c\n", "k,v\n1,\"a\nb\"\n2,b\n3,c\n"),
        ("json", r#"[{"k":1},{"k":2} {"k":3}]"#, r#"[{"k":1},{"k":2},{"k":3}]"#),
        ("ndjson", "{\"k\":1}\n\n{\n{\"k\":3}", "{\"k\":1}\n\n{\"k\":2}\n{\"k\":3}"),
    ] {
        let server = Serving::with_topic("t");
        let folder = tempfile::tempdir().expect("a folder");
        let first = folder.path().join("first");
        let second = folder.path().join("second");
        std::fs::write(&first, mended).expect("written");
        std::fs::write(&second, broken).expect("written");
        let files = format!("{} {}", first.display(), second.display());
        let line = format!("produce t --format {format} --key-field k {files}");
        let error = server.say(&line).failed();
        std::fs::write(&second, mended).expect("written");
        server.fine(&format!("{line} {}", advice(&error)));
        assert_eq!(server.fine("consume t --format %k"), "123123", "{format}");
    }
}

#[test]
fn the_advice_holds_after_the_broker_has_refused_a_batch() {
    // The long line fills a batch in the first case, and shares a batch in the second.
    for batch_bytes in [300, 2_000] {
        let server = Serving::start();
        server.fine("topic create t --partitions 3 --config max.message.bytes=1000");
        let value = |key| "x".repeat(if key == 20 { 1_500 } else { 1 });
        let input: String = (0..90).map(|key| format!("{key}:{}\n", value(key))).collect();
        let line = format!("produce t -K : --batch-bytes {batch_bytes}");
        let error = said(server.command(&line), input.as_bytes()).failed();
        server.fine("config set topic/t max.message.bytes=100000");
        server.feed(&format!("{line} {}", advice(&error)), input.as_bytes());
        let stored = server.fine("consume t --format %k,");
        let keys = stored.split_terminator(',').map(|key| key.parse::<u32>().expect("a key"));
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(0..90), "{error}");
    }
}

#[test]
fn another_encoding_is_refused_whole_and_read_once_it_is_named() {
    let server = Serving::with_topic("t");
    let table = b"k;v\r\n1;Ada\r\n2;M\xfcller \x80\r\n";
    let error = said(server.command("produce t --csv"), table).failed();
    assert!(error.contains("line 3") && error.contains("--encoding windows-1252"), "{error}");
    server.feed("produce t --csv --encoding windows-1252", table);
    server.feed("produce t --encoding Shift_JIS", b"\x83\x5c\n");
    server.feed("produce t --encoding utf-16", b"\xfe\xff\0a\0\n");
    let rows = "{\"k\":\"1\",\"v\":\"Ada\"}\n{\"k\":\"2\",\"v\":\"Müller €\"}\n";
    assert_eq!(server.fine("consume t"), format!("{rows}ソ\na\n"));
    let error = said(server.command("produce t --encoding sjis"), b"a\n\x83\n").failed();
    assert!(error.contains("not valid Shift_JIS") && advice(&error).ends_with(" 1"), "{error}");
}
