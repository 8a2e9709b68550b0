//! The client against a scripted store on loopback, for responses that a real store gives rarely.

mod mock;

mod configuration;
mod listings;
mod requests;

use std::fmt::Debug;
use std::path::Path;

use super::{Bucket, BucketError, Configured, Environment, Location};

const KEYS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "HIDDEN-id"),
    ("AWS_SECRET_ACCESS_KEY", "HIDDEN-secret"),
    ("AWS_SESSION_TOKEN", "HIDDEN/token+1"),
];

fn environment(variables: &[(&str, &str)]) -> Environment {
    let variables =
        variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Environment { variables, configured: Configured::default() }
}

fn open(url: &str, variables: &[(&str, &str)]) -> Result<Bucket, BucketError> {
    let location = Location::of(Path::new(url))?.expect("a URL");
    Bucket::open_in(&location, environment(variables))
}

#[track_caller]
fn check_error<T: Debug>(outcome: Result<T, BucketError>, expected: &str) {
    let why = outcome.expect_err(expected).to_string();
    assert!(why.starts_with("s3://logs") && why.contains(expected), "{expected}: {why}");
    assert!(!["HIDDEN", "X-Amz", "\n"].iter().any(|forbidden| why.contains(forbidden)), "{why}");
}
