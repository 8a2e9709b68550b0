//! `uringlog cluster reassign --cancel`: partitions go back to their old replicas.

use std::io::Write;

use super::layout::Layout;
use super::state::State;
use super::{json, table, throttle};
use crate::cli::args::reassign::Reassign;
use crate::cli::command::CommandError;
use crate::cli::output::{plural, say};
use crate::cli::propagation;
use crate::client::Client;

pub async fn run(
    client: &Client,
    state: State,
    options: &Reassign,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let reverted = reverted_layouts(state);
    // Without an old replica in sync, going back is an unclean election.
    let (safe, lossy): (Vec<&Layout>, Vec<&Layout>) = reverted
        .iter()
        .partition(|layout| layout.target.iter().any(|broker| layout.in_sync.contains(broker)));

    let output = options.server.output();
    let json = json(&safe, options.dry_run);
    if options.dry_run {
        output.show(out, &table(&safe), &json)?;
    } else {
        cancel(client, &safe).await?;
        output.line(out, &format!("cancelled {}", plural(safe.len(), "reassignment")), &json)?;
    }

    let Some(Layout { topic, index, .. }) = lossy.first() else { return Ok(()) };
    Err(CommandError::Usage(format!(
        "{} cannot be cancelled without loss: no old replica of {topic}-{index} is in sync; start \
         its brokers, and run this again",
        plural(lossy.len(), "reassignment")
    )))
}

/// Returns the partitions that are being reassigned, each with its old replicas as the target.
fn reverted_layouts(state: State) -> Vec<Layout> {
    let mut reverted = Vec::new();
    for layout in state.layouts {
        let Some((adding, removing)) = state.moving.get(&layout.partition()) else { continue };
        let replicas = layout.current.iter().chain(removing).copied();
        let old_replicas = replicas.filter(|broker| !adding.contains(broker)).collect();
        reverted.push(Layout { target: old_replicas, ..layout });
    }
    reverted
}

/// Cancels the reassignments, removes their throttle, and waits until a broker shows the result.
async fn cancel(client: &Client, layouts: &[&Layout]) -> Result<(), CommandError> {
    // A reassignment without a list of replicas is a cancellation.
    let cancellations: Vec<_> = layouts.iter().map(|layout| (layout.partition(), None)).collect();
    client.reassign(&cancellations).await?;
    if let Err(error) = throttle::release(client).await {
        say(&format!("warning: cannot look for a throttle to remove: {error}"));
    }

    propagation::wait(async || {
        let assignments = client.assignments().await?;
        Ok(layouts.iter().all(|layout| {
            let assignment = assignments.get(&layout.partition());
            assignment.is_none_or(|assignment| assignment.replicas.len() <= layout.target.len())
        }))
    })
    .await;
    Ok(())
}
