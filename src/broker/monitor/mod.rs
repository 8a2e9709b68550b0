//! The broker seen from outside: metrics, health checks and the status page.
//!
//! Nothing is computed until somebody asks. Then each shard takes a `census` of what it holds in
//! memory, and the thread of the HTTP port does the rest: it joins them into a `survey`, derives
//! the `lag` of groups, and writes the answer.

mod segments;

mod census;

mod host;

mod survey;

mod gather;

mod lag;

mod listing;

mod exposition;

mod damage;

pub mod metrics;

mod window;

pub mod status;

pub mod lock;

mod logins;

mod connections;

pub mod http;

pub use gather::Monitor;
