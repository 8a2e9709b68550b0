//! One index, searched in every way: on the heap or mapped, with the warm section or without.
//!
//! The bytes are those of an `.index` that the engine wrote: an entry for every batch.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use memmap2::Advice;
use uringlog::format::index::OFFSET_ENTRY_BYTES;
use uringlog::shard::JournalMode;

use super::fill::{Shape, fill};
use super::index::{Search, WARM_BYTES, floor, mean, page, targets};
use crate::cell::Context;
use crate::engines::library;
use crate::experiments::page_cache;
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::measure::{f64_of, u64_of};
use crate::record::{Better, Kind, Latency, Picture, Recorder, Table, Unit, unit};
use crate::sys;

const BATCH_BYTES: u64 = 100;
const MEAN_COUNT: Unit = Unit { name: "count", better: Better::Exact };

/// Where the bytes of the index are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Held {
    /// Read whole, as this log does it.
    Heap,
    /// Mapped, as Kafka does it: a page that is not there comes with what the device reads ahead.
    Mapped,
    /// Mapped, and the kernel told that pages are wanted one by one (`MADV_RANDOM`).
    MappedRandom,
}

impl Held {
    const ALL: [Held; 3] = [Held::Heap, Held::Mapped, Held::MappedRandom];

    fn name(self) -> &'static str {
        match self {
            Held::Heap => "heap",
            Held::Mapped => "mmap",
            Held::MappedRandom => "mmap-random",
        }
    }

    /// Makes the bytes of the file available, and gives them to `search`.
    fn with<T>(self, file: &File, search: impl FnOnce(&[u8]) -> T) -> Result<T, ExperimentError> {
        match self {
            Held::Heap => {
                let mut bytes = Vec::new();
                std::io::Read::read_to_end(&mut &*file, &mut bytes).doing("read an index")?;
                Ok(search(&bytes))
            }
            Held::Mapped => Ok(search(&sys::map(file).doing("map an index")?)),
            Held::MappedRandom => {
                let mapped = sys::map(file).doing("map an index")?;
                mapped.advise(Advice::Random).doing("advise on a mapped index")?;
                Ok(search(&mapped))
            }
        }
    }
}

/// Makes the index, and searches it.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let entries = context.parameters.number("search_entries");
    // The first batch gets no entry, so the segment needs one batch more than entries.
    let segment_bytes = (entries + 1) * BATCH_BYTES;
    let shape = Shape { batch_bytes: BATCH_BYTES, interval: 0, segment_bytes, sealed: 1 };
    let mut options = library::options(context)?;
    options.directory = context.folder.join("search");
    options.journals.mode = JournalMode::Never;
    let directory = options.directory.clone();
    let path = library::with_engine(context, options, async |engine| {
        let filled = fill(context, engine, "search", shape).await?;
        let contents = &filled.sealed[0];
        let found = u64_of(contents.index.len() / OFFSET_ENTRY_BYTES);
        recorder.expect("search_index_entries", found, entries, "an entry a batch, but the first");
        recorder.figure("search_index_bytes", u64_of(contents.index.len()), unit::BYTES);
        Ok(contents.log.with_extension("index"))
    })?;
    every_way(context, &path, entries, recorder)?;
    pictures(recorder);
    std::fs::remove_dir_all(&directory).doing_to("remove", &directory)
}

fn every_way(
    context: &Context,
    path: &Path,
    entries: u64,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let index = std::fs::read(path).doing_to("read", path)?;
    page_cache::sync_file(path)?;
    let mut table = Table::new(
        "One index, searched in every way",
        &["targets", "search", "pages a search", "pages in all", "held", "hot ns", "cold p50 us"],
    );
    let warm = u64_of(WARM_BYTES / OFFSET_ENTRY_BYTES).min(entries);
    let ranges = [("uniform", 0..entries + 1), ("tail", entries + 1 - warm..entries + 1)];
    for (name, range) in &ranges {
        recorder.vary("targets", *name);
        for search in Search::ALL {
            recorder.vary("search", search.name());
            let pages = pages(context, &index, search, range, recorder);
            for held in Held::ALL {
                context.check()?;
                recorder.vary("held", held.name());
                let hot = hot(context, path, search, held, range, recorder)?;
                let cold = cold(context, path, search, held, range, recorder)?;
                let cold = f64_of(cold.total().value_at_quantile(0.5)) / 1e3;
                let mut row = vec![(*name).to_owned(), search.name().to_owned()];
                row.extend(pages.clone());
                row.extend([held.name().to_owned(), format!("{hot:.0}"), format!("{cold:.1}")]);
                table.row(row);
            }
            recorder.forget("held");
        }
    }
    recorder.table(table);
    recorder.forget("targets");
    recorder.forget("search");
    let clock = clock_cost();
    recorder.figure("clock_cost", clock.as_secs_f64() * 1e9, unit::NS.told());
    notes(recorder);
    Ok(())
}

