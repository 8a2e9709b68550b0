//! `uringlog cluster rebalance`: spreads replicas and leaders by size, rack and cordon.
//!
//! The command surveys the cluster, shows the planner's result, and carries it out as `reassign`
//! does.

mod survey;

pub mod planner;

mod report;

use std::io::Write;

use super::args::maintenance::Rebalance;
use super::cluster_reassign::layout::Layout;
use super::cluster_reassign::moves;
use super::command::CommandError;
use super::confirmation::confirm;
use super::output::{self, plural};
use planner::Role;
use report::Report;
use survey::Survey;

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(options: &Rebalance, out: &mut impl Write) -> Result<(), CommandError> {
    let client = options.server.server.connect().await?;
    let mut survey = Survey::take(&client, options).await?;
    let targets = planner::plan(&survey.brokers, &survey.partitions, options.tolerance);
    for (layout, target) in survey.state.layouts.iter_mut().zip(targets) {
        layout.target = target;
    }
    check_exclusions(&survey)?;

    // The operator sees the plan even if it does not fit on the disks.
    let report = Report::of(&survey);
    report.show(options, out)?;
    report.check_space()?;
    if options.dry_run {
        return Ok(());
    }

    let work = report.work();
    if !work.is_empty() && !options.yes {
        confirm()?;
    }
    let after_moves = async { Ok(()) };
    moves::carry_out(&client, &work, &survey.state.moving, options.throttle, after_moves).await?;
    if !work.is_empty() {
        output::say(&format!("rebalanced {}", plural(work.len(), "partition")));
    }
    Ok(())
}

/// Fails if the plan leaves a replica on an excluded broker.
fn check_exclusions(survey: &Survey) -> Result<(), CommandError> {
    for Layout { topic, index, target, .. } in &survey.state.layouts {
        if let Some(id) = target.iter().find(|id| survey.brokers[id].role == Role::Excluded) {
            return Err(CommandError::Usage(format!(
                "no broker can take the replica of {topic}-{index} from broker {id}; start or \
                 uncordon one, or keep fewer replicas with: uringlog cluster reassign --replicas N"
            )));
        }
    }
    Ok(())
}
