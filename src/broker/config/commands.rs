//! Points the commands that a server's messages suggest at that server.
//!
//! Most messages come from code that knows neither the server's address nor its directory. So the
//! log and the status page complete each command when they show it. A message puts its command in
//! backticks, or at the end of a clause after a colon. It writes `DIR` for the data directory, and
//! leaves `-b` out.
//!
//! A command gets no option for TLS or a login. The server cannot know the reader's credentials,
//! and a placeholder would override the profile or the variable that has them.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, PoisonError, RwLock};

use regex::{Captures, Regex};

use super::source::Origin;
use super::{HostPort, ServerConfig};
use crate::internals::shell::shell_word;
use crate::security::protocol::SecurityProtocol;
use crate::wire::topics::NodeEndpoint;

/// The commands that connect to a server.
const CLIENT_COMMANDS: &str =
    "acl|cluster|config|consume|forward|group|offsets|produce|quota|top|topic|transaction|user";
/// The subcommands of `cluster` and `config` that work on files instead.
const OFFLINE_SUBCOMMANDS: [&str; 6] = ["accept", "check", "found", "image", "leave", "seed"];
/// The commands that work on files.
const OFFLINE_COMMANDS: &str = "doctor|dump|remote|repair|verify";

/// Matches one word of a shell, which may have quoted parts.
const WORD: &str = r"(?:[^ \n'`;()\\]|\\'|'[^']*')+";

/// Matches a name that a sentence quotes. Such text comes from users, and holds no command.
const QUOTED: &str = r#"(?:^|[ =])(?:(?:'[^'\n]*'|\\')+|"(?:[^"\\\n]|\\.)*")"#;

static WORDS: LazyLock<Regex> = LazyLock::new(|| Regex::new(WORD).expect("it is constant"));

/// Matches a suggested command, or else a quoted name. A command's three groups are the delimiter
/// before it, the command up to the place where options can be added, and the text that ends it.
static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
    let command = format!("uringlog (?:{CLIENT_COMMANDS}|{OFFLINE_COMMANDS})(?: {WORD})*?");
    Regex::new(&format!(r"(^ *|[:|] |`)({command})((?: -- {WORD})?(?:[`;)\n]| \(|$))|{QUOTED}"))
        .expect("it is constant")
});

/// A process has one log, so the commands in it refer to one server.
static LOGGING_SERVER: RwLock<Option<CommandTarget>> = RwLock::new(None);

/// The words of a suggested command, up to the place where options can be added.
pub struct SuggestedCommand {
    /// Each word as a shell would read it, with its quotes. The first one is `uringlog`.
    pub words: Vec<String>,
}

/// The server to which commands refer.
#[derive(Clone, Debug)]
pub struct CommandTarget {
    /// The advertised address of the listener for commands, once that is bound.
    address: Option<String>,
    protocol: SecurityProtocol,
    directory: PathBuf,
    config_file: Option<PathBuf>,
}

/// Passes each command that the text suggests to `edit`, and returns the text with the changes.
pub fn edit_commands(text: &str, edit: impl Fn(&mut SuggestedCommand)) -> Cow<'_, str> {
    // A server that suggests nothing does not spend memory on the patterns.
    let names = || CLIENT_COMMANDS.split('|').chain(OFFLINE_COMMANDS.split('|'));
    let begins_with_name = |rest: &str| names().any(|name| rest.starts_with(name));
    if !text.split("uringlog ").skip(1).any(begins_with_name) {
        return text.into();
    }
    COMMAND.replace_all(text, |captures: &Captures<'_>| {
        let Some(found) = captures.get(2) else { return captures[0].to_owned() };
        let words = WORDS.find_iter(found.as_str()).map(|word| word.as_str().to_owned());
        let mut command = SuggestedCommand { words: words.collect() };
        edit(&mut command);
        format!("{}{}{}", &captures[1], command.words.join(" "), &captures[3])
    })
}

/// Completes the commands in a line of the log. The line stays as it is unless the process serves.
pub fn complete_for_log(text: &str) -> Cow<'_, str> {
    match &*LOGGING_SERVER.read().unwrap_or_else(PoisonError::into_inner) {
        Some(server) => server.complete(text),
        None => text.into(),
    }
}

/// The commands that write a first record.
pub fn first_record(config: &ServerConfig) -> &'static [&'static str] {
    const COMMANDS: &[&str] =
        &["uringlog topic create greetings", "echo hello | uringlog produce greetings"];
    if config.creates_topics { &COMMANDS[1..] } else { COMMANDS }
}

impl SuggestedCommand {
    /// Whether the command is this one, such as `["acl", "add"]`, or a subcommand of it.
    pub fn is(&self, names: &[&str]) -> bool {
        self.words.get(1..=names.len()).is_some_and(|words| words == names)
    }

    /// Whether the command has connection options.
    pub fn connects(&self) -> bool {
        let is_offline = |name| self.is(&["cluster", name]) || self.is(&["config", name]);
        CLIENT_COMMANDS.split('|').any(|name| self.is(&[name]))
            && !OFFLINE_SUBCOMMANDS.into_iter().any(is_offline)
    }

    /// Removes the address that [`CommandTarget::complete`] has added, if there is one.
    pub fn remove_address(&mut self) {
        if let [.., option, word] = &self.words[..]
            && option == "-b"
            && *word == shell_word(word.trim_matches('\''))
        {
            self.words.truncate(self.words.len() - 2);
        }
    }

    fn has(&self, option: &str) -> bool {
        self.words.iter().any(|word| word == option)
    }

