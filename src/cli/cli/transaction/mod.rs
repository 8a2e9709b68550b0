//! `uringlog transaction`: list, describe and abort.

pub(super) mod partitions;

pub(super) mod coordinated;

mod list;

mod describe;

mod abort;

use std::io::Write;

use super::args::Transaction;
use super::command::CommandError;

/// Runs one subcommand and prints its result.
///
/// # Errors
/// [`CommandError`].
pub async fn run(action: &Transaction, out: &mut impl Write) -> Result<(), CommandError> {
    let server = match action {
        Transaction::List(list) => &list.server,
        Transaction::Describe { server, .. } => server,
        Transaction::Abort(abort) => &abort.server,
    };
    let output = server.output();
    let client = server.server.connect().await?;
    match action {
        Transaction::List(options) => list::run(&client, options, &output, out).await,
        Transaction::Describe { ids, .. } => describe::run(&client, ids, &output, out).await,
        Transaction::Abort(options) => {
            let (line, json) = abort::run(&client, options).await?;
            output.line(out, &line, &json)
        }
    }
}
