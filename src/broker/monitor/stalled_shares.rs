//! The share-partitions that give no records, because their leader cannot load their state.
//!
//! Consumers get empty responses instead of an error, so only the leader can report this.

use crate::broker::shares::reset_command;
use crate::broker::state::share_partitions::Stall;
use crate::coordinator::share::ShareKey;
use crate::monitor::listing::bounded;
use crate::monitor::survey::Survey;

/// The list of problems names at most this many partitions, and counts the others.
const NAMED_MAX: usize = 5;

/// Returns the sentences for the status page.
pub fn problems(survey: &Survey) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut omitted = 0_usize;
    for census in survey.censuses() {
        for (key, stall) in &census.shares.stalled {
            let Some(topic) = census.image.topic_by_id(key.topic) else { continue };
            if sentences.len() < NAMED_MAX {
                sentences.push(sentence(key, topic.name.as_str(), *stall));
            } else {
                omitted += 1;
            }
        }
    }
    if omitted != 0 {
        sentences
            .push(format!("Further partitions that give a share group no records: {omitted}."));
    }
    sentences
}

fn sentence(key: &ShareKey, topic: &str, stall: Stall) -> String {
    let group = bounded(&key.group);
    let partition = key.partition;
    let effect = format!("Share group {group} gets no records from {topic}-{partition}");
    if let Stall::Failed(code) = stall {
        return format!(
            "{effect}, because its state cannot be loaded ({}). Check the server's log and the \
             partitions of __share_group_state.",
            code.name()
        );
    }
    format!(
        "{effect}, because it has no state there. To deliver the partition from its start, stop \
         the members and run: {}",
        reset_command(key, topic, "--to-earliest")
    )
}
