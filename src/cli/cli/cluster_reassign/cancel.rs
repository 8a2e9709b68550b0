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
    let reverted = Vec::from_iter(state.layouts.into_iter().filter_map(|it| {
        let (adding, removing) = state.moving.get(&it.at())?;
        let old = it.current.iter().chain(removing).copied().filter(|id| !adding.contains(id));
        Some(Layout { target: old.collect(), ..it })
    }));
    // Without an old replica in sync, going back is an unclean election.
    let (safe, lossy): (Vec<_>, Vec<_>) =
        reverted.iter().partition(|it| it.target.iter().any(|id| it.in_sync.contains(id)));
    let output = options.server.output();
    let json = json(&safe, options.dry_run);
    if options.dry_run {
        output.show(out, &table(&safe), &json)?;
    } else {
        client.reassign(&Vec::from_iter(safe.iter().map(|it| (it.at(), None)))).await?;
        if let Err(error) = throttle::release(client).await {
            say(&format!("warning: cannot look for a throttle to remove: {error}"));
        }
        propagation::wait(async || {
            let now = client.assignments().await?;
            let count = |it: &Layout| now.get(&it.at()).map_or(0, |it| it.replicas.len());
            Ok(safe.iter().all(|it| count(it) <= it.target.len()))
        })
        .await;
        output.line(out, &format!("cancelled {}", plural(safe.len(), "reassignment")), &json)?;
    }
    let Some(Layout { topic, index, .. }) = lossy.first() else { return Ok(()) };
    Err(CommandError::Usage(format!(
        "{} cannot be cancelled without loss: no old replica of {topic}-{index} is in sync; start \
         its brokers, and run this again",
        plural(lossy.len(), "reassignment")
    )))
}
