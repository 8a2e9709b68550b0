//! The broker as a member of an Apache Kafka cluster: the connections and tasks that carry out
//! what [`crate::replica`] decides.

pub mod observer;

pub(crate) mod fetcher;

pub(crate) mod lagging;

pub(crate) mod healing;

pub(super) mod relay;

pub(crate) mod tiering_hint;

pub(super) mod single_call;

pub(super) mod config_validation;

mod retention_survey;

pub(crate) mod capacity;

pub(crate) mod automatic_topics;

pub mod fault;

mod admission;

mod marking;

mod agent;

mod registration;

mod shared_addresses;

mod publisher;

mod assignments;

mod eligibility;

mod isr_changes;

mod hung_disk;

mod hung_shards;

pub(crate) mod handover;

pub mod member;
