//! [`Engine`] and [`Partition`], the handles through which a program uses a shard.
//!
//! These two have no state of their own. Each call goes to one part of the shard, or combines the
//! calls of several.

mod batch_stream;
mod create;
mod embed;
mod engine;
mod healing;
mod leading;
mod opening;
mod partition;
mod reads;
mod remote;
mod replica;
mod shard_setup;
mod wait_for_any;

pub use self::batch_stream::Follow;
pub use self::engine::{Engine, PartitionSpec};
pub use self::opening::Interruptible;
pub use self::partition::Partition;
pub use self::shard_setup::ShardSetup;
pub use self::wait_for_any::Watch;
