//! The sets of characters in a pattern, with RE2/J's definitions of the named ones.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use super::{PatternError, Subject};

/// The limit of work for one pattern. A step is one range that is looked up, one character that is
/// case-folded, or one byte that is searched.
const STEPS_MAX: usize = 1_000_000;

const UNKNOWN_CLASS: PatternError = PatternError::Syntax("unknown character class");

/// ASCII, the long s and the Kelvin sign, in the form that [`from_pairs`] takes. The last two
/// become ASCII letters when case is ignored.
const FOLDING_TO_ASCII: &str = "\0\x7f\u{17f}\u{17f}\u{212a}\u{212a}";

/// Builds the classes of one pattern within a limit of work.
pub(super) struct Classes {
    subject: Subject,
    steps_left: usize,
}

impl Classes {
    pub(super) fn new(subject: Subject) -> Classes {
        Classes { subject, steps_left: STEPS_MAX }
    }

    /// Counts `steps` against the limit of work.
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), PatternError> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(PatternError::TooLarge)?;
        Ok(())
    }

    /// Adds the other cases of a class's letters if `ignores_case`. This precedes any negation.
    pub(super) fn with_cases(
        &mut self,
        mut class: ClassUnicode,
        ignores_case: bool,
    ) -> Result<ClassUnicode, PatternError> {
        self.spend(class.ranges().len())?;
        if self.subject == Subject::TopicName {
            class.intersect(&from_pairs(FOLDING_TO_ASCII));
        }
        if ignores_case {
            self.spend(class.iter().map(ClassUnicodeRange::len).sum())?;
            class.case_fold_simple();
        }
        Ok(class)
    }

    /// Returns the expression that matches one character of a class.
    pub(super) fn finish(&self, mut class: ClassUnicode) -> Hir {
        if self.subject == Subject::TopicName {
            class.intersect(&from_pairs("\0\x7f"));
        }
        Hir::class(Class::Unicode(class))
    }
}

/// Returns the characters from code point `first` to `last`, without the surrogates.
pub(super) fn range(first: u32, last: u32) -> ClassUnicode {
    // A bound that is a surrogate moves inwards to the nearest character.
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    if last < first {
        return ClassUnicode::empty();
    }
    ClassUnicode::new([ClassUnicodeRange::new(first, last)])
}

/// The class of `\d`, `\s` or `\w`, by its letter in either case.
pub(super) fn perl(letter: char) -> Option<ClassUnicode> {
    match letter {
        'd' | 'D' => Some(from_pairs("09")),
        's' | 'S' => Some(from_pairs("\t\n\x0c\r  ")),
        'w' | 'W' => Some(from_pairs("09AZ__az")),
        _ => None,
    }
}

/// The class of `[:name:]`.
pub(super) fn posix(name: &str) -> Result<ClassUnicode, PatternError> {
    let pairs = match name {
        "alnum" => "09AZaz",
        "alpha" => "AZaz",
        "ascii" => "\0\x7f",
        "blank" => "\t\t  ",
        "cntrl" => "\0\x1f\x7f\x7f",
        "digit" => "09",
        "graph" => "!~",
        "lower" => "az",
        "print" => " ~",
        "punct" => "!/:@[`{~",
        "space" => "\t\r  ",
        "upper" => "AZ",
        "word" => "09AZ__az",
        "xdigit" => "09AFaf",
        _ => return Err(UNKNOWN_CLASS),
    };
    Ok(from_pairs(pairs))
}

/// The class of `\p{name}`: a general category or a script.
pub(super) fn unicode(name: &str) -> Result<ClassUnicode, PatternError> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    let is_capitalized = name.starts_with(|first: char| first.is_ascii_uppercase());
    // `regex_syntax` would skip the "Is" of Java's `\p{IsLatin}`, which RE2/J refuses.
    if !is_word || !is_capitalized || name.starts_with("Is") {
        return Err(UNKNOWN_CLASS);
    }
    // General categories (gc) have at most two letters. Yi is the only such script (sc).
    let property = match name {
        "Any" => return Ok(range(0, char::MAX.into())),
        "Cs" => return Ok(ClassUnicode::empty()),
        _ if name.len() <= 2 && name != "Yi" => "gc",
        _ => "sc",
    };
    let parsed = regex_syntax::parse(&format!(r"\p{{{property}={name}}}"));
    match parsed.map(Hir::into_kind) {
        Ok(HirKind::Class(Class::Unicode(class))) => Ok(class),
        // A category of one character, such as Zl, comes back as a literal.
        Ok(HirKind::Literal(literal)) => {
            let character = String::from_utf8_lossy(&literal.0);
            Ok(from_pairs(&character.repeat(2)))
        }
        _ => Err(UNKNOWN_CLASS),
    }
}

/// Builds a class from the first and the last character of each range: "09az" is `[0-9a-z]`.
fn from_pairs(pairs: &str) -> ClassUnicode {
    let firsts = pairs.chars().step_by(2);
    let lasts = pairs.chars().skip(1).step_by(2);
    ClassUnicode::new(firsts.zip(lasts).map(|(first, last)| ClassUnicodeRange::new(first, last)))
}
