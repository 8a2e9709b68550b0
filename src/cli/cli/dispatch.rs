//! From a parsed command line to the function that runs it, and from its outcome to an exit status.

use std::io;
use std::pin::pin;
use std::process::ExitCode;

use super::args::clients::{AssignorChoice, ProtocolChoice};
use super::args::{self, Cluster, Command, CommandLine, Config};
use super::command::{self, CommandError};
use super::consume::share::{ExecOptions, ShareOptions};
use super::consume::{Start, Style};
use super::{
    Version, acl, bench, cluster, cluster_image, config, config_check, consume, denial, directory,
    doctor, group, health, logging, manual, offsets, output, produce, profile, recover, serve, top,
    topic, transaction, user, wire_number,
};
use crate::broker::metadata::log_levels::LogLevels;
use crate::client::member::Protocol;
use crate::client::member::assign::Assignor;
use crate::inspect::{dump, explain, flat, repair, verify};
use crate::wire::error::ErrorCode;

/// What a failed command exits with; clap's own errors exit with 2.
const FAILURE: u8 = 1;

pub(super) fn run(mut line: CommandLine, version: Version, log_levels: LogLevels) -> ExitCode {
    let checks_own_server = matches!(line.command, Command::Health(_))
        && line.origins.profile.is_none()
        && health::has_own_server();
    let is_offline = matches!(&line.command, Command::Produce(it) if it.structure.dry_run);
    let server = line.command.connection().filter(|_| !checks_own_server && !is_offline);
    let applied = server.map(|server| profile::apply(server, line.origins));
    let note = match applied.transpose() {
        Ok(note) => note.flatten(),
        Err(why) => return exit(Err(why)),
    };
    if let Some(server) = line.command.connection() {
        super::suggestion::remember(server, line.origins);
    }
    if let Err(wrong) = directory::enter(&line.command) {
        output::say(&format!("uringlog: {wrong}"));
        let is_repair = matches!(line.command, Command::Repair(_));
        return ExitCode::from(if is_repair { repair::NOT_REPAIRED } else { FAILURE });
    }
    let status = run_command(line.command, version, log_levels);
    if let Some(note) = note.filter(|_| status == ExitCode::from(FAILURE)) {
        output::say(&format!("  note: {note}"));
    }
    status
}

fn run_command(command: Command, version: Version, log_levels: LogLevels) -> ExitCode {
    let out = || io::BufWriter::new(io::stdout().lock());
    match command {
        Command::Serve(own) => match serve::run(&own, version, log_levels) {
            Ok(()) => ExitCode::SUCCESS,
            Err(reason) => {
                logging::fail(&reason.to_string());
                ExitCode::from(FAILURE)
            }
        },
        Command::Recover(own) => exit(recover::run(&own, &mut io::stdout().lock())),
        Command::Backup(own) => exit(super::backup::run(&own, &mut io::stdout().lock())),
        Command::Restore(own) => exit(super::backup::restore(&own, &mut io::stdout().lock())),
        Command::Remote(own) => exit(super::remote::run(&own, &mut io::stdout().lock())),
        Command::Topic(own) => run_client(topic::run(&own, &mut out())),
        Command::Group(own) => run_client(group::run(&own, &mut out())),
        Command::Transaction(own) => run_client(transaction::run(&own, &mut out())),
        Command::Produce(own) => run_client(produce(&own)),
        Command::Consume(own) => run_client(async {
            let codes = [ErrorCode::TopicAuthorizationFailed, ErrorCode::GroupAuthorizationFailed];
            consume(own).await.map_err(|error| denial::advise(error, &codes, "--operation Read"))
        }),
        Command::Offsets(own) => run_client(offsets::run(&own, &mut out())),
        Command::Config(Config::Check(own)) => exit_advised(config_check::run(&own, &mut out())),
        Command::Config(Config::Live(own)) => run_client(config::run(&own, &mut out())),
        Command::Acl(own) => run_client(acl::run(&own, &mut out())),
        Command::Cluster(own) => match own.action().unwrap_or_else(|it| it.exit()) {
            Cluster::Live(own) => run_with_status(cluster::run(&own, &mut out())),
            Cluster::Image(own) => exit_advised(cluster_image::run(&own, &mut out())),
            Cluster::Reassign(own) => run_client(super::cluster_reassign::run(&own, &mut out())),
            Cluster::Rebalance(own) => run_client(super::cluster_rebalance::run(&own, &mut out())),
            Cluster::Elect(own) => run_client(super::cluster_elect::run(&own, &mut out())),
            Cluster::Unregister(own) => {
                run_client(super::cluster_unregister::run(&own, &mut out()))
            }
            Cluster::Convert(own) => exit_advised(super::cluster_convert::run(&own, &mut out())),
        },
        Command::User(own) => run_client(user::run(&own, &mut out())),
        Command::Quota(own) => run_client(super::quota::run(&own, &mut out())),
        Command::Health(own) => run_client(health::run(&own, &mut out())),
        Command::Top(own) => run_client(top::run(&own, &mut out())),
        Command::Bench(own) => run_client(bench::run(&own, &mut out())),
        Command::Profile(own) => exit_advised(profile::run(&own, &mut out())),
        Command::Completions(own) => exit_advised(manual::completions(own.shell, &mut out())),
        Command::Man(own) => exit_advised(manual::pages(&own.dir, version).map(|pages| {
            output::say(&format!("{pages} pages in {}", own.dir.display()));
        })),
        Command::Doctor(own) => run_doctor(&own),
        Command::Dump(own) => run_dump(&own),
        Command::Verify(own) => run_verify(&own),
        Command::Explain(own) => run_explain(&own),
        Command::Repair(own) => run_repair(&own),
        Command::DecodeFlat(own) => run_decode_flat(&own),
    }
}

