//! Envelope, which carries a client's request to the controller, and CreateTopics for the topics
//! that a broker creates by itself.

use std::net::IpAddr;

use bytes::{Bytes, BytesMut};

use super::{Body, Call, api};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::{FRAME_BYTES_MAX, RequestHeader, SIZE_BYTES};
use crate::wire::guard::REQUEST_ELEMENTS_MAX;
use crate::wire::read::Reader;
use crate::wire::versions::{ApiRange, api::CREATE_TOPICS};
use crate::wire::write::Writer;

/// The client whose rights the controller checks.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The principal's type, which is usually `User`.
    pub principal_type: &'a str,
    /// The principal's name, which is `ANONYMOUS` without authentication.
    pub principal_name: &'a str,
    /// The address from which the client connects.
    pub address: IpAddr,
}

/// A client's request on its way to the controller.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The request's header and body, without the size prefix.
    pub request: &'a [u8],
    /// The client that sent the request.
    pub origin: Origin<'a>,
}

/// The response's header and body without the size prefix, or the envelope's own error.
pub type EnvelopeResponse = Result<Bytes, ErrorCode>;

impl Call for Envelope<'_> {
    type Response = EnvelopeResponse;
    const API: ApiRange = api(58, "Envelope", 0, 0);
    const IS_ADMINISTRATIVE: bool = true;

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.bytes(self.request);
        writer.bytes(&self.origin.encode_principal().into_bytes());
        match self.origin.address.to_canonical() {
            IpAddr::V4(address) => writer.bytes(&address.octets()),
            IpAddr::V6(address) => writer.bytes(&address.octets()),
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<EnvelopeResponse, WireError> {
        let response = body.records("answer")?;
        let error = body.error_code()?;
        body.skip_tags("tagged fields")?;
        if !error.is_none() {
            return Ok(Err(error));
        }
        // A response begins with its correlation id, so it cannot be shorter than that.
        Reader::new(&response[..], true).need(size_of::<i32>(), "correlation id")?;
        Ok(Ok(response.freeze()))
    }

    fn is_misdirected(response: &EnvelopeResponse) -> bool {
        *response == Err(ErrorCode::NotController)
    }
}

/// Reads the response to a request that [`Origin::enclose`] has written.
pub(super) fn decode_enclosed<T>(
    body: &mut Body,
    read: impl FnOnce(&mut Body) -> Result<T, WireError>,
) -> Result<Result<T, ErrorCode>, WireError> {
    let mut inner = match Envelope::decode(body, Envelope::API.max)? {
        Ok(response) => Reader::new(BytesMut::from(response), true),
        Err(error) => return Ok(Err(error)),
    };
    inner.i32("correlation id")?;
    inner.skip_tags("header tags")?;
    read(&mut inner).map(Ok)
}

impl Origin<'_> {
    /// Writes an envelope around a request that the broker makes for this client, in the highest
    /// version of `api`.
    pub(super) fn enclose(
        self,
        writer: &mut Writer,
        api: &ApiRange,
        write: impl FnOnce(&mut Writer),
    ) {
        let client_id = Some(crate::wire::SOFTWARE_NAME.into());
        let header =
            RequestHeader { api_key: api.key, version: api.max, correlation_id: 0, client_id };
        let mut inner = header.start(api, 0);
        write(&mut inner);
        let request = &inner.into_bytes()[SIZE_BYTES..];
        Envelope { request, origin: self }.encode(writer, Envelope::API.max);
    }

    /// Encodes the principal as Kafka's `DefaultPrincipalData`, preceded by its version.
    fn encode_principal(&self) -> Writer {
        const PRINCIPAL_VERSION: i16 = 0;
        const HAS_DELEGATION_TOKEN: bool = false;
        let mut writer = Writer::new(true, 64);
        writer.i16(PRINCIPAL_VERSION);
        writer.text(Some(self.principal_type));
        writer.text(Some(self.principal_name));
        writer.flag(HAS_DELEGATION_TOKEN);
        writer.no_tags();
        writer
    }
}

/// Creates topics with the broker's own rights.
#[derive(Clone, Copy, Debug)]
pub struct CreateTopics<'a> {
    /// The topics.
    pub topics: &'a [WantedTopic],
    /// The time that the controller may take.
    pub timeout_ms: i32,
}

/// A topic to be created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or -1 for the controller's default.
    pub partitions: i32,
    /// The number of replicas, or -1 for the controller's default.
    pub replication_factor: i16,
    /// The names and values of the topic's configs.
    pub configs: Vec<(String, String)>,
}

/// The outcome for a [`WantedTopic`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// The topic's name.
    pub name: String,
    /// The error, which is [`ErrorCode::None`] if the topic was created.
    pub error: ErrorCode,
    /// The controller's error message, which may be empty.
    pub message: String,
}

impl Call for CreateTopics<'_> {
    type Response = Vec<CreatedTopic>;
    const API: ApiRange = api(CREATE_TOPICS, "CreateTopics", 7, 7);
    const IS_ADMINISTRATIVE: bool = true;

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        const ONLY_VALIDATES: bool = false;
        writer.list(self.topics, |writer, topic| {
            writer.text(Some(&topic.name));
            writer.i32(topic.partitions);
            writer.i16(topic.replication_factor);
            // The list of assignments is empty, so the controller assigns the replicas.
            writer.array(Some(0));
            writer.list(&topic.configs, |writer, (name, value)| {
                writer.text(Some(name));
                writer.text(Some(value));
            });
        });
        writer.i32(self.timeout_ms);
        writer.flag(ONLY_VALIDATES);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Vec<CreatedTopic>, WireError> {
        body.i32("throttle time")?;
        let topics = body.list("topics", REQUEST_ELEMENTS_MAX, CreatedTopic::decode)?;
        body.skip_tags("tagged fields")?;
        Ok(topics)
    }

    fn is_misdirected(response: &Vec<CreatedTopic>) -> bool {
        response.iter().any(|topic| topic.error == ErrorCode::NotController)
    }
}

impl CreatedTopic {
    fn decode(body: &mut Body) -> Result<CreatedTopic, WireError> {
        let name = body.name("topic name")?;
        body.topic_id("topic id")?;
        let error = body.error_code()?;
        let message = body.nullable_text("error message")?.unwrap_or_default();
        body.skip(size_of::<i32>() + size_of::<i16>(), "partitions and replication factor")?;
        body.for_each_struct("configs", REQUEST_ELEMENTS_MAX, |body| {
            body.text("config name")?;
            body.nullable_text("config value")?;
            body.skip(3, "config flags")
        })?;
        Ok(CreatedTopic { name, error, message: message.replace(char::is_control, " ") })
    }
}

/// Creates topics with a client's rights, in an [`Envelope`].
#[derive(Clone, Copy, Debug)]
pub struct OnBehalf<'a> {
    /// The request.
    pub request: CreateTopics<'a>,
    /// The client.
    pub origin: Origin<'a>,
}

impl Call for OnBehalf<'_> {
    type Response = Result<Vec<CreatedTopic>, ErrorCode>;
    const API: ApiRange = Envelope::API;
    const IS_ADMINISTRATIVE: bool = true;

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        let api = CreateTopics::API;
        self.origin.enclose(writer, &api, |inner| self.request.encode(inner, api.max));
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        decode_enclosed(body, |inner| CreateTopics::decode(inner, CreateTopics::API.max))
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        match response {
            Ok(topics) => CreateTopics::is_misdirected(topics),
            Err(error) => *error == ErrorCode::NotController,
        }
    }
}
