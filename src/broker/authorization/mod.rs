//! Who may do what. [`decide`] has the rules, [`cache`] keeps a shard's decisions, [`audit`] logs
//! them, and [`Caller`] joins the three for one request. What each API requires stands in
//! `api/admission.rs`.

pub mod decide;

pub mod cache;

pub mod audit;

mod caller;

pub use caller::Caller;
pub use decide::Resource;

#[cfg(test)]
mod tests;
