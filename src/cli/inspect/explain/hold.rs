//! Finds the group that a partition's records wait for, from the settings that the directory has
//! recorded and the offsets in it.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::segments::Segment;
use crate::broker::files::settings_record::SettingsRecord;
use crate::config::ServerConfig;
use crate::format::names::PartitionDirectory;
use crate::inspect::verify::read_group_offsets;
use crate::log::cleanup::retention::Hold;
use crate::units::Offset;

/// The holding group that is furthest behind.
pub struct GroupHold {
    group: Arc<str>,
    /// `None` if the group has no offset in the log, and so holds all of it.
    committed: Option<Offset>,
    drops: bool,
}

impl GroupHold {
    /// Returns `None` if no group holds the partition.
    pub fn read(folder: &Path, segments: &[Segment]) -> Option<GroupHold> {
        let folder = std::path::absolute(folder).ok()?;
        let root = folder.parent()?;
        let name = PartitionDirectory::parse(folder.file_name()?.to_str()?).ok()?;
        let mut config = ServerConfig::defaults();
        config.keep_retention(&SettingsRecord::read_unconfirmed(root)?.retention?);
        let groups = config.holds.groups_of(&name.topic);
        if groups.is_empty() {
            return None;
        }

        // The server, too, holds everything for a group whose offsets it cannot read.
        let offsets = read_group_offsets(root).unwrap_or_default();
        let key = (name.topic.as_str().into(), i32::try_from(name.partition.0).ok()?);
        let end = segments.last()?.end();
        let drops = config.holds.drops(&name.topic);
        let holds = groups.into_iter().map(|group| {
            let stored = offsets.iter().find_map(|offsets| offsets.get(&group, &key));
            let committed = stored.and_then(|stored| Offset::from_wire(stored.offset));
            let committed = committed.filter(|offset| offset.to_wire() <= end);
            GroupHold { group, committed, drops }
        });
        holds.min_by_key(|hold| hold.committed)
    }

    /// The hold as retention sees it.
    pub fn hold(&self) -> Hold {
        Hold { offset: self.committed.unwrap_or(Offset(0)), yields_to_size: self.drops }
    }

    /// Names the group and the segments that it holds.
    pub fn show(&self, segments: &[Segment], out: &mut dyn Write) -> io::Result<()> {
        let group = self.group.escape_debug();
        writeln!(out, "Hold")?;
        match self.committed {
            None => {
                writeln!(out, "  the group {group} holds all segments: it has no offset in them")?
            }
            Some(offset) => {
                match segments.iter().find(|segment| offset.to_wire() < segment.end()) {
                    Some(Segment { base, .. }) => writeln!(
                        out,
                        "  the group {group} holds segment {base} and all later ones: it has \
                     committed offset {offset}"
                    )?,
                    None => {
                        writeln!(out, "  the group {group} has read all records, and holds none")?
                    }
                }
            }
        }
        if self.drops {
            writeln!(
                out,
                "  retention.bytes deletes held segments too (uringlog.retention.drop.topics)"
            )?;
        }
        Ok(())
    }
}
