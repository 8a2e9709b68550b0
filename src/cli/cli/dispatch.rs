//! Calls the function that runs a parsed command line, and turns its outcome into an exit status.

use std::io;
use std::pin::pin;
use std::process::ExitCode;

use super::args::clients::{AssignorChoice, ProtocolChoice};
use super::args::{self, Cluster, Command, CommandLine, Config};
use super::command::{self, CommandError};
use super::consume::share::{ExecOptions, RETRY_TIME_DEFAULT, ShareOptions};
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

/// The exit status of a failed command; clap's own errors exit with 2.
const FAILURE: u8 = 1;

pub(super) fn run(mut line: CommandLine, version: Version, log_levels: LogLevels) -> ExitCode {
    let checks_own_server = matches!(line.command, Command::Health(_))
        && line.origins.profile.is_none()
        && health::has_own_server();
    let is_offline =
        matches!(&line.command, Command::Produce(produce) if produce.structure.dry_run);
    let uses_profile = !checks_own_server && !is_offline;
    let mut profile_note = None;
    if uses_profile && let Some(server) = line.command.connection() {
        match profile::apply(server, line.origins) {
            Ok(note) => profile_note = note,
            Err(why) => return exit(Err(why)),
        }
    }
    if let Some(server) = line.command.connection() {
        super::suggestion::remember(server, line.origins);
    }
    if let Err(wrong) = directory::enter(&line.command) {
        output::say(&format!("uringlog: {wrong}"));
        let is_repair = matches!(line.command, Command::Repair(_));
        return ExitCode::from(if is_repair { repair::NOT_REPAIRED } else { FAILURE });
    }
    let status = run_command(line.command, version, log_levels);
    if status == ExitCode::from(FAILURE)
        && let Some(note) = profile_note
    {
        output::say(&format!("  note: {note}"));
    }
    status
}

fn run_command(command: Command, version: Version, log_levels: LogLevels) -> ExitCode {
    let out = || io::BufWriter::new(io::stdout().lock());
    match command {
        Command::Serve(options) => match serve::run(&options, version, log_levels) {
            Ok(()) => ExitCode::SUCCESS,
            Err(reason) => {
                logging::fail(&reason.to_string());
                ExitCode::from(FAILURE)
            }
        },
        Command::Recover(options) => exit(recover::run(&options, &mut io::stdout().lock())),
        Command::Backup(options) => exit(super::backup::run(&options, &mut io::stdout().lock())),
        Command::Restore(options) => {
            exit(super::backup::restore(&options, &mut io::stdout().lock()))
        }
        Command::Remote(options) => exit(super::remote::run(&options, &mut io::stdout().lock())),
        Command::Topic(options) => run_client(topic::run(&options, &mut out())),
        Command::Group(options) => run_client(group::run(&options, &mut out())),
        Command::Transaction(options) => run_client(transaction::run(&options, &mut out())),
        Command::Forward(options) => run_client(super::forward::run(&options, &mut out())),
        Command::Produce(options) => run_client(produce(&options)),
        Command::Consume(options) => run_client(async {
            let codes = [ErrorCode::TopicAuthorizationFailed, ErrorCode::GroupAuthorizationFailed];
            consume(options)
                .await
                .map_err(|error| denial::advise(error, &codes, "--operation Read"))
        }),
        Command::Offsets(options) => run_client(offsets::run(&options, &mut out())),
        Command::Config(Config::Check(options)) => {
            exit_advised(config_check::run(&options, &mut out()))
        }
        Command::Config(Config::Live(options)) => run_client(config::run(&options, &mut out())),
        Command::Acl(options) => run_client(acl::run(&options, &mut out())),
        Command::Cluster(options) => match options.action().unwrap_or_else(|error| error.exit()) {
            Cluster::Live(options) => run_with_status(cluster::run(&options, &mut out())),
            Cluster::Image(options) => exit_advised(cluster_image::run(&options, &mut out())),
            Cluster::Reassign(options) => {
                run_client(super::cluster_reassign::run(&options, &mut out()))
            }
            Cluster::Rebalance(options) => {
                run_client(super::cluster_rebalance::run(&options, &mut out()))
            }
            Cluster::Elect(options) => run_client(super::cluster_elect::run(&options, &mut out())),
            Cluster::Unregister(options) => {
                run_client(super::cluster_unregister::run(&options, &mut out()))
            }
            Cluster::Convert(options) => {
                exit_advised(super::cluster_convert::run(&options, &mut out()))
            }
        },
        Command::User(options) => run_client(user::run(&options, &mut out())),
        Command::Quota(options) => run_client(super::quota::run(&options, &mut out())),
        Command::Health(options) => run_client(health::run(&options, &mut out())),
        Command::Top(options) => run_client(top::run(&options, &mut out())),
        Command::Bench(options) => run_client(bench::run(&options, &mut out())),
        Command::Profile(options) => exit_advised(profile::run(&options, &mut out())),
        Command::Completions(options) => {
            exit_advised(manual::completions(options.shell, &mut out()))
        }
        Command::Man(options) => exit_advised(manual::pages(&options.dir, version).map(|pages| {
            output::say(&format!("{pages} pages in {}", options.dir.display()));
        })),
        Command::Doctor(options) => run_doctor(&options),
        Command::Dump(options) => run_dump(&options),
        Command::Verify(options) => run_verify(&options),
        Command::Explain(options) => run_explain(&options),
        Command::Repair(options) => run_repair(&options),
        Command::DecodeFlat(options) => run_decode_flat(&options),
    }
}

fn run_client(command: impl Future<Output = Result<(), CommandError>>) -> ExitCode {
    exit_advised(command::run(pin!(command)))
}

/// Runs a client command that chooses its exit status unless it fails.
fn run_with_status(command: impl Future<Output = Result<ExitCode, CommandError>>) -> ExitCode {
    let mut chosen_status = None;
    let default_status = run_client(async {
        chosen_status = Some(command.await?);
        Ok(())
    });
    chosen_status.unwrap_or(default_status)
}

/// Works like [`exit`], and also prints the advice for the error.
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
    let config = match doctor::settings(doctor.config.as_deref(), doctor.forward.as_deref()) {
        Ok(config) => config,
        Err(error) => return exit(Err(error.to_string())),
    };
    let bucket = bucket.or(config.remote());
    let directory = serve::directory(doctor.dir.as_deref(), &config);
    match doctor::run(&directory, &config, bucket.as_ref(), &mut io::stdout().lock()) {
        Ok(status) => ExitCode::from(status),
        // Whoever read the output has seen enough.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => exit(Err(format!("cannot write the report: {error}"))),
    }
}

fn run_dump(dump: &args::Dump) -> ExitCode {
    // Without the buffer, each line would cost a system call.
    let mut out = io::BufWriter::with_capacity(1 << 20, io::stdout().lock());
    match dump::run(&dump.options(), &mut out, &mut io::stderr().lock()) {
        Err(dump::DumpError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            // The pipe is closed, so the buffer is discarded without a flush.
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
    let outcome = outcome.and_then(|verdict| {
        io::Write::flush(&mut out)?;
        Ok(verdict)
    });
    match outcome {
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
        retry_time: consume.retry_for.unwrap_or(RETRY_TIME_DEFAULT),
        is_input_styled: consume.has_format || consume.json || !consume.with.is_empty(),
    });
    let has_from = consume.has_from;
    let has_isolation = consume.has_isolation;
    consume::share::run(&options, &ShareOptions { group, has_from, has_isolation, exec }).await
}

/// Chooses the group protocol and its assignor. Some assignors exist in only one protocol.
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
