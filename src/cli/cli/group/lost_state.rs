//! Names the partitions in which a share group's stored state is lost.

use super::lag::Lag;
use super::share::command;
use crate::client::GroupDescription;
use crate::internals::shell::shell_word;

pub(super) fn is_lost(row: &Lag) -> bool {
    row.share.as_ref().is_some_and(|share| share.is_lost)
}

/// A sentence for each such partition, which ends in the command that repairs it.
pub(super) fn sentences(groups: &[(GroupDescription, Vec<Lag>)]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (group, rows) in groups {
        for Lag { topic, partition, .. } in rows.iter().filter(|row| is_lost(row)) {
            let options = format!(" --topic={topic}:{partition} --to-earliest --execute");
            sentences.push(format!(
                "Share group {} gets no records from {topic}-{partition}, because its state there \
                 is lost. To deliver the partition from its start, stop the members and run: {}",
                shell_word(&group.id),
                command("reset", &group.id, &options)
            ));
        }
    }
    sentences
}
