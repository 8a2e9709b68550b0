//! `uringlog acl`: lists, adds and removes the entries of access control lists (ACLs).

mod selection;

use std::collections::BTreeSet;
use std::io::Write;

use serde_json::{Map, Value};

use super::args::{self, Server};
use super::command::CommandError;
use super::output::{self, Cell, Table, left};
use crate::format::acl::{Acl, AclFilter};

const COLUMNS: [&str; 7] =
    ["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"];

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &args::Acl, out: &mut impl Write) -> Result<(), CommandError> {
    let (change, acls, verb) = match action {
        args::Acl::List { principal, resources, server, force: _ } => {
            let acls = find(server, &selection::all_of(resources, principal)).await?;
            return show(server, &BTreeSet::from_iter(acls), out);
        }
        args::Acl::Add(change) => {
            let acls = selection::additions(change).map_err(CommandError::Usage)?;
            if !change.dry_run {
                change.server.server.connect().await?.create_acls(&acls).await?;
            }
            (change, acls, "added")
        }
        args::Acl::Remove { principal, if_exists, change } => {
            let filters = removal_filters(change, principal).map_err(CommandError::Usage)?;
            let acls = if change.dry_run {
                find(&change.server, &filters).await?
            } else {
                change.server.server.connect().await?.delete_acls(&filters).await?
            };
            // A removal that matches nothing fails, so that nobody believes that a right is gone.
            if acls.is_empty() && !if_exists {
                let why = "no ACL has exactly this resource, pattern, principal, host and \
                           operation; see `uringlog acl list`, or use --if-exists";
                return Err(CommandError::Usage(why.to_owned()));
            }
            (change, acls, "removed")
        }
    };
    let acls = BTreeSet::from_iter(acls);
    show(&change.server, &acls, out)?;
    let conditional = if change.dry_run { "would be " } else { "" };
    output::say(&format!("{} {conditional}{verb}", output::plural(acls.len(), "ACL")));
    Ok(())
}

fn removal_filters(
    change: &args::acl::Change,
    principals: &[String],
) -> Result<Vec<AclFilter>, String> {
    if !change.allow_principal.is_empty() || !change.deny_principal.is_empty() {
        return selection::removals(change);
    }
    let has_resource = selection::named(&change.resources).next().is_some();
    if principals.is_empty() && !(has_resource && (change.force || change.dry_run)) {
        return Err("name a principal, or resources with --force for everybody's ACLs".to_owned());
    }
    Ok(selection::all_of(&change.resources, principals))
}

async fn find(server: &Server, filters: &[AclFilter]) -> Result<Vec<Acl>, CommandError> {
    let client = server.server.connect().await?;
    let mut acls = Vec::new();
    for filter in filters {
        acls.extend(client.acls(filter).await?);
    }
    Ok(acls)
}

fn show(server: &Server, acls: &BTreeSet<Acl>, out: &mut impl Write) -> Result<(), CommandError> {
    let mut table = Table::new(&COLUMNS.map(left));
    let mut json = Vec::new();
    for Acl { resource_type, name, pattern, principal, host, operation, permission } in acls {
        let cells = [
            resource_type.name(),
            name,
            pattern.name(),
            principal,
            host,
            operation.name(),
            permission.name(),
        ];
        table.row(cells.map(Cell::from));
        let keys = COLUMNS.map(str::to_ascii_lowercase);
        json.push(Map::from_iter(keys.into_iter().zip(cells.map(Value::from))));
    }
    server.output().show(out, &table, &json.into())
}
