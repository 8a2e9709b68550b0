//! The server in a cgroup with little memory: it is slower, and the kernel never kills it.

mod clients;
mod connections;
mod settings;
mod storage;

use serde_json::Value;

use crate::support::process::Broker;

const MIB: usize = 1 << 20;

/// The sentences under "problems" on the status page.
fn problems(broker: &Broker) -> String {
    let answer = broker.get("/status");
    let body = answer.split_once("\r\n\r\n").expect("a head and a body").1;
    serde_json::from_str::<Value>(body).expect("it is JSON")["problems"].to_string()
}
