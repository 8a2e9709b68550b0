//! Damaged bodies: each is stored as its response says, or refused with nothing stored.

use serde_json::Value;

use super::{JSON, NDJSON, Server, V2_BINARY, V2_JSON, events, gzip, snappy, zlib, zstandard};
use crate::support::rest::Http;

/// Set `FUZZ_ROUNDS` for a longer run.
const ROUNDS: u64 = 30;
const V2: &str =
    r#"{"records":[{"key":"a\u00e9\\","value":{"a": [1, "\ud83d"]},"partition":0},{}]}"#;
const BASE64: &str = r#"{"records":[{"key":"AP8=","value":"eHl6"},{"value":null}]}"#;
const V3: &str = concat!(
    r#"{"timestamp":"2021-02-05T19:14:42Z","headers":[{"name":"h","value":"eA=="}],"#,
    r#""key":{"type":"STRING","data":"k"},"value":{"type":"JSON","data":[1]}}{"partition_id":0}"#
);
const PIECES: &[&[u8]] =
    &[b"\"", b"\\", b"{", b"}", b"[", b"]", b",", b"null", b"\n", b"\xff", b"\0", b"-", b"9e99"];

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        uringlog::units::usize_of(self.0 >> 33) % bound
    }

    fn damage(&mut self, bytes: &mut Vec<u8>) {
        let at = self.below(bytes.len() + 1);
        let end = (at + self.below(12)).min(bytes.len());
        match self.below(5) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => drop(bytes.splice(at..at, PIECES[self.below(PIECES.len())].iter().copied())),
            3 => drop(bytes.splice(at..at, bytes[at..end].to_vec())),
            _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << self.below(8)),
        }
    }
}

/// How many records a 200 speaks of.
fn count(body: &[u8]) -> i64 {
    let objects = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
    let of = |object: Value| match (object["records"].as_i64(), object["offsets"].as_array()) {
        (Some(records), _) => records,
        (None, Some(offsets)) => i64::try_from(offsets.len()).expect("few"),
        (None, None) => 1,
    };
    objects.map(|object| of(object.expect("the answer is JSON"))).sum()
}

#[test]
fn damaged_bodies_are_stored_whole_or_refused() {
    let rounds =
        std::env::var("FUZZ_ROUNDS").map_or(ROUNDS, |text| text.parse().expect("a number"));
    let mut server = Server::start(&["log.flush.interval.messages=1000000"]);
    server.kafka.create("t", 1, &[]);
    let lines = events(20).join("\n").into_bytes();
    let seeds = [
        ("/topics/t", V2_JSON, "", V2.as_bytes().to_vec()),
        ("/topics/t", V2_BINARY, "", BASE64.as_bytes().to_vec()),
        ("/v3/clusters/c/topics/t/records", JSON, "", V3.as_bytes().to_vec()),
        ("/topics/t?key_field=id", "", "", lines.clone()),
        ("/topics/t", NDJSON, "gzip", gzip(&lines)),
        ("/topics/t", NDJSON, "deflate", zlib(&lines)),
        ("/topics/t", NDJSON, "zstd", zstandard(&lines)),
        ("/topics/t", NDJSON, "snappy", snappy(&lines)),
    ];
    let mut http = Http::open(server.port);
    let mut random = Random(42);
    let mut stored = 0;
    for round in 0..rounds {
        for (path, kind, encoding, seed) in &seeds {
            let mut body = seed.clone();
            (0..round.min(1 + round % 3)).for_each(|_| random.damage(&mut body));
            let headers = [("Content-Type", *kind), ("Content-Encoding", *encoding)];
            let response = http.call("POST", path, &headers, &body);
            let what = format!("{kind} {encoding} {}: {}", body.escape_ascii(), response.text());
            match response.status {
                200 => stored += count(&response.body),
                400 | 404 | 413 | 415 | 422 if round != 0 => {}
                status => panic!("{status} for {what}"),
            }
            assert_eq!(server.kafka.end("t", 0), stored, "{what}");
        }
    }
}
