//! Acts on the survey of a catalog's segments: rewrites, copies or drops them.

use super::RemoteError;
use super::repair::{Repair, Repaired};
use super::rewrite::Rewriter;
use super::survey::{self, Health};
use crate::broker::files::catalog::StoredCatalog;
use crate::broker::files::tiered;
use crate::bucket::Object;
use crate::config::TopicConfigs;
use crate::format::checkpoint::EpochStart;
use crate::format::remote::{Catalog, RemoteSegment};
use crate::inspect::words::plural;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

const CLAIM_FIRST: &str = "only the owner of the prefix may write to it. If this directory \
    replaces the original, run `uringlog remote claim` on it, and repair again";

/// A listed segment whose `.log` is missing or damaged.
struct LostLog {
    base: Offset,
    fault: ObjectError,
}

impl Repair<'_> {
    /// Completes the segments whose `.log` is intact, and drops the others if that is accepted.
    pub(super) fn mend(
        &self,
        objects: Objects<'_>,
        listing: &[Object],
        stored: &mut StoredCatalog,
        done: &mut Repaired,
    ) -> Result<(), RemoteError> {
        let mut spans = Vec::from_iter(stored.evicted());
        let states = survey::run(objects, listing, &spans, self.options.rechecks)?;
        let epochs = stored.catalog.epochs.clone();
        let rewriter = self.rewriter(objects, objects, listing, &epochs);
        let mut lost = Vec::new();
        for (number, health) in states.into_iter().enumerate() {
            let old = spans[number].segment;
            let fault = match health {
                Health::Sound => continue,
                Health::Lost(fault) => {
                    lost.push(LostLog { base: old.base, fault });
                    continue;
                }
                Health::Incomplete(fault) => fault,
            };
            if !self.stopped.may_write(objects.bucket)? {
                done.faults.push(format!("{fault}, and can be rebuilt, but {CLAIM_FIRST}"));
                continue;
            }
            match rewriter.rewrite(&spans[..number], &old) {
                Ok(new) => {
                    spans[number].segment = new;
                    replace_segment(&mut stored.catalog, new);
                    done.changes.push(format!("{fault}, so segment {} was rebuilt", old.base));
                }
                Err(RemoteError::Damaged(fault)) => lost.push(LostLog { base: old.base, fault }),
                Err(error @ RemoteError::Store(_)) => return Err(error),
                Err(error) => done.faults.push(format!("{fault}, and its rebuild failed: {error}")),
            }
        }
        if self.options.accepts_loss {
            drop_lost(stored, &lost);
        } else {
            done.faults.extend(lost.iter().map(|log| self.advice(log)));
        }
        Ok(())
    }

    /// Copies the segments to the prefix of the new topic, because those of the old one are deleted
    /// with it.
    pub(super) fn import(
        &self,
        source: Objects<'_>,
        listing: &[Object],
        stored: &mut StoredCatalog,
        done: &mut Repaired,
    ) -> Result<(), RemoteError> {
        let spans = Vec::from_iter(stored.evicted());
        let from = source.partition.prefix();
        if !spans.is_empty() && !self.stopped.may_write(source.bucket)? {
            let reason = format!("the objects in {from} have to be copied, but {CLAIM_FIRST}");
            return Err(RemoteError::Refused(reason));
        }
        let states = survey::run(source, listing, &spans, false)?;
        let target = Objects { partition: &self.name, ..source };
        let copies = source.bucket.list(&self.name.prefix())?;
        let epochs = stored.catalog.epochs.clone();
        let rewriter = self.rewriter(source, target, &copies, &epochs);
        let mut lost = Vec::new();
        for (number, health) in states.into_iter().enumerate() {
            let old = &spans[number].segment;
            let copied = match health {
                Health::Lost(fault) => Err(RemoteError::Damaged(fault)),
                Health::Sound | Health::Incomplete(_) => rewriter.rewrite(&spans[..number], old),
            };
            match copied {
                Ok(new) => replace_segment(&mut stored.catalog, new),
                Err(RemoteError::Damaged(fault)) if self.options.accepts_loss => {
                    lost.push(LostLog { base: old.base, fault });
                }
                Err(RemoteError::Damaged(fault)) => {
                    return Err(RemoteError::Refused(format!(
                        "{fault}; copy the imported topic's objects to this prefix, or give the \
                         records up with --accept-loss"
                    )));
                }
                Err(error) => return Err(error),
            }
        }
        drop_lost(stored, &lost);
        stored.catalog.partition = self.name.clone();
        let count = plural(stored.catalog.segments.len(), "segment");
        done.changes.push(format!("copied {count} from {from} to {}", self.name.prefix()));
        if tiered::switch(&self.topic.overrides).is_none() {
            done.changes.push(format!(
                "the topic is not tiered, so its objects never expire; after the start, run \
                 `uringlog topic alter {} -c remote.storage.enable=true`",
                self.name.topic
            ));
        }
        Ok(())
    }

    fn rewriter<'a>(
        &'a self,
        source: Objects<'a>,
        target: Objects<'a>,
        target_listing: &'a [Object],
        epochs: &'a [EpochStart],
    ) -> Rewriter<'a> {
        Rewriter {
            source,
            target,
            target_listing,
            folder: &self.folder.path,
            config: TopicConfigs::new(self.options.config).resolve(&self.topic.overrides),
            epochs,
            broker: self.stopped.broker,
        }
    }

    fn advice(&self, log: &LostLog) -> String {
        let recheck = if self.options.rechecks { " --recheck" } else { "" };
        format!(
            "{}; put the object back, or give its records up with `uringlog remote repair \
             --accept-loss{recheck} --topic {}` on this directory",
            log.fault, self.name.topic
        )
    }
}

