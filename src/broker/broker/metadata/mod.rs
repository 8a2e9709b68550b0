//! The broker's metadata: the image of topics and settings, and the checks for changes to it.

pub mod errors;

pub mod placement;

pub mod registration;

mod nodes;

mod topics;

pub mod image;

pub mod features;

pub mod producer_ids;

pub mod settings;

mod network;

pub mod acls;

pub mod memory;

pub mod new_topics;

pub mod alterations;

pub mod log_levels;
