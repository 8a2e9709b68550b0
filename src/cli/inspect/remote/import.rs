//! Recognises a folder that is being imported into another topic, and whose catalog therefore lists
//! objects under the old topic's id.

use super::directory::Folder;
use crate::broker::files::catalog::{self, StoredCatalog};
use crate::format::partition_metadata;
use crate::format::remote::{CATALOG_NAME, Catalog, RemotePartition};

/// Whether the operator has removed the folder's topic id, which is how an import begins.
pub(super) fn is_pending(folder: &Folder) -> bool {
    folder.path.join(CATALOG_NAME).exists()
        && !folder.path.join(partition_metadata::FILE_NAME).exists()
}

/// The catalog of an imported folder, if it is intact and belongs to another partition than `own`.
pub(super) fn catalog(folder: &Folder, own: &RemotePartition) -> Option<StoredCatalog> {
    if !is_pending(folder) {
        return None;
    }
    let bytes = catalog::read_bytes(&folder.path.join(CATALOG_NAME)).ok()?;
    let mut catalog = Catalog::decode(&bytes).ok()?;
    if catalog.partition.topic_id == own.topic_id {
        return None;
    }
    let local_base = catalog::first_base(&folder.path).ok()?.unwrap_or(catalog.end);
    if let Some(copy) = catalog::offset_copy(&folder.path)
        && copy.topic == catalog.partition.topic_id
    {
        catalog.advance_log_start(copy.log_start);
    }
    // The new topic uploads the local segments itself.
    catalog.truncate(local_base);
    catalog.end = local_base;
    Some(StoredCatalog { catalog, local_base })
}
