//! Rebuilds a catalog from the manifests, backwards from the first local segment.
//!
//! A restored server assigns offsets a second time, so the bucket may have two *histories*:
//! different records at the same offsets. Once they differ they never agree again, so if a segment
//! shares one batch with the log, all its earlier batches belong to the log too.

use std::cmp::Reverse;

use super::evidence::{self, Evidence, Fit};
use super::losses::Report;
use super::{READS_MAX, RemoteError};
use crate::broker::files::catalog::StoredCatalog;
use crate::bucket::Object;
use crate::format::remote::{Catalog, Manifest, ObjectKind, ObjectName, RemoteSegment};
use crate::internals::parallel;
use crate::log::replication::epochs::LeaderEpochs;
use crate::query::time::utc;
use crate::sorting::DynSort;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

/// Returns the manifests of the log between `start` and its first local segment, oldest first.
/// Where two segments overlap, the end of the earlier one is lowered to the base of the later one.
pub(super) fn chain(
    objects: Objects<'_>,
    listing: &[Object],
    evidence: &Evidence,
    start: Offset,
    report: &Report<'_>,
) -> Result<Vec<Manifest>, RemoteError> {
    let all = manifests(objects, listing, evidence.local_base.unwrap_or(Offset::MAX))?;
    link(objects, all, evidence, start, report)
}

/// Like [`chain`], from manifests that have been read.
pub(super) fn link(
    objects: Objects<'_>,
    mut left: Vec<Manifest>,
    evidence: &Evidence,
    start: Offset,
    report: &Report<'_>,
) -> Result<Vec<Manifest>, RemoteError> {
    let mut end = evidence.local_base.unwrap_or(Offset::MAX);
    let mut chain = Vec::<Manifest>::new();
    left.retain(|manifest| start < manifest.segment.end);
    left.dyn_sort_by(|a, b| a.segment.end.cmp(&b.segment.end));
    let mut candidates = Vec::new();
    let mut is_after_gap = false;
    while start < end {
        if let Some(from) = report.gap_before(end) {
            end = from;
            continue;
        }
        // After a gap nothing says where the log's segment ended, so overlapping ones compete.
        let beyond = match left.last() {
            Some(latest) if is_after_gap => latest.segment.base,
            _ => Offset(end.0 - 1),
        };
        let first_candidate = left.partition_point(|manifest| manifest.segment.end <= beyond);
        candidates.extend(left.drain(first_candidate..));
        candidates.retain(|manifest| manifest.segment.base < end);

        let next = chain.last().map(|manifest| &manifest.segment);
        let next = next.filter(|segment| segment.base == end);
        let chosen = choose(objects, evidence, &candidates, end, next)?.cloned();
        is_after_gap = chosen.is_none();
        if let Some(mut manifest) = chosen {
            manifest.segment.end = manifest.segment.end.min(end);
            end = manifest.segment.base;
            chain.push(manifest);
        } else {
            candidates.clear();
            end = left.last().map_or(start, |manifest| manifest.segment.end);
        }
    }
    chain.reverse();
    Ok(chain)
}

/// Fills an empty catalog. The catalog ends at the first local segment, so the server uploads the
/// rest.
pub(super) fn catalog(
    mut catalog: Catalog,
    chain: &[Manifest],
    evidence: &Evidence,
) -> StoredCatalog {
    let mut epochs = LeaderEpochs::default();
    for Manifest { segment, epochs: within, .. } in chain {
        catalog.push(*segment);
        for entry in within.iter().filter(|entry| entry.start < segment.end) {
            epochs.assign(entry.epoch, entry.start);
        }
    }
    let local_base = evidence.local_base.unwrap_or(catalog.end);
    catalog.end = local_base;
    catalog.epochs = epochs.entries().to_vec();
    // Retention cuts the leader epochs before the checkpoint follows. Offsets before those epochs
    // have expired, and their absence is no loss.
    let first = chain.first().map_or(local_base, |manifest| manifest.segment.base);
    catalog.advance_log_start(evidence.noted_start().min(first));
    StoredCatalog { catalog, local_base }
}

/// The intact manifests of the segments that begin before `end`.
pub(super) fn manifests(
    objects: Objects<'_>,
    listing: &[Object],
    end: Offset,
) -> Result<Vec<Manifest>, RemoteError> {
    let is_wanted = |name: &ObjectName| name.kind == ObjectKind::Manifest && name.base < end;
    let names: Vec<_> = evidence::names(listing).filter(is_wanted).collect();
    let read = parallel::try_map(names.into_iter(), READS_MAX, |name| {
        // A single corrupted response must not count as damage, so a failed read is repeated.
        match objects.manifest(name).or_else(|_| objects.manifest(name)) {
            Ok(manifest) => Ok(Some(manifest)),
            Err(ObjectError::Damaged(..)) => Ok(None),
            Err(ObjectError::Store(error)) => Err(error),
        }
    })?;
    Ok(read.into_iter().flatten().collect())
}

/// Chooses the segment that has the log's last offsets before `end`. `next` begins at `end`.
fn choose<'a>(
    objects: Objects<'_>,
    evidence: &Evidence,
    candidates: &'a [Manifest],
    end: Offset,
    next: Option<&RemoteSegment>,
) -> Result<Option<&'a Manifest>, RemoteError> {
    let mut fits = Vec::new();
    for candidate in candidates {
        fits.push((evidence.fit(objects, candidate, end, next)?, candidate));
    }
    fits.retain(|&(fit, _)| Fit::Refuted < fit);
    let best = fits.iter().map(|&(fit, _)| fit).max();
    fits.retain(|&(fit, _)| Some(fit) == best);
    let equals = fits.iter().map(|&(_, manifest)| manifest);

    // A repair leaves an incomplete segment beside the newer one that replaces it.
    let rank = |manifest: &&Manifest| (manifest.segment.base, Reverse(manifest.uploaded));
    let Some(chosen) = equals.clone().min_by_key(rank) else { return Ok(None) };
    let key = |manifest: &Manifest| {
        let key = objects.partition.key(&manifest.segment, ObjectKind::Log);
        format!("{key} (uploaded {} UTC)", utc(manifest.uploaded.0))
    };
    let mut rival = None;
    for other in equals {
        if !have_same_records(objects, &chosen.segment, &other.segment, end)? {
            rival = Some(key(other));
        }
    }
    if rival.is_none() && best < Some(Fit::Confirmed) {
        rival = evidence.rival_without_manifest(&chosen.segment).map(|object| object.to_string());
    }
    match rival {
        None => Ok(Some(chosen)),
        Some(rival) => Err(RemoteError::Refused(format!(
            "the bucket has two histories before offset {end}, and nothing shows whether {} or \
             {rival} belongs to this log; compare them with `uringlog dump`, and name the right \
             one with --prefer",
            key(chosen)
        ))),
    }
}

/// Whether two segments have the same records before `end`. Replicas roll at different offsets, so
/// different segments may still have one history.
fn have_same_records(
    objects: Objects<'_>,
    one: &RemoteSegment,
    other: &RemoteSegment,
    end: Offset,
) -> Result<bool, RemoteError> {
    if one.id.log == other.id.log || (one.base, one.end) == (other.base, other.end) {
        return Ok(one.id.log == other.id.log);
    }
    let last = |segment| objects.batch_from(segment, Offset(end.0 - 1));
    let last_of_one = last(one)?;
    let last_of_other = last(other)?;
    Ok(last_of_one.is_some() && last_of_one == last_of_other)
}