    /// Adds an option, unless the command has it.
    fn add(&mut self, option: &str, value: &str) {
        if !self.has(option) {
            self.words.extend([option.to_owned(), shell_word(value)]);
        }
    }
}

impl CommandTarget {
    /// `endpoints` has the address that each listener advertises, or nothing before they are bound.
    pub fn new(config: &ServerConfig, directory: &Path, endpoints: &[NodeEndpoint]) -> Self {
        let listener = listener_for_commands(config);
        let address = endpoints
            .get(listener)
            .map(|endpoint| HostPort { host: endpoint.host.clone(), port: endpoint.port });
        let config_file = config.given.values().find_map(|value| match &value.origin {
            Origin::File { path, .. } => Some(absolute(path)),
            _ => None,
        });
        CommandTarget {
            address: address.map(|address| address.to_string()),
            protocol: config.listeners[listener].protocol,
            directory: absolute(directory),
            config_file,
        }
    }

    /// Makes the commands in the process's log refer to this server.
    pub fn use_in_log(self) {
        *LOGGING_SERVER.write().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    /// Gives each command in the text this server's address, or its directory.
    pub fn complete<'a>(&self, text: &'a str) -> Cow<'a, str> {
        edit_commands(text, |command| {
            if !command.connects() {
                self.add_files(command);
            } else if let Some(address) = &self.address {
                command.add("-b", address);
            }
        })
    }

    /// Says where commands get their TLS and login from, if the listener needs them.
    pub fn login_advice(&self) -> Option<String> {
        let address = self.address.as_ref()?;
        (self.protocol != SecurityProtocol::default()).then(|| {
            format!(
                "Suggested commands connect to {address} with {}. They take those settings from \
                 your profile for that address or from URINGLOG_COMMAND_CONFIG; otherwise add \
                 --command-config FILE.",
                self.protocol.name()
            )
        })
    }

    fn add_files(&self, command: &mut SuggestedCommand) {
        let directory = shell_word(&self.directory.to_string_lossy());
        for word in &mut command.words {
            if let Some(rest) = word.strip_prefix("DIR")
                && (rest.is_empty() || rest.starts_with(['/', '.']))
            {
                *word = format!("{directory}{rest}");
            }
        }
        // The file has the bucket's endpoint and keys.
        if let Some(file) = &self.config_file
            && command.is(&["remote"])
        {
            command.add("--config", &file.to_string_lossy());
        }
    }
}

/// The number of a listener that takes commands without a login, or else of the strictest one.
fn listener_for_commands(config: &ServerConfig) -> usize {
    let may_be_anonymous = config.authorizer.as_ref().is_none_or(|authorizer| {
        authorizer.allows_without_acl || authorizer.super_users.contains("User:ANONYMOUS")
    });
    let mut protocols = config.listeners.iter().map(|listener| listener.protocol);
    match protocols.position(|protocol| protocol == SecurityProtocol::default()) {
        Some(open_listener) if may_be_anonymous => open_listener,
        _ => config.rest_listeners().0,
    }
}

/// A command may be pasted in any working directory. The path has no trailing slash, so that a
/// suffix names a sibling.
pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;
    use crate::units::BrokerId;

    /// The listeners are advertised at the ports 1 and 2 of `::1`.
    fn target(settings: &[&str]) -> CommandTarget {
        let set = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let config = ServerConfig::load(&Sources { set, ..Sources::default() }).expect("valid");
        let endpoint =
            |port| NodeEndpoint { id: BrokerId(1), host: "::1".into(), port, rack: None };
        CommandTarget::new(&config, Path::new("/my data/"), &[1, 2].map(endpoint))
    }

    #[test]
    fn a_command_gets_the_address_or_the_directory_once() {
        let server = CommandTarget { config_file: Some("/c.toml".into()), ..target(&[]) };
        let address = |text: &str| text.replace('@', " -b '[::1]:1'");
        for (text, expected) in [
            ("see `uringlog top`.", address("see `uringlog top@`.")),
            ("run: uringlog group delete DIR", address("run: uringlog group delete DIR@")),
            ("uringlog group delete -- -b", address("uringlog group delete@ -- -b")),
            ("uringlog group delete 'a  -b `'", address("uringlog group delete 'a  -b `'@")),
            ("`uringlog cluster accept DIR`", "`uringlog cluster accept '/my data'`".into()),
            ("`uringlog repair x --to DIR.new`", "`uringlog repair x --to '/my data'.new`".into()),
            (
                "uringlog remote claim DIR",
                "uringlog remote claim '/my data' --config /c.toml".into(),
            ),
            ("Group 'a: uringlog top; b' lags", "Group 'a: uringlog top; b' lags".into()),
            ("user \"`uringlog top`\": no", "user \"`uringlog top`\": no".into()),
            ("the log's 'a'\\''b': uringlog top", address("the log's 'a'\\''b': uringlog top@")),
            ("a newer uringlog wrote DIR", "a newer uringlog wrote DIR".into()),
        ] {
            assert_eq!(server.complete(text), expected);
            assert_eq!(server.complete(&expected), expected);
        }
    }

    #[test]
    fn commands_use_a_listener_on_which_they_have_rights() {
        let listeners = "listeners=SASL_PLAINTEXT://localhost:1,PLAINTEXT://localhost:2";
        let open = target(&[listeners]);
        assert_eq!((open.address.as_deref(), open.login_advice()), (Some("[::1]:2"), None));

        let authorizer =
            format!("authorizer.class.name={}", crate::config::AuthorizerConfig::CLASS);
        let advice = target(&[listeners, &authorizer]).login_advice().expect("it needs a login");
        assert!(advice.contains("[::1]:1 with SASL_PLAINTEXT"), "{advice}");
    }
}
