//! The parts that all client commands share: their errors with advice, their runtime, and their
//! handling of signals.

use std::io;
use std::os::unix::net::UnixStream as Pipe;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use super::denial;
use crate::client::ClientError;
use crate::format::names::TopicName;
use crate::wire::error::ErrorCode;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The broker refused, or can't be reached.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A client error for which the command has better advice than [`advice`].
    #[error("{error}")]
    Advised {
        /// The cause.
        error: ClientError,
        /// The remedy, for the user.
        advice: String,
    },
    /// The input can't be read.
    #[error("cannot read {name}: {source}")]
    Input {
        /// A file's name, or "standard input".
        name: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The output can't be written.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The runtime or a signal handler can't be set up.
    #[error("cannot start: {0}")]
    Start(io::Error),
    /// An argument, or the input, breaks a rule.
    #[error("{0}")]
    Usage(String),
}

impl CommandError {
    /// Whether the reader of the output has closed the pipe, as `| head` does.
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, CommandError::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// Tells the user what to do about an error. Returns `None` if the error's message is enough.
pub fn advice(error: &CommandError) -> Option<String> {
    /// The advice for each of Kafka's error codes.
    const ADVICE_BY_CODE: &[(i16, &str)] = &[
        (3, "list topics with: uringlog topic list"),
        (15, "in a cluster, too few brokers may be up; see: uringlog cluster"),
        (23, "its members share out partitions in another way; choose theirs with --assignor"),
        (25, "the group has members; stop them first: uringlog group members GROUP"),
        (36, "use --if-not-exists where that is fine"),
        (40, "see the names and values with: uringlog config describe topic/NAME --all"),
        (54, "set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        (56, "the broker cannot use its disk or bucket; its log and status page name the remedy"),
        (58, "see security.protocol, sasl.mechanism, user and password in --command-config"),
        (68, "the group has members; stop them first: uringlog group members GROUP"),
        (69, "list groups with: uringlog group list"),
        (82, "another member took over the name given with --instance"),
        (86, "the group still reads the topic; stop the members that do"),
        (111, "a member with the name given with --instance is still there; stop it first"),
        (
            112,
            "the broker shares out partitions itself; choose its way: --assignor uniform or range",
        ),
    ];
    let error = match error {
        CommandError::Client(error) => error,
        CommandError::Advised { advice, .. } => return Some(advice.clone()),
        _ => return None,
    };
    let for_profile =
        super::suggestion::profile_file().and_then(|file| profile_advice(error, file));
    if error.is_no_token() {
        return None;
    }
    if for_profile.is_some() {
        return for_profile;
    }
    if error.is_other_protocol() {
        return Some(
            "--bootstrap wants the broker's Kafka port: that of serve --listen, usually 9092; \
             for TLS add --command-config"
                .to_owned(),
        );
    }

    match error {
        ClientError::Connect { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
            Some("see security.protocol and ssl.* in --command-config".to_owned())
        }
        ClientError::Connect { .. } => Some(
            "is a broker running there? say where one is with --bootstrap HOST:PORT or in \
             URINGLOG_BOOTSTRAP"
                .to_owned(),
        ),
        ClientError::Unsupported { .. } => Some(
            "the broker is too old for this, lacks it, or is a controller; see what it speaks \
             with: uringlog cluster api-versions"
                .to_owned(),
        ),
        ClientError::Wire { .. } => {
            Some("is it a Kafka broker's port? One with TLS needs --command-config".to_owned())
        }
        ClientError::Lost { .. } => Some(
            "a port that wants TLS or SASL (see --command-config) ends connections like this; so \
             does a broker that stops"
                .to_owned(),
        ),
        error => {
            let code = error.wire_code()?;
            match ADVICE_BY_CODE.iter().find(|(known_code, _)| *known_code == code) {
                Some((_, text)) => Some((*text).to_owned()),
                None => denial::advice(error, denial::ANY_OPERATION),
            }
        }
    }
}

/// Says how to correct the profile in `file`, if its login or TLS settings may cause the error.
fn profile_advice(error: &ClientError, file: &Path) -> Option<String> {
    const LOGIN: &str = "--user NAME for a login (sasl.username, sasl.password, sasl.mechanism)";
    const TLS: &str = "--tls-ca FILE for TLS with the CA in a PEM file (ssl.ca.location)";
    const PORT: &str = "is it a Kafka broker's port? If it needs TLS, ";
    let (condition, options): (_, &[&str]) = match error {
        _ if error.is_other_protocol() => (PORT, &[TLS]),
        ClientError::Wire { .. } => (PORT, &[TLS]),
        ClientError::Connect { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
            ("", &[TLS])
        }
        ClientError::Lost { .. } => (
            "unless the broker has stopped, the port may need TLS or SASL; ",
            &[LOGIN, TLS, "--tls-cert FILE --tls-key FILE for a client certificate"],
        ),
        _ if error.code() == Some(ErrorCode::SaslAuthenticationFailed) => ("", &[LOGIN]),
        _ => return None,
    };
    Some(format!(
        "{condition}edit {}, or repeat your `uringlog profile create` with --force and:\n    {}",
        file.display(),
        options.join("\n    ")
    ))
}

/// Attaches `advice` to the error if the error has `code`. One code has several causes, and only
/// the command knows which of them applies.
pub fn advise(error: CommandError, code: ErrorCode, advice: String) -> CommandError {
    match error {
        CommandError::Client(error) if error.code() == Some(code) => {
            CommandError::Advised { error, advice }
        }
        other => other,
    }
}

/// Attaches advice to a broker's refusal of produced batches, which have up to `batch_bytes`.
pub fn advise_producer(error: CommandError, topic: &TopicName, batch_bytes: usize) -> CommandError {
    /// The broker's advice begins so if the batch that is too large cannot be split.
    const SINGLE_RECORD: &str = "; it has only one record";
    let CommandError::Client(mut error) = error else { return error };
    let remedy = if error.to_string().contains(SINGLE_RECORD) {
        "one record is that large, so raise the limit"
    } else {
        "lower --batch-bytes or, where one record is that large, raise the limit"
    };
    let raise = |limit: &str| {
        format!(
            "{remedy}: uringlog config set topic/{topic} {limit}={}",
            batch_bytes.next_power_of_two()
        )
    };
    let advice = match error.code() {
        Some(ErrorCode::MessageTooLarge) => raise("max.message.bytes"),
        Some(ErrorCode::RecordListTooLarge) => raise("segment.bytes"),
        Some(ErrorCode::InvalidRecord) => {
            "a compacted topic needs keys: produce with --key-separator or --key, or --key-field"
                .to_owned()
        }
        Some(ErrorCode::InvalidTimestamp) => format!(
            "see message.timestamp.after.max.ms and message.timestamp.before.max.ms in: uringlog \
             config describe topic/{topic} --all"
        ),
        Some(ErrorCode::InvalidTopicException) if topic.is_internal() => {
            "the broker alone writes its own topics; choose another one".to_owned()
        }
        _ => return error.into(),
    };
    if let ClientError::Refused { message, .. } = &mut error {
        // The broker's own advice names options of the Java client.
        let advice_at = message.find("; send smaller").or_else(|| message.find(SINGLE_RECORD));
        message.truncate(advice_at.unwrap_or(message.len()));
    }
    CommandError::Advised { error, advice }
}

/// Runs a command on a runtime of its own. A broken pipe on standard output counts as success.
///
/// # Errors
/// The command's own; [`CommandError::Start`].
pub fn run(
    command: Pin<&mut dyn Future<Output = Result<(), CommandError>>>,
) -> Result<(), CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(CommandError::Start)?;
    let result = runtime.block_on(command);
    // A thread that still waits for a line of standard input must not keep the process.
    runtime.shutdown_background();
    match result {
        Err(error) if error.is_broken_pipe() => Ok(()),
        other => other,
    }
}

/// Catches SIGINT and SIGTERM, so that a signal wakes [`Interrupt::wait`] instead of ending the
/// process. Once the `Interrupt` is armed, a further signal does end the process, because the
/// command may be blocked on its output.
#[derive(Debug)]
pub struct Interrupt {
    pipe: UnixStream,
    /// Whether the next signal ends the process.
    is_armed: Arc<AtomicBool>,
}

impl Interrupt {
    /// Takes over the two signals.
    ///
    /// # Errors
    /// [`CommandError::Start`].
    pub fn install() -> Result<Interrupt, CommandError> {
        let interrupt = Interrupt::install_unarmed()?;
        // Handlers run in the order of registration, so the first signal only arms the default
        // action.
        for signal in [SIGINT, SIGTERM] {
            flag::register(signal, Arc::clone(&interrupt.is_armed)).map_err(CommandError::Start)?;
        }
        Ok(interrupt)
    }

