//! `uringlog cluster found`, `seed`, `leave` and `accept`: conversions between a standalone
//! server and a cluster. Each command prints what it has done and the operator's next steps.

use std::io::Write;
use std::path::Path;

use super::args::convert::Convert;
use super::command::CommandError;
use super::{directory, output};
use crate::inspect::convert::{
    Accepted, ConvertError, FoundOptions, Founded, LeaveOptions, Left, Seeded, accept, found,
    leave, seed,
};
use crate::inspect::words::plural;
use crate::units::{BrokerId, u64_of};

const DRY_RUN: &str = "dry run, nothing was changed. A real one would say:";

/// Runs the command.
///
/// # Errors
/// [`CommandError::Usage`] when it is refused, or a file can't be written.
pub fn run(action: &Convert, out: &mut impl Write) -> Result<(), CommandError> {
    directory::enter_for_conversion(action)
        .map_err(|error| CommandError::Usage(error.to_string()))?;
    let lines = convert(action).map_err(|error| CommandError::Usage(error.to_string()))?;
    if let Convert::Found { dry_run: true, .. }
    | Convert::Leave { dry_run: true, .. }
    | Convert::Accept { dry_run: true, .. } = action
    {
        output::print(out, &format!("{DRY_RUN}\n"))?;
    }
    output::print(out, &(lines.join("\n") + "\n"))
}

fn convert(action: &Convert) -> Result<Vec<String>, ConvertError> {
    match action.clone() {
        Convert::Found { dir, controller, node_id, cluster_id, dry_run } => {
            let options = FoundOptions {
                directory: dir,
                controllers: controller,
                node: node_id.map(BrokerId),
                cluster_id,
                is_dry_run: dry_run,
            };
            Ok(founded_lines(&options, &found(&options)?))
        }
        Convert::Seed { file, dir } => {
            let Seeded { cluster_id, contents } = seed(&file, &dir)?;
            Ok(vec![format!("{} begins cluster {cluster_id} with {contents}", dir.display())])
        }
        Convert::Leave { dir, accept_loss, dry_run } => {
            let options =
                LeaveOptions { directory: dir, accepts_loss: accept_loss, is_dry_run: dry_run };
            Ok(left_lines(&options.directory, &leave(&options)?))
        }
        Convert::Accept { dir, dry_run } => Ok(accepted_lines(&dir, &accept(&dir, dry_run)?)),
    }
}

fn accepted_lines(directory: &Path, accepted: &Accepted) -> Vec<String> {
    let directory = directory.display();
    let mut lines = Vec::new();
    if accepted.was_unreadable {
        lines.push(format!("{directory} had unreadable marks, which are cleared"));
    }
    if accepted.is_other_log {
        lines.push(format!(
            "{directory} joins the controllers' new log at its next start, and renames the \
             partitions that this log lacks to *-stray"
        ));
    }
    if let Some(folder) = &accepted.old_metadata {
        let folder = folder.display();
        lines.push(format!("the old metadata is now {folder}; `uringlog cluster image` reads it"));
    }
    if let Some(first) = accepted.old_copy.first().map(|name| output::printable(name)) {
        let count = plural(u64_of(accepted.old_copy.len()), "partition");
        lines.push(format!(
            "{directory} is an old copy, and may now lead {count} (first: {first}); other replicas \
             then cut the acknowledged records that it lacks"
        ));
    }
    if lines.is_empty() {
        lines.push(format!("{directory} has no mark, so there is nothing to accept"));
    }
    lines
}

fn founded_lines(options: &FoundOptions, founded: &Founded) -> Vec<String> {
    let Founded { cluster_id, node, contents, file, old_metadata, warnings } = founded;
    let directory = options.directory.display();
    let file = file.display();
    let mut lines =
        vec![format!("{directory} is broker {node} of cluster {cluster_id}: {contents}")];
    lines.extend(warnings.iter().map(|warning| format!("warning: {}", output::printable(warning))));
    if let Some(folder) = old_metadata {
        let folder = folder.display();
        lines.push(format!(
            "its standalone metadata is now {folder}; delete that once the cluster runs"
        ));
    }
    lines.extend(options.controllers.iter().map(|path| format!("seeded {}", path.display())));
    let which = if options.controllers.is_empty() { "each" } else { "each further" };
    lines.extend([
        format!("\nOn {which} controller, before any is started:"),
        format!("  kafka-storage.sh format --cluster-id={cluster_id} ..."),
        format!("  uringlog cluster seed {file} ITS_DIRECTORY"),
        "Then start the controllers, and this broker:".to_owned(),
        format!("  uringlog serve --dir {directory} --node-id {node} --join CONTROLLERS ..."),
        "Every partition has one replica. When two more brokers have joined:".to_owned(),
        "  uringlog cluster reassign --replicas 3 --min-isr 2".to_owned(),
    ]);
    lines
}

fn left_lines(directory: &Path, left: &Left) -> Vec<String> {
    let Left { node, contents, left_out, losses, strays } = left;
    let directory = directory.display();
    let mut lines = vec![format!("{directory} is a standalone server's: {contents}")];
    lines.extend(left_out.iter().map(|item| format!("left out: {item}")));
    lines.extend(losses.iter().map(|loss| format!("accepted: {}", output::printable(loss))));
    if 0 < *strays {
        lines.push(format!("renamed to *-stray: {}", plural(u64_of(*strays), "partition folder")));
    }
    lines.extend([
        "\nKeep the cluster's other brokers away from clients, and start it without --join:"
            .to_owned(),
        format!("  uringlog serve --dir {directory} --node-id {node} ..."),
    ]);
    lines
}
