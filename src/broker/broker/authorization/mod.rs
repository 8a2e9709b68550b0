//! Decides which client may do what. [`decide`] has the rules, [`cache`] keeps a shard's decisions,
//! [`audit`] logs them, and `api::caller` joins the three for one request. `api/admission.rs` lists
//! the rights that each API requires.

pub mod decide;

pub mod cache;

pub mod audit;

pub use decide::Resource;

#[cfg(test)]
mod tests;
