//! Converts a received body into batches. This is the CPU-heavy part of a write.

use super::batches::Batcher;
use super::dead_letters::DeadLetters;
use super::destination::Destination;
use super::encoding::Encoding;
use super::intake::{Batches, Intake};
use super::invalid::{OnInvalid, Tally};
use super::media::{Layout, Media, without_mark};
use super::memory::Memory;
use super::parameters::Parameters;
use super::response::{Form, V2_AS_JSON};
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
    pub to: Destination,
    pub dead_letters_to: Option<Destination>,
    pub memory: Memory,
}

/// The batches of a body, and the format of its response.
pub struct Converted {
    pub batches: Batches,
    pub form: Form,
    /// The invalid records, if the request tolerates them.
    pub invalid: Option<Tally>,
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

    fn is_light(&self) -> bool {
        let Head { media, encoding, parameters } = &self.head;
        // A row grows by the names of its columns, and a dead letter by its cause.
        let may_expand = encoding.is_some()
            || media.is_table()
            || parameters.enlarge_records()
            || self.dead_letters_to.is_some();
        self.body.len() <= INLINE_BYTES_MAX && !may_expand && self.to.codec() == Codec::None
    }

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
        let Conversion { head, body, to, dead_letters_to, memory } = self;
        let mut intake = Intake {
            memory,
            batcher: Batcher::new(to, body.len()),
            dead_letters: dead_letters_to.as_ref().map(|it| DeadLetters::new(it, &to.name)),
            invalid: (head.parameters.on_invalid != OnInvalid::Refuse).then(Tally::default),
        };
        let form = parse(head, body, &mut intake)?;
        let invalid = intake.invalid.take();
        let is_mistaken = head.parameters.format.is_none()
            && matches!(head.media.layout(body)?, Layout::Plain(Format::Json))
            && envelope::is_v2(without_mark(body));
        let warning = is_mistaken.then_some(V2_AS_JSON);
        Ok(Converted { batches: intake.finish()?, form, invalid, warning })
    }
}

fn parse(head: &Head, body: &[u8], intake: &mut Intake<'_>) -> Result<Form, RestError> {
    let Head { media, parameters, .. } = head;
    let text = without_mark(body);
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
        // rsyslog at times sends an empty array, so only v2 needs a record.
        Layout::V1(sender) => {
            v2::parse(text, sender.embedded(text)?, parameters, intake).map(Form::V2)
        }
        Layout::V2(embedded) => match v2::parse(text, embedded, parameters, intake)? {
            records if records.is_empty() => Err(envelope::no_records()),
            records => Ok(Form::V2(records)),
        },
        Layout::V3 => v3::parse(body, intake).map(Form::V3),
    }
}
