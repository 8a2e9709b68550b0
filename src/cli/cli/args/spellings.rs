//! Translates command lines in the style of Kafka's tools and of kcat before they are parsed.
//!
//! Another name for an option is an alias in that option's definition. This module handles what an
//! alias cannot express: an option of those tools that is a subcommand or a positional argument
//! of ours.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue};

/// Kafka's options for actions, each with our subcommand: `topic --create` is `topic create`. If a
/// line has several, as in `--describe --members`, the first in this list wins.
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
    let mut command = program;
    // The words before this position are the program's name and its subcommands.
    let mut position = words.len().min(1);
    let mut options = Vec::new();
    while command.has_subcommands() && position < words.len() {
        let word = words[position].to_string_lossy().into_owned();
        let option_name = word.split('=').next().unwrap_or_default();
        match (command.get_name(), word.as_str()) {
            ("uringlog", "version" | "-v" | "-version") => words[position] = "--version".into(),
            ("topic", "produce" | "consume") => {
                // Drop the word `topic`.
                words.remove(position - 1);
                break;
            }
            // The option's value is the next word.
            (_, word) if COMMON_OPTIONS.contains(&word) => {
                let end = words.len().min(position + 2);
                options.extend(words.drain(position..end));
            }
            (_, "--json" | "--wide") => options.push(words.remove(position)),
            // The value is part of the word, as in `--profile=NAME` or `-bHOST`.
            _ if COMMON_OPTIONS.contains(&option_name) || option_name.starts_with("-b") => {
                options.push(words.remove(position));
            }
            // Drop the options, because a shell alias may put them before every line.
            (_, "help" | "--help" | "-h" | "--version" | "-V") => return words,
            _ if word.starts_with('-') => break,
            _ => {
                position += 1;
                let Some(subcommand) = command.find_subcommand(&word) else { break };
                command = subcommand;
            }
        }
    }
    let rest = words.split_off(position);
    [words, options, rest].concat()
}

/// An option of another tool whose value is a positional argument of ours.
struct Operand {
    option: &'static str,
    /// The text that our argument has before the option's value.
    prefix: &'static str,
}

fn operands(command: &str) -> &'static [Operand] {
    match command {
        "produce" | "consume" | "offsets" | "topic" | "topics" | "bench" => {
            &[Operand { option: "--topic", prefix: "" }, Operand { option: "-t", prefix: "" }]
        }
        "group" | "groups" | "consumer-groups" => {
            &[Operand { option: "--group", prefix: "" }, Operand { option: "-g", prefix: "" }]
        }
        _ if TRANSACTION_COMMANDS.contains(&command) => &[
            Operand { option: "--transactional-id", prefix: "" },
            Operand { option: "--transactionalId", prefix: "" },
            Operand { option: "--id", prefix: "" },
        ],
        "config" | "configs" => &[
            Operand { option: "--topic", prefix: "topic/" },
            Operand { option: "-t", prefix: "topic/" },
            Operand { option: "--group", prefix: "group/" },
            Operand { option: "--broker", prefix: "broker/" },
            Operand { option: "--broker-logger", prefix: "loggers/" },
        ],
        _ => &[],
    }
}

