//! Converts a received body into batches. This is the CPU-heavy part of a write.

use super::batches::Batcher;
use super::dead_letters::DeadLetters;
use super::destination::Destination;
use super::encoding::Encoding;
use super::intake::{Batches, Intake};
use super::invalid::{OnInvalid, Tally};
use super::media::{Layout, Media, without_bom};
use super::memory::Memory;
use super::parameters::Parameters;
use super::response::{Form, V2_AS_JSON};
use super::retention::Expiring;
use super::{envelope, plain, v2, v3};
use crate::format::batch::Codec;
use crate::ingest::Format;
use crate::rest::error::RestError;
use crate::rest::gateway::Gateway;

/// The largest body that is converted on the port's thread, where that is faster than waking
/// another thread.
const INLINE_BYTES_MAX: usize = 8 << 10;

/// The description of a body that the request's URL and headers give.
pub struct Head {
    pub media: Media,
    pub encoding: Option<Encoding>,
    pub parameters: Parameters,
}

/// A received body, with its topics and the request's memory.
pub struct Conversion {
    pub head: Head,
    pub body: Vec<u8>,
    pub destination: Destination,
    pub dead_letter_destination: Option<Destination>,
    /// The records that are to be invalid because retention would delete them.
    pub rejected: Option<Expiring>,
    pub memory: Memory,
}

/// The batches of a body, and the format of its response.
pub struct Converted {
    pub batches: Batches,
    pub form: Form,
    /// The invalid records, if the request tolerates them.
    pub invalid: Option<Tally>,
    /// The records that expire unless their partitions have current records.
    pub expiring: Option<Expiring>,
    pub warning: Option<&'static str>,
}

impl Conversion {
    /// Validates all records and packs them into batches. The returned conversion holds the
    /// decompressed body, and can be run again.
    pub async fn run(mut self, gateway: &Gateway) -> Result<(Conversion, Converted), RestError> {
        let is_light = self.is_light();
        let decoded_bytes_max = gateway.limits.decoded_bytes_max;
        let work = move || -> Result<(Conversion, Converted), RestError> {
            self.decode(decoded_bytes_max)?;
            let converted = self.convert()?;
            Ok((self, converted))
        };
        if is_light { work() } else { gateway.compute(work).await }
    }

    /// Frees batches that are not going to be sent.
    pub fn discard(&mut self, converted: Converted) {
        for batch in converted.batches.valid.into_iter().chain(converted.batches.dead_letters) {
            self.memory.free(batch.bytes);
        }
    }

    /// Whether the conversion is cheap enough for the port's own thread.
    fn is_light(&self) -> bool {
        let Head { media, encoding, parameters } = &self.head;
        // A row grows by the names of its columns, and a dead letter by its cause.
        let may_expand = encoding.is_some()
            || media.is_table()
            || parameters.enlarge_records()
            || self.dead_letter_destination.is_some();
        self.body.len() <= INLINE_BYTES_MAX
            && !may_expand
            && self.destination.codec() == Codec::None
    }

    /// Replaces the body by its decompressed UTF-8 form. The encoding and the charset are taken out
    /// of the head, so that a second run does not apply them again.
    fn decode(&mut self, bytes_max: usize) -> Result<(), RestError> {
        if let Some(encoding) = self.head.encoding.take() {
            let decoded = encoding.decode(&self.body, bytes_max, &mut self.memory)?;
            self.memory.free(std::mem::replace(&mut self.body, decoded));
        }
        self.head.media.refuse_compressed(&self.body)?;
        let charset = std::mem::take(&mut self.head.media.charset);
        if let Some(decoded) = charset.decode(&self.body, &mut self.memory)? {
            self.memory.free(std::mem::replace(&mut self.body, decoded));
        }
        Ok(())
    }

    fn convert(&mut self) -> Result<Converted, RestError> {
        let Conversion { head, body, destination, dead_letter_destination, rejected, memory } =
            self;
        let tolerates_invalid = head.parameters.on_invalid != OnInvalid::Refuse;
        let mut intake = Intake {
            memory,
            batcher: Batcher::new(destination, body.len()),
            dead_letters: dead_letter_destination
                .as_ref()
                .map(|topic| DeadLetters::new(topic, &destination.name)),
            invalid: tolerates_invalid.then(Tally::default),
        };
        intake.batcher.expiring = rejected.as_ref();
        let now = intake.batcher.now();
        let form = parse(head, body, &mut intake)?;
        let invalid = intake.invalid.take();

        let is_v2_sent_as_json = head.parameters.format.is_none()
            && matches!(head.media.layout(body)?, Layout::Plain(Format::Json))
            && envelope::is_v2(without_bom(body));
        let warning = is_v2_sent_as_json.then_some(V2_AS_JSON);
        let batches = intake.finish()?;
        let expiring = Expiring::find(&batches.valid, destination, now);
        Ok(Converted { batches, form, invalid, expiring, warning })
    }
}

/// Adds the body's records to the intake, with the parser for the body's layout.
fn parse(head: &Head, body: &[u8], intake: &mut Intake<'_>) -> Result<Form, RestError> {
    let Head { media, parameters, .. } = head;
    let text = without_bom(body);
    match media.layout(body)? {
        Layout::Plain(format) => {
            let options = parameters.options(format, media.has_header)?;
            plain::parse(body, options, parameters, intake).map(Form::Plain)
        }
        Layout::Tabs => {
            let mut options = parameters.options(Format::Csv, media.has_header)?;
            options.declares_tsv = true;
            plain::parse(body, options, parameters, intake).map(Form::Plain)
        }
        // Unlike v2, v1 may have no records, because rsyslog sometimes sends an empty array.
        Layout::V1(sender) => {
            v2::parse(text, sender.embedded(text)?, parameters, intake).map(Form::V2)
        }
        Layout::V2(embedded) => {
            let partitions = v2::parse(text, embedded, parameters, intake)?;
            if partitions.is_empty() {
                return Err(envelope::no_records());
            }
            Ok(Form::V2(partitions))
        }
        Layout::V3 => v3::parse(body, intake).map(Form::V3),
    }
}
