//! Carries out new layouts: sets the throttle, begins the reassignments, waits, and cleans up.

use std::collections::{BTreeMap, HashMap};

use super::layout::Layout;
use super::state::Moving;
use super::{progress, throttle};
use crate::cli::command::CommandError;
use crate::cli::output::{self, plural};
use crate::client::Client;
use crate::sorting::DynSort;

/// The replicas of one topic that a throttled round lists. An entry has up to 22 bytes, and a
/// controller takes a setting of at most 32,767.
const THROTTLED_REPLICAS_MAX: usize = 1200;

/// Returns when the partitions are as wanted. `rate` is in bytes a second. `finish` runs after the
/// moves, whether or not the throttle can be removed.
pub async fn carry_out(
    client: &Client,
    layouts: &[&Layout],
    moving: &Moving,
    rate: Option<u64>,
    finish: impl Future<Output = Result<(), CommandError>>,
) -> Result<(), CommandError> {
    let outcome = match run_rounds(client, layouts, moving, rate).await {
        Ok(()) => finish.await,
        failed => failed,
    };
    if let Err(error) = throttle::release(client).await {
        let advice = "a throttle may be left; run this again to remove it".to_owned();
        if rate.is_some() && outcome.is_ok() {
            return Err(CommandError::Advised { error, advice });
        }
        // Moving replicas without a throttle takes no right to read the brokers' settings.
        output::say(&format!("warning: cannot look for a throttle to remove: {error}"));
    }
    outcome
}

async fn run_rounds(
    client: &Client,
    layouts: &[&Layout],
    moving: &Moving,
    rate: Option<u64>,
) -> Result<(), CommandError> {
    let rounds = rounds(layouts, moving, rate.map_or(usize::MAX, |_| THROTTLED_REPLICAS_MAX));
    for (number, round) in rounds.iter().enumerate() {
        if 1 < rounds.len() {
            output::say(&format!("round {} of {}", number + 1, rounds.len()));
        }
        if let Some(rate) = rate {
            throttle::apply(client, round, moving, rate).await?;
        }
        let changed = round.iter().filter(|it| it.target != it.current);
        let wanted = Vec::from_iter(changed.map(|it| (it.at(), Some(it.target.clone()))));
        client.reassign(&wanted).await?;
        if !wanted.is_empty() {
            let count = plural(wanted.len(), "partition");
            output::say(&format!("reassigning {count}; if this is interrupted, run it again"));
        }
        progress::wait(client, round).await?;
    }
    Ok(())
}

/// Splits the work so that a round throttles about `replicas_max` of a topic at most. The moves
/// that are under way come first, and within a round the partitions of a topic follow each other.
fn rounds<'a>(
    layouts: &[&'a Layout],
    moving: &Moving,
    replicas_max: usize,
) -> Vec<Vec<&'a Layout>> {
    let (begun, new): (Vec<&Layout>, Vec<&Layout>) =
        layouts.iter().partition(|it| moving.contains_key(&it.at()));
    let mut rounds = BTreeMap::<usize, Vec<_>>::new();
    let mut listed = HashMap::new();
    for it in begun.into_iter().chain(new) {
        let count = listed.entry(&it.topic).or_insert(0);
        rounds.entry(*count / replicas_max).or_default().push(it);
        let [senders, receivers] = throttle::replicas(it, moving);
        *count += senders.len().max(receivers.len());
    }
    rounds.values_mut().for_each(|it| it.dyn_sort_by(|one, other| one.topic.cmp(&other.topic)));
    rounds.into_values().collect()
}
