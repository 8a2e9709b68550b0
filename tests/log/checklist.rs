//! The checklist of behaviours that Kafka's own tests of its log describe, 105 items: the table in
//! `tests/log/checklist.md` maps each of them to a test here or elsewhere, or says why it can't
//! apply. The tests in this folder are those that no other file was the place for; each names its
//! item.

pub mod fixture;
mod indexes;
mod reads;
mod records;
mod segments;
mod startup;
mod table;
mod transactions;
