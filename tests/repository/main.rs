//! The repository itself: the style of its code, the truth of its documents.

mod examples;
mod mutants;
mod pages;
mod readme;
mod remembering;
mod results;
mod runner;
mod scripts;
#[path = "../support/skip.rs"]
mod skip;
mod suggestions;
mod tidy;
mod words;
