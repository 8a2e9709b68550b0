//! Decides which command may write to which kind of directory, and advises what to do instead.
//!
//! A kind that passes here may still fail the command's own checks, such as a cluster id's.

use std::path::Path;

use super::kind::{self, Kind};
use crate::broker::files::member::is_member;
use crate::internals::shell::shell_word;

/// The use that a command is about to make of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Serve,
    Join,
    Recover,
    RepairInPlace,
    /// `remote claim`, `take-over`, `download` and `repair`.
    Remote,
    Found,
    Seed,
    Leave,
    Accept,
    /// `backup` and `repair --to` read the directory as their source.
    CopyFrom,
    BackUpTo,
    /// `restore` and `repair --to` fill the directory, and refuse one that is not empty.
    CopyTo,
    ManPages,
}

/// The remedy, if the kind is the wrong one for the purpose.
pub fn remedy(purpose: Purpose, kind: Kind, directory: &Path) -> Option<String> {
    use Purpose::{
        Accept, BackUpTo, CopyFrom, CopyTo, Found, Join, Leave, ManPages, Recover, Remote,
        RepairInPlace, Seed, Serve,
    };
    let path = shell_word(&directory.to_string_lossy());
    Some(match (kind, purpose) {
        (Kind::UnfinishedBackup, _) => "`uringlog backup` removes that folder; run the backup \
                                        again, and then `uringlog restore` from its destination"
            .to_owned(),
        (_, CopyTo) | (Kind::Empty | Kind::Foreign, ManPages | Seed) => return None,
        (Kind::UnfinishedRestore, _) => {
            "`uringlog restore` has not finished this directory; wait for it, or run it again"
                .to_owned()
        }
        (_, ManPages) => "name a directory for man pages".to_owned(),
        (Kind::UnfinishedTakeover, Recover | RepairInPlace | Remote | Found | Leave | Accept)
        | (Kind::UnfinishedTakeover, Join | CopyFrom) => {
            format!("a standalone `uringlog serve --dir {path}` finishes that")
        }
        (Kind::Store, Remote | Found | Leave | Accept) => format!(
            "this command needs a server's directory. `uringlog serve --dir {path}` makes it one, \
             which the library no longer opens"
        ),
        (Kind::Empty | Kind::Foreign, Recover | Remote | Found | Leave | Accept) => {
            match kind::enclosed(directory) {
                Some(inner) => format!("did you mean {}?", inner.display()),
                None => "name the --dir of `uringlog serve`".to_owned(),
            }
        }
        (Kind::Partition, Serve | Join | Recover | Remote | Found | Leave | Accept) => {
            "name the data directory that has it; only `uringlog repair` takes one partition"
                .to_owned()
        }
        (Kind::Controller, Serve | Join | Recover | RepairInPlace | Remote)
        | (Kind::Controller, Found | Leave | Accept) => format!(
            "only kafka-server-start.sh runs on it, and `uringlog cluster image {path}` reads it; \
             name a broker's own directory"
        ),
        (
            Kind::Backup,
            Serve | Join | Recover | RepairInPlace | Remote | Found | Leave | Accept,
        ) => restore_advice(purpose, directory),
        (Kind::Foreign, Serve | Join) => {
            let backup = kind::enclosed_backup(directory)?;
            format!(
                "it holds {}, which is a backup; {}",
                backup.display(),
                restore_advice(purpose, &backup)
            )
        }
        // The copy has to keep its clean-shutdown marker. Without that marker it could neither
        // leave its cluster nor join it.
        (Kind::RestoredMember, Serve | Recover | RepairInPlace | Accept) => format!(
            "run `uringlog cluster leave {path}` first, which makes it a standalone server's"
        ),
        (Kind::Standalone | Kind::Restored, Accept) => {
            "only a cluster's broker has marks to accept; `uringlog repair` handles damaged records"
                .to_owned()
        }
        (Kind::Standalone | Kind::Member | Kind::Restored | Kind::RestoredMember, Seed)
        | (Kind::Backup | Kind::Partition, Seed)
        | (Kind::Store | Kind::UnfinishedTakeover, Seed) => {
            "name a controller's directory, fresh from `kafka-storage.sh format`".to_owned()
        }
        (Kind::Restored | Kind::RestoredMember, BackUpTo) => {
            "it is no backup, and `uringlog backup DIR DEST` would replace it; name a new or empty \
             destination"
                .to_owned()
        }
        (_, Serve | Join | Recover | RepairInPlace | Remote | Found | Seed | Leave | Accept)
        | (_, CopyFrom | BackUpTo) => return None,
    })
}

/// Says how to get a directory for `purpose` from a backup.
fn restore_advice(purpose: Purpose, backup: &Path) -> String {
    let restore = format!("`uringlog restore {} NEW_DIR`", shell_word(&backup.to_string_lossy()));
    match purpose {
        Purpose::Join => format!(
            "no copy of it can join a cluster, so join with an empty directory. To get at its \
             records, run {restore}"
        ),
        Purpose::Serve if is_member(backup) => format!(
            "it has the replicas of a cluster's broker. Run {restore} and `uringlog cluster leave \
             NEW_DIR`, and serve NEW_DIR"
        ),
        Purpose::Serve => {
            format!("a server would delete its expired records. Run {restore}, and serve NEW_DIR")
        }
        _ => format!("this command would change it. Run {restore}, and use NEW_DIR"),
    }
}
