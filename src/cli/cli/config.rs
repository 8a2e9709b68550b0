//! `uringlog config`: settings of topics, groups and brokers, levels of loggers.

use std::io::Write;
use std::path::Path;
use std::str::FromStr;

use serde_json::{Value, json};

use super::command::{self, CommandError};
use super::output::{self, Cell, Table, Tone, left};
use super::{args, misspelt};
use crate::client::{Alteration, Client, ClientError, Resource, Setting};
use crate::config::{
    dynamic_equivalent, is_secret, read_properties, tiny_retention_warning, without_unit,
};
use crate::format::names::TopicName;
use crate::wire::error::ErrorCode;

/// A resource that has settings, as the command line names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target(pub Resource);

impl FromStr for Target {
    type Err = String;

    /// Parses `topic/NAME`, `group/NAME`, `broker/ID`, `loggers/ID`, `brokers`.
    fn from_str(text: &str) -> Result<Target, String> {
        let resource = match text.split_once('/') {
            Some(("topic", name)) => {
                TopicName::new(name).map_err(|error| error.to_string())?;
                Resource::Topic(name.to_owned())
            }
            Some(("group", name)) if !name.is_empty() => Resource::Group(name.to_owned()),
            Some(("broker", id)) => Resource::Broker(Some(broker(id)?)),
            Some(("loggers", id)) => Resource::Loggers(broker(id)?),
            None if text == "brokers" => Resource::Broker(None),
            _ => {
                return Err(format!(
                    "{text:?} is nothing that has settings; write topic/NAME, group/NAME, \
                     broker/ID, loggers/ID or brokers"
                ));
            }
        };
        Ok(Target(resource))
    }
}

fn broker(id: &str) -> Result<i32, String> {
    id.parse().map_err(|_| format!("{id:?} is no number of a broker"))
}

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(
    action: &args::admin::LiveConfig,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    use args::admin::LiveConfig as Action;
    let (Action::Describe { target, server, .. }
    | Action::Set { target, server, .. }
    | Action::Unset { target, server, .. }) = action;
    let output = server.output();
    let client = server.server.connect().await?;
    let (alterations, dry_run): (Vec<_>, bool) = match action {
        Action::Describe { all, .. } => {
            let settings = client.settings(&target.0).await;
            let mut settings = advised(&client, &target.0, settings).await?;
            settings.retain(|setting| *all || !setting.is_default());
            return output.show(out, &table(&settings), &json(&settings));
        }
        Action::Set { settings, file, dry_run, .. } => {
            (alterations_to_set(settings, file.as_deref())?, *dry_run)
        }
        Action::Unset { settings, dry_run, .. } => {
            (settings.iter().cloned().map(Alteration::Unset).collect(), *dry_run)
        }
    };
    alter(&client, &target.0, &alterations, dry_run).await?;
    let line = if dry_run {
        format!("{} would be altered", target.0)
    } else {
        format!("altered {}", target.0)
    };
    let json = json!({"resource": target.0.to_string(), "altered": !dry_run});
    output.line(out, &line, &json)
}

/// Merges the settings of the file and of the arguments. An argument overrides the file.
fn alterations_to_set(
    arguments: &[(String, String)],
    file: Option<&Path>,
) -> Result<Vec<Alteration>, CommandError> {
    let secret = arguments.iter().find(|(name, value)| is_secret(name) && !value.is_empty());
    if let Some((name, _)) = secret {
        return Err(CommandError::Usage(format!(
            "{name:?} is refused: all users of the host see arguments; pass it by --file"
        )));
    }
    let read = |path| match read_properties(path) {
        Ok(properties) if properties.is_empty() => Err(format!("{path:?} holds no setting")),
        other => other.map_err(|why| format!("{path:?}: {why}")),
    };
    let mut from_file = match file {
        Some(path) => read(path).map_err(CommandError::Usage)?,
        None => Default::default(),
    };
    from_file.retain(|name, _| arguments.iter().all(|(argument, _)| argument != name));

    let settings: Vec<_> = from_file.into_iter().chain(arguments.iter().cloned()).collect();
    let settings = without_units(&settings)?;
    Ok(settings.into_iter().map(|(name, value)| Alteration::Set(name, value)).collect())
}

/// Converts durations and sizes with units to the plain numbers that brokers accept. Warns of a
/// retention limit that seems to lack its unit.
pub(super) fn without_units(
    settings: &[(String, String)],
) -> Result<Vec<(String, String)>, CommandError> {
    for warning in settings.iter().filter_map(|(name, value)| tiny_retention_warning(name, value)) {
        output::say(&format!("warning: {warning}"));
    }
    let convert = |(name, value): &(String, String)| match without_unit(name, value) {
        Ok(plain) => Ok((name.clone(), plain)),
        Err(why) => Err(CommandError::Usage(format!("invalid value for {name:?}: {why}"))),
    };
    settings.iter().map(convert).collect()
}

