//! What the heap is asked for. The allocator counts for all threads, so every test here begins with
//! [`counting::alone`].

mod allocations;
#[path = "../data/archives.rs"]
mod archives;
#[path = "../data/certificate.rs"]
mod certificate;
mod counting;
mod damaged_input;
#[path = "../data/refusal.rs"]
mod refusal;
mod segments;
#[path = "../data/size.rs"]
mod size;
#[path = "../data/skip.rs"]
mod skip;
mod targets;

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;
