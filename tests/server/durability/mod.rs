//! The write path: what is acknowledged when, and with how much work.

mod background;
mod counts;
mod in_place;
mod journal;
mod proofs;
mod write_behind;
