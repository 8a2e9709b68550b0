//! The calls of io_uring that a server makes while it accepts connections and answers requests.

use crate::refusal::lacks_io_uring;
use crate::support::process::Launch;
use crate::support::{batch, system_calls};

const CONNECTIONS: usize = 20;

/// The calls with `accept` or `io_uring` in their names, with their arguments as numbers, while
/// each of [`CONNECTIONS`] clients appends a batch and fetches it.
fn traced_calls(engine: &str) -> Option<Vec<String>> {
    let broker = Launch::new(engine).start();
    broker.connect().create("topic", 1, &[]);
    system_calls::trace(&broker, &["-e", "trace=/io_uring|accept", "-e", "raw=all"], || {
        for _ in 0..CONNECTIONS {
            let mut client = broker.connect();
            let offset = client.accepted("topic", 0, batch::of(&["one"]));
            assert_eq!(client.fetch("topic", 0, offset, 1_000).error_code, 0);
        }
    })
}

fn count(calls: &[String], text: &str) -> usize {
    calls.iter().filter(|call| call.contains(text)).count()
}

#[test]
fn a_server_on_plain_files_makes_no_call_of_io_uring() {
    let Some(calls) = traced_calls("plain-file") else { return };
    assert_eq!(count(&calls, "io_uring"), 0, "{calls:#?}");
    assert_eq!(count(&calls, "accept4("), CONNECTIONS, "{calls:#?}");
}

#[test]
fn a_server_on_io_uring_accepts_by_a_ring_and_enters_none_for_nothing() {
    if lacks_io_uring() {
        return;
    }
    let Some(calls) = traced_calls("uring") else { return };
    assert_eq!(count(&calls, "accept4("), 0, "{calls:#?}");
    assert!(CONNECTIONS <= count(&calls, "io_uring_enter("), "{calls:#?}");
    // The three arguments after the descriptor are the submissions, the waits and the flags.
    let is_empty = |call: &&String| call.split(", ").skip(1).take(3).eq(["0", "0", "0"]);
    assert_eq!(calls.iter().filter(is_empty).count(), 0, "{calls:#?}");
}
