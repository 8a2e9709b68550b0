//! Bounds the number of entries in a list, and the length of names.

use std::borrow::Cow;

use twox_hash::XxHash3_64;

use crate::internals::text::is_unprintable;
use crate::sorting::DynSort;

/// This is the longest name of a topic. A group's name may have 32 KiB.
const NAME_BYTES_MAX: usize = 249;
const HASH_DIGITS: usize = 16;

/// Returns the `limit` items of the highest rank, the highest first, and the number of the other
/// items. Among equal ranks the earlier item wins. At most twice `limit` items are held at a time.
pub fn highest<T, R: Ord>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    rank: impl Fn(&T) -> R,
) -> (Vec<T>, usize) {
    let keep_highest = |ranked: &mut Vec<(R, T)>| {
        ranked.dyn_sort_by(|(left_rank, _), (right_rank, _)| right_rank.cmp(left_rank));
        ranked.truncate(limit);
    };
    let mut ranked = Vec::new();
    let mut item_count = 0;
    for item in items {
        item_count += 1;
        ranked.push((rank(&item), item));
        if limit <= ranked.len() / 2 {
            keep_highest(&mut ranked);
        }
    }
    keep_highest(&mut ranked);

    let omitted = item_count - ranked.len();
    (ranked.into_iter().map(|(_, item)| item).collect(), omitted)
}

/// The words that follow a name and count the entries that are not named. Empty if there are none.
pub fn and_more(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" and {count} more") }
}

/// Makes a name that a client chose safe to show. A harmless name is returned unchanged. Any other
/// is escaped and shortened, and gets a hash that keeps it distinct, because two series with equal
/// labels spoil a scrape.
pub fn bounded(name: &str) -> Cow<'_, str> {
    // JSON and the format of the metrics can both represent newlines and tabs.
    let needs_escape =
        |character: char| is_unprintable(character) && !matches!(character, '\n' | '\t');
    // Such a name could collide with the shortened form of another name.
    let looks_shortened = name.rsplit_once('~').is_some_and(|(_, end)| end.len() == HASH_DIGITS);
    if name.len() <= NAME_BYTES_MAX && !name.contains(needs_escape) && !looks_shortened {
        return name.into();
    }

    let mut prefix: String = name.escape_debug().take(NAME_BYTES_MAX).collect();
    prefix.truncate(prefix.floor_char_boundary(NAME_BYTES_MAX - HASH_DIGITS - 1));
    let hash = XxHash3_64::oneshot(name.as_bytes());
    format!("{prefix}~{hash:0HASH_DIGITS$x}").into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_highest_are_those_of_a_stable_sort() {
        let rank = |item: &usize| item * 7 % 11;
        let mut sorted: Vec<_> = (0..50).collect();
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
        assert!(
            shown.iter().all(|name| name.len() <= NAME_BYTES_MAX && !name.contains(is_unprintable))
        );
    }
}
