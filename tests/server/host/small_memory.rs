//! The server in a cgroup with little memory: it is slower, and the kernel never kills it.

mod clients;
mod connections;
mod coordinators;
mod metadata;
mod producers;
mod settings;
mod slow_senders;
mod storage;
mod together;

use serde_json::Value;

use crate::support::process::Broker;

const MIB: usize = 1 << 20;

/// Calls `add` with rising numbers until it returns an error code. Returns how many calls have
/// succeeded, and that code.
fn grow_until_refused(mut add: impl FnMut(usize) -> i16) -> (usize, i16) {
    let refusal = (0..100_000).map(|number| (number, add(number))).find(|(_, code)| *code != 0);
    refusal.expect("growth is refused")
}

/// A name that begins with a number and has at least so many bytes.
fn name(number: usize, bytes: usize) -> String {
    format!("{number}-{}", "x".repeat(bytes))
}

/// The budget in bytes that the server's output asks for.
fn advised_budget(output: &str) -> Option<u64> {
    let (_, rest) = output.split_once(" a memory budget of ")?;
    Some(rest.split_once(" MiB")?.0.parse::<u64>().ok()? << 20)
}

/// The sentences under "problems" on the status page.
fn problems(broker: &Broker) -> String {
    let response = broker.get("/status");
    let body = response.split_once("\r\n\r\n").expect("a head and a body").1;
    serde_json::from_str::<Value>(body).expect("it is JSON")["problems"].to_string()
}
