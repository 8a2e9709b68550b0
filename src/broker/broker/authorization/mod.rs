//! Who may do what. [`decide`] has the rules, [`cache`] keeps a shard's decisions, [`audit`] logs
//! them, and `api::caller` joins the three for one request. What each API requires stands in
//! `api/admission.rs`.

pub mod decide;

pub mod cache;

pub mod audit;

pub use decide::Resource;

#[cfg(test)]
mod tests;
