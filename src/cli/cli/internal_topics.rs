//! Says what deleting the records of an internal topic destroys, and asks before it is done.

use super::args::clients::Deletion;
use super::command::CommandError;
use super::confirmation::confirm;
use super::output;
use crate::broker::coordinators::Kind;
use crate::format::names::TopicName;

/// Warns of each internal topic among `names`. One question covers them all, before any topic is
/// touched.
pub(super) fn warn_and_confirm(
    names: &[TopicName],
    deletion: Deletion,
    is_confirmed: bool,
) -> Result<(), CommandError> {
    let warnings: Vec<_> = names.iter().filter_map(warning).collect();
    for warning in &warnings {
        output::say(warning);
    }
    if warnings.is_empty() || deletion.dry_run || is_confirmed { Ok(()) } else { confirm() }
}

fn warning(name: &TopicName) -> Option<String> {
    let loss = match Kind::of_topic(name)? {
        Kind::Groups => {
            "the groups and their committed offsets, so consumers skip records or read them again. \
             `uringlog group delete` removes one group"
        }
        Kind::Transactions => {
            "the state of transactions, so open ones never end and block read_committed consumers. \
             `uringlog transaction abort` ends one transaction"
        }
        Kind::ShareState => {
            "the progress of share groups, so their workers skip records or get them again. \
             `uringlog group reset` moves one group"
        }
    };
    Some(format!("warning: {name} is an internal topic. Deleting its records destroys {loss}"))
}
