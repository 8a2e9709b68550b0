//! Finds and corrects a single flipped bit. Bit 0 is the lowest bit of the first byte.

/// CRC-32C's polynomial, lowest bit first.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Inverts one bit.
pub fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// Whether two slices have equal lengths and differ in at most one bit.
pub fn is_within_a_bit(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let differing_bits: u32 = left.iter().zip(right).map(|(a, b)| (a ^ b).count_ones()).sum();
    differing_bits <= 1
}

/// Whether two slices have equal lengths and differ in at most one byte.
pub fn is_within_a_byte(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let second_difference = left.iter().zip(right).filter(|(a, b)| a != b).nth(1);
    second_difference.is_none()
}

/// Finds the bit whose flip gives `bytes` the CRC-32C `crc`. Returns `None` if there is no such
/// bit, or if the CRC already matches.
pub fn locate(bytes: &[u8], crc: u32) -> Option<usize> {
    let crc_difference = crc32c::crc32c(bytes) ^ crc;
    if crc_difference == 0 {
        return None;
    }

    // A flip changes the CRC by a value that depends only on the bit's distance from the end. One
    // step of the CRC's shift register turns that value into the value for the preceding bit, so a
    // single backward pass tries all bits.
    let mut effect_of_flip = 1;
    for bit in (0..8 * bytes.len()).rev() {
        let shifted_out = effect_of_flip & 1;
        effect_of_flip = (effect_of_flip >> 1) ^ (shifted_out * POLYNOMIAL);
        if effect_of_flip == crc_difference {
            return Some(bit);
        }
    }
    None
}

/// Tries each of `bits`, and keeps the first flip after which `is_intact` accepts the bytes.
/// Returns `false`, and leaves the bytes unchanged, if no flip helps.
pub fn correct(
    bytes: &mut [u8],
    bits: impl IntoIterator<Item = usize>,
    is_intact: impl Fn(&[u8]) -> bool,
) -> bool {
    for bit in bits {
        flip(bytes, bit);
        if is_intact(bytes) {
            return true;
        }
        flip(bytes, bit);
    }
    false
}
