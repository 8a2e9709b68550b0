//! Standalone or in a cluster: the two have different settings.

use super::cluster_settings::{CLUSTER, JOIN, ROLES};
use super::server_settings::SERVER;
use super::source::{Given, Origin};
use super::table::{self, Setting};
use super::unsupported::{IN_ONE, NO_LOGIN, ONE_BROKER, ONE_REPLICA};
use super::value::items;

/// Whether the server is standalone or in a cluster, which decides the settings that exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Standalone,
    /// The settings of `cluster_settings.rs` are added, or replace the ones of the same name.
    Cluster,
}

impl Mode {
    /// An empty `--join` counts: a script's unset variable must not start a standalone server.
    pub fn of(written: &[Given]) -> Mode {
        let join =
            written.iter().rfind(|setting| Mode::Cluster.own_name(&setting.name) == Some(JOIN));
        let joins =
            join.is_some_and(|setting| !setting.value.is_empty() || setting.origin == Origin::JOIN);
        let roles = written.iter().rfind(|setting| setting.name == ROLES);
        let is_broker = roles.is_some_and(|setting| items(&setting.value).eq(["broker"]));
        if joins || is_broker { Mode::Cluster } else { Mode::Standalone }
    }

    /// The setting of that name, without a listener's prefix.
    pub fn server(self, name: &str) -> Option<&'static Setting> {
        self.additions().iter().find(|setting| setting.name == name).or_else(|| table::server(name))
    }

    /// All settings of this mode, in the order of the documentation.
    pub fn settings(self) -> impl Iterator<Item = &'static Setting> {
        let is_kept =
            move |existing: &&Setting| self.additions().iter().all(|new| new.name != existing.name);
        SERVER.iter().filter(is_kept).chain(self.additions())
    }

    /// The setting that a name stands for: itself, its older name, or the name of its option.
    pub fn own_name(self, name: &str) -> Option<&'static str> {
        let full = if name == "join" { JOIN } else { name };
        table::own_name(name).or_else(|| self.server(full).map(|setting| setting.name))
    }

    /// Adapts the reason why a standalone server ignores a setting to this mode.
    pub fn reason(self, standalone: &'static str) -> &'static str {
        match (self, standalone) {
            (Mode::Cluster, ONE_BROKER | ONE_REPLICA | IN_ONE) => "a broker here needs none",
            (Mode::Cluster, NO_LOGIN) => "logins to other nodes need none here",
            _ => standalone,
        }
    }

    fn additions(self) -> &'static [Setting] {
        match self {
            Mode::Standalone => &[],
            Mode::Cluster => CLUSTER,
        }
    }
}
