//! The commands as a user runs them: against a server of their own, or on directories.
//!
//! `tests/system/clients/command_line.py` checks the commands that need groups, against Kafka too.

mod acls;
#[path = "../support/archives.rs"]
mod archives;
mod backup;
mod cluster_changes;
mod cluster_image;
mod cluster_settings;
mod configuration;
mod consuming;
mod container_variables;
mod declared_topics;
mod doctor;
mod dump;
mod errors;
mod examples;
mod explain;
mod founding;
mod groups;
mod health;
mod ingest;
mod logins;
mod manual;
mod mistakes;
mod old_loads;
#[path = "../support/panics.rs"]
mod panics;
mod producing;
mod profiles;
mod provider;
mod proxy;
mod rebalancing;
#[expect(dead_code, reason = "this program has no use for `runnable`")]
#[path = "../support/refusal.rs"]
mod refusal;
mod repair;
mod resuming;
mod routine;
mod serving;
#[path = "../support/size.rs"]
mod size;
#[path = "../support/skip.rs"]
mod skip;
mod slow_output;
mod starting;
mod stores;
mod structured;
mod terminal;
mod topics;
mod transactions;
mod verify;
