//! The service of share groups: it carries out their coordinators' tasks, and computes their lag.

mod tasks;

mod lag;

pub use lag::{ShareLag, lag};
pub use tasks::on_effect;
