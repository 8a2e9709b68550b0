//! Files and request bodies with structure, and the times in them.

use uringlog::ingest::{self, Format, Options, ParseError, Parsed, Parser, Rejected};

use super::mutate;
use super::runner::Target;
use crate::counting;

const BODIES: &[(Format, &str)] = &[
    (Format::Lines, "{\"k\":1,\"t\":1796047200}\r\n\r\n{\"k\":null,\"t\":0}\n"),
    (Format::Ndjson, "\u{feff}{\"k\":\"a\\n\",\"t\":\"2026-11-30\"}\n{\"K\":[{}],\"t\":1.7e9}\r\n"),
    (
        Format::Json,
        "[{\"k\":{\"a\":\"]\\\"\"},\n \"t\":0},\n{\"k\":\"é\",\"t\":0}] {\"k\":1,\"t\":0}",
    ),
    (Format::Csv, "k,t,,k2\r\n\"a\"\"\n,b\",2026-11-30 14:00,,é\r\n\r\n c ,0,1, \"x\" \r\n"),
    (Format::Csv, "sep=;\nk; t\na; 30.11.2026\n;\nk; t\n"),
    (Format::Csv, "Title,,\n# note\nk,t,n\n,s,kg\n'a,b',1796047200,1\n\"\\\"\",240313140500,2\n"),
    (Format::Csv, "k\tt\n\"a\" b\t0\n\"c\n12\"\t0\nt\tk\n"),
    (Format::Binary, "{\"k\":true,\n\"t\":\"1796047200000\"}"),
];

const OPTIONS: &str = "header_row=2|header_row=none|columns=k,t|quoting=none|quoting=single|\
                       quoting=backslash|separator=space|time_format=excel|skip_lines=1";

const TIMES: &str = "2026-11-30T14:00:00.123+01:00|20261130T140000Z|1796047200.5e3|20261130|\
                     Mon, 30 Nov 2026 14:00:00 GMT|[30/Nov/2026:15:00:00 +0100]|30.11.2026 14:00|\
                     Nov 30, 2026 2:00 PM|Mon Nov 30 14:00:00 2026|03/04/2026";
const TIME_FORMATS: &str =
    "%d/%m/%Y|%Y-%m-%dT%H:%M:%S%.f%:z|%s|ms|ns|excel|ticks|%a, %d %b %Y %T GMT";

/// The lines and values of the records, and whether all of the input was taken.
fn read(body: &[u8], options: &Options, piece_bytes: usize) -> (Vec<(u64, Vec<u8>)>, bool) {
    let mut parser = Parser::new(options.clone());
    let mut found = Vec::new();
    let mut each = |record: Result<Parsed<'_>, Rejected<'_>>| -> Result<(), ParseError> {
        let record = record?;
        assert!(record.value.len() <= options.record_bytes_max);
        if matches!(options.format, Format::Ndjson | Format::Json | Format::Csv) {
            serde_json::from_slice::<serde::de::IgnoredAny>(record.value).expect("it is JSON");
        }
        found.push((record.line, record.value.to_vec()));
        Ok(())
    };
    let pushed = body.chunks(piece_bytes).try_for_each(|piece| parser.push(piece, &mut each));
    let is_taken = pushed.and_then(|()| parser.finish(&mut each)).is_ok();
    (found, is_taken)
}

#[test]
fn bodies() {
    let _alone = counting::alone();
    Target { name: "bodies", slice: 2_000, long: 1_000_000, heap: 1 << 20 }.run(|case| {
        let dice = &mut case.dice;
        let (format, valid) = dice.pick(BODIES);
        let mut options = Options::new(format);
        options.record_bytes_max = dice.pick(&[24, 1 << 16, 1 << 16]);
        if dice.one_in(2) {
            options.key_field = Some("k".into());
            options.time_field = Some("t".into());
        }
        if dice.one_in(3) {
            let (name, value) = dice.word(OPTIONS).split_once('=').expect("it has a value");
            options.set(name, value).expect("it is valid");
        }
        let mut body = valid.as_bytes().to_vec();
        if dice.one_in(10) {
            body = format!("\u{feff}{valid}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        }
        match dice.one_in(2) {
            true => mutate::text(dice, &mut body),
            false => mutate::bytes(dice, &mut body),
        }
        case.execute(&body, |dice| {
            let whole = read(&body, &options, usize::MAX);
            assert_eq!(read(&body, &options, 1 + dice.below(9)), whole);
            whole.1
        });
    });
}

#[test]
fn event_times() {
    let _alone = counting::alone();
    Target { name: "event_times", slice: 4_000, long: 2_000_000, heap: 1 << 20 }.run(|case| {
        let dice = &mut case.dice;
        let time = dice.word(TIMES);
        let format = dice.word(TIME_FORMATS);
        let time = mutate::string(dice, time);
        let format = mutate::string(dice, format);
        case.execute(format!("{time}\n{format}").as_bytes(), |_| {
            let found = [ingest::event_time(&time), ingest::event_time_as(&time, &format)];
            assert!(found.iter().flatten().all(|time| time.0 >= 0));
            found.iter().any(Result::is_ok)
        });
    });
}
