//! Small changes of valid input.

use std::ops::Range;

use uringlog::format::varint;

use super::dice::Dice;

/// Separators, escapes, and characters whose length changes with their case or encoding.
const MARKS: &[&str] = &[
    " ", "\t", "\n", "\r\n", "\r", "\0", "\x01", "\u{feff}", "\u{a0}", "\u{2028}", "é", "İ", "ẞ",
    "😀", "\\", "\\\n", "\\u", "\\ud800", "\"", "'", "=", ":", ",", ";", ".", "-", "+", "#", "/",
    "//", "/*", "[", "]", "{", "}", "(", ")", "$", "${", "*", "%", "=2C",
];
const ODD_NUMBERS: &str = "18446744073709551615|18446744073709551616|9223372036854775808|\
                           4294967295|-0|1e308|1e-320|NaN|Infinity|0.5|0x10|";

pub fn bytes(dice: &mut Dice, bytes: &mut Vec<u8>) {
    for _ in 0..dice.pick(&[1, 1, 1, 2, 4]) {
        let span = span(dice, bytes.len());
        let at = span.start;
        match dice.below(14) {
            _ if bytes.is_empty() => *bytes = dice.bytes(30),
            0 | 1 => bytes[at] ^= 1 << dice.below(8),
            2 => bytes[at] = bytes[at].wrapping_add_signed(dice.pick(&[-2, -1, 1, 2])),
            3..=7 => {
                let width = dice.pick(&[1, 2, 4, 4, 8, 8]);
                number(dice, bytes, at, width);
            }
            8 => {
                let mut number = Vec::new();
                let width = dice.pick(&[4, 8]);
                varint::put_i64(&mut number, dice.edge(width));
                replace(bytes, at..at + 1, &number);
            }
            9 => bytes.truncate(at),
            10 => replace(bytes, span, &[]),
            11 => bytes[span].fill(dice.pick(&[0, 0xff])),
            12 => replace(bytes, at..at, &dice.bytes(8)),
            _ => repeat(dice, bytes, span),
        }
    }
}

/// Overwrites a big-endian field, as far as it is there.
pub fn number(dice: &mut Dice, bytes: &mut [u8], at: usize, width: usize) {
    let number = dice.edge(width).to_be_bytes();
    bytes.iter_mut().skip(at).zip(&number[8 - width..]).for_each(|(old, new)| *old = *new);
}

pub fn text(dice: &mut Dice, text: &mut Vec<u8>) {
    for _ in 0..dice.pick(&[1, 1, 1, 2, 4]) {
        let span = span(dice, text.len());
        let at = span.start;
        match dice.below(10) {
            0..=2 => {
                let from = at + text[at..].iter().take_while(|byte| !byte.is_ascii_digit()).count();
                let to =
                    from + text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
                replace(text, from..to, decimal(dice).as_bytes());
            }
            3 | 4 => replace(text, at..at, dice.pick(MARKS).as_bytes()),
            5 => replace(text, span, dice.pick(MARKS).as_bytes()),
            6 => text[span].make_ascii_uppercase(),
            7 => replace(text, span, &[]),
            8 => repeat(dice, text, span),
            _ => bytes(dice, text),
        }
    }
}

pub fn string(dice: &mut Dice, valid: &str) -> String {
    let mut bytes = valid.as_bytes().to_vec();
    text(dice, &mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

pub fn decimal(dice: &mut Dice) -> String {
    match dice.pick(&[0, 1, 4, 4, 8, 8]) {
        0 => dice.word(ODD_NUMBERS).to_owned(),
        width => dice.edge(width).to_string(),
    }
}

/// Drops, repeats or moves one item.
pub fn order<T: Clone>(dice: &mut Dice, items: &mut Vec<T>) {
    let one = dice.below(items.len());
    let other = dice.below(items.len());
    match dice.below(3) {
        _ if items.is_empty() => {}
        0 => drop(items.remove(one)),
        1 => items.insert(other, items[one].clone()),
        _ => items.swap(one, other),
    }
}

fn span(dice: &mut Dice, length: usize) -> Range<usize> {
    let at = dice.below(length);
    let most = dice.pick(&[1, 4, 16, 128]);
    at..length.min(at + 1 + dice.below(most))
}

fn repeat(dice: &mut Dice, bytes: &mut Vec<u8>, span: Range<usize>) {
    let to = if dice.one_in(2) { span.end } else { dice.below(bytes.len()) };
    let copies = bytes[span].repeat(if dice.one_in(200) { 500 } else { 1 });
    replace(bytes, to..to, &copies);
}

fn replace(bytes: &mut Vec<u8>, span: Range<usize>, with: &[u8]) {
    let length = bytes.len();
    let end = span.start + with.len();
    bytes.resize(length + with.len(), 0);
    bytes.copy_within(span.end..length, end);
    bytes[span.start..end].copy_from_slice(with);
    bytes.truncate(length + with.len() - span.len());
}