/// Replaces the segment that has the same base offset.
fn replace_segment(catalog: &mut Catalog, new: RemoteSegment) {
    let found = catalog.segments.binary_search_by_key(&new.base, |segment| segment.base);
    catalog.segments[found.expect("the spans come from this catalog")] = new;
}

fn drop_lost(stored: &mut StoredCatalog, lost: &[LostLog]) {
    if !lost.is_empty() {
        drop_segments(stored, &Vec::from_iter(lost.iter().map(|log| log.base)));
    }
}

/// Drops the segments with these sorted bases. The local segments are uploaded anew, so that none
/// is evicted into a gap.
fn drop_segments(stored: &mut StoredCatalog, bases: &[Offset]) {
    let kept = stored.evicted().filter(|span| bases.binary_search(&span.segment.base).is_err());
    // A kept segment is cut to its span, because the part that a dropped segment overlapped may
    // hold records that were truncated from the log.
    let segments = kept.map(|span| RemoteSegment { end: span.end, ..span.segment }).collect();
    stored.catalog.segments = segments;
    stored.catalog.truncate(stored.local_base);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::names::TopicName;
    use crate::format::remote::{RemotePartition, SegmentId};
    use crate::inspect::remote::losses;
    use crate::units::{ByteCount, PartitionId, Timestamp, TopicId};

    /// The gaps after a drop from a catalog whose segments overlap each other and the disk's.
    fn gaps_without(bases: &[u64]) -> Vec<(u64, u64)> {
        let topic = TopicName::new("events").expect("a valid name");
        let name = RemotePartition { topic, topic_id: TopicId([1; 16]), partition: PartitionId(0) };
        let mut catalog = Catalog::new(name, Offset(2));
        for (base, end) in [(0, 10), (5, 12), (12, 20), (20, 30)] {
            catalog.push(RemoteSegment {
                id: SegmentId::default(),
                base: Offset(base),
                end: Offset(end),
                size: ByteCount(1),
                max_timestamp: Timestamp(0),
                index_bytes: [0; 5],
            });
        }
        let mut stored = StoredCatalog { catalog, local_base: Offset(15) };
        drop_segments(&mut stored, &Vec::from_iter(bases.iter().copied().map(Offset)));
        assert_eq!(stored.catalog.end, Offset(15));
        losses::gaps(&stored).iter().map(|gap| (gap.start.0, gap.end.0)).collect()
    }

    #[test]
    fn a_gap_is_exactly_the_span_that_only_the_dropped_segment_had() {
        assert_eq!(gaps_without(&[5]), [(5, 12)]);
        assert_eq!(gaps_without(&[0, 12]), [(2, 5), (12, 15)]);
        assert_eq!(gaps_without(&[0, 5, 12]), [(2, 15)]);
    }
}
