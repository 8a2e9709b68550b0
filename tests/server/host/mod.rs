//! Hosts and clients that are short of something: space, memory, files, io_uring or speed.

mod cache_budget;
mod clock_jumps;
mod cold_reads;
mod few_threads;
mod file_size;
pub mod freeing;
mod full_disk;
mod idle;
mod many_connections;
mod mounts;
mod no_io_uring;
mod own_files;
mod pitfalls;
pub mod places;
mod read_buffers;
mod readers;
mod renamed;
mod restarts_when_full;
mod ring_calls;
mod scarce;
mod small_disk;
mod small_memory;
mod unread_log;
