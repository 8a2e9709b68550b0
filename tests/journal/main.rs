//! Random histories of a shard's commit journal on a disk that lies, with the power cut or the
//! process killed at any step, and again during the replay.
//!
//! What must hold afterwards: every acknowledged batch is there, once, at its offset and byte for
//! byte, in segments that hold nothing else; nothing is there that was never appended, nor anything
//! that was given up; and the logs go on. Where the journal itself is damaged, the replay says what
//! may be missing.
//!
//! Replicas are also truncated. What was cut never returns, what was stored is there, no log has a
//! hole, and a reader gets the bytes that it has located, none of them beyond the high watermark.
//! A replica that leads commits what its limit allows, and gives no stored offset again.

mod actions;
mod block_syncs;
mod cache;
mod check;
mod crowded;
mod deferred;
mod directed;
mod early_write_outs;
mod first_blocks;
mod followed;
mod follower;
mod histories;
mod known;
mod leader;
mod overlap;
mod points;
mod postponed;
mod quiet;
mod random;
mod resizing;
mod riding;
mod roll_points;
mod same_files;
mod second_read;
mod seeds;
mod shrink;
#[path = "../support/size.rs"]
mod size;
mod space;
mod start;
mod state;
mod throttle;
mod truncations;
mod turns;
mod world;
