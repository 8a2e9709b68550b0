//! The failures of forwarding, each with its remedy.

use crate::client::{ClientError, TopicPartition};
use crate::forward::Retry;
use crate::internals::shell::shell_command;
use crate::wire::error::ErrorCode;

/// The advice for a topic that is not meant for the hub. Leaving it out of the forwarded topics
/// would keep it held.
const KEEP_HERE: &str =
    "name it in uringlog.forward.topics.exclude to keep it here, which gives up its backlog";

/// What has failed, and what the operator can do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trouble {
    /// It may contain the hub's words.
    pub cause: String,
    /// It stays the same for as long as the failure is of the same kind.
    pub remedy: String,
    /// Whether a single failure has already taken long.
    is_timeout: bool,
}

impl Trouble {
    pub(super) fn new(cause: impl ToString, remedy: &str) -> Trouble {
        Trouble { cause: cause.to_string(), remedy: remedy.to_owned(), is_timeout: false }
    }

    /// A failed call to the hub.
    pub(super) fn at_hub(error: &ClientError) -> Trouble {
        let is_timeout = matches!(error, ClientError::Timeout { .. });
        let trouble = Trouble { is_timeout, ..Trouble::new(error, remedy_at_hub(error)) };
        match error.code() {
            Some(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::InvalidTopicException
                | ErrorCode::TopicAuthorizationFailed,
            ) => Trouble { remedy: format!("{}, or {KEEP_HERE}", trouble.remedy), ..trouble },
            _ => trouble,
        }
    }

    /// A connection that has ended while it carried a batch of so many bytes.
    pub(super) fn of_hangup(error: &ClientError, bytes: usize) -> Trouble {
        let remedy = "check the link and the hub's log. If the hub hangs up on large requests, \
                      raise its socket.request.max.bytes or lower \
                      uringlog.forward.max.request.size";
        Trouble::new(format!("{error}, with a batch of {bytes} bytes under way"), remedy)
    }

    pub(super) fn of_silence(peer: &str, ms: u64) -> Trouble {
        let cause = format!("{peer} has not answered for over {} s", ms / 1000);
        Trouble::new(cause, "check the link, and the hub's log")
    }

    /// The hub would send the records of its topic `name` back.
    pub(super) fn of_circle(name: &str) -> Trouble {
        let cause = format!(
            "its records would go round in a circle: some have come from the hub, which forwards \
             its topic {name} again"
        );
        Trouble::new(cause, KEEP_HERE)
    }

    /// The hub has a topic with the id of the local one.
    pub(super) fn of_own_topic() -> Trouble {
        let cause = "the hub has this very topic, so it is this server, or a copy of its data \
                     directory";
        let remedy = "name another cluster in uringlog.forward.bootstrap.servers, or correct the \
                      address that the hub advertises";
        Trouble::new(cause, remedy)
    }

    /// A failed call to this server.
    pub(super) fn local(error: &ClientError) -> Trouble {
        let remedy = match error.code() {
            // A commit that exceeds the limit of a batch gets this error.
            Some(ErrorCode::UnknownServerError) => {
                "raise max.message.bytes of the topic __consumer_offsets to at least 2000"
            }
            _ => "this server's log and status page tell why it does not serve the forwarder",
        };
        Trouble::new(error, remedy)
    }

    /// Adds the command that gives up the record at `offset`.
    pub(super) fn or_skip(self, at: &TopicPartition, offset: i64) -> Trouble {
        let options = format!(" --partition {} --offset {offset}", at.partition);
        let command = shell_command("forward skip", &at.topic, &options);
        let remedy = format!("{}, or give up the data with: {command}", self.remedy);
        Trouble { remedy, ..self }
    }

    /// Whether the trouble is worth reporting after the failures of this backoff.
    pub(super) fn is_lasting(&self, retry: Retry) -> bool {
        self.is_timeout || retry.is_lasting()
    }
}

/// Whether the error has taken a connection with it.
pub(super) fn ends_connection(error: &ClientError) -> bool {
    matches!(error, ClientError::Timeout { .. } | ClientError::Lost { .. })
}

/// Says which config of the hub's topic would let a refused record pass.
pub(super) fn mend_of_record(error: &ClientError) -> &'static str {
    match error.code() {
        Some(ErrorCode::InvalidTimestamp) => {
            "check this host's clock, and message.timestamp.before.max.ms and \
             message.timestamp.after.max.ms of the hub's topic"
        }
        Some(ErrorCode::MessageTooLarge) => "raise max.message.bytes of the hub's topic",
        Some(ErrorCode::RecordListTooLarge) => "raise segment.bytes of the hub's topic",
        Some(ErrorCode::UnknownServerError) => {
            "see the hub's log. Kafka fails so on a timestamp before 1970, unless its topic has \
             compression.type=producer"
        }
        _ => "check cleanup.policy of the hub's topic, since compaction needs keys",
    }
}

fn remedy_at_hub(error: &ClientError) -> &'static str {
    match error {
        ClientError::Refused { .. } => remedy_of_refusal(error.code()),
        ClientError::Connect { .. } | ClientError::Timeout { .. } => {
            "check the link, uringlog.forward.bootstrap.servers, the addresses that the hub \
             advertises, and with TLS the certificates in uringlog.forward.ssl.*"
        }
        ClientError::Lost { .. } | ClientError::Wire { .. } => {
            "check the link and the hub's log. If the hub wants TLS, a certificate or a login, set \
             uringlog.forward.security.protocol"
        }
        ClientError::Unsupported { .. } => {
            "the hub has to speak the protocol of Kafka 2.2. If it only lacks InitProducerId, set \
             uringlog.forward.enable.idempotence=false, which can repeat records"
        }
        ClientError::NoLeader { .. } => "start the hub's brokers that have the partition",
        ClientError::Encode(_) | ClientError::Argument(_) => {
            "check the settings uringlog.forward.*"
        }
    }
}

fn remedy_of_refusal(code: Option<ErrorCode>) -> &'static str {
    match code {
        Some(
            ErrorCode::SaslAuthenticationFailed
            | ErrorCode::UnsupportedSaslMechanism
            | ErrorCode::IllegalSaslState,
        ) => "check uringlog.forward.sasl.*, and that the hub has this user",
        Some(ErrorCode::TopicAuthorizationFailed) => {
            "at the hub, allow this gateway's user to write to the topic"
        }
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "at the hub, allow this gateway's user to write to the topic. Before Kafka 2.8, also \
             allow IdempotentWrite on the cluster"
        }
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
            "create the topic at the hub"
        }
        Some(ErrorCode::UnsupportedCompressionType) => {
            "set uringlog.forward.compression.type to a codec that the hub takes, such as gzip"
        }
        Some(ErrorCode::UnsupportedForMessageFormat | ErrorCode::UnsupportedVersion) => {
            "if the hub lacks idempotence, set uringlog.forward.enable.idempotence=false, which \
             can repeat records"
        }
        _ => "see the hub's log; forwarding goes on by itself when the hub takes records",
    }
}
