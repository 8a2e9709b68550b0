//! What codecs save and cost: batches that producers packed, and those that `compression.type` has
//! the log pack.

use std::time::{Duration, Instant};

use uringlog::{BatchBuilder, Codec, LogConfig, NewRecord, RecordBatch, Timestamp, now};

use super::SETTINGS;
use crate::cell::Context;
use crate::engines::reach::{Reach, shown_way};
use crate::engines::sink::Sink;
use crate::engines::{batches, stored};
use crate::experiments::appends;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::parameters::Parameters;
use crate::record::{Better, Kind, Latency, Picture, Recorder, Table, Unit, unit};

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
/// Sizes that a library for packing decides: they may change with its version.
const PACKED: Unit = Unit { name: "bytes", better: Better::Lower };

/// Both ways to pack.
///
/// # Errors
/// Whatever is refused, and records that don't come back.
pub async fn run(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    by_producers(context, reach, recorder).await?;
    recorder.forget("codec");
    by_the_log(context, reach, recorder).await?;
    recorder.forget("compression_type");
    Ok(())
}

fn values(parameters: &Parameters, seed: u64) -> Vec<Vec<u8>> {
    let size = parameters.length("codec_record_size");
    let kind = parameters.choice("codec_values");
    (0..parameters.number("codec_records")).map(|number| value(kind, size, seed ^ number)).collect()
}

