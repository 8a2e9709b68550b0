//! A recursive-descent parser for the syntax of RE2/J.
//!
//! Only whether a whole name matches is of interest, so groups capture nothing, and greedy and lazy
//! repetitions are the same.

use std::collections::BTreeSet;

use regex_syntax::hir::{ClassUnicode, Hir, Look, Repetition};

use super::PatternError::{self, Syntax};
use super::classes::{self, Classes};
use super::{PATTERN_DEPTH_MAX, Subject};
use crate::format::names::TOPIC_NAME_BYTES_MAX;
use crate::units::usize_of;

/// RE2/J's largest number in `{n,m}`.
const REPEAT_COUNT_MAX: u32 = 1_000;

const INVALID_ESCAPE: PatternError = Syntax("invalid escape sequence");
const INVALID_GROUP: PatternError = Syntax("invalid or unsupported syntax after (?");
const MISSING_BRACKET: PatternError = Syntax("missing closing ]");

/// The flags of `(?ims)`. They hold until the end of the enclosing group.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_takes_newline: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FlagChange {
    Set,
    Clear,
}

impl Flags {
    fn change(&mut self, letters: &str, change: FlagChange) {
        let is_set = change == FlagChange::Set;
        for letter in letters.chars() {
            match letter {
                'i' => self.ignores_case = is_set,
                'm' => self.is_multi_line = is_set,
                's' => self.dot_takes_newline = is_set,
                _ => {}
            }
        }
    }
}

/// The least and the greatest number of repetitions of an item.
#[derive(Clone, Copy)]
struct Count {
    min: u32,
    max: Option<u32>,
}

struct Parser<'a> {
    /// The part of the pattern that has not been read yet.
    rest: &'a str,
    subject: Subject,
    flags: Flags,
    /// The number of open parentheses.
    depth: usize,
    group_names: BTreeSet<&'a str>,
    classes: Classes,
}

