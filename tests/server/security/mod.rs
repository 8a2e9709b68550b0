//! Rights, quotas, and requests that cost more than their size suggests.

pub mod acls;
mod amplified;
mod deleted_users;
mod hub_secrets;
mod invalid_ids;
pub mod quotas;
