//! Lines as users of Kafka's tools and of kcat type them, put into ours before they are parsed.
//!
//! Another name for an option is an alias in its definition. Here is what an alias can't say: an
//! option of theirs that is a subcommand or a plain argument of ours.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue};

/// `topic --create` is `topic create`. The earlier beats the later: `--describe --members`.
const ACTIONS: &[(&str, &str)] = &[
    ("--members", "members"),
    ("--create", "create"),
    ("--add", "add"),
    ("--remove", "remove"),
    ("--list", "list"),
    ("--describe", "describe"),
    ("--alter", "alter"),
    ("--delete", "delete"),
    ("--delete-offsets", "delete-offsets"),
    ("--reset-offsets", "reset"),
];

/// `kafka-transactions` has its action after the common options.
const TRANSACTION_ACTIONS: &[&str] =
    &["list", "describe", "abort", "find-hanging", "forceTerminateTransaction"];
const TRANSACTION_COMMANDS: &[&str] = &["transaction", "transactions", "txn"];

/// Options that may stand before a subcommand, and that have a value.
const COMMON_OPTIONS: &[&str] = &[
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    "--bootstrap-servers",
    "--broker-list",
    "--brokers",
    "--command-config",
    "--profile",
    "--context",
    "--connection",
    "--color",
];

/// Moves common options to after the last subcommand, where clap expects them. Also translates
/// `version`, and rpk's `topic produce` and `topic consume`.
pub(super) fn commands_first(program: &clap::Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let mut command = Some(program);
    let mut at = words.len().min(1);
    let mut options = Vec::new();
    while let Some(parent) = command.filter(|it| it.has_subcommands())
        && let Some(word) = words.get(at).map(|it| it.to_string_lossy().into_owned())
    {
        let name = word.split('=').next().unwrap_or_default();
        match (parent.get_name(), word.as_str()) {
            ("uringlog", "version" | "-v" | "-version") => words[at] = "--version".into(),
            ("topic", "produce" | "consume") => {
                words.remove(at - 1);
                break;
            }
            (_, word) if COMMON_OPTIONS.contains(&word) => {
                options.extend(words.drain(at..words.len().min(at + 2)));
            }
            (_, "--json" | "--wide") => options.push(words.remove(at)),
            _ if COMMON_OPTIONS.contains(&name) || name.starts_with("-b") => {
                options.push(words.remove(at));
            }
            // A shell alias may put connection options before every line.
            (_, "help" | "--help" | "-h" | "--version" | "-V") => return words,
            _ if word.starts_with('-') => break,
            _ => {
                command = parent.find_subcommand(&word);
                at = at + 1;
            }
        }
    }
    let rest = words.split_off(at);
    [words, options, rest].concat()
}

/// Options whose value is the command's first argument, behind a prefix.
fn operands(command: &str) -> &'static [(&'static str, &'static str)] {
    match command {
        "produce" | "consume" | "offsets" | "topic" | "topics" | "bench" => {
            &[("--topic", ""), ("-t", "")]
        }
        "group" | "groups" | "consumer-groups" => &[("--group", ""), ("-g", "")],
        _ if TRANSACTION_COMMANDS.contains(&command) => {
            &[("--transactional-id", ""), ("--transactionalId", ""), ("--id", "")]
        }
        "config" | "configs" => &[
            ("--topic", "topic/"),
            ("-t", "topic/"),
            ("--group", "group/"),
            ("--broker", "broker/"),
            ("--broker-logger", "loggers/"),
        ],
        _ => &[],
    }
}

