//! The parser of `produce` and the REST port, without a server.

mod comments;
mod inference;
mod written;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use uringlog::ingest::{
    self, Format, JSON_DEPTH_MAX, Options, ParseError, Parsed, Parser, Rejected,
};

type Outcome<'a, 'b> = Result<Parsed<'a>, Rejected<'b>>;

/// 2026-11-30T14:00:00Z.
const TIME: i64 = 1_796_047_200_000;

fn with_fields(format: Format, key: &str, time: &str) -> Options {
    let field = |name: &str| (!name.is_empty()).then(|| name.to_owned());
    Options { key_field: field(key), time_field: field(time), ..Options::new(format) }
}

/// A record as `LINE KEY VALUE`, or its error.
fn shown(record: Outcome<'_, '_>) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match record {
        Ok(record) => {
            format!("{} {} {}", record.line, text(record.key.unwrap_or(b"-")), text(record.value))
        }
        Err(error) => ParseError::from(error).to_string(),
    }
}

/// All records, with those skipped that can be; an error that ends the input begins with `!`.
fn in_pieces(body: &[u8], options: &Options, piece_bytes: usize) -> Vec<String> {
    let mut parser = Parser::new(options.clone());
    let mut found = Vec::new();
    let mut each = |record: Outcome<'_, '_>| -> Result<(), ParseError> {
        found.push(shown(record));
        Ok(())
    };
    let pushed = body.chunks(piece_bytes).try_for_each(|piece| parser.push(piece, &mut each));
    let ended = pushed.and_then(|()| parser.finish(&mut each));
    found.extend(ended.err().map(|error| format!("!{error}")));
    found
}

/// Each expected text is the start of what is found, whole and byte by byte.
#[track_caller]
fn check(options: &Options, body: impl AsRef<[u8]>, expected: &[&str]) {
    for piece_bytes in [usize::MAX, 1] {
        let found = in_pieces(body.as_ref(), options, piece_bytes);
        let fit = found.iter().zip(expected).all(|(found, start)| found.starts_with(start));
        assert!(fit && found.len() == expected.len(), "{piece_bytes}: {found:#?}");
    }
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn lines_keep_their_bytes() {
    let values = |format, body: &[u8]| {
        let mut found = Vec::new();
        let parsed = ingest::parse::<ParseError>(body, &Options::new(format), |record| {
            found.push(record.value.to_vec());
            Ok(())
        });
        parsed.map(|()| found.join(&b'|')).expect("any bytes will do")
    };
    assert_eq!(values(Format::Lines, b"\xef\xbb\xbfa\r\n\n b\r\xff \nc"), b"a| b\r\xff |c");
    assert_eq!(values(Format::Lines, b"a\rb\r"), b"a|b");
    assert_eq!(values(Format::Binary, b"\xff\xfea\r\n"), b"\xff\xfea\r\n");
}

#[test]
fn ndjson_is_checked_line_by_line() {
    let plain = Options::new(Format::Ndjson);
    let body = "\u{feff}{\"a\": 1.50}\r\n \r\n[1]\n{\"a\":\n{} {}\n\u{feff}7";
    let broken = ["line 4: invalid JSON: EOF", "line 5: invalid JSON: trailing"];
    check(&plain, body, &["1 - {\"a\": 1.50}", "3 - [1]", broken[0], broken[1], "6 - 7"]);
    check(&plain, "1\r2\rx", &["1 - 1", "2 - 2", "line 3: invalid JSON"]);
    check(&plain, b"\"\xe9\"", &["line 1: the text is not UTF-8"]);
    check(&plain, b"\x1f\x8b\x08", &["!line 1: this is compressed with gzip"]);
    check(&plain, utf16("{}", u16::to_le_bytes), &["line 1: this looks like UTF-16"]);
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        check(&plain, utf16("\u{feff}\"é😀\"\r\n2", bytes), &["1 - \"é😀\"", "2 - 2"]);
    }
    check(&plain, b"\xff\xfe1\0\n\0\0\xd8", &["1 - 1", "!line 2: the input begins as UTF-16"]);
}

