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
    let names = Vec::from_iter(changed.into_iter().map(|it| Mechanism::Scram(it).name()));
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
            .map_err(|it| it.to_string())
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
            (first == second).then_some(first).ok_or("the two passwords differ")?
        }
        _ => read_password(Path::new("/dev/stdin"), warn)
            .map_err(|why| format!("{why}; or use --password-file or {variable}"))?,
    };
    if password.is_empty() { Err("the password is empty".to_owned()) } else { Ok(password) }
}

fn chosen(account: &Account) -> Vec<Scram> {
    account.mechanism.map_or(Scram::ALL.to_vec(), |one| vec![one])
}

/// A request for each mechanism: Kafka refuses one that names a user twice.
async fn add(
    account: &Account,
    password: &str,
    iterations: i32,
) -> Result<Vec<Scram>, CommandError> {
    if let Some(bare) = account.name.strip_prefix("User:") {
        return Err(CommandError::Usage(format!("User: is for ACLs; the name is {bare:?}")));
    }
    let connection = account.server.server.connect().await?.controller().await?;
    for scram in chosen(account) {
        let salt = scram::random_word();
        let change = ScramCredentialUpsertion::default()
            .with_name(account.name.clone().into())
            .with_mechanism(scram.code())
            .with_iterations(iterations)
            .with_salted_password(scram.salted(password, salt.as_bytes(), iterations).into())
            .with_salt(salt.into());
        alter(&connection, &Alter::default().with_upsertions(vec![change])).await?;
    }
    Ok(chosen(account))
}

async fn delete(account: &Account) -> Result<Vec<Scram>, CommandError> {
    let connection = account.server.server.connect().await?.controller().await?;
    let mut deleted = Vec::new();
    let mut missing = None;
    for scram in chosen(account) {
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
    let advice = "list users with: uringlog user list".to_owned();
    missing
        .filter(|_| deleted.is_empty())
        .map_or(Ok(deleted), |error| Err(CommandError::Advised { error, advice }))
}

async fn alter(connection: &Connection, request: &Alter) -> Result<(), ClientError> {
    connection.ask(request).await?.results.into_iter().try_for_each(|result| {
        check(result.error_code, result.error_message, format!("changing user {:?}", &*result.user))
    })
}

fn check(code: i16, message: Option<StrBytes>, what: String) -> Result<(), ClientError> {
    let message = message.unwrap_or_default().to_string();
    if code == 0 { Ok(()) } else { Err(ClientError::Refused { what, code, message }) }
}

async fn list(server: &Server, out: &mut impl Write) -> Result<(), CommandError> {
    let connection = server.server.connect().await?.any_connection().await?;
    let response = connection.ask(&Describe::default().with_users(None)).await?;
    check(response.error_code, response.error_message, "listing users".to_owned())?;
    let name = |code| Scram::of_code(code).map_or("unknown", |it| Mechanism::Scram(it).name());
    let mut rows = Vec::from_iter(response.results.iter().flat_map(|result| {
        result.credential_infos.iter().map(|it| (&*result.user, name(it.mechanism), it.iterations))
    }));
    rows.dyn_sort();
    let mut table = Table::new(&[left("USER"), left("MECHANISM"), right("ITERATIONS")]);
    let mut all = Vec::new();
    for (user, mechanism, iterations) in rows {
        table.row([user, mechanism, &iterations.to_string()].map(Cell::from));
        all.push(json!({"user": user, "mechanism": mechanism, "iterations": iterations}));
    }
    server.output().show(out, &table, &all.into())
}