/// The words of a line, the program's name first, in our spelling.
pub(super) fn translated(mut words: Vec<OsString>) -> Vec<OsString> {
    let command = words.get(1).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    if operands(&command).is_empty() && !["acl", "acls"].contains(&command.as_str()) {
        return words;
    }
    let plain = words.split_off(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    let mut rest = words.split_off(2.min(words.len()));
    if TRANSACTION_COMMANDS.contains(&command.as_str()) {
        lead_with_action(&mut rest);
    }
    if !["produce", "consume", "offsets"].contains(&command.as_str()) {
        let Some(action) = take_action(&mut rest) else { return [words, rest, plain].concat() };
        words.push(action);
    }
    for (option, prefix) in operands(&command) {
        let names = take_values(&mut rest, option);
        words.extend(names.iter().map(|name| format!("{prefix}{name}").into()));
    }
    if command.starts_with("config") {
        // As topic create and topic alter take settings.
        let options = match words.get(2).and_then(|action| action.to_str()) {
            Some("set") => ["--config", "--set"].as_slice(),
            Some("unset") => &["--unset"],
            _ => &[],
        };
        for option in options {
            let settings = take_values(&mut rest, option);
            rest.extend(settings.into_iter().map(OsString::from));
        }
    }
    [words, rest, plain].concat()
}

fn lead_with_action(words: &mut Vec<OsString>) {
    let is_action = |word: &OsString| TRANSACTION_ACTIONS.iter().any(|it| word == it);
    if words.first().is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"))
        && let Some(at) = words.iter().position(is_action)
    {
        words[..=at].rotate_right(1);
    }
    if words.first().is_some_and(|word| word == "find-hanging") {
        words[0] = "list".into();
        words.insert(1, "--hanging".into());
    }
}

fn take_action(words: &mut Vec<OsString>) -> Option<OsString> {
    if !words.first()?.as_encoded_bytes().starts_with(b"-") {
        return Some(words.remove(0));
    }
    let (option, action) = ACTIONS.iter().find(|(it, _)| words.iter().any(|word| word == it))?;
    words.retain(|word| word != option && (*action != "members" || word != "--describe"));
    Some(action.into())
}

/// Takes out each `OPTION VALUE` and `OPTION=VALUE`. A value that looks like an option stays where
/// it is, to be refused.
fn take_values(words: &mut Vec<OsString>, option: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut at = 0;
    while at < words.len() {
        let (value, count) = match words[at].to_str().and_then(|word| word.strip_prefix(option)) {
            Some("") => (words.get(at + 1).and_then(|word| word.to_str()), 2),
            joined => (joined.and_then(|rest| rest.strip_prefix('=')), 1),
        };
        match value.filter(|value| !value.starts_with('-')) {
            Some(value) => {
                values.push(value.to_owned());
                words.drain(at..at + count);
            }
            None => at += 1,
        }
    }
    values
}

/// The error with a tip for an option of Kafka's that has no twin here, and without clap's tip to
/// pass an unknown option as a value: `-- --config` is a valid name of a topic. `first` is the word
/// after the program's name.
pub(super) fn with_tip(mut error: clap::Error, first: &OsStr) -> clap::Error {
    let command = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    let is_first = command.as_deref().is_some_and(|it| first == it);
    if let Some(tip) = command.and_then(|it| command_tip(&it, is_first)) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    if error.kind() != clap::error::ErrorKind::UnknownArgument {
        return error;
    }
    if error.get(ContextKind::Suggested).is_some_and(|it| it.to_string().contains("as a value")) {
        error.remove(ContextKind::Suggested);
    }
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let tip = match option.as_str() {
        "--property" | "--reader-property" | "--formatter-property" => {
            "keys are read with produce --key-separator S, and printed with consume --with key"
        }
        "--entity-type" | "--entity-name" | "--entity-default" => {
            "write topic/NAME, group/NAME, broker/ID, loggers/ID or brokers"
        }
        "--zookeeper" | "--host" | "--port" => {
            "a client finds its broker by --bootstrap HOST:PORT, serve takes --listen HOST:PORT"
        }
        "-X" | "--user" | "--username" | "--password" | "--tls" | "--sasl-mechanism" => {
            "save the address, TLS and a login with 'uringlog profile create', which reads the \
             password from a prompt or from --password-file"
        }
        _ => return error,
    };
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// kcat's `-f` is a format and tail's is follow, but that of `consume` is `--from`.
pub(super) fn with_tip_for_short_from(mut error: clap::Error) -> clap::Error {
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if option.starts_with("--from ") {
        let tip = "-f is --from; use --format for kcat's -f, and -F or --follow to wait for more";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Names our equivalent of another program's command.
fn command_tip(command: &str, is_first: bool) -> Option<&'static str> {
    Some(match command {
        "seek" => "use 'uringlog group reset'",
        "trim-prefix" | "delete-records" => "use 'uringlog topic trim'",
        _ if !is_first => return None,
        "stop" | "shutdown" | "restart" => {
            "stop a server with Ctrl-C, SIGTERM or 'systemctl stop uringlog'"
        }
        "status" | "info" | "ping" | "brokers" => "use 'uringlog health' or 'uringlog cluster'",
        "list" | "ls" | "create" | "describe" | "delete" => {
            "name the kind of object first, as in 'uringlog topic list'"
        }
        "pub" | "publish" | "send" | "write" | "import" => "use 'uringlog produce'",
        "sub" | "subscribe" | "read" | "tail" | "cat" | "export" => "use 'uringlog consume'",
        "init" | "format" => "'uringlog serve' creates the data directory at its first start",
        "login" | "connect" => "use 'uringlog profile create'",
        "lag" => "use 'uringlog group describe'",
        "check" => "use 'uringlog doctor' for the host, or 'uringlog verify' for a data directory",
        _ => return None,
    })
}
