//! What does a batch look like on disk, what does it cost a record, and what do codecs save?
//!
//! [`layout`]: small batches of one record, read back byte by byte. [`overhead`]: bytes beside the
//! values, against the records in a batch, and what appending such batches costs. [`codecs`]: what
//! producers pack, and what `compression.type` has the log pack.
//!
//! # Figures
//!
//! Layout:
//!
//! - `positions`, `batch_bytes`, `base_offsets`: of each batch of `value_sizes`, where it
//!   begins in the file, its length, its first record's offset
//! - `overhead_bytes`: of each, the bytes that are not of keys, values and headers
//! - `crcs`: of each, the CRC-32C in its header; every one was found to hold
//! - `log_bytes`: length of the file
//!
//! Overhead:
//!
//! - `bytes_in_batch`: of a batch, for each of `record_sizes` and `batch_records`
//! - `overhead_per_record`: its bytes that are not of values, by its records
//! - `overhead_share`: those bytes by all its bytes
//! - `append_*`, `append_throughput`, `append_rate`: latency of appends of such batches of
//!   `cost_record_size`, records and bytes of values a second
//!
//! Codecs:
//!
//! - `packed_bytes`, `unpacked_bytes`, `packed_ratio`: of a batch, for each `codec`: as stored,
//!   as it would be without a codec, the second by the first
//! - `pack_rate`, `unpack_rate`: bytes of unpacked records a second
//! - `repacked_bytes`: of a batch that came without a codec, stored by `compression_type`
//! - `append_repacked_*`: latency of such appends

mod codecs;
mod layout;
mod overhead;

use super::through::THROUGH;
use crate::cell::{Context, EngineName, Experiment, Mode};
use crate::engines::reach::{self, NO_LIMIT, Settings};
use crate::failure::ExperimentError;
use crate::parameters::{Parameter, Scaled, choice, number, numbers, same, scaled};
use crate::record::Recorder;

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "batch-on-disk",
    question: "What does a batch look like on disk, how many bytes does it add to a record, and \
               what do codecs save?",
    parameters: PARAMETERS,
    engines: EngineName::ALL,
    modes: Mode::ALL,
    file_systems: false,
    seconds: Scaled { quick: 2, normal: 4, full: 120 },
    run,
};

/// The settings of every topic: retention ignores old timestamps, and the sweeps' batches fit.
const SETTINGS: Settings<'_> =
    &[("retention.ms", NO_LIMIT), ("max.message.bytes", 2 * VALUES_BYTES_MAX)];
/// Values of a batch together.
const VALUES_BYTES_MAX: u64 = 32 << 20;

const PARAMETERS: &[Parameter] = &[
    numbers(
        "value_sizes",
        Scaled::same(&[6, 6, 1, 1]),
        0..=1 << 20,
        "bytes",
        "values of the records that stand alone in their batches",
    ),
    number("key_size", same(0), 0..=1 << 16, "bytes", "their keys; 0: none"),
    number("headers", same(0), 0..=1000, "", "their headers, each with the key `h`"),
    number("header_size", same(8), 0..=1 << 16, "bytes", "value of a header"),
    THROUGH,
    numbers(
        "batch_records",
        Scaled {
            quick: &[1, 10, 100, 1000],
            normal: &[1, 2, 5, 10, 20, 50, 100, 200, 500, 1000],
            full: &[1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000],
        },
        1..=1_000_000,
        "",
        "records in a batch",
    ),
    numbers("record_sizes", Scaled::same(&[10, 100, 1000]), 0..=1 << 20, "bytes", "their values"),
    number("record_gap_ms", same(0), 0..=86_400_000, "ms", "between them in a batch"),
    number("cost_record_size", same(100), 0..=1 << 20, "bytes", "values where timed"),
    number(
        "cost_batches",
        scaled(30, 500, 5000),
        1..=1_000_000,
        "",
        "batches that are timed at each number of records",
    ),
    number("codec_records", same(100), 1..=100_000, "", "records in a packed batch"),
    number("codec_record_size", same(1000), 0..=1 << 20, "bytes", "their values"),
    choice("codec_values", &["json", "random", "zeros"], "what they hold"),
    number(
        "codec_rounds",
        scaled(10, 200, 1000),
        1..=1_000_000,
        "",
        "how often each is packed, unpacked and appended",
    ),
];

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    check(context)?;
    reach::by_each(context, recorder, async |reach, recorder| {
        layout::run(context, reach, recorder).await?;
        overhead::run(context, reach, recorder).await?;
        codecs::run(context, reach, recorder).await
    })?;
    overhead::pictures(context, recorder);
    codecs::pictures(context, recorder);
    Ok(())
}

/// Every batch of the sweeps can be made and is let in.
fn check(context: &Context) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let most = |name: &str| parameters.numbers(name).into_iter().max().unwrap_or_default();
    let size = most("record_sizes").max(parameters.number("cost_record_size"));
    let swept = ("batch_records", most("batch_records"), "record_sizes", size);
    let count = parameters.number("codec_records");
    let size = parameters.number("codec_record_size");
    let packed = ("codec_records", count, "codec_record_size", size);
    for (records, count, sizes, size) in [swept, packed] {
        if VALUES_BYTES_MAX < count.saturating_mul(size) {
            return Err(ExperimentError::Usage(format!(
                "{records}={count} with {sizes}={size} make batches of more than \
                 {VALUES_BYTES_MAX} bytes: lower one of the two"
            )));
        }
    }
    Ok(())
}