#[test]
fn json_is_an_array_or_values_on_any_lines() {
    let plain = Options::new(Format::Json);
    let body = "[\n {\"a\":\n  \"]\\\"\"},\n [1], 2,\"x\"\n]\n{}{} null [ ]";
    let first = "2 - {\"a\":\n  \"]\\\"\"}";
    check(&plain, body, &[first, "4 - [1]", "4 - 2", "4 - \"x\"", "6 - {}", "6 - {}", "6 - null"]);
    check(&plain, "[1,\n]", &["1 - 1", "!line 2: invalid JSON: trailing comma"]);
    check(&plain, "[1\n2]", &["1 - 1", "!line 2: invalid JSON: expected `,`"]);
    check(&plain, "[1,2", &["1 - 1", "1 - 2", "!line 1: invalid JSON: the array is not closed"]);
    check(&plain, "\n{\"a\":1,\n\"b\" 2}", &["line 3: invalid JSON: expected `:`"]);
    check(&plain, "{\"a\":1,\n{}\n{}", &["!line 2: invalid JSON"]);
}

#[test]
fn depth_and_size_have_limits() {
    let plain = Options::new(Format::Ndjson);
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    let in_string = format!("\"\\\"{}\"", "{".repeat(500));
    let body = [nested(JSON_DEPTH_MAX), nested(JSON_DEPTH_MAX + 1), in_string].join("\n");
    check(&plain, body, &["1 - [[", "line 2: the JSON is nested deeper than 100", "3 - \""]);

    let small = |format| Options { record_bytes_max: 10, ..Options::new(format) };
    let long = "1".repeat(50);
    let large = "the record is larger than 10 bytes";
    let body = format!("1234567890\r\n12345678901\n{long}\n4");
    let [second, third] = [2, 3].map(|line| format!("line {line}: {large}"));
    check(&small(Format::Ndjson), body, &["1 - 1234567890", &second, &third, "4 - 4"]);
    check(&small(Format::Csv), format!("a\n123\n{long}\n4"), &[&second, &third, "4 - {"]);
    check(&small(Format::Csv), format!("a\n\"\n{long}\n4"), &["!line 2: a quote that opens"]);
}

