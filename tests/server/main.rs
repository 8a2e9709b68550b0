//! The real binary, driven over raw sockets: what clients and hosts do wrong, what a kill leaves
//! behind, what the counters say. `api::broker` runs in this process, and `wire` has no server.

#[path = "../data/aged.rs"]
mod aged;
mod api;
#[path = "../data/archives.rs"]
mod archives;
mod damage;
mod durability;
mod host;
mod monitor;
#[path = "../data/mounting.rs"]
mod mounting;
#[path = "../data/panics.rs"]
mod panics;
mod real_size;
#[path = "../data/refusal.rs"]
mod refusal;
mod rest;
mod restart;
mod security;
#[path = "../data/size.rs"]
mod size;
#[path = "../data/skip.rs"]
mod skip;
mod support;
mod wire;
