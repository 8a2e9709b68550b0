//! Carries out new layouts: sets the throttle, begins the reassignments, waits, and cleans up.

use std::collections::{BTreeMap, HashMap};

use super::layout::Layout;
use super::state::Moving;
use super::throttle::Transfer;
use super::{progress, throttle};
use crate::cli::command::CommandError;
use crate::cli::output::{self, plural};
use crate::client::Client;
use crate::sorting::DynSort;

/// The number of replicas of one topic that are throttled at once. An entry in the topic's list has
/// up to 22 bytes, and a controller accepts a setting of at most 32,767 bytes.
const THROTTLED_REPLICAS_MAX: usize = 1200;

/// Moves the partitions to their targets, and returns when they have arrived. `rate` is the
/// throttle in bytes a second. `after_moves` runs if the moves succeed, whether or not the throttle
/// can be removed afterwards.
pub async fn carry_out(
    client: &Client,
    layouts: &[&Layout],
    moving: &Moving,
    rate: Option<u64>,
    after_moves: impl Future<Output = Result<(), CommandError>>,
) -> Result<(), CommandError> {
    let outcome = match run_rounds(client, layouts, moving, rate).await {
        Ok(()) => after_moves.await,
        Err(error) => Err(error),
    };

    if let Err(error) = throttle::release(client).await {
        if rate.is_some() && outcome.is_ok() {
            let advice = "a throttle may be left; run this again to remove it".to_owned();
            return Err(CommandError::Advised { error, advice });
        }
        // A move without a throttle must not require the right to read the brokers' settings.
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
    let replicas_max = if rate.is_some() { THROTTLED_REPLICAS_MAX } else { usize::MAX };
    let rounds = split_into_rounds(layouts, moving, replicas_max);
    for (number, round) in rounds.iter().enumerate() {
        if rounds.len() > 1 {
            output::say(&format!("round {} of {}", number + 1, rounds.len()));
        }
        if let Some(rate) = rate {
            throttle::apply(client, round, moving, rate).await?;
        }

        let reassignments: Vec<_> = round
            .iter()
            .filter(|layout| layout.is_changed())
            .map(|layout| (layout.partition(), Some(layout.target.clone())))
            .collect();
        client.reassign(&reassignments).await?;
        if !reassignments.is_empty() {
            let count = plural(reassignments.len(), "partition");
            output::say(&format!("reassigning {count}; if this is interrupted, run it again"));
        }
        progress::wait(client, round).await?;
    }
    Ok(())
}

/// Splits the work so that a round throttles at most about `replicas_max` replicas of a topic. The
/// moves that are under way come first. Within a round, the partitions of a topic are adjacent.
fn split_into_rounds<'a>(
    layouts: &[&'a Layout],
    moving: &Moving,
    replicas_max: usize,
) -> Vec<Vec<&'a Layout>> {
    let (under_way, not_begun): (Vec<&Layout>, Vec<&Layout>) =
        layouts.iter().partition(|layout| moving.contains_key(&layout.partition()));

    let mut rounds = BTreeMap::<usize, Vec<&Layout>>::new();
    let mut throttled_by_topic = HashMap::new();
    for layout in under_way.into_iter().chain(not_begun) {
        let throttled_count = throttled_by_topic.entry(&layout.topic).or_insert(0);
        let round_number = *throttled_count / replicas_max;
        rounds.entry(round_number).or_default().push(layout);

        // Senders and receivers go into separate settings, so only the longer list counts.
        let transfer = Transfer::of(layout, moving);
        *throttled_count += transfer.senders.len().max(transfer.receivers.len());
    }

    for round in rounds.values_mut() {
        round.dyn_sort_by(|left, right| left.topic.cmp(&right.topic));
    }
    rounds.into_values().collect()
}