pub(super) fn parse(text: &str, subject: Subject) -> Result<Hir, PatternError> {
    let mut parser = Parser {
        rest: text,
        subject,
        flags: Flags::default(),
        depth: 0,
        group_names: BTreeSet::new(),
        classes: Classes::new(subject),
    };
    let tree = parser.alternatives()?;
    if parser.rest.is_empty() { Ok(tree) } else { Err(Syntax("unexpected )")) }
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self) -> Result<Hir, PatternError> {
        let mut alternatives = vec![self.sequence()?];
        while self.skip("|") {
            alternatives.push(self.sequence()?);
        }
        Ok(Hir::alternation(alternatives))
    }

    fn sequence(&mut self) -> Result<Hir, PatternError> {
        let mut items = Vec::new();
        let mut may_repeat = false;
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            if let Some(count) = self.count()? {
                if !may_repeat {
                    return Err(Syntax("a repetition follows nothing that can be repeated"));
                }
                may_repeat = false;
                // A question mark after the operator makes it lazy, which changes nothing here.
                self.skip("?");
                let item = items.pop().expect("an item may be repeated");
                items.push(self.repeated(item, count));
                continue;
            }
            // RE2/J refuses a repetition of a literal brace that is not escaped.
            let is_brace = self.rest.starts_with('{');
            let items_before = items.len();
            self.item(&mut items)?;
            if items_before < items.len() {
                may_repeat = !is_brace;
            }
        }
        Ok(Hir::concat(items))
    }

    /// Reads a repetition operator, if one is next. A brace that does not begin a count is a
    /// literal.
    fn count(&mut self) -> Result<Option<Count>, PatternError> {
        for (operator, min, max) in [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))] {
            if self.skip(operator) {
                return Ok(Some(Count { min, max }));
            }
        }
        let Some((count, rest)) = count_in_braces(self.rest) else { return Ok(None) };
        let max = count.max.unwrap_or(count.min);
        if max < count.min || REPEAT_COUNT_MAX < max {
            return Err(Syntax("a repeat count is above 1000, or the counts are out of order"));
        }
        self.rest = rest;
        Ok(Some(count))
    }

    /// Builds the repetition of an item. The compiler copies the item for each counted repetition,
    /// so counts beyond the length of any topic name are simplified away.
    fn repeated(&self, item: Hir, count: Count) -> Hir {
        let Count { min, mut max } = count;
        if self.subject == Subject::TopicName {
            let item_bytes = item.properties().minimum_len().unwrap_or(0);
            let shortest_match_bytes = item_bytes.saturating_mul(usize_of(min.into()));
            if TOPIC_NAME_BYTES_MAX < shortest_match_bytes {
                return Hir::fail();
            }
            if max.is_some_and(|max| TOPIC_NAME_BYTES_MAX <= usize_of(max.into())) {
                max = None;
            }
        }
        Hir::repetition(Repetition { min, max, greedy: true, sub: Box::new(item) })
    }

    /// Reads the next item and appends it to `items`. A group that only sets flags appends nothing,
    /// and `\Q..\E` appends one item for each character.
    fn item(&mut self, items: &mut Vec<Hir>) -> Result<(), PatternError> {
        if self.skip("(") {
            if let Some(group) = self.group()? {
                items.push(group);
            }
        } else if self.skip(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            for character in quoted.chars() {
                let class = self.range(character.into(), character.into())?;
                items.push(self.classes.finish(class));
            }
        } else if let Some(look) = self.assertion() {
            items.push(Hir::look(look));
        } else {
            let class = self.one_character()?;
            items.push(self.classes.finish(class));
        }
        Ok(())
    }

    /// Reads an assertion such as `^` or `\b`, if one is next.
    fn assertion(&mut self) -> Option<Look> {
        let is_multi_line = self.flags.is_multi_line;
        let assertions = [
            ("^", if is_multi_line { Look::StartLF } else { Look::Start }),
            ("$", if is_multi_line { Look::EndLF } else { Look::End }),
            (r"\A", Look::Start),
            (r"\z", Look::End),
            (r"\b", Look::WordAscii),
            (r"\B", Look::WordAsciiNegate),
        ];
        for (text, look) in assertions {
            if self.skip(text) {
                return Some(look);
            }
        }
        None
    }

    /// Reads what follows an opening parenthesis. The result is `None` if it only sets flags.
    fn group(&mut self) -> Result<Option<Hir>, PatternError> {
        let outer_flags = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            self.group_name()?;
        } else if self.skip("?") {
            self.set_flags()?;
            if self.skip(")") {
                return Ok(None);
            }
            if !self.skip(":") {
                return Err(INVALID_GROUP);
            }
        }

        if self.depth == PATTERN_DEPTH_MAX {
            return Err(PatternError::TooLarge);
        }
        self.depth += 1;
        let inner = self.alternatives()?;
        self.depth -= 1;
        self.flags = outer_flags;
        if self.skip(")") { Ok(Some(inner)) } else { Err(Syntax("missing closing )")) }
    }

    fn group_name(&mut self) -> Result<(), PatternError> {
        let name = self.take_while(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        if name.is_empty() || !self.skip(">") {
            return Err(INVALID_GROUP);
        }
        if self.group_names.insert(name) { Ok(()) } else { Err(Syntax("two groups have one name")) }
    }

    /// Reads the letters of the flags to set, and after a hyphen those of the flags to clear.
    fn set_flags(&mut self) -> Result<(), PatternError> {
        let letters_to_set = self.flag_letters();
        self.flags.change(letters_to_set, FlagChange::Set);
        if self.skip("-") {
            let letters_to_clear = self.flag_letters();
            if letters_to_clear.is_empty() {
                return Err(INVALID_GROUP);
            }
            self.flags.change(letters_to_clear, FlagChange::Clear);
        }
        Ok(())
    }

    /// Reads the letters of flags. `U` swaps greedy and lazy repetitions, and so has no effect
    /// here.
    fn flag_letters(&mut self) -> &'a str {
        self.take_while(|letter| "imsU".contains(letter))
    }

    /// Reads an item that matches one character.
    fn one_character(&mut self) -> Result<ClassUnicode, PatternError> {
        if self.skip(".") {
            let mut class = classes::range(0, char::MAX.into());
            if !self.flags.dot_takes_newline {
                class.difference(&classes::range('\n'.into(), '\n'.into()));
            }
            return Ok(class);
        }
        if self.skip("[") {
            return self.bracketed();
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let code = self.code_point()?;
        self.range(code, code)
    }

    /// Reads what follows an opening bracket. The first member may be a closing bracket.
    fn bracketed(&mut self) -> Result<ClassUnicode, PatternError> {
        let is_negated = self.skip("^");
        let mut ranges = self.member()?.ranges().to_vec();
        while !self.skip("]") {
            ranges.extend(self.member()?.iter());
        }
        let mut class = ClassUnicode::new(ranges);
        if is_negated {
            class.negate();
        }
        Ok(class)
    }

    /// Reads a named class, a character or a range. A hyphen that ends no range is a character.
    fn member(&mut self) -> Result<ClassUnicode, PatternError> {
        if let Some(class) = self.posix_class()? {
            return Ok(class);
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let first = self.code_point()?;
        let mut last = first;
        if !self.rest.starts_with("-]") && self.skip("-") {
            last = self.code_point()?;
        }
        if last < first {
            return Err(Syntax("a range of characters is out of order"));
        }
        self.range(first, last)
    }

    /// Reads a class such as `[:alpha:]` or `[:^digit:]`, if one is next.
    fn posix_class(&mut self) -> Result<Option<ClassUnicode>, PatternError> {
        if !self.rest.starts_with("[:") {
            return Ok(None);
        }
        let Some((opening_and_name, rest)) = self.rest.split_once(":]") else {
            // The search has scanned the whole rest of the pattern.
            self.classes.spend(self.rest.len())?;
            return Ok(None);
        };
        self.rest = rest;
        let name = opening_and_name.strip_prefix("[:").unwrap_or_default();
        let after_caret = name.strip_prefix('^');
        let class = classes::posix(after_caret.unwrap_or(name))?;
        self.fold_and_negate(class, after_caret.is_some()).map(Some)
    }

    /// Reads a class such as `\w`, `\pL` or `\P{Greek}`, if one is next.
    fn escaped_class(&mut self) -> Result<Option<ClassUnicode>, PatternError> {
        let Some(escaped) = self.rest.strip_prefix('\\') else { return Ok(None) };
        let letter = escaped.chars().next().ok_or(INVALID_ESCAPE)?;
        let is_negated = letter.is_ascii_uppercase();
        if let Some(class) = classes::perl(letter) {
            self.rest = &escaped[1..];
            return self.fold_and_negate(class, is_negated).map(Some);
        }
        // A Unicode class has a name of one letter, or a name in braces.
        let Some(after_letter) = escaped.strip_prefix(['p', 'P']) else { return Ok(None) };
        let name_and_rest = match after_letter.strip_prefix('{') {
            Some(braced) => braced.split_once('}'),
            None => after_letter.split_at_checked(1),
        };
        let (name, rest) = name_and_rest.ok_or(INVALID_ESCAPE)?;
        self.rest = rest;

        // Both `\P` and a caret before the name negate the class, so together they cancel out.
        let after_caret = name.strip_prefix('^');
        let class = classes::unicode(after_caret.unwrap_or(name))?;
        let has_caret = after_caret.is_some();
        self.fold_and_negate(class, is_negated != has_caret).map(Some)
    }

    /// Applies the flag `i` to a named class, and then the negation.
    fn fold_and_negate(
        &mut self,
        class: ClassUnicode,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        let mut class = self.classes.with_cases(class, self.flags.ignores_case)?;
        if is_negated {
            class.negate();
        }
        Ok(class)
    }

    fn range(&mut self, first: u32, last: u32) -> Result<ClassUnicode, PatternError> {
        self.classes.with_cases(classes::range(first, last), self.flags.ignores_case)
    }

    /// Reads one character, which may be escaped. Only in brackets can the pattern end before it.
    fn code_point(&mut self) -> Result<u32, PatternError> {
        let character = self.take().ok_or(MISSING_BRACKET)?;
        if character == '\\' { self.escape().ok_or(INVALID_ESCAPE) } else { Ok(character.into()) }
    }

    /// Reads what follows a backslash, and returns the code point that it stands for.
    fn escape(&mut self) -> Option<u32> {
        let character = match self.take()? {
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'x' => return self.hexadecimal(),
            first @ '0'..='7' => return self.octal(first),
            other if other.is_ascii_alphanumeric() => return None,
            other => other,
        };
        Some(character.into())
    }

    /// Reads what follows `\x`: two digits, or any number of digits in braces.
    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.skip("{") {
            let high = self.digit(16)?;
            let low = self.digit(16)?;
            return Some(high * 16 + low);
        }
        let digits = self.take_while(|digit| digit.is_ascii_hexdigit());
        let code = u32::from_str_radix(digits, 16).ok()?;
        let is_closed = self.skip("}");
        (is_closed && code <= char::MAX.into()).then_some(code)
    }

    /// Reads the rest of an octal escape of up to three digits. A single digit other than 0 would
    /// be a backreference, which RE2/J lacks.
    fn octal(&mut self, first: char) -> Option<u32> {
        let first = first.to_digit(8)?;
        let Some(second) = self.digit(8) else { return (first == 0).then_some(0) };
        let code = first * 8 + second;
        Some(self.digit(8).map_or(code, |third| code * 8 + third))
    }

    fn digit(&mut self, radix: u32) -> Option<u32> {
        let digit = self.rest.chars().next()?.to_digit(radix)?;
        self.take();
        Some(digit)
    }

    fn take(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn take_while(&mut self, predicate: fn(char) -> bool) -> &'a str {
        let rest = self.rest.trim_start_matches(predicate);
        let taken = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        taken
    }

    /// Passes over `text` if it is next, and says whether it was.
    fn skip(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else { return false };
        self.rest = rest;
        true
    }
}

/// Splits `{n}`, `{n,}` or `{n,m}` off the start of a text.
fn count_in_braces(text: &str) -> Option<(Count, &str)> {
    let (min, rest) = number(text.strip_prefix('{')?)?;
    if let Some(rest) = rest.strip_prefix('}') {
        return Some((Count { min, max: Some(min) }, rest));
    }
    if let Some(rest) = rest.strip_prefix(",}") {
        return Some((Count { min, max: None }, rest));
    }
    let (max, rest) = number(rest.strip_prefix(',')?)?;
    Some((Count { min, max: Some(max) }, rest.strip_prefix('}')?))
}

/// Splits a decimal number without leading zeros off the start of a text. The number saturates.
fn number(text: &str) -> Option<(u32, &str)> {
    let rest = text.trim_start_matches(|digit: char| digit.is_ascii_digit());
    let digits = &text[..text.len() - rest.len()];
    let has_leading_zero = digits.starts_with('0') && digits != "0";
    if digits.is_empty() || has_leading_zero {
        return None;
    }
    Some((digits.parse().unwrap_or(u32::MAX), rest))
}
