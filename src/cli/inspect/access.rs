//! Whose a data directory is, and who else may read it. The files of an offline tool follow that,
//! whoever runs the tool and under whatever umask.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Gid, Uid, geteuid, umask};
use rustix::thread::{capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid};

use crate::format::properties;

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
    /// The group of its files.
    pub group: u32,
    /// The permissions of a new folder. A new file gets no others.
    mode: u32,
}

impl Access {
    /// Reads a directory. Its `meta.properties` shows the server's umask, and also the server's
    /// user if the directory is root's, as a container's volume often is.
    pub fn of(directory: &Path) -> io::Result<Access> {
        let folder = directory.metadata()?;
        let mut access =
            Access { user: folder.uid(), group: folder.gid(), mode: reachable_mode(directory)? };
        if let Ok(file) = directory.join(properties::FILE_NAME).metadata() {
            let readers_enter = (file.mode() & ALL_READ) >> 2;
            access.mode &= file.mode() | readers_enter | OWNER;
            if access.user == 0 {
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

    /// If root runs the process, the directory's user owns each new file from its creation on, so
    /// that not even a killed tool locks the server out. Root's capabilities stay, because the
    /// configuration and the destination may be closed to that user.
    ///
    /// Linux keeps these ids for each thread, so only threads that start later follow.
    pub fn create_as_owner(self) -> io::Result<()> {
        if !geteuid().is_root() {
            return Ok(());
        }
        let held = capabilities(None)?;
        set_thread_res_gid(None, Gid::from_raw(self.group), None)?;
        set_thread_res_uid(None, Uid::from_raw(self.user), None)?;
        Ok(set_capabilities(None, held)?)
    }
}

/// The mode of a directory, without the permissions of those whom a directory above it keeps out.
/// A copy in another place has only its own mode to protect it.
pub fn reachable_mode(directory: &Path) -> io::Result<u32> {
    let own = directory.metadata()?;
    let mut mode = (own.mode() & (GROUP | OTHERS)) | OWNER;
    for above in directory.canonicalize()?.ancestors().skip(1) {
        mode &= admitted(&above.metadata()?, own.gid());
    }
    Ok(mode)
}

/// The permission bits of those who may pass through a folder.
fn admitted(folder: &Metadata, group: u32) -> u32 {
    if folder.mode() & OTHERS_ENTER != 0 {
        OWNER | GROUP | OTHERS
    } else if folder.mode() & GROUP_ENTERS != 0 && folder.gid() == group {
        OWNER | GROUP
    } else {
        OWNER
    }
}
