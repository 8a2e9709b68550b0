//! Adds the groups to a status that is built from Kafka's protocol. The protocol has no history of
//! lags, so `top` keeps one itself.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::Query;
use crate::cli::group::slow_record::Windows;
use crate::cli::group::{cause, lag, listed, share};
use crate::client::Client;
use crate::monitor::diagnosis::{Diagnosis, History};
use crate::monitor::groups::{LAGGING_NAMED_MAX, more_lagging};
use crate::sorting::DynSort;

/// The time limit for a request about lags. Without it, the client would retry an offline partition
/// for 30 s.
const LAG_WAIT: Duration = Duration::from_secs(2);
const BEYOND_ENDS_MAX: usize = 10;

pub struct Lags {
    began: Instant,
    histories: HashMap<String, History>,
    windows: Windows,
}

impl Lags {
    pub fn new() -> Lags {
        Lags { began: Instant::now(), histories: HashMap::new(), windows: Windows::default() }
    }

    /// Whether further samples may show why the group lags.
    pub fn is_undecided(&self, group: &str) -> bool {
        self.histories.get(group).is_some_and(History::is_undecided)
    }

    /// Samples all groups, and adds them to the status and its problems.
    pub async fn add(
        &mut self,
        client: &Client,
        query: &Query,
        status: &mut Value,
        problems: &mut Vec<String>,
    ) {
        let listings = match client.list_groups().await {
            Ok(listings) => listings,
            Err(error) => {
                problems.push(error.to_string());
                Vec::new()
            }
        };
        let mut found = listed::lags(client, &listings, LAG_WAIT).await;
        cause::add_transactions(client, &mut found.groups).await;
        let _ = timeout(LAG_WAIT, share::add_configs(client, &mut found.groups)).await;
        let _ = timeout(LAG_WAIT, self.windows.steady(client, &mut found.groups)).await;
        problems.extend(found.failures.first().map(ToString::to_string));
        problems.extend(lag::beyond_ends(&found.groups).take(BEYOND_ENDS_MAX));
        let now_ms = i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX);
        let mut before = std::mem::take(&mut self.histories);
        let mut rows = Vec::new();
        for (description, lags) in &found.groups {
            let group = cause::group(description, lags);
            let mut history = before.remove(group.name).unwrap_or_default();
            history.observe(&group, now_ms);
            let diagnosis = Diagnosis::of(&group, Some(&history));
            let row = diagnosis.summary();
            if query.group.as_deref().is_some_and(|name| name == group.name || row["group"] == name)
            {
                status["group"] = diagnosis.details(query.limit);
            }
            rows.push((row, diagnosis.problem()));
            self.histories.insert(description.id.clone(), history);
        }
        rows.dyn_sort_by_key(|(row, _)| Reverse(row["known_lag"].as_i64()));
        let mut lagging: Vec<_> = rows.iter().filter(|(_, problem)| problem.is_some()).collect();
        lagging.dyn_sort_by_key(|(row, _)| row["members"] == 0);
        let more = lagging.len().saturating_sub(LAGGING_NAMED_MAX);
        lagging.truncate(LAGGING_NAMED_MAX);
        let named: Vec<_> = lagging.iter().filter_map(|(_, problem)| problem.clone()).collect();
        problems
            .extend(named.iter().filter_map(|entry| entry["problem"].as_str()).map(str::to_owned));
        problems.extend(more_lagging(more));
        status["lagging"] = named.into();
        status["lagging_omitted"] = more.into();
        status["groups_omitted"] = rows.len().saturating_sub(query.limit).into();
        status["groups"] = rows.into_iter().take(query.limit).map(|(row, _)| row).collect();
    }
}
