//! Reads: translates an offset or a time into a range of a segment's file, and verifies the batches
//! in the bytes that the caller has read.

pub(super) mod locate;

mod loading;

mod around_corruption;

pub mod index_page;

pub(super) mod time_search;

mod written_ranges;

pub(crate) mod batch_checker;

mod backup;
