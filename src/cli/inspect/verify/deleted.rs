//! Excuses damage in the folders of deleted topics. A start does not recover these folders, so a
//! crash may leave them torn for good.

use std::cell::LazyCell;
use std::path::Path;

use super::finding::Kind;
use super::look::Inspection;
use super::root::partition_of;
use crate::broker::metadata::image::Image;
use crate::format::names::{CLUSTER_METADATA, DirectoryState};
use crate::inspect::image;
use crate::inspect::reached::topic_id_of;

/// Turns the damage in the folders of deleted topics into notes.
pub fn downgrade_damage(root: &Path, inspections: &mut [Inspection]) {
    let image = LazyCell::new(|| read_image(root));
    let is_deleted = |folder: &Path| {
        let state = partition_of(folder).map(|name| name.state);
        if matches!(state, Some(DirectoryState::Deleted(_))) {
            return true;
        }
        // A power cut may have undone the renaming to `-delete`. Only the metadata log shows the
        // deletion then.
        let Some(topic_id) = topic_id_of(folder) else { return false };
        image.as_ref().is_some_and(|image| image.was_deleted(topic_id))
    };

    for Inspection { partition, findings, .. } in inspections {
        let has_damage = findings.iter().any(|finding| finding.kind == Kind::Damage);
        if has_damage && is_deleted(&partition.path) {
            for finding in findings.iter_mut().filter(|finding| finding.kind == Kind::Damage) {
                finding.kind = Kind::Note;
                finding.what = format!("its topic was deleted: {}", finding.what);
            }
        }
    }
}

/// Reads the metadata log as that of a standalone server or, failing that, of a cluster's node.
fn read_image(root: &Path) -> Option<Image> {
    match image::read_standalone(&root.join(format!("{CLUSTER_METADATA}-0"))) {
        Ok(image) => Some(image),
        Err(_) => Some(image::read(root).ok()?.image),
    }
}
