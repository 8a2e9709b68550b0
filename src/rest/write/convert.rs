//! Converts a received body into batches. This is the CPU-heavy part of a write.

use super::answer::Form;
use super::batches::{Batch, Batcher};
use super::destination::Destination;
use super::encoding::Encoding;
use super::media::{Layout, Media};
use super::memory::Memory;
use super::parameters::Parameters;
use super::{plain, v2, v3};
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

/// A received body, with its topic and the request's memory.
pub struct Conversion {
    pub head: Head,
    pub body: Vec<u8>,
    pub to: Destination,
    pub memory: Memory,
}

/// The batches of a body, and the format of its response.
pub struct Converted {
    pub batches: Vec<Batch>,
    pub form: Form,
}

impl Conversion {
    /// Validates all records and packs them into batches. The returned conversion holds the
    /// decompressed body, and can be run again.
    pub async fn run(mut self, gateway: &Gateway) -> Result<(Conversion, Converted), RestError> {
        let (is_light, decoded_bytes_max) = (self.is_light(), gateway.limits.decoded_bytes_max);
        let work = move || -> Result<(Conversion, Converted), RestError> {
            self.decode(decoded_bytes_max)?;
            let converted = self.convert()?;
            Ok((self, converted))
        };
        if is_light { work() } else { gateway.compute(work).await }
    }

    /// Frees batches that are not going to be sent.
    pub fn discard(&mut self, converted: Converted) {
        for batch in converted.batches {
            self.memory.free(batch.bytes);
        }
    }

    fn is_light(&self) -> bool {
        let Head { media, encoding, parameters } = &self.head;
        let may_expand = encoding.is_some() || media.may_expand() || parameters.enlarge_records();
        self.body.len() <= INLINE_BYTES_MAX && !may_expand && self.to.codec() == Codec::None
    }

    fn decode(&mut self, bytes_max: usize) -> Result<(), RestError> {
        if let Some(encoding) = self.head.encoding.take() {
            let decoded = encoding.decode(&self.body, bytes_max, &mut self.memory)?;
            self.memory.free(std::mem::replace(&mut self.body, decoded));
        }
        Ok(())
    }

    fn convert(&mut self) -> Result<Converted, RestError> {
        let (body, parameters) = (self.body.as_slice(), &self.head.parameters);
        let layout = self.head.media.layout(body)?;
        let mut batcher = Batcher::new(&self.to, &mut self.memory, body.len());
        let form = match layout {
            Layout::Plain(format) => {
                plain::parse(body, parameters.options(format)?, parameters, &mut batcher)?;
                Form::Plain
            }
            Layout::Tabs => {
                let mut options = parameters.options(Format::Csv)?;
                options.separator = options.separator.or(Some(b'\t'));
                plain::parse(body, options, parameters, &mut batcher)?;
                Form::Plain
            }
            Layout::V2 { embedded, may_be_empty } => {
                Form::V2(v2::parse(body, embedded, may_be_empty, parameters, &mut batcher)?)
            }
            Layout::V3 => Form::V3(v3::parse(body, &mut batcher)?),
        };
        Ok(Converted { batches: batcher.finish()?, form })
    }
}
