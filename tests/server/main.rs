//! The real binary, driven over raw sockets: what clients and hosts do wrong, what a kill leaves
//! behind, what the counters say. `api::broker` runs in this process, and `wire` has no server.

#[path = "../support/aged.rs"]
mod aged;
mod api;
#[path = "../support/archives.rs"]
mod archives;
mod damage;
mod durability;
mod host;
mod monitor;
#[path = "../support/mounting.rs"]
mod mounting;
#[path = "../support/panics.rs"]
mod panics;
mod real_size;
#[path = "../support/refusal.rs"]
mod refusal;
mod rest;
mod restart;
mod security;
#[path = "../support/size.rs"]
mod size;
#[path = "../support/skip.rs"]
mod skip;
mod support;
mod wire;
