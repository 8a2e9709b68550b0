//! Storage for [openraft](https://docs.rs/openraft) on uringlog's `Store`.
//!
//! [`LogStore`] is the part to copy: it works with any of openraft's type configurations.
//! [`StateMachine`] stands in for your application. `cargo test` in this folder runs openraft's own
//! storage suite on the two.

mod log_store;
mod state_machine;

pub use log_store::LogStore;
pub use state_machine::StateMachine;

openraft::declare_raft_types!(
    /// The application is one register. A command is its new value, and the reply is its old one.
    pub Register: D = String, R = Option<String>
);

#[cfg(test)]
mod tests;
