//! What the heap is asked for. The allocator counts for all threads, so every test here begins with
//! [`counting::alone`].

mod allocations;
#[path = "../support/archives.rs"]
mod archives;
#[path = "../support/certificate.rs"]
mod certificate;
mod counting;
mod damaged_input;
#[path = "../support/refusal.rs"]
mod refusal;
mod segments;
#[path = "../support/size.rs"]
mod size;
#[path = "../support/skip.rs"]
mod skip;
mod targets;

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;
