//! A broker's part in Kafka's replication protocol, as state machines without I/O.
//!
//! Events and the time go in; requests, appends and truncations come out. The broker's `cluster`
//! module carries them out, and the simulation drives the same code.
//!
//! This module is not a stable interface.

pub mod observer;

pub mod lineage;

pub mod follower;

pub mod leader;

pub mod remote;

pub mod admission;

pub mod lifecycle;

pub mod assignment;

pub mod healing;

pub mod eligibility;

pub mod hung_disk;

pub mod coordinators;
