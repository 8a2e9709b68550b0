//! Each experiment answers one question with figures.

mod appends;
pub mod batch_on_disk;
mod busy_cores;
pub mod cluster;
pub mod costs;
mod device;
pub mod device_limit;
pub mod embedded;
pub mod limits;
pub mod load;
pub mod loads;
pub mod offsets;
pub mod page_cache;
pub mod partitions;
pub mod restart;
pub mod retention;
pub mod roll_by_size;
pub mod roll_by_time;
pub mod self_test;
pub mod soak;
pub mod sparse_index;
mod through;
pub mod uring;
mod warm;
