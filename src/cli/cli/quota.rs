//! `uringlog quota`: the quotas of users, client ids and addresses.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Map, Value, json};

use super::args::Server;
use super::args::quota::{CONNECTION_RATE, Entity, NOT_ENFORCED, Quota};
use super::command::CommandError;
use super::output::{self, Cell, Table, left, right};
use super::propagation;
use crate::broker::clients::quota::part;
use crate::client::Client;
use crate::format::kraft_users::QuotaEntity;

const KINDS: [&str; 3] = [part::USER, part::CLIENT_ID, part::IP];

/// Runs one of the commands.
///
/// # Errors
/// [`CommandError`].
pub async fn run(command: &Quota, out: &mut impl Write) -> Result<(), CommandError> {
    match command {
        Quota::List { entity, server } => list(&to_quota_entity(entity), server, out).await,
        Quota::Set { entity, quotas, dry_run, server } => {
            let entity = required_entity(entity)?;
            let changes = checked_changes(&entity, quotas)?;
            alter(&server.server.connect().await?, &entity, &changes, *dry_run).await?;
            for (name, enforcers) in NOT_ENFORCED {
                if changes.contains_key(name) {
                    output::say(&format!("warning: only {enforcers} enforce {name}"));
                }
            }
            let verb = if *dry_run { "would set" } else { "set" };
            print_result(verb, &entity, &quotas.iter().cloned().collect(), *dry_run, server, out)
        }
        Quota::Delete { entity, names, dry_run, server } => {
            let entity = required_entity(entity)?;
            let client = server.server.connect().await?;
            let mut quotas = client.quotas().await?.remove(&entity).unwrap_or_default();
            let missing = match names.iter().find(|name| !quotas.contains_key(*name)) {
                Some(name) => Some(name.as_str()),
                None if quotas.is_empty() => Some("quota"),
                None => None,
            };
            if let Some(name) = missing {
                let whom = described(&entity);
                let text = format!("no {name} is set for {whom}; see `uringlog quota list`");
                return Err(CommandError::Usage(text));
            }
            quotas.retain(|name, _| names.is_empty() || names.contains(name));
            let changes = quotas.keys().map(|name| (name.clone(), None)).collect();
            alter(&client, &entity, &changes, *dry_run).await?;
            let verb = if *dry_run { "would delete" } else { "deleted" };
            print_result(verb, &entity, &quotas, *dry_run, server, out)
        }
    }
}

/// Converts the options to Kafka's quota entity, in which a part without a name is the default.
fn to_quota_entity(entity: &Entity) -> QuotaEntity {
    let given = [
        (entity.user.clone(), entity.default_user),
        (entity.client_id.clone(), entity.default_client_id),
        (entity.ip.clone(), entity.default_ip),
    ];
    let mut parts = QuotaEntity::new();
    for (kind, (name, is_default)) in KINDS.into_iter().zip(given) {
        if name.is_some() || is_default {
            parts.insert(kind.to_owned(), name);
        }
    }
    parts
}

fn required_entity(entity: &Entity) -> Result<QuotaEntity, CommandError> {
    let text = "say whose quota it is: --user, --client-id, --ip, --default-user, \
                --default-client-id or --default-ip";
    let parts = to_quota_entity(entity);
    if parts.is_empty() {
        return Err(CommandError::Usage(text.into()));
    }
    Ok(parts)
}

fn checked_changes(
    entity: &QuotaEntity,
    quotas: &[(String, f64)],
) -> Result<BTreeMap<String, Option<f64>>, CommandError> {
    let refuse = |text: String| Err(CommandError::Usage(text));
    if let Some(Some(user)) = entity.get(part::USER)
        && let Some(bare) = user.strip_prefix("User:")
    {
        return refuse(format!("User: is for ACLs; the name is {bare:?}"));
    }
    let mut changes = BTreeMap::new();
    for (name, value) in quotas {
        if (name == CONNECTION_RATE) != entity.contains_key(part::IP) {
            let owners = if name == CONNECTION_RATE { "--ip" } else { "--user and --client-id" };
            return refuse(format!("{name} is a quota for {owners} only"));
        }
        if changes.insert(name.clone(), Some(*value)).is_some() {
            return refuse(format!("{name} is given twice"));
        }
    }
    Ok(changes)
}

async fn alter(
    client: &Client,
    entity: &QuotaEntity,
    changes: &BTreeMap<String, Option<f64>>,
    is_dry_run: bool,
) -> Result<(), CommandError> {
    client.alter_quotas(entity, changes, is_dry_run).await?;
    if !is_dry_run {
        propagation::wait(async || {
            let now = client.quotas().await?.remove(entity).unwrap_or_default();
            Ok(changes.iter().all(|(name, value)| now.get(name) == value.as_ref()))
        })
        .await;
    }
    Ok(())
}

fn print_result(
    verb: &str,
    entity: &QuotaEntity,
    quotas: &BTreeMap<String, f64>,
    is_dry_run: bool,
    server: &Server,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let pairs = quotas.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>();
    let mut json = json(entity, quotas);
    json["dry_run"] = is_dry_run.into();
    let line = format!("{verb} {} for {}", pairs.join(" and "), described(entity));
    server.output().line(out, &line, &json)
}

async fn list(
    filter: &QuotaEntity,
    server: &Server,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let mut entities = server.server.connect().await?.quotas().await?;
    entities.retain(|entity, _| filter.iter().all(|(kind, name)| entity.get(kind) == Some(name)));
    let columns = [left("USER"), left("CLIENT-ID"), left("IP"), left("QUOTA"), right("VALUE")];
    let mut table = Table::new(&columns);
    for (entity, quotas) in &entities {
        let shown = |kind| match entity.get(kind) {
            Some(Some(name)) => name.as_str(),
            Some(None) => "<default>",
            None => "-",
        };
        let [user, client_id, ip] = KINDS.map(shown);
        for (name, value) in quotas {
            table.row([user, client_id, ip, name, &value.to_string()].map(Cell::from));
        }
    }
    let json = entities.iter().map(|(entity, quotas)| json(entity, quotas)).collect();
    server.output().show(out, &table, &json)
}

/// In the JSON, a default entity has the name null, and a whole number has no fraction.
fn json(entity: &QuotaEntity, quotas: &BTreeMap<String, f64>) -> Value {
    let number = |value: f64| value.to_string().parse::<u64>().map_or(value.into(), Value::from);
    let quotas: Map<_, _> =
        quotas.iter().map(|(name, value)| (name.clone(), number(*value))).collect();
    json!({"entity": entity, "quotas": quotas})
}

fn described(entity: &QuotaEntity) -> String {
    let parts = KINDS.into_iter().filter_map(|kind| match entity.get(kind)? {
        Some(name) => Some(format!("{kind} {name:?}")),
        None => Some(format!("the default {kind}")),
    });
    parts.collect::<Vec<_>>().join(" with ")
}
