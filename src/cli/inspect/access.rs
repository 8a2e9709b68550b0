//! Gives the files of an offline tool the owner and the permissions of the data directory, whoever
//! runs the tool and under whatever umask.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Gid, Uid, geteuid, umask};
use rustix::thread::{capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid};

use crate::format::properties;

// Masks for the permission bits of a file's mode. To enter a folder takes the execute bit.
const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const GROUP_ENTERS: u32 = 0o010;
const OTHERS_ENTER: u32 = 0o001;
const ALL_READ: u32 = 0o444;

/// The owner and the permissions of a directory's files.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The user who serves the directory.
    pub user: u32,
    /// The group of the directory's files.
    pub group: u32,
    /// The permissions of a new folder. A new file gets at most these.
    mode: u32,
}

impl Access {
    /// Reads the owner and the permissions of a directory.
    ///
    /// The directory's `meta.properties` shows the server's umask. That file also shows the
    /// server's user if root owns the directory, as is common for a container's volume.
    pub fn of(directory: &Path) -> io::Result<Access> {
        let folder = directory.metadata()?;
        let mut access =
            Access { user: folder.uid(), group: folder.gid(), mode: reachable_mode(directory)? };
        if let Ok(file) = directory.join(properties::FILE_NAME).metadata() {
            // The shift turns read bits into execute bits: a reader of the file may enter folders.
            let readers_enter = (file.mode() & ALL_READ) >> 2;
            access.mode &= file.mode() | readers_enter | OWNER;

            let is_owned_by_root = access.user == 0;
            if is_owned_by_root {
                access.user = file.uid();
                access.group = file.gid();
            }
        }
        Ok(access)
    }

    /// Gives the files that this process creates the directory's permissions.
    pub fn set_umask(self) {
        umask(Mode::from_raw_mode(!self.mode & (GROUP | OTHERS)));
    }

    /// Makes the directory's user the owner of every new file, if root runs the process.
    ///
    /// Each file has that owner from its creation on, so that not even a killed tool locks the
    /// server out. The process keeps root's capabilities, because the directory's user may have no
    /// access to the configuration and the destination.
    ///
    /// Linux keeps the ids for each thread, so only this thread and later ones get them.
    pub fn create_as_owner(self) -> io::Result<()> {
        if !geteuid().is_root() {
            return Ok(());
        }
        let root_capabilities = capabilities(None)?;
        set_thread_res_gid(None, Gid::from_raw(self.group), None)?;
        set_thread_res_uid(None, Uid::from_raw(self.user), None)?;
        Ok(set_capabilities(None, root_capabilities)?)
    }
}

/// Returns the mode of a directory, without the permissions of the users whom one of its ancestors
/// keeps out. A copy in another place has only its own mode to protect it.
pub fn reachable_mode(directory: &Path) -> io::Result<u32> {
    let metadata = directory.metadata()?;
    let mut mode = (metadata.mode() & (GROUP | OTHERS)) | OWNER;
    for ancestor in directory.canonicalize()?.ancestors().skip(1) {
        mode &= mask_of_who_may_enter(&ancestor.metadata()?, metadata.gid());
    }
    Ok(mode)
}

/// Returns the mask for the classes of users that may pass through a folder. `GROUP` stands for
/// the members of `group`.
fn mask_of_who_may_enter(folder: &Metadata, group: u32) -> u32 {
    if folder.mode() & OTHERS_ENTER != 0 {
        OWNER | GROUP | OTHERS
    } else if folder.mode() & GROUP_ENTERS != 0 && folder.gid() == group {
        OWNER | GROUP
    } else {
        OWNER
    }
}
