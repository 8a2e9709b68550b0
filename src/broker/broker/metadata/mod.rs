//! What the broker knows: the image of topics and settings, and what a change of it means.

pub mod errors;

pub mod placement;

pub mod registration;

mod nodes;

mod topics;

pub mod image;

pub mod features;

pub mod settings;

mod network;

pub mod acls;

pub mod memory;

pub mod new_topics;

pub mod alterations;

pub mod log_levels;