/// Changes settings, all or none.
pub(super) async fn alter(
    client: &Client,
    resource: &Resource,
    alterations: &[Alteration],
    dry_run: bool,
) -> Result<(), CommandError> {
    let altered = client.alter_settings(resource, alterations, dry_run).await;
    let target = match resource {
        Resource::Topic(name) => format!("topic/{name}"),
        Resource::Group(_) => "group/NAME".to_owned(),
        Resource::Broker(Some(id)) => format!("broker/{id}"),
        Resource::Broker(None) => "broker/ID".to_owned(),
        Resource::Loggers(id) => format!("loggers/{id}"),
    };
    let advice = format!("see the names and values with: uringlog config describe {target} --all");
    let altered = advised(client, resource, altered).await;
    altered.map_err(|error| match advice_for_fixed(&error, resource, alterations) {
        Some(advice) => command::advise(error, ErrorCode::InvalidRequest, advice),
        None => command::advise(error, ErrorCode::InvalidConfig, advice),
    })
}

/// The advice if a broker has refused a setting that it reads only at its start.
fn advice_for_fixed(
    error: &CommandError,
    resource: &Resource,
    alterations: &[Alteration],
) -> Option<String> {
    let Resource::Broker(id) = resource else { return None };
    // Kafka has no error code for this, and its brokers use the same words.
    if !error.to_string().contains("Cannot update these configs dynamically") {
        return None;
    }
    let equivalent = alterations.iter().find_map(|alteration| match alteration {
        Alteration::Set(name, value) => dynamic_equivalent(name, value),
        _ => None,
    });
    let target = id.map_or("brokers".to_owned(), |id| format!("broker/{id}"));
    Some(match equivalent {
        Some(setting) => {
            format!("at run time, use milliseconds: uringlog config set {target} {setting}")
        }
        None => "set it in the broker's configuration file, and restart the broker".to_owned(),
    })
}

async fn advised<T>(
    client: &Client,
    resource: &Resource,
    result: Result<T, ClientError>,
) -> Result<T, CommandError> {
    match resource {
        Resource::Topic(name) | Resource::Group(name) => {
            misspelt::advised(client, name, result).await
        }
        Resource::Broker(_) | Resource::Loggers(_) => Ok(result?),
    }
}

fn table(settings: &[Setting]) -> Table {
    let mut table = Table::new(&[
        left("NAME"),
        left("VALUE"),
        left("SOURCE").optional(1),
        left("NOTE").optional(2),
    ]);
    for setting in settings {
        let value = match (&setting.value, setting.sensitive) {
            (_, true) => Cell::from("(hidden)").toned(Tone::Dim),
            (Some(value), false) => Cell::from(value.as_str()),
            (None, false) => Cell::from("(none)").toned(Tone::Dim),
        };
        let tone = if setting.is_default() { Tone::Dim } else { Tone::Good };
        table.row([
            Cell::from(setting.name.as_str()),
            value,
            Cell::from(setting.source).toned(tone),
            Cell::from(if setting.read_only { "read-only" } else { "" }).toned(Tone::Dim),
        ]);
    }
    table
}

fn json(settings: &[Setting]) -> Value {
    let setting_json = |setting: &Setting| {
        json!({
            "name": setting.name,
            "value": setting.value,
            "source": setting.source,
            "read_only": setting.read_only,
            "sensitive": setting.sensitive,
        })
    };
    settings.iter().map(setting_json).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets() {
        let target = |text: &str| text.parse::<Target>().map(|target| target.0);
        assert_eq!(target("topic/flights"), Ok(Resource::Topic("flights".to_owned())));
        assert_eq!(target("broker/1"), Ok(Resource::Broker(Some(1))));
        assert_eq!(target("brokers"), Ok(Resource::Broker(None)));
        assert_eq!(target("loggers/1"), Ok(Resource::Loggers(1)));
        assert_eq!(target("group/a/b"), Ok(Resource::Group("a/b".to_owned())));
        for bad in
            ["flights", "topic/", "topic/a b", "broker/x", "brokers/1", "group/", "loggers/", ""]
        {
            target(bad).expect_err(bad);
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        let setting = |name: &str, value: Option<&str>, sensitive| Setting {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source: "DYNAMIC_TOPIC_CONFIG",
            read_only: false,
            sensitive,
        };
        let settings =
            [setting("retention.ms", Some("1"), false), setting("ssl.key", Some("x"), true)];
        let expected = "\
NAME          VALUE     SOURCE                NOTE
retention.ms  1         DYNAMIC_TOPIC_CONFIG
ssl.key       (hidden)  DYNAMIC_TOPIC_CONFIG
";
        assert_eq!(table(&settings).render(false, None), expected);
    }
}
