//! Shares the variants of tests out among them, so that a small run covers each variant.

use crate::size::sized;

/// Returns all variants of a test at the large size, and at the small size the one that the test's
/// name chooses.
pub fn sampled<T, const N: usize>(variants: [T; N]) -> impl Iterator<Item = T> {
    let first = sized(choice(&test_name(), N), 0);
    variants.into_iter().skip(first).take(sized(1, N))
}

/// The standard library's hash may change between versions of Rust; a checksum does not.
fn choice(name: &str, count: usize) -> usize {
    crc32c::crc32c(name.as_bytes()) as usize % count
}

/// libtest names a test's thread after the test. A thread that the test spawns has only the name
/// that the kernel passes on, which is the first 15 bytes of the test's.
fn test_name() -> String {
    if let Some(name) = std::thread::current().name() {
        return name.to_owned();
    }
    let inherited = rustix::thread::name().expect("every thread has a name in the kernel");
    inherited.to_string_lossy().into_owned()
}

#[test]
fn the_name_of_a_test_chooses_its_variant_on_any_thread() {
    // This is the published check value of CRC-32C.
    assert_eq!(choice("123456789", 1000), 0xE306_9283 % 1000);
    let sample = || Vec::from_iter(sampled(std::array::from_fn::<_, 1000, _>(|index| index)));
    let expected = sized(vec![choice("123456789", 1000)], Vec::from_iter(0..1000));
    let test = move || {
        assert_eq!(sample(), expected);
        assert_eq!(std::thread::spawn(sample).join().expect("it ends"), expected);
    };
    let named = std::thread::Builder::new().name("123456789".to_owned());
    named.spawn(test).expect("a thread").join().expect("it passes");
}
