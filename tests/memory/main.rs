//! What the heap is asked for. The allocator counts for all threads, so every test here begins with
//! [`counting::alone`].

mod allocations;
#[path = "../support/archives.rs"]
mod archives;
mod counting;
mod damaged_input;
mod fuzz;
mod segments;

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;
