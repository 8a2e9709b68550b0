//! `uringlog user`: the SCRAM credentials of a broker.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest as Alter, DescribeUserScramCredentialsRequest as Describe,
};
use serde_json::json;

use super::args::Server;
use super::args::user::{Account, User};
use super::command::CommandError;
use super::output::{Cell, Table, left, right};
use crate::client::{ClientError, Connection};
use crate::config::read_password;
use crate::security::protocol::Mechanism;
use crate::security::scram::{self, Scram};
use crate::sorting::DynSort;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

const VARIABLE: &str = "URINGLOG_NEW_PASSWORD";

/// Runs one of the commands.
///
/// # Errors
/// [`CommandError`].
pub async fn run(command: &User, out: &mut impl Write) -> Result<(), CommandError> {
    let (Account { name, server, .. }, verb, changed) = match command {
        User::List(server) => return list(server, out).await,
        User::Add { account, password_file, iterations } => {
            let password =
                password(password_file.as_deref(), VARIABLE).map_err(CommandError::Usage)?;
            (account, "set", add(account, &password, *iterations).await?)
        }
        User::Delete(account) => (account, "deleted", delete(account).await?),
    };
    let names: Vec<_> = changed.into_iter().map(|scram| Mechanism::Scram(scram).name()).collect();
    let line = format!("{verb} the password of user {name:?} for {}", names.join(" and "));
    server.output().line(out, &line, &json!({"user": name, verb: names}))
}

/// Reads a password from the file, the variable, a prompt or standard input, in that order.
pub(super) fn password(file: Option<&Path>, variable: &str) -> Result<String, String> {
    let ask = |prompt| {
        let terminal = console::Term::stderr();
        terminal
            .write_str(prompt)
            .and_then(|()| terminal.read_secure_line())
            .map_err(|error| error.to_string())
    };
    let warn = |text: String| super::output::say(&format!("warning: {text}"));
    let password = match (file, std::env::var_os(variable)) {
        (Some(path), _) if path != "-" => {
            read_password(path, warn).map_err(|error| error.to_string())?
        }
        (None, Some(value)) => {
            value.into_string().map_err(|_| format!("{variable} is not UTF-8"))?
        }
        _ if io::stdin().is_terminal() => {
            let first = ask("password: ")?;
            let second = ask("again: ")?;
            if first != second {
                return Err("the two passwords differ".to_owned());
            }
            first
        }
        _ => read_password(Path::new("/dev/stdin"), warn)
            .map_err(|why| format!("{why}; or use --password-file or {variable}"))?,
    };
    if password.is_empty() { Err("the password is empty".to_owned()) } else { Ok(password) }
}

fn mechanisms(account: &Account) -> Vec<Scram> {
    account.mechanism.map_or(Scram::ALL.to_vec(), |scram| vec![scram])
}

/// Sets the password, with one request for each mechanism, because Kafka refuses a request that
/// names a user twice.
async fn add(
    account: &Account,
    password: &str,
    iterations: i32,
) -> Result<Vec<Scram>, CommandError> {
    if let Some(bare) = account.name.strip_prefix("User:") {
        return Err(CommandError::Usage(format!("User: is for ACLs; the name is {bare:?}")));
    }
    let connection = account.server.server.connect().await?.controller().await?;
    for scram in mechanisms(account) {
        let salt = scram::random_word();
        let change = ScramCredentialUpsertion::default()
            .with_name(account.name.clone().into())
            .with_mechanism(scram.code())
            .with_iterations(iterations)
            .with_salted_password(scram.salted(password, salt.as_bytes(), iterations).into())
            .with_salt(salt.into());
        alter(&connection, &Alter::default().with_upsertions(vec![change])).await?;
    }
    Ok(mechanisms(account))
}

async fn delete(account: &Account) -> Result<Vec<Scram>, CommandError> {
    let client = account.server.server.connect().await?;
    let connection = client.controller().await?;
    // If users delete themselves, the server closes this connection when the credential of its
    // login is gone. That one therefore comes last.
    let mut ordered = mechanisms(account);
    ordered.dyn_sort_by_key(|scram| Some(*scram) == client.security().scram());
    let mut deleted = Vec::new();
    let mut missing = None;
    for scram in ordered {
        let change = ScramCredentialDeletion::default()
            .with_name(account.name.clone().into())
            .with_mechanism(scram.code());
        match alter(&connection, &Alter::default().with_deletions(vec![change])).await {
            Ok(()) => deleted.push(scram),
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {
                missing = Some(error)
            }
            Err(error) => return Err(error.into()),
        }
    }
    if deleted.is_empty()
        && let Some(error) = missing
    {
        let advice = "list users with: uringlog user list".to_owned();
        return Err(CommandError::Advised { error, advice });
    }
    deleted.dyn_sort_by_key(|scram| scram.code());
    Ok(deleted)
}

async fn alter(connection: &Connection, request: &Alter) -> Result<(), ClientError> {
    for result in connection.ask(request).await?.results {
        let what = format!("changing user {:?}", &*result.user);
        check(result.error_code, result.error_message, what)?;
    }
    Ok(())
}

fn check(code: i16, message: Option<StrBytes>, what: String) -> Result<(), ClientError> {
    let message = message.unwrap_or_default().to_string();
    if code == 0 { Ok(()) } else { Err(ClientError::Refused { what, code, message }) }
}

async fn list(server: &Server, out: &mut impl Write) -> Result<(), CommandError> {
    let connection = server.server.connect().await?.any_connection().await?;
    let response = connection.ask(&Describe::default().with_users(None)).await?;
    check(response.error_code, response.error_message, "listing users".to_owned())?;
    let name =
        |code| Scram::of_code(code).map_or("unknown", |scram| Mechanism::Scram(scram).name());
    let mut rows = Vec::new();
    for result in &response.results {
        for credential in &result.credential_infos {
            rows.push((&*result.user, name(credential.mechanism), credential.iterations));
        }
    }
    rows.dyn_sort();
    let mut table = Table::new(&[left("USER"), left("MECHANISM"), right("ITERATIONS")]);
    let mut entries = Vec::new();
    for (user, mechanism, iterations) in rows {
        table.row([user, mechanism, &iterations.to_string()].map(Cell::from));
        entries.push(json!({"user": user, "mechanism": mechanism, "iterations": iterations}));
    }
    server.output().show(out, &table, &entries.into())
}
