//! Lets the dry runs of other commands tell how many records the hub would never get.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::broker::forward_status::backlog::Backlog;
use crate::cli::output::{self, plural};
use crate::client::{Client, TopicPartition};

/// The backlogs of a gateway. Any other server has none.
pub type Backlogs = BTreeMap<TopicPartition, Backlog>;

/// Asks for the backlogs if they are needed. A failure is only a warning, because the dry run's
/// other findings stay true.
pub async fn backlogs(client: &Client, is_needed: bool) -> Backlogs {
    if !is_needed {
        return Backlogs::new();
    }
    let status = super::try_status(client, false).await.unwrap_or_else(|error| {
        output::say(&format!("warning: it is not known whether records wait for a hub: {error}"));
        None
    });
    let status = status.unwrap_or_default();
    let all = status.partitions.into_iter().chain(status.excluded_partitions);
    all.map(|backlog| (TopicPartition::new(&backlog.topic, backlog.partition), backlog)).collect()
}

/// The records that a change gives up, as a number for each partition. `None` is an unknown one.
#[derive(Default)]
pub struct GivenUp(Vec<Option<u64>>);

impl GivenUp {
    /// Adds partitions, and writes their sum into `json` if there are any.
    pub fn add(&mut self, json: &mut Value, counts: impl IntoIterator<Item = Option<u64>>) {
        let first = self.0.len();
        self.0.extend(counts);
        if first < self.0.len() {
            json["given_up_records"] = json!(self.0[first..].iter().copied().sum::<Option<u64>>());
        }
    }

    /// Prints a warning, unless no record is given up.
    pub fn warn(self) {
        let records = match self.0.into_iter().sum::<Option<u64>>() {
            Some(0) => return,
            Some(count) => plural(count, "record"),
            None => "an unknown number of records".to_owned(),
        };
        output::say(&format!("warning: this gives up {records} that the hub will never get"));
    }
}

/// Does both for a change whose JSON is one object.
pub fn tell(json: &mut Value, counts: impl IntoIterator<Item = Option<u64>>) {
    let mut given_up = GivenUp::default();
    given_up.add(json, counts);
    given_up.warn();
}
