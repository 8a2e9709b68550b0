//! Loans that overlap.

use super::*;

const BASE_BYTES: u64 = 8 * PIECE_BYTES;

fn complete_reserve(root: &Path) -> Arc<Reserve> {
    let reserve = Reserve::new(root, ByteCount(BASE_BYTES));
    reserve.maintain(ByteCount(0)).expect("the file system holds a reserve");
    assert_eq!(file::reserved_bytes(root), Some(BASE_BYTES));
    reserve
}

#[test]
fn more_loans_than_pieces_each_get_another_attempt() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let reserve = complete_reserve(root.path());
    let mut loans: Vec<Loan> = (0..32).map(|_| reserve.loan(Need::Serving, "a test")).collect();
    assert!(loans.iter_mut().all(Loan::extend));

    // The space stays free for the last loan's attempt, after which nothing new can help it.
    let mut last = loans.pop().expect("there are 32");
    drop(loans);
    assert_eq!(file::reserved_bytes(root.path()), Some(BASE_BYTES / 2));
    assert!(!last.extend());

    drop(last);
    assert_eq!(file::reserved_bytes(root.path()), Some(BASE_BYTES));
}

#[test]
fn serving_does_not_share_what_only_freeing_may_have() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let reserve = complete_reserve(root.path());
    let mut serving = reserve.loan(Need::Serving, "a test");
    let mut freeing = reserve.loan(Need::Freeing, "a test");
    while freeing.extend() {}
    assert_eq!(file::reserved_bytes(root.path()), Some(BASE_BYTES / 8));
    assert!(!serving.extend());
}