/// Translates the words of a line, which begin with the program's name, into our spelling.
pub(super) fn translated(mut words: Vec<OsString>) -> Vec<OsString> {
    let command = words.get(1).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    let is_acl = matches!(command.as_str(), "acl" | "acls");
    if operands(&command).is_empty() && !is_acl {
        return words;
    }

    // `words` keeps the program and the command, and gets the action and operands from `rest`.
    // Everything from `--` on stays as it is.
    let end_of_options = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let verbatim = words.split_off(end_of_options);
    let mut rest = words.split_off(words.len().min(2));

    if TRANSACTION_COMMANDS.contains(&command.as_str()) {
        put_transaction_action_first(&mut rest);
    }
    let has_actions = !matches!(command.as_str(), "produce" | "consume" | "offsets");
    if has_actions {
        let Some(action) = take_action(&mut rest) else { return [words, rest, verbatim].concat() };
        words.push(action);
    }
    for Operand { option, prefix } in operands(&command) {
        for name in take_values(&mut rest, option) {
            words.push(format!("{prefix}{name}").into());
        }
    }

    if command.starts_with("config") {
        // Accept settings in the options that `topic create` and `topic alter` have for them.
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
    [words, rest, verbatim].concat()
}

fn is_option(word: &OsString) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

fn put_transaction_action_first(words: &mut Vec<OsString>) {
    let is_action = |word: &OsString| TRANSACTION_ACTIONS.iter().any(|action| word == action);
    if words.first().is_some_and(is_option)
        && let Some(position) = words.iter().position(is_action)
    {
        let action = words.remove(position);
        words.insert(0, action);
    }
    if words.first().is_some_and(|word| word == "find-hanging") {
        words[0] = "list".into();
        words.insert(1, "--hanging".into());
    }
}

/// Removes and returns the subcommand, which is either the first word or an option of [`ACTIONS`].
fn take_action(words: &mut Vec<OsString>) -> Option<OsString> {
    if !is_option(words.first()?) {
        return Some(words.remove(0));
    }
    let is_given = |option: &str| words.iter().any(|word| word == option);
    let &(option, action) = ACTIONS.iter().find(|(option, _)| is_given(option))?;
    words.retain(|word| word != option);
    if action == "members" {
        words.retain(|word| word != "--describe");
    }
    Some(action.into())
}

/// Removes each `OPTION VALUE` and `OPTION=VALUE`, and returns the values. A value that looks like
/// an option stays where it is, so that clap refuses it.
fn take_values(words: &mut Vec<OsString>, option: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut position = 0;
    while position < words.len() {
        let word = words[position].to_str().unwrap_or_default();
        let is_separate = word == option;
        let value = if is_separate {
            words.get(position + 1).and_then(|next_word| next_word.to_str())
        } else {
            word.strip_prefix(option).and_then(|rest| rest.strip_prefix('='))
        };

        match value {
            Some(value) if !value.starts_with('-') => {
                values.push(value.to_owned());
                let word_count = if is_separate { 2 } else { 1 };
                words.drain(position..position + word_count);
            }
            _ => position += 1,
        }
    }
    values
}

/// Adds a tip to the error for another tool's command or option that we do not have.
/// `first_word` is the word after the program's name.
pub(super) fn with_tip(mut error: clap::Error, first_word: &OsStr) -> clap::Error {
    if let Some(command) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string)
        && let Some(tip) = command_tip(&command, first_word)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        set_tip(&mut error, tip);
    }
    if error.kind() != clap::error::ErrorKind::UnknownArgument {
        return error;
    }

    // Clap suggests passing an unknown option as a value. That would mislead, because the line then
    // succeeds: `--config` is a valid name of a topic.
    let clap_tip = error.get(ContextKind::Suggested).map(ToString::to_string);
    if clap_tip.is_some_and(|tip| tip.contains("as a value")) {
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
    set_tip(&mut error, tip);
    error
}

/// Adds a tip to the error for a wrong value of `consume -f`, which is short for `--from`. In kcat,
/// `-f` sets the format, and in tail it follows.
pub(super) fn with_tip_for_short_from(mut error: clap::Error) -> clap::Error {
    let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    if option.starts_with("--from ") {
        let tip = "-f is --from; use --format for kcat's -f, and -F or --follow to wait for more";
        set_tip(&mut error, tip);
    }
    error
}

fn set_tip(error: &mut clap::Error, tip: &'static str) {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// Names our equivalent of another program's command.
fn command_tip(command: &str, first_word: &OsStr) -> Option<&'static str> {
    Some(match command {
        "seek" => "use 'uringlog group reset'",
        "trim-prefix" | "delete-records" => "use 'uringlog topic trim'",
        // The remaining tips apply only directly after the program's name.
        _ if first_word != command => return None,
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
