//! The share-partitions that give no records, because their leader cannot load their state.
//!
//! Consumers get empty answers instead of an error, so only the leader can report this.

use crate::broker::state::share_partitions::Stall;
use crate::coordinator::group::beyond_end::shell_word;
use crate::coordinator::share::ShareKey;
use crate::monitor::listing::bounded;
use crate::monitor::survey::Survey;

/// The problems name so many partitions, and count the others.
const NAMED_MAX: usize = 5;

/// Sentences for the status page.
pub fn problems(survey: &Survey) -> Vec<String> {
    let mut all = survey.censuses().flat_map(|(.., census)| {
        census.shares.stalled.iter().filter_map(|(key, stall)| {
            Some((key, census.image.topic_by_id(key.topic)?.name.as_str(), *stall))
        })
    });
    let named = all.by_ref().take(NAMED_MAX);
    let mut sentences =
        Vec::from_iter(named.map(|(key, topic, stall)| sentence(key, topic, stall)));
    if let more @ 1.. = all.count() {
        sentences.push(format!("Further partitions that give a share group no records: {more}."));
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
    // A shortened name would be that of another group.
    let word = shell_word(if *group == *key.group { &key.group } else { "GROUP" });
    format!(
        "{effect}, because it has no state there. To deliver the partition from its start, stop \
         the members and run: uringlog group reset --topic={topic}:{partition} --to-earliest \
         --execute --share -- {word}"
    )
}