#[test]
fn fields_are_found_by_name_or_path() {
    let key = |field: &str, body: &str, expected: &str| {
        check(&with_fields(Format::Ndjson, field, ""), body, &[expected]);
    };
    key("id", r#"{"x":{"id":0},"id":"a\u00e9\"" }"#, "1 aé\" {");
    key("id", r#"{"ID":1, "id": 12345678901234567890.0 }"#, "1 12345678901234567890.0 {");
    key("id", r#"{" Id ":true}"#, "1 true {");
    key("id", r#"{"\u0069d":null}"#, "1 - {");
    key("a.b.c", r#"{"a":{"b.c":[1, 2]}}"#, "1 [1, 2] {");
    key("$.a", r#"{"a":"x"}"#, "1 x {");
    key("id", r#"{"id":1,"id":2}"#, "line 1: more than one field is named \"id\"");
    key("id", r#"{"a":1,"u":{"id":2}}"#, r#"line 1: no field "id"; there are: "a", "u.id""#);
    key("id", "[1]", "line 1: no field \"id\": the value is not a JSON object");
    let timed = with_fields(Format::Ndjson, "", "t");
    check(&timed, r#"{"t":null}"#, &["line 1: the time is empty"]);
}

#[test]
fn csv_is_read_as_people_save_it() {
    let keyed = with_fields(Format::Csv, "ID", "");
    let row = |line: u64| format!(r#"{line} a {{"id":"a","n":"1"}}"#);
    for (body, line) in [
        ("id,n\na,1", 2),
        ("\u{feff}\"id\";\"n\"\r\n\"a\";1\r\n;\r\n", 2),
        ("id\tn\ra\t1\r", 2),
        ("id|n\r\r\na|1\r\r\n", 2),
        ("sep=:\nid:n\n\na:1\n", 4),
        ("#TYPE Selected.System.Object\r\n\"id\",\"n\"\r\n\"a\",\"1\"\r\n", 3),
        ("\n,,\nid,n,\na,1,\n", 4),
        ("id, n\n\"a\" , 1\nid, n\n", 2),
        (" id ,n\na,1,,\n", 2),
    ] {
        check(&keyed, body, &[&row(line)]);
    }
    check(&keyed, utf16("\u{feff}id\tn\r\na\t1\r\n", u16::to_le_bytes), &[&row(2)]);
    let body = "id;\"a,b,c\"\n;\"x\r\n\"\"y\"\";\"\nb; 5\" \n";
    let rows = [r#"2 - {"id":"","a,b,c":"x\r\n\"y\";"}"#, r#"4 b {"id":"b","a,b,c":" 5\" "}"#];
    check(&keyed, body, &rows);
    let renamed = r#"2 - {"column_1":"1","a":"2","a_3_":"3","a_3":"4"}"#;
    check(&Options::new(Format::Csv), ",a,a,a_3\n1,2,3,4", &[renamed]);
}

#[test]
fn csv_that_would_be_misread_is_refused() {
    let keyed = with_fields(Format::Csv, "id", "");
    let ragged = "line 2: the row has 1 field(s), but the header on line 1 has 2 (separated by \
                  ','): \"id\", \"n\"";
    check(&keyed, "id,n\na\nb,1,2\nc,3", &[ragged, "line 3: the row has 3", "4 c"]);
    check(&keyed, "id,n\na,\"1\nb,2\n", &["!line 2: a quote that opens in this row is never"]);
    check(&keyed, "id,n\na,\"1\nb,\"2\"\nc,3", &["!line 2: text follows a closing quote"]);
    check(&keyed, b"id,n\nK\xf6ln,1\n", &["line 2: the text is not UTF-8"]);
    check(&keyed, "a;b\n1;2", &["!line 1: no field \"id\"; there are: \"a\", \"b\""]);
    check(&keyed, "id,id\n1,2", &["!line 1: more than one field"]);
    let plain = Options::new(Format::Csv);
    check(&plain, "a|2026-11-30 14:00\nb|2026-11-30 15:00", &["!line 1: the header is ambiguous"]);
    check(&plain, "0,1,2026\na,b,c", &["2 - {"]);
    check(&keyed, "id,2026-11-30\na,1", &["2 a {"]);
    check(&keyed, "Report,,\nid,a,b\nx,1,2", &["3 x {"]);
    check(&keyed, "id,".repeat(20_000), &["!line 1: the row has more than 16384 columns"]);
}

#[test]
fn the_usual_spellings_of_a_time_agree() {
    let on_the_hour = "2026-11-30T14:00:00Z|2026-11-30t14:00:00z|2026-11-30 14:00|\
        2026-11-30T15:00:00+01:00|2026-11-30T15:00:00+0100|2026-11-30 15:00:00+01|\
        2026-11-30 08:30:00 -05:30|2026-11-30 14:00:00 UTC|2026-11-30 15:00:00 +0100 CET|\
        2026-11-30 15:00 CET|2026-11-30T15:00:00+01:00[Europe/Paris]|20261130T140000Z|\
        20261130140000|2026/11/30 14:00:00|30.11.2026 14:00|30.11.2026, 14:00:00|\
        Mon, 30 Nov 2026 14:00:00 GMT|30 Nov 2026 09:00 EST|Monday, 30-Nov-26 14:00:00 GMT|\
        [30/Nov/2026:15:00:00 +0100]|Mon Nov 30 14:00:00 2026|Mon Nov 30 14:00:00 UTC 2026|\
        Mon Nov 30 02:00:00 PM UTC 2026|Mon Nov 30 15:00:00 CET 2026|/Date(1796047200000)/|\
        Mon Nov 30 15:00:00 +0100 2026|Mon Nov 30 14:00:00.0 2026|\
        Nov 30, 2026 2:00 PM|November 30, 2026 2:00:00 pm|2026-11-30 2:00 PM|\
        Mon Nov 30 2026 15:00:00 GMT+0100 (Central European Time)| 1796047200 |1796047200000|\
        1796047200000000|1796047200000999999|1.7960472e9|1.7960472E+12";
    let with_fraction = "2026-11-30T14:00:00.123Z|2026-11-30 14:00:00,123|1796047200.123|\
        2026-11-30T14:00:00.123999999Z|2026-11-30t14:00:00.123999999999z|\
        2026/11/30 14:00:00,123|1796047200,1239|1796047200123.9";
    let dates = "2026-11-30|2026/11/30|20261130|30.11.2026|30 November 2026";
    for (texts, ms) in
        [(on_the_hour, TIME), (with_fraction, TIME + 123), (dates, TIME - 50_400_000)]
    {
        for text in texts.split('|') {
            assert_eq!(ingest::event_time(text).map(|time| time.0), Ok(ms), "{text}");
        }
    }
    for (text, format, ms) in [
        ("30/11/2026 14:00", "%d/%m/%Y %H:%M", TIME),
        ("11/30/26 3:00 PM +0100", "%m/%d/%y %I:%M %p %z", TIME),
        ("3/4/1970", "%m/%d/%Y", 62 * 86_400_000),
        ("30/11/2026 15:00+01:00", "%d/%m/%Y %H:%M%z", TIME),
        ("30/11/2026 14:00Z", "%d/%m/%Y %H:%M%z", TIME),
        ("2026-11-30 2:00 PM", "%F %H:%M %p", TIME),
        ("1500", "ms", 1_500),
        ("1.5", "epoch_seconds", 1_500),
    ] {
        assert_eq!(ingest::event_time_as(text, format).map(|time| time.0), Ok(ms), "{text}");
    }
}

#[test]
fn doubtful_times_are_refused_with_the_cause() {
    for (texts, cause) in [
        ("03/04/2026|25/12/2026 10:00|3-4-26", "the day comes first"),
        ("25/12/2026", "needs a layout in which the day comes first"),
        ("12/25/2026", "needs a layout in which the month comes first"),
        ("2026|99999999999999999999", "doesn't show a unit"),
        ("1.79605E+12|1,79605E+12|1.8E+09|1.71034e+09|1.710339e9", "is rounded"),
        ("1969-12-31T23:59:59Z|-5|1970-01-01T00:30+01:00", "before 1970"),
        ("2026-11-30 14-05|2026-11-30 14:00-15:00", "not a valid time"),
        ("2026-02-30|2026-11-30 25:00|Nov 30 14:00:00|03.04.26|soon|14:00", "not a valid time"),
        ("2026-11-30 14:00 IST|2026-11-30T14:00[Europe/Paris]|2026-11-30 14:00 x", "not a valid"),
    ] {
        for text in texts.split('|') {
            let error = ingest::event_time(text).expect_err(text).to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
    for (text, format) in [("03/04/26", "%d/%m/%Y"), ("13/13/2026", "%d/%m/%Y")] {
        let error = ingest::event_time_as(text, format).expect_err(text).to_string();
        assert!(error.contains("doesn't fit the format"), "{error}");
    }
}

#[test]
fn a_row_on_several_lines_can_be_skipped_for_its_time() {
    let options = Options { time_format: Some("s".into()), ..with_fields(Format::Csv, "", "t") };
    check(&options, "t,n\nx,\"a\nb\"\n1,c", &["line 2: the time \"x\" doesn't fit", "4 - {"]);
}

fn runner() -> TestRunner {
    let config = Config { cases: 200, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
}

#[test]
fn what_a_csv_writer_writes_is_read_back() {
    let rows = prop::collection::vec("[aé ,;\t\"\r\n\\\\]{0,6}", 0..6);
    let checked = runner().run(&(rows, 0..3_usize, 1..20_usize), |(cells, way, piece_bytes)| {
        let mut writer = csv::WriterBuilder::new()
            .delimiter(b",;\t"[way])
            .terminator(csv::Terminator::CRLF)
            .from_writer(Vec::new());
        writer.write_record(["id", "text"])?;
        cells.iter().try_for_each(|cell| writer.write_record(["x", cell.as_str()]))?;
        let body = writer.into_inner().expect("a vector takes it");
        let object = |shown: &String| {
            let value = shown.split_once(" - ").map_or("", |halves| halves.1);
            serde_json::from_str::<Value>(value).unwrap_or_else(|_| json!(shown))
        };
        let found = in_pieces(&body, &Options::new(Format::Csv), piece_bytes);
        let expected: Vec<_> = cells.iter().map(|cell| json!({"id": "x", "text": cell})).collect();
        prop_assert_eq!(found.iter().map(object).collect::<Vec<_>>(), expected);
        Ok(())
    });
    checked.expect("it holds");
}

#[test]
fn an_array_is_taken_only_if_it_is_json() {
    let token = r#"(\[|\]|,|,|1|1|\{\}|\{"a":|\}|"\]"|"\\""|"|\n| )"#;
    let checked = runner().run(&prop::collection::vec(token, 0..6), |tokens| {
        let body = format!("[[{}]]", tokens.concat());
        let found = in_pieces(body.as_bytes(), &Options::new(Format::Json), 3);
        let is_taken = found.iter().all(|line| !line.contains("invalid JSON"));
        let mut values = serde_json::Deserializer::from_str(&body).into_iter::<Value>();
        prop_assert_eq!(is_taken, values.all(|value| value.is_ok()), "{:?}", found);
        Ok(())
    });
    checked.expect("it holds");
}
