//! The replication layer against models of the controller, the leaders and the network.

#[path = "../journal/random.rs"]
mod random;

mod admission;
mod assignment;
mod coordinators;
mod eligibility;
mod follower;
mod healing;
mod hung_disk;
mod image;
mod leader;
mod lifecycle;
mod lineage;
mod observer;
mod remote;
mod simulation;
