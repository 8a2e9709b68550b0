//! A server runs standalone or in a cluster, and the two modes have different settings.

use super::cluster_settings::{CLUSTER, JOIN, ROLES};
use super::source::{Given, Origin};
use super::table::{self, Setting};
use super::unsupported::{IN_ONE, NO_LOGIN, ONE_BROKER, ONE_REPLICA};
use super::value::items;

/// The way in which the server runs, which decides which settings exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Standalone,
    /// The settings of `cluster_settings.rs` are added, or replace those of the same name.
    Cluster,
}

impl Mode {
    /// The mode that the settings ask for.
    pub fn of(written: &[Given]) -> Mode {
        let join = written
            .iter()
            .rfind(|setting| Mode::Cluster.canonical_name(&setting.name) == Some(JOIN));
        // An empty `--join` counts: a script's unset variable must not start a standalone server.
        let joins = join.is_some_and(|join| !join.value.is_empty() || join.origin == Origin::JOIN);
        let roles = written.iter().rfind(|setting| setting.name == ROLES);
        let is_only_broker = roles.is_some_and(|roles| items(&roles.value).eq(["broker"]));
        if joins || is_only_broker { Mode::Cluster } else { Mode::Standalone }
    }

    /// The setting of that name, without a listener's prefix.
    pub fn server(self, name: &str) -> Option<&'static Setting> {
        let addition = self.additions().iter().find(|setting| setting.name == name);
        addition.or_else(|| table::server(name))
    }

    /// All settings of this mode, in the order of the documentation.
    pub fn settings(self) -> impl Iterator<Item = &'static Setting> {
        let additions = self.additions();
        let is_replaced = move |name| additions.iter().any(|addition| addition.name == name);
        table::server_settings().filter(move |setting| !is_replaced(setting.name)).chain(additions)
    }

    /// The name of the setting that `name` stands for. `name` may also be an older name of the
    /// setting, or the name of its command-line option.
    pub fn canonical_name(self, name: &str) -> Option<&'static str> {
        let full_name = if name == "join" { JOIN } else { name };
        table::canonical_name(name).or_else(|| self.server(full_name).map(|setting| setting.name))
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
