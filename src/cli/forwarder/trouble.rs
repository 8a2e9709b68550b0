//! The failures of forwarding, each with its remedy.

use crate::client::{ClientError, TopicPartition};
use crate::config::FORWARD_GROUP;
use crate::wire::error::ErrorCode;

/// What has failed, and what the operator can do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trouble {
    /// It may contain the hub's words.
    pub cause: String,
    /// It stays the same for as long as the failure is of the same kind.
    pub remedy: String,
}

impl Trouble {
    pub(super) fn new(cause: impl ToString, remedy: &str) -> Trouble {
        Trouble { cause: cause.to_string(), remedy: remedy.to_owned() }
    }

    /// A failed call to the hub.
    pub(super) fn at_hub(error: &ClientError) -> Trouble {
        Trouble::new(error, remedy_at_hub(error))
    }

    /// A failed call to this server.
    pub(super) fn local(error: &ClientError) -> Trouble {
        let remedy = "this server's log and status page tell why it does not serve the forwarder";
        Trouble::new(error, remedy)
    }

    /// Records that stop their partition, and end before `next`. `mend` says how they could pass.
    pub(super) fn of_records(at: &TopicPartition, next: i64, cause: String, mend: &str) -> Trouble {
        let TopicPartition { topic, partition } = at;
        let remedy = format!(
            "{mend}, or give that up with: uringlog group reset {FORWARD_GROUP} \
             --topic {topic}:{partition} --to-offset {next} --execute"
        );
        Trouble { cause, remedy }
    }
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
            "the hub has to speak the protocol of Kafka 2.4. If it only lacks InitProducerId, set \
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
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            "at the hub, allow this gateway's user to write to the topic"
        }
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
            "create the topic at the hub, or leave it out of uringlog.forward.topics"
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
