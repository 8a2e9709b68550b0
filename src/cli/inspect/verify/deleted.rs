//! The folders of deleted topics. No start recovers them, so a crash may leave them torn for good.

use std::cell::LazyCell;
use std::path::Path;

use super::finding::Kind;
use super::look::Look;
use super::root::partition_of;
use crate::format::names::{CLUSTER_METADATA, DirectoryState};
use crate::inspect::image;
use crate::inspect::reached::topic_id_of;

/// Turns the findings in such folders of a data directory into notes. A power cut may have undone
/// the renaming to `-delete`, and then only the metadata log tells.
pub fn excuse(root: &Path, looks: &mut [Look]) {
    let image = LazyCell::new(|| {
        let standalone = image::read_standalone(&root.join(format!("{CLUSTER_METADATA}-0")));
        standalone.or_else(|_| image::read(root).map(|it| it.image)).ok()
    });
    let is_deleted = |folder: &Path| {
        partition_of(folder).is_some_and(|it| matches!(it.state, DirectoryState::Deleted(_)))
            || topic_id_of(folder).is_some_and(|id| image.iter().any(|it| it.was_deleted(id)))
    };
    for Look { partition, findings, .. } in looks {
        if findings.iter().any(|it| it.kind == Kind::Damage) && is_deleted(&partition.path) {
            for finding in findings.iter_mut().filter(|it| it.kind == Kind::Damage) {
                finding.kind = Kind::Note;
                finding.what = format!("its topic was deleted: {}", finding.what);
            }
        }
    }
}