/// Makes a value of exactly `size` bytes. JSON is cut off at that size.
fn value(kind: &str, size: usize, seed: u64) -> Vec<u8> {
    let random = |length| batches::bytes(length, seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let field = |(number, noise): (usize, u8)| {
        let whole = 900 + u16::from(noise);
        format!(r#"{{"field":{number},"reading":{whole}.{noise},"unit":"hPa"}},"#).into_bytes()
    };
    let mut value = match kind {
        "zeros" => vec![0; size],
        "random" => random(size),
        _ => random(size.div_ceil(32)).into_iter().enumerate().flat_map(field).collect(),
    };
    value.resize(size, b' ');
    value
}

fn packed(values: &[Vec<u8>], codec: Codec, timestamp: Timestamp) -> RecordBatch {
    let mut batch = BatchBuilder::new(codec);
    for value in values {
        batch.push(&NewRecord::value(timestamp, value));
    }
    batch.build()
}

async fn by_producers(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let values = values(&context.parameters, context.seed);
    let at = now();
    let plain = packed(&values, Codec::None, at);
    let columns = ["codec", "bytes stored", "of", "ratio", "pack MB/s", "unpack MB/s"];
    let mut table = Table::new("Batches as producers pack them", &columns);
    for codec in CODECS {
        context.check()?;
        recorder.vary("codec", codec.name());
        let (batch, pack) = timed(context, || Ok(packed(&values, codec, at)))?;
        let sink = reach.topic(&format!("packed-{}", codec.name()), 1, SETTINGS).await?;
        sink.append(0, batch).await?;
        let stored = first_stored(&sink)?;
        let (records, unpack) = timed(context, || stored.records())?;
        recorder.expect("codec", stored.codec()?, codec.name(), "kept as it came");
        let is_same = records == plain.payload();
        recorder.expect("records_come_back", is_same, true, "what was packed");
        let unpacked = u64_of(plain.as_bytes().len());
        let ratio = f64_of(unpacked) / f64_of(stored.bytes());
        recorder.figure("packed_bytes", stored.bytes(), PACKED);
        recorder.figure("unpacked_bytes", unpacked, unit::BYTES);
        recorder.figure("packed_ratio", ratio, unit::RATIO);
        let rate = |took: Duration| f64_of(u64_of(records.len())) / took.as_secs_f64();
        let mut cells = vec![codec.name().to_owned(), stored.bytes().to_string()];
        cells.extend([unpacked.to_string(), format!("{ratio:.2}")]);
        for (name, took) in [("pack_rate", pack), ("unpack_rate", unpack)] {
            if reach.is_measured(context) {
                recorder.figure(name, rate(took).round(), unit::BYTES_PER_SECOND);
            }
            cells.push(format!("{:.0}", rate(took) / 1e6));
        }
        table.row(cells);
    }
    recorder.table(table);
    Ok(())
}

fn first_stored(sink: &Sink) -> Result<stored::StoredBatch, ExperimentError> {
    let first = stored::batches(&sink.directory(0))?.into_iter().next();
    first.ok_or_else(|| ExperimentError::Wrong("the batch is not in the file".to_owned()))
}

/// The median of so many rounds, and what came of the last one.
fn timed<T>(
    context: &Context,
    mut work: impl FnMut() -> Result<T, ExperimentError>,
) -> Result<(T, Duration), ExperimentError> {
    let mut latency = Latency::new();
    let mut made = work()?;
    for _ in 0..context.parameters.number("codec_rounds") {
        context.check()?;
        let began = Instant::now();
        made = work()?;
        latency.record(began.elapsed());
    }
    let median = latency.total().value_at_quantile(0.5);
    Ok((made, Duration::from_nanos(median)))
}

/// Only by the library: the topic's setting is a word there, and elsewhere settings are numbers.
async fn by_the_log(
    context: &Context,
    reach: &Reach<'_>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let Reach::Library(_, engine) = reach else { return Ok(()) };
    let values = values(&context.parameters, context.seed);
    let plain = packed(&values, Codec::None, now());
    let columns = ["compression.type", "codec in the file", "bytes stored", "median append, us"];
    let mut table = Table::new("Batches without a codec, as the log packs them", &columns);
    for codec in CODECS {
        recorder.vary("compression_type", codec.name());
        let name = format!("repacked-{}", codec.name());
        let change = |config: &mut LogConfig| {
            config.compression = Some(codec);
            config.batch_bytes_max.0 = 2 * super::VALUES_BYTES_MAX;
        };
        let sink = Sink::library(context, engine, &name, 1, change).await?;
        let rounds = context.parameters.number("codec_rounds");
        let latency = appends::timed(context, &sink, &plain, rounds).await?;
        let first = first_stored(&sink)?;
        recorder.expect("repacked_codec", first.codec()?, codec.name(), "compression.type");
        let is_same = first.records()? == plain.payload();
        recorder.expect("records_come_back", is_same, true, "what was appended");
        recorder.figure("repacked_bytes", first.bytes(), PACKED);
        recorder.latency("append_repacked", &latency);
        let median = latency.total().value_at_quantile(0.5) / 1000;
        let mut cells = vec![codec.name().to_owned(), first.codec()?.to_owned()];
        cells.extend([first.bytes().to_string(), median.to_string()]);
        table.row(cells);
    }
    recorder.table(table);
    Ok(())
}

/// Declares the pictures of the codecs.
pub fn pictures(context: &Context, recorder: &mut Recorder) {
    recorder.picture(
        Picture::new(
            "codec-bytes",
            "Bytes of a stored batch by codec",
            "Lower is better. What a codec saves depends on the values (codec_values).",
            Kind::bars(&["packed_bytes"], "codec"),
        )
        .only("through", shown_way(context)),
    );
    recorder.picture(Picture::new(
        "codec-rates",
        "Packing and unpacking by codec",
        "Higher is better. The harness packs and unpacks, as a producer and a consumer would; the \
         engine has no part in it.",
        Kind::bars(&["pack_rate", "unpack_rate"], "codec"),
    ));
    recorder.picture(Picture::new(
        "repacking",
        "Median append where compression.type has the log pack",
        "Lower is better. Through the library; the producer sends the batch without a codec.",
        Kind::bars(&["append_repacked_p50"], "compression_type"),
    ));
    recorder.note(
        "A log keeps a producer's codec and bytes; only another compression.type makes the broker \
         pack anew. Sizes of packed batches depend on the libraries that pack: Kafka's clients \
         get others for the same records.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_differ() {
        for kind in ["json", "random", "zeros"] {
            for size in [0, 1, 33, 1000] {
                assert_eq!(value(kind, size, 5).len(), size, "{kind}");
            }
        }
        assert_ne!(value("json", 1000, 5), value("json", 1000, 6));
        assert_ne!(value("random", 1000, 5), value("random", 1000, 6));
        let sizes = ["zeros", "json", "random"].map(|kind| {
            let values: Vec<_> = (0..10).map(|number| value(kind, 1000, number)).collect();
            packed(&values, Codec::Zstd, Timestamp(0)).as_bytes().len()
        });
        assert!(sizes[0] < sizes[1] && 2 * sizes[1] < sizes[2], "{sizes:?}");
    }
}