    /// Takes over the two signals. None of them ends the process before [`Interrupt::arm`].
    ///
    /// # Errors
    /// [`CommandError::Start`].
    pub fn install_unarmed() -> Result<Interrupt, CommandError> {
        let is_armed = Arc::new(AtomicBool::new(false));
        let install = || {
            let (signalled, handler) = Pipe::pair()?;
            signalled.set_nonblocking(true)?;
            for signal in [SIGINT, SIGTERM] {
                // The default action of a signal does not end a container's first process.
                if std::process::id() == 1 {
                    flag::register_conditional_shutdown(
                        signal,
                        128 + signal,
                        Arc::clone(&is_armed),
                    )?;
                } else {
                    flag::register_conditional_default(signal, Arc::clone(&is_armed))?;
                }
                signal_hook::low_level::pipe::register(signal, handler.try_clone()?)?;
            }
            UnixStream::from_std(signalled)
        };
        let pipe = install().map_err(CommandError::Start)?;
        Ok(Interrupt { pipe, is_armed })
    }

    /// Lets the next signal end the process.
    pub fn arm(&self) {
        self.is_armed.store(true, Ordering::SeqCst);
    }

    /// Waits for SIGINT or SIGTERM.
    pub async fn wait(&mut self) {
        // The other end is the handler's and stays open as long as the process lives.
        let _ = self.pipe.read_u8().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_come_with_what_to_do() {
        let refused = |code| {
            let what = "describe group \"g\"".to_owned();
            CommandError::Client(ClientError::Refused { what, code, message: String::new() })
        };
        assert!(advice(&refused(68)).expect("known").contains("stop them first"));
        assert_eq!(advice(&refused(87)), None);
        let source = io::Error::from(io::ErrorKind::ConnectionRefused);
        let absent = ClientError::Connect { address: "h:1".to_owned(), source };
        assert!(advice(&absent.into()).expect("known").contains("--bootstrap"));
        assert_eq!(advice(&CommandError::Usage("x".to_owned())), None);
    }
}
