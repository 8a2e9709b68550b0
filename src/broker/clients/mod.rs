//! What is kept for clients: byte rates, fetch sessions, records that they have not taken yet.

pub mod quota;

pub mod sessions;

pub mod copies;
