//! Does what a message advises, and checks that every acknowledged record is still there.

use std::fs;

use crate::support::batch::{consume, large};
use crate::support::process::Launch;
use crate::support::wait;

/// The `name=value` words of the line that has `marker`.
fn advised_configs<'a>(output: &'a str, marker: &str) -> Vec<(&'a str, &'a str)> {
    let advice = output.lines().find_map(|line| Some(line.split_once(marker)?.1));
    let words = advice.unwrap_or_else(|| panic!("no advice:\n{output}")).split_whitespace();
    words.filter_map(|word| word.trim_end_matches([',', '.']).split_once('=')).collect()
}

#[test]
fn records_that_are_taken_over_as_advised_outlast_the_default_retention() {
    let source = Launch::new("auto").start();
    let mut client = source.connect();
    client.create("orders", 1, &[("segment.bytes", "1048576")]);
    (0..5).for_each(|seed| _ = client.accepted("orders", 0, large(seed, 400_000)));
    let source = source.stop().1;
    let launch = Launch::new("auto").start().stop().1;
    let folder = launch.place().join("orders-0");
    fs::rename(source.place().join("orders-0"), &folder).expect("it is ours");
    let launch = launch
        .set("log.retention.bytes=1")
        .set("log.initial.task.delay.ms=0")
        .set("log.retention.check.interval.ms=50");
    let broker = launch.start();
    wait::until("the folder is named", || broker.output().contains("take such records over"));

    let output = broker.output();
    let mut client = broker.connect();
    fs::remove_file(folder.join("partition.metadata")).expect("it is ours");
    client.create("orders", 1, &advised_configs(&output, "take such records over"));

    // A topic with the default configs shows when retention has run.
    client.create("expiring", 1, &[("segment.bytes", "1048576")]);
    (0..3).for_each(|seed| _ = client.accepted("expiring", 0, large(seed, 400_000)));
    wait::until("retention has run", || 0 < client.list_offset("expiring", 0, -2).1);
    assert_eq!(client.list_offset("orders", 0, -2), (0, 0));
    assert_eq!(consume(&mut client, "orders", 0, 0).len(), 5);
}