fn run_client(command: impl Future<Output = Result<(), CommandError>>) -> ExitCode {
    exit_advised(command::run(pin!(command)))
}

/// Runs a client command that chooses its exit status unless it fails.
fn run_with_status(command: impl Future<Output = Result<ExitCode, CommandError>>) -> ExitCode {
    let mut chosen = None;
    let otherwise = run_client(async { command.await.map(|status| chosen = Some(status)) });
    chosen.unwrap_or(otherwise)
}

/// Like [`exit`], with what to do about the error.
fn exit_advised(outcome: Result<(), CommandError>) -> ExitCode {
    match outcome {
        // Whoever read the output has seen enough.
        Err(error) if error.is_broken_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            let code = exit(Err(error.to_string()));
            if let Some(advice) = command::advice(&error) {
                output::say(&format!("  help: {advice}"));
            }
            code
        }
        Ok(()) => ExitCode::SUCCESS,
    }
}

fn exit(outcome: Result<(), impl std::fmt::Display>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            output::say(&format!("uringlog: {reason}"));
            ExitCode::from(FAILURE)
        }
    }
}

fn run_doctor(doctor: &args::Doctor) -> ExitCode {
    // clap would repeat a refused URL, which may hold keys.
    let bucket = match doctor.remote.as_deref().map(crate::bucket::Location::of) {
        None => None,
        Some(Ok(Some(location))) => Some(location),
        Some(Ok(None)) => return exit(Err("write --remote as s3://BUCKET/PREFIX".to_owned())),
        Some(Err(error)) => return exit(Err(error.to_string())),
    };
    let config = match doctor::settings(doctor.config.as_deref()) {
        Ok(config) => config,
        Err(error) => return exit(Err(error.to_string())),
    };
    match doctor::run(
        &doctor.dir,
        &config,
        bucket.or(config.remote()).as_ref(),
        &mut io::stdout().lock(),
    ) {
        Ok(status) => ExitCode::from(status),
        // Whoever read the output has seen enough.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => exit(Err(format!("cannot write the report: {error}"))),
    }
}

fn run_dump(dump: &args::Dump) -> ExitCode {
    // A line at a time would be a system call each.
    let mut out = io::BufWriter::with_capacity(1 << 20, io::stdout().lock());
    match dump::run(&dump.options(), &mut out, &mut io::stderr().lock()) {
        Err(dump::DumpError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            // What is left in the buffer has no reader.
            drop(out.into_parts());
            ExitCode::SUCCESS
        }
        outcome => exit(outcome),
    }
}

