//! Fetches the lags of all listed groups. This takes a few requests for each thousand groups, and
//! each partition's offsets are fetched once, however many groups read it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::timeout;

use super::lag::{self, Lag};
use crate::client::share::SHARE;
use crate::client::{Client, ClientError, GroupDescription, GroupListing, GroupOffsets};
use crate::sorting::DynSort;

/// The most groups in one request. Even with names of 32 KiB, the request fits
/// `socket.request.max.bytes`.
const BATCH_GROUPS_MAX: usize = 1_000;
/// A batch's timeout grows by one `wait` for every `GROUPS_PER_WAIT` groups, because the fallback
/// of one request for each group is much slower.
const GROUPS_PER_WAIT: usize = 200;

/// The lags that could be fetched, and the errors for the rest.
#[derive(Default)]
pub(in crate::cli) struct Listed {
    /// The groups, sorted by name. Groups that are gone or could not be fetched are left out.
    pub groups: Vec<(GroupDescription, Vec<Lag>)>,
    /// Why groups or offsets are missing.
    pub failures: Vec<ClientError>,
}

/// Fetches the lags. If the request for a single group gets no response within `wait`, the
/// remaining groups are left out.
pub(in crate::cli) async fn lags(
    client: &Client,
    listed: &[GroupListing],
    wait: Duration,
) -> Listed {
    let mut result = Listed::default();
    if let Err(error) = result.add_groups(client, listed, wait).await {
        result.failures.push(error);
    }
    result.groups.dyn_sort_by(|(left, _), (right, _)| left.id.cmp(&right.id));
    // The logs' offsets are fetched after the committed offsets. Otherwise a new commit could seem
    // to lie beyond an outdated log end.
    if let Err(error) = result.add_ends(client, wait).await {
        result.failures.push(error);
    }
    result
}

impl Listed {
    async fn add_groups(
        &mut self,
        client: &Client,
        listed: &[GroupListing],
        wait: Duration,
    ) -> Result<(), ClientError> {
        let mut by_broker = BTreeMap::<_, Vec<&str>>::new();
        for listing in listed {
            let is_share = listing.kind.eq_ignore_ascii_case(SHARE);
            by_broker.entry((is_share, listing.coordinator)).or_default().push(&listing.id);
        }
        for ((is_share, broker), names) in by_broker {
            for batch in names.chunks(BATCH_GROUPS_MAX) {
                let waits = u32::try_from(1 + batch.len() / GROUPS_PER_WAIT).expect("it is short");
                let request = fetch_batch(client, broker, batch, is_share);
                let responses = within(wait * waits, "groups", request).await;
                let mut responses = responses.flatten().unwrap_or_default();
                for name in batch {
                    let outcome = match responses.remove(*name) {
                        Some(response)
                            if !response.as_ref().is_err_and(|error| error.is_retriable()) =>
                        {
                            response
                        }
                        // The group's coordinator may have moved, or the batch's response was too
                        // large.
                        _ => {
                            within(wait, &format!("group {name:?}"), fetch_single(client, name))
                                .await?
                        }
                    };
                    match outcome {
                        Ok(found) => self.groups.extend(found),
                        Err(error) => self.failures.push(error),
                    }
                }
            }
        }
        Ok(())
    }

    async fn add_ends(&mut self, client: &Client, wait: Duration) -> Result<(), ClientError> {
        let all: BTreeSet<_> = self.groups.iter().flat_map(|(_, rows)| rows).map(Lag::at).collect();
        let mut partitions = lag::with_leader(client, all.into_iter().collect()).await?;
        for (target, asker, set) in lag::OFFSET_QUERIES {
            let patient =
                within(wait, "offsets", client.lookup_offsets(&partitions, *target, *asker));
            let responses = match patient.await.flatten() {
                Ok(responses) => responses,
                // One offline partition must not hide the lags of all others.
                Err(_) => {
                    let once = client.try_lookup_offsets(&partitions, *target, *asker);
                    within(client.options().timeout, "offsets", once).await??
                }
            };
            let mut offsets = BTreeMap::new();
            for (at, response) in responses {
                match response {
                    Ok(found) => {
                        offsets.insert(at, found.offset);
                    }
                    Err(error) if error.is_retriable() => self.failures.push(error),
                    Err(_) => {}
                }
            }
            for row in self.groups.iter_mut().flat_map(|(_, rows)| rows) {
                set(row, offsets.get(&row.at()).copied().filter(|offset| 0 <= *offset));
            }
            partitions = offsets.into_keys().collect();
        }
        Ok(())
    }
}

/// A group with its rows, or `None` if it has gone.
type Outcome = Result<Option<(GroupDescription, Vec<Lag>)>, ClientError>;

async fn fetch_batch(
    client: &Client,
    broker: i32,
    names: &[&str],
    is_share: bool,
) -> Result<HashMap<String, Outcome>, ClientError> {
    let mut outcomes = HashMap::new();
    if is_share {
        for (group, offsets) in client.try_share_groups(broker, names).await? {
            let rows = lag::share_rows(&group, &offsets);
            outcomes.insert(group.id.clone(), Ok(Some((group, rows))));
        }
        return Ok(outcomes);
    }
    let with_rows = |offsets: GroupOffsets| {
        let (group, committed) = offsets?;
        let rows = lag::rows(&group, &committed);
        Some((group, rows))
    };
    for (name, response) in client.try_group_offsets(broker, names).await? {
        outcomes.insert(name, response.map(with_rows));
    }
    Ok(outcomes)
}

async fn fetch_single(client: &Client, name: &str) -> Outcome {
    let Some(group) = client.describe_group(name).await? else { return Ok(None) };
    let rows = lag::ask_rows(client, &group).await?;
    Ok(Some((group, rows)))
}

async fn within<T>(
    after: Duration,
    what: &str,
    request: impl Future<Output = T>,
) -> Result<T, ClientError> {
    timeout(after, request).await.map_err(|_| ClientError::Timeout {
        what: format!("asking for {what}"),
        after,
        last: String::new(),
    })
}
