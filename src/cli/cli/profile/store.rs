//! The profiles on disk: `profiles/NAME.toml` for each, and `cli.toml`, which names the default.
//!
//! With a file for each profile, no command rewrites the comments in another profile, and commands
//! that run at the same time need no lock.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::{env, iter};

use super::Profile;
use crate::cli::args::profile::parse_name;
use crate::cli::misspelt;
use crate::config::read_toml;

const DEFAULT_FILE: &str = "cli.toml";
const DEFAULT_KEY: &str = "profile";
/// The limit for a chain of symbolic links. Linux has the same limit.
const LINKS_MAX: usize = 40;

/// The user's configuration directory, which may not exist yet.
pub(super) struct Store(PathBuf);

impl Store {
    /// Locates the directory. If `HOME` is not set, the home directory comes from the user
    /// database.
    pub fn find() -> Result<Store, String> {
        let named =
            env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        let base = named.or_else(|| Some(env::home_dir()?.join(".config")));
        let base = base.ok_or("this user has no home directory; set XDG_CONFIG_HOME")?;
        Ok(Store(base.join("uringlog")))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(format!("profiles/{name}.toml"))
    }

    pub fn names(&self) -> Result<BTreeSet<String>, String> {
        let directory = self.0.join("profiles");
        let name = |entry: fs::DirEntry| {
            parse_name(entry.file_name().to_str()?.strip_suffix(".toml")?).ok()
        };
        match fs::read_dir(&directory) {
            Ok(entries) => Ok(entries.flatten().filter_map(name).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            Err(error) => Err(format!("cannot read {}: {error}", directory.display())),
        }
    }

    pub fn read(&self, name: &str) -> Result<Profile, String> {
        Profile::read(self.existing(name)?)
    }

    pub fn delete(&self, name: &str) -> Result<(), String> {
        let path = self.existing(name)?;
        fs::remove_file(&path).map_err(|error| format!("cannot delete {}: {error}", path.display()))
    }

    pub fn default_name(&self) -> Result<Option<String>, String> {
        let path = self.0.join(DEFAULT_FILE);
        // A service's HOME is often another user's directory, which the service cannot enter.
        if path.symlink_metadata().is_err() {
            return Ok(None);
        }
        let settings = read_toml(&path, |name, value| match (name, value) {
            (DEFAULT_KEY, "") => Ok(String::new()),
            (DEFAULT_KEY, _) => parse_name(value),
            _ => Err(format!("the only setting of this file is {DEFAULT_KEY} = \"NAME\"")),
        });
        let mut settings = settings.map_err(|error| error.to_string())?;
        Ok(settings.remove(DEFAULT_KEY).filter(|name| !name.is_empty()))
    }

    pub fn set_default(&self, name: Option<&str>) -> Result<(), String> {
        let text = format!("{DEFAULT_KEY} = \"{}\"\n", name.unwrap_or_default());
        write(&self.0.join(DEFAULT_FILE), &text)
    }

    fn existing(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.path(&parse_name(name)?);
        if path.symlink_metadata().is_ok() {
            return Ok(path);
        }
        let hint = misspelt::hint(name, self.names()?.iter().map(String::as_str));
        let place = self.0.display();
        Err(format!(
            "there is no profile {name} in {place}{hint} (see uringlog profile list); \
             XDG_CONFIG_HOME must be the same as when the profile was created"
        ))
    }
}

/// Replaces a file atomically, with mode 0600. If the path is a link, its target is replaced.
pub(super) fn write(path: &Path, text: &str) -> Result<(), String> {
    replace(path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let target = iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX).last();
    let target = target.expect("the path itself comes first");
    if target.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let directory = target.parent().expect("the root is not a regular file");
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let temporary = directory.join(format!(".{}.tmp", uuid::Uuid::new_v4()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, &target)).inspect_err(|_| {
        let _ = fs::remove_file(&temporary);
    })
}