fn run_verify(verify: &args::Verify) -> ExitCode {
    let mut out = io::BufWriter::new(io::stdout().lock());
    let unseen = |why: String| {
        eprintln!("uringlog: {why}");
        ExitCode::from(verify::VerifyOutcome::Unseen.exit_status())
    };
    let outcome = match super::remote::bucket_to_verify(verify) {
        Ok(bucket) => verify::run_with_bucket(&verify.options(), bucket.as_ref(), &mut out),
        Err(why) => return unseen(why),
    };
    match outcome.and_then(|verdict| Ok(io::Write::flush(&mut out).map(|()| verdict)?)) {
        Ok(verdict) => ExitCode::from(verdict.exit_status()),
        Err(verify::VerifyError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => unseen(error.to_string()),
    }
}

fn run_decode_flat(flat: &args::DecodeFlat) -> ExitCode {
    match flat::run(&flat.file, &mut io::stdout().lock()) {
        Err(flat::FlatError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        outcome => exit(outcome),
    }
}

fn run_explain(explain: &args::Explain) -> ExitCode {
    match explain::run(&explain.options(), &mut io::stdout().lock()) {
        Err(explain::ExplainError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        outcome => exit(outcome),
    }
}

fn run_repair(repair: &args::Repair) -> ExitCode {
    match repair::run(&repair.options(), &mut io::stdout().lock()) {
        Ok(outcome) => ExitCode::from(outcome.exit_status()),
        Err(error) => {
            eprintln!("uringlog: {error}");
            ExitCode::from(repair::NOT_REPAIRED)
        }
    }
}

async fn produce(produce: &args::Produce) -> Result<(), CommandError> {
    let codes = [ErrorCode::TopicAuthorizationFailed];
    produce::run(produce).await.map_err(|error| denial::advise(error, &codes, "--producer"))
}

async fn consume(consume: args::Consume) -> Result<(), CommandError> {
    let style = match (consume.json, consume.with.is_empty()) {
        (true, _) => Style::Json,
        (false, true) => Style::Format(consume.format),
        (false, false) => Style::Format(consume::format_with(&consume.with)),
    };
    let protocol = protocol(consume.protocol, consume.assignor)?;
    let instance = consume.instance;
    let shows_lag = consume.lag;
    let mut topics = Vec::new();
    for topic in consume.topics.iter().map(ToString::to_string) {
        if !topics.contains(&topic) {
            topics.push(topic);
        }
    }
    let group = consume.group;
    let (from, last) = match consume.from {
        Start::At(from) => (from, None),
        Start::Last(count) => (consume::From::Latest, Some(count)),
    };
    let options = consume::ConsumeOptions {
        server: consume.server,
        topics,
        partition: consume.partition.map(wire_number),
        from,
        last,
        until: consume.until,
        count: consume.count,
        follow: consume.follow,
        isolation: consume.isolation.into(),
        style,
        group: group.map(|id| consume::GroupOptions { id, protocol, instance, shows_lag }),
    };
    let Some(group) = consume.share else { return consume::run(&options, io::stdout()).await };
    let exec = consume.exec.map(|command| ExecOptions {
        command,
        jobs_max: consume.jobs.map_or(1, usize::from),
        time_limit: consume.job_timeout,
    });
    let has_from = consume.has_from;
    let has_isolation = consume.has_isolation;
    consume::share::run(&options, &ShareOptions { group, has_from, has_isolation, exec }).await
}

/// How to be a member; some ways of sharing out partitions belong to one of the protocols only.
fn protocol(
    protocol: Option<ProtocolChoice>,
    assignor: Option<AssignorChoice>,
) -> Result<Protocol, CommandError> {
    let is_classic = protocol != Some(ProtocolChoice::Consumer);
    let classic = |assignor| Ok(Protocol::Classic(vec![assignor]));
    match (is_classic, assignor) {
        (true, None) => Ok(Protocol::classic()),
        (true, Some(AssignorChoice::Range)) => classic(Assignor::Range),
        (true, Some(AssignorChoice::RoundRobin)) => classic(Assignor::RoundRobin),
        (true, Some(AssignorChoice::CooperativeSticky)) => classic(Assignor::CooperativeSticky),
        (true, Some(AssignorChoice::Uniform)) => Err(CommandError::Usage(
            "uniform is a broker's way to share out partitions; add --protocol consumer".to_owned(),
        )),
        (false, None) => Ok(Protocol::Consumer(None)),
        (false, Some(AssignorChoice::Range)) => Ok(Protocol::Consumer(Some("range".to_owned()))),
        (false, Some(AssignorChoice::Uniform)) => {
            Ok(Protocol::Consumer(Some("uniform".to_owned())))
        }
        (false, Some(AssignorChoice::RoundRobin | AssignorChoice::CooperativeSticky)) => {
            Err(CommandError::Usage(
                "with --protocol consumer the broker shares out partitions: --assignor uniform or \
                 range"
                    .to_owned(),
            ))
        }
    }
}