/// Counts the index pages that one search reads on average, and that all searches read together.
fn pages(
    context: &Context,
    index: &[u8],
    search: Search,
    range: &Range<u64>,
    recorder: &mut Recorder,
) -> [String; 2] {
    let count = context.parameters.number("searches").min(10_000);
    let mut all_pages = BTreeSet::new();
    let mut counts = Vec::new();
    for target in relative(count, range, context.seed) {
        let mut search_pages = BTreeSet::new();
        floor(index, target, search, |entry| {
            search_pages.insert(page(entry));
        });
        counts.push(u64_of(search_pages.len()));
        all_pages.extend(search_pages);
    }
    recorder.figure("search_pages_mean", mean(&counts), MEAN_COUNT);
    recorder.figure("search_pages_in_all", u64_of(all_pages.len()), unit::COUNT);
    [format!("{:.1}", mean(&counts)), all_pages.len().to_string()]
}

fn relative(count: u64, range: &Range<u64>, seed: u64) -> Vec<u32> {
    let targets = targets(count, range.clone(), seed).into_iter();
    targets
        .map(|target| u32::try_from(target).expect("an index has fewer entries than 2^31"))
        .collect()
}

/// Returns the mean nanoseconds of a search in a loop. Also records the latencies of single
/// searches, which include the cost of reading the clock.
fn hot(
    context: &Context,
    path: &Path,
    search: Search,
    held: Held,
    range: &Range<u64>,
    recorder: &mut Recorder,
) -> Result<f64, ExperimentError> {
    let targets = relative(context.parameters.number("searches"), range, context.seed);
    let file = File::open(path).doing_to("open", path)?;
    let (latency, took) = held.with(&file, |bytes| {
        let mut found = 0_u64;
        let mut search_one = |target: u32| {
            let entry = floor(bytes, std::hint::black_box(target), search, |_| {});
            found = found.wrapping_add(entry.map_or(0, |entry| u64::from(entry.position)));
        };
        for target in targets.iter().take(1000) {
            search_one(*target);
        }
        let started = Instant::now();
        for target in &targets {
            search_one(*target);
        }
        let took = started.elapsed();
        let mut latency = Latency::new();
        for target in &targets {
            let started = Instant::now();
            search_one(*target);
            latency.record(started.elapsed());
        }
        std::hint::black_box(found);
        (latency, took)
    })?;
    let mean = took.as_secs_f64() * 1e9 / f64_of(u64_of(targets.len()));
    recorder.latency("search_hot", &latency);
    recorder.figure("search_hot_mean", mean, unit::NS);
    Ok(mean)
}

/// The first search in an index of which nothing is in memory: reading it whole, or mapping it and
/// meeting pages that are not there.
fn cold(
    context: &Context,
    path: &Path,
    search: Search,
    held: Held,
    range: &Range<u64>,
    recorder: &mut Recorder,
) -> Result<Latency, ExperimentError> {
    let count = context.parameters.number("cold_lookups");
    let mut latency = Latency::new();
    let before = page_cache::device_bytes();
    for target in relative(count, range, context.seed) {
        context.check()?;
        page_cache::drop_file(path)?;
        let file = File::open(path).doing_to("open", path)?;
        let started = Instant::now();
        let found = held.with(&file, |bytes| floor(bytes, target, search, |_| {}))?;
        std::hint::black_box(found);
        latency.record(started.elapsed());
    }
    let bytes = page_cache::device_bytes() - before;
    recorder.latency("search_cold", &latency);
    let told = unit::BYTES.told();
    recorder.figure("search_cold_device_bytes", f64_of(bytes) / f64_of(count.max(1)), told);
    Ok(latency)
}

/// Measures the cost of reading the clock, which is part of every single latency here.
fn clock_cost() -> Duration {
    const TIMES: u32 = 10_000;
    let started = Instant::now();
    for _ in 0..TIMES {
        std::hint::black_box(Instant::now());
    }
    started.elapsed() / TIMES
}

fn pictures(recorder: &mut Recorder) {
    for (targets, where_) in [("uniform", "anywhere"), ("tail", "among the newest")] {
        recorder.picture(
            Picture::new(
                &format!("search-cold-{targets}"),
                &format!("First search in a cold index, for an offset {where_}"),
                "On the heap the whole file is read first. Mapped, a missing page comes with the \
                 kernel's read-ahead. Mapped at random, it comes alone.",
                Kind::percentiles(&["search_cold"]),
            )
            .only("targets", targets),
        );
    }
    recorder.picture(Picture::new(
        "search-hot",
        "A search in memory",
        "The mean time of a search, for offsets anywhere (uniform) and among the newest (tail).",
        Kind::bars(&["search_hot_mean"], "targets"),
    ));
    recorder.picture(Picture::new(
        "search-pages",
        "Pages that all searches together look at",
        "Distinct pages of the index, with a plain binary search and with one that begins in the \
         warm section.",
        Kind::bars(&["search_pages_in_all"], "targets"),
    ));
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "The warm section is the last 8,192 bytes of an index: 1,024 entries of an offset index \
         (Kafka's AbstractIndex).",
    );
    recorder.note(
        "What a missing page of a mapped file brings in is the device's read_ahead_kb (below \
         /sys/block), 128 KiB by default and megabytes on some machines; search_cold_device_bytes \
         tells. Mapped at random, it is the page alone: what the warm section saves is seen there, \
         and where memory is so short that pages of indexes are evicted.",
    );
    recorder.note(
        "search_hot_mean is of a loop without a clock in it; the latencies of single hot searches \
         include the clock's own cost, which clock_cost tells.",
    );
}
