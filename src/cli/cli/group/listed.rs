//! The lags of all listed groups: a few requests for each thousand of them, and one look at each
//! partition however many groups read it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::timeout;

use super::lag::{self, Lag};
use crate::client::share::SHARE;
use crate::client::{Client, ClientError, GroupDescription, GroupListing, GroupOffsets};
use crate::sorting::DynSort;

/// Groups in one request. With names of 32 KiB it still fits `socket.request.max.bytes`.
const BATCH_GROUPS_MAX: usize = 1_000;
/// A batch is waited for once more for so many groups: asking for each alone is much slower.
const GROUPS_PER_WAIT: usize = 200;

/// What could be learnt.
#[derive(Default)]
pub(in crate::cli) struct Listed {
    /// By name, without those that have gone or could not be asked for.
    pub groups: Vec<(GroupDescription, Vec<Lag>)>,
    /// Why groups or offsets are missing.
    pub failures: Vec<ClientError>,
}

/// Once a single group has had no response within `wait`, the rest is left out.
pub(in crate::cli) async fn lags(
    client: &Client,
    listed: &[GroupListing],
    wait: Duration,
) -> Listed {
    let mut found = Listed::default();
    if let Err(silence) = found.add_groups(client, listed, wait).await {
        found.failures.push(silence);
    }
    found.groups.dyn_sort_by(|one, other| one.0.id.cmp(&other.0.id));
    // After the committed offsets, so that none seems beyond an end that has moved meanwhile.
    if let Err(error) = found.add_ends(client, wait).await {
        found.failures.push(error);
    }
    found
}

impl Listed {
    async fn add_groups(
        &mut self,
        client: &Client,
        listed: &[GroupListing],
        wait: Duration,
    ) -> Result<(), ClientError> {
        let mut by_broker = BTreeMap::<_, Vec<&str>>::new();
        for one in listed {
            let is_share = one.kind.eq_ignore_ascii_case(SHARE);
            by_broker.entry((is_share, one.coordinator)).or_default().push(&one.id);
        }
        for ((is_share, broker), names) in by_broker {
            for batch in names.chunks(BATCH_GROUPS_MAX) {
                let waits = u32::try_from(1 + batch.len() / GROUPS_PER_WAIT).expect("it is short");
                let asking = together(client, broker, batch, is_share);
                let responses = within(wait * waits, "groups", asking).await;
                let mut responses = responses.flatten().unwrap_or_default();
                for name in batch {
                    let outcome = match responses.remove(*name) {
                        Some(response)
                            if !response.as_ref().is_err_and(|error| error.is_retriable()) =>
                        {
                            response
                        }
                        // Its coordinator may have moved, or the whole response been too large.
                        _ => within(wait, &format!("group {name:?}"), alone(client, name)).await?,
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
        let all = BTreeSet::from_iter(self.groups.iter().flat_map(|(_, rows)| rows).map(Lag::at));
        let mut wanted = lag::with_leader(client, all.into_iter().collect()).await?;
        for (target, asker, set) in lag::QUESTIONS {
            let patient = within(wait, "offsets", client.lookup_offsets(&wanted, *target, *asker));
            let responses = match patient.await.flatten() {
                Ok(responses) => responses,
                // An offline partition must not cost the lags of all others.
                Err(_) => {
                    let once = client.try_lookup_offsets(&wanted, *target, *asker);
                    within(client.options().timeout, "offsets", once).await??
                }
            };
            let mut offsets = BTreeMap::new();
            for (at, response) in responses {
                match response {
                    Ok(found) => drop(offsets.insert(at, found.offset)),
                    Err(error) if error.is_retriable() => self.failures.push(error),
                    Err(_) => {}
                }
            }
            for row in self.groups.iter_mut().flat_map(|(_, rows)| rows) {
                set(row, offsets.get(&row.at()).copied().filter(|offset| 0 <= *offset));
            }
            wanted = offsets.into_keys().collect();
        }
        Ok(())
    }
}

/// A group with its rows, or `None` if it has gone.
type Outcome = Result<Option<(GroupDescription, Vec<Lag>)>, ClientError>;

async fn together(
    client: &Client,
    broker: i32,
    names: &[&str],
    is_share: bool,
) -> Result<HashMap<String, Outcome>, ClientError> {
    let mut found = HashMap::new();
    if is_share {
        for (group, offsets) in client.try_share_groups(broker, names).await? {
            let rows = lag::share_rows(&group, &offsets);
            found.insert(group.id.clone(), Ok(Some((group, rows))));
        }
        return Ok(found);
    }
    let with_rows = |offsets: GroupOffsets| {
        let (group, committed) = offsets?;
        let rows = lag::rows(&group, &committed);
        Some((group, rows))
    };
    for (name, response) in client.try_group_offsets(broker, names).await? {
        found.insert(name, response.map(with_rows));
    }
    Ok(found)
}

async fn alone(client: &Client, name: &str) -> Outcome {
    let Some(group) = client.describe_group(name).await? else { return Ok(None) };
    let rows = lag::ask_rows(client, &group).await?;
    Ok(Some((group, rows)))
}

async fn within<T>(
    after: Duration,
    what: &str,
    asking: impl Future<Output = T>,
) -> Result<T, ClientError> {
    timeout(after, asking).await.map_err(|_| ClientError::Timeout {
        what: format!("asking for {what}"),
        after,
        last: String::new(),
    })
}
