//! Bounds on what is listed: how many entries, and how long a name.

use std::borrow::Cow;

use twox_hash::XxHash3_64;

use crate::internals::text::is_unprintable;
use crate::sorting::DynSort;

/// As long as a topic's name may be; a group's may have 32 KiB.
const NAME_BYTES_MAX: usize = 249;
const HASH_DIGITS: usize = 16;

/// The `limit` items of the highest rank, in that order, and how many others there are. Of equal
/// ones the earlier wins. Holds twice the limit at most, however many items come.
pub fn highest<T, R: Ord>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    rank: impl Fn(&T) -> R,
) -> (Vec<T>, usize) {
    let mut kept = Vec::new();
    let mut all = 0;
    let trim = |kept: &mut Vec<(R, T)>| {
        kept.dyn_sort_by(|one, other| other.0.cmp(&one.0));
        kept.truncate(limit);
    };
    for item in items {
        all += 1;
        kept.push((rank(&item), item));
        if limit <= kept.len() / 2 {
            trim(&mut kept);
        }
    }
    trim(&mut kept);
    let others = all - kept.len();
    (kept.into_iter().map(|(_, item)| item).collect(), others)
}

/// A name that a client chose, as it is where that is harmless. Otherwise it is escaped and cut,
/// and a hash keeps it apart from others: two equal series spoil a scrape.
pub fn bounded(name: &str) -> Cow<'_, str> {
    // Both formats have a place for these two.
    let is_odd = |it: char| is_unprintable(it) && !matches!(it, '\n' | '\t');
    let looks_cut = name.rsplit_once('~').is_some_and(|(_, end)| end.len() == HASH_DIGITS);
    if name.len() <= NAME_BYTES_MAX && !name.contains(is_odd) && !looks_cut {
        return name.into();
    }
    let mut shown = String::from_iter(name.escape_debug().take(NAME_BYTES_MAX));
    shown.truncate(shown.floor_char_boundary(NAME_BYTES_MAX - HASH_DIGITS - 1));
    format!("{shown}~{:0HASH_DIGITS$x}", XxHash3_64::oneshot(name.as_bytes())).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_highest_are_those_of_a_stable_sort() {
        let rank = |item: &usize| item * 7 % 11;
        let mut sorted = Vec::from_iter(0..50);
        sorted.sort_by_key(|item| std::cmp::Reverse(rank(item)));
        for limit in 0..60 {
            let count = limit.min(50);
            assert_eq!(highest(0..50, limit, rank), (sorted[..count].to_vec(), 50 - count));
        }
    }

    #[test]
    fn names_are_short_harmless_and_stay_apart() {
        assert_eq!(bounded("a\"\\\n<b>出発"), "a\"\\\n<b>出発");
        let long = "出".repeat(10_000);
        let names = [&long, &format!("{long}!"), "\0", "\\0", &bounded("\0"), "\u{9b}\u{202e}\r"];
        let shown = BTreeSet::from(names.map(bounded));
        assert_eq!(shown.len(), names.len());
        assert!(shown.iter().all(|it| it.len() <= NAME_BYTES_MAX && !it.contains(is_unprintable)));
    }
}
