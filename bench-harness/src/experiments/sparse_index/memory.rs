//! What the indexes of very many partitions take of the machine's memory: read to the heap, or
//! mapped and looked up in.

use std::fs::{self, File};
use std::path::Path;

use serde_json::Value;
use uringlog::shard::JournalMode;
use uringlog_engine::internals::heap::trim_heap;

use super::fill::{Shape, fill};
use super::index::{Search, floor};
use crate::cell::Context;
use crate::engines::library;
use crate::experiments::page_cache::Resident;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::machine::memory_bytes;
use crate::measure::{f64_of, u64_of, usize_of};
use crate::record::{Better, Kind, Picture, Recorder, Table, Unit, unit};
use crate::sys;

const BATCH_BYTES: u64 = 1000;
const RESIDENT: Unit = Unit { name: "bytes", better: Better::Lower };
/// Lookups in each mapped index, over all of it: every page is met.
const LOOKUPS: u32 = 64;

/// Measures every combination of interval and number of partitions.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let parameters = &context.parameters;
    let intervals = parameters.numbers("memory_intervals");
    let counts = parameters.numbers("memory_partitions");
    let mut table = Table::new(
        "Memory for the indexes of many partitions",
        &[
            "index.interval.bytes",
            "partitions",
            "bytes of an index",
            "heap",
            "mapped",
            "% of memory",
        ],
    );
    // The largest count goes first: memory that the allocator kept from a smaller count would
    // be missing from the figure of a larger one.
    let mut falling = counts.clone();
    falling.sort_unstable_by(|one, other| other.cmp(one));
    for interval in &intervals {
        recorder.vary("memory_intervals", *interval);
        let index = index(context, *interval)?;
        recorder.figure("memory_index_bytes", u64_of(index.len()), unit::BYTES);
        for count in &falling {
            context.check()?;
            recorder.vary("memory_partitions", *count);
            let MemoryUse { heap, mapped } = measure(context, &index, *count)?;
            let share = f64_of(heap) / f64_of(memory_bytes().max(1));
            recorder.figure("heap_index_memory", heap, RESIDENT);
            recorder.figure("mapped_index_memory", mapped, RESIDENT);
            recorder.figure("heap_index_share_of_memory", share, unit::RATIO);
            let mapped_share = f64_of(mapped) / f64_of(memory_bytes().max(1));
            recorder.figure("mapped_index_share_of_memory", mapped_share, unit::RATIO);
            let numbers = [*interval, *count, u64_of(index.len()), heap, mapped];
            let cells = numbers.iter().map(u64::to_string);
            table.row(cells.chain([format!("{:.3}", 100.0 * share)]).collect());
        }
    }
    recorder.table(table);
    recorder.vary("memory_intervals", Value::from(intervals.clone()));
    recorder.vary("memory_partitions", Value::from(counts));
    recorder.picture(Picture::new(
        "memory",
        "Memory for indexes against partitions",
        "Resident memory for one sealed segment's index of each partition, read to the heap or \
         mapped. A mapping takes whole pages.",
        Kind::scaling(&["heap_index_memory", "mapped_index_memory"], "memory_partitions"),
    ));
    notes(recorder);
    Ok(())
}

/// The `.index` of a sealed segment with this interval.
fn index(context: &Context, interval: u64) -> Result<Vec<u8>, ExperimentError> {
    let segment_bytes = context.parameters.number("memory_segment_bytes");
    let shape = Shape { batch_bytes: BATCH_BYTES, interval, segment_bytes, sealed: 1 };
    let mut options = library::options(context)?;
    options.directory = context.folder.join(format!("memory-{interval}"));
    options.journals.mode = JournalMode::Never;
    library::with_engine(context, options, async |engine| {
        let filled = fill(context, engine, "memory", shape).await?;
        Ok(filled.sealed.into_iter().next().expect("one was asked for").index)
    })
}

/// The resident bytes of a set of indexes, for each way to hold them.
struct MemoryUse {
    heap: u64,
    mapped: u64,
}

/// Measures the memory that `count` copies of an index take, on the heap and mapped.
fn measure(context: &Context, index: &[u8], count: u64) -> Result<MemoryUse, ExperimentError> {
    let folder = context.folder.join("indexes");
    fs::create_dir_all(&folder).doing_to("make the folder", &folder)?;
    let progress = context.progress(3 * count, "indexes of many partitions");
    let path = |number: u64| folder.join(format!("{number}.index"));
    for number in 0..count {
        context.check()?;
        fs::write(path(number), index).doing_to("write", &path(number))?;
        progress.advance(1);
    }
    // Without free memory in the heap, resident memory grows with every later allocation.
    trim_heap();
    let before = Resident::now();
    let mut heap: Vec<Vec<u8>> = Vec::with_capacity(usize_of(count));
    for number in 0..count {
        context.check()?;
        heap.push(fs::read(path(number)).doing_to("read", &path(number))?);
        progress.advance(1);
    }
    let on_heap = Resident::now().anonymous.saturating_sub(before.anonymous);
    drop(std::hint::black_box(heap));
    let before = Resident::now();
    let mut mapped = Vec::with_capacity(usize_of(count));
    for number in 0..count {
        context.check()?;
        mapped.push(map(&path(number))?);
        progress.advance(1);
    }
    let in_maps = Resident::now().files.saturating_sub(before.files);
    drop(std::hint::black_box(mapped));
    fs::remove_dir_all(&folder).doing_to("remove", &folder)?;
    Ok(MemoryUse { heap: on_heap, mapped: in_maps })
}

/// Maps an index and looks at all of it, as fetches of old and new offsets do in time.
fn map(path: &Path) -> Result<memmap2::Mmap, ExperimentError> {
    let file = File::open(path).doing_to("open", path)?;
    let mapped =
        sys::map(&file).doing("map an index; vm.max_map_count bounds how many there are")?;
    for page in mapped.chunks(super::index::PAGE_BYTES) {
        std::hint::black_box(page[0]);
    }
    for step in 0..LOOKUPS {
        let target = u32::MAX / LOOKUPS * step;
        std::hint::black_box(floor(&mapped, target, Search::Warm, |_| {}));
    }
    Ok(mapped)
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "Memory for indexes is measured page by page (smaps_rollup) around reading or mapping so \
         many copies of one sealed segment's index, after the allocator has given back what it had \
         free. Kafka maps active indexes at their full 10 MiB: address space, not memory, until \
         entries are written.",
    );
    recorder.note(
        "The log keeps the index of an active segment on the heap for as long as it is active, and \
         those of sealed segments only while they are read, 32 MiB a shard at most.",
    );
}
