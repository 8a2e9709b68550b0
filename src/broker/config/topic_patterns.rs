//! A choice of topics by names or patterns, as in MirrorMaker's `topics`.

use regex::RegexSet;
use regex_syntax::hir::{Class, Hir, HirKind, Look};

use crate::format::names::TopicName;

/// Regular expressions that have to match whole names. The default matches no topic.
#[derive(Clone, Debug, Default)]
pub struct TopicPatterns {
    texts: Vec<String>,
    compiled: RegexSet,
}

/// A pattern that is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicPatternError {
    /// The pattern is no regular expression, or is too large.
    #[error("{0:?} is no valid pattern of topics; write a name, or a pattern such as sensors-.*")]
    Invalid(String),
    /// The pattern needs a character that no topic's name has.
    #[error(
        "{0:?} can match no topic, because names have only ASCII letters, digits, '.', '_' and \
         '-'; separate items by commas, and write .* for any characters"
    )]
    MatchesNothing(String),
    /// The pattern begins with `!`.
    #[error(
        "{0:?} can match no topic, because ! does not negate a pattern; to keep a topic from being \
         forwarded, write its name without ! in uringlog.forward.topics.exclude"
    )]
    Negated(String),
    /// The pattern is a shell's pattern or a list in brackets, which means something else here.
    #[error(
        "{0:?} is read as a regular expression, and would miss the topics that are meant; write \
         .* for any characters, and a list without brackets"
    )]
    Misleading(String),
}

impl TopicPatterns {
    /// Compiles the items of a setting.
    pub(super) fn parse(list: &str) -> Result<TopicPatterns, TopicPatternError> {
        let patterns = TopicPatterns::new(pattern_items(list))?;
        match patterns.texts.iter().find(|text| is_misleading(text)) {
            Some(text) => Err(TopicPatternError::Misleading(text.clone())),
            None => Ok(patterns),
        }
    }

    /// Compiles the items that an earlier start has recorded. An earlier release may have recorded
    /// some that match nothing, and those must not take the others with them.
    pub(super) fn recorded(list: &str) -> TopicPatterns {
        let valid = pattern_items(list).filter(|text| check(text).is_ok());
        TopicPatterns::new(valid).unwrap_or_default()
    }

    /// Compiles the patterns.
    ///
    /// # Errors
    /// The first pattern that is invalid, or can match no topic.
    pub fn new<'a>(
        patterns: impl IntoIterator<Item = &'a str>,
    ) -> Result<TopicPatterns, TopicPatternError> {
        let texts: Vec<String> = patterns.into_iter().map(str::to_owned).collect();
        // Each is checked alone, because the group around `a)|(b` would make it valid.
        texts.iter().try_for_each(|text| check(text))?;
        match RegexSet::new(texts.iter().map(|text| format!("^(?:{text})$"))) {
            Ok(compiled) => Ok(TopicPatterns { texts, compiled }),
            Err(_) => Err(TopicPatternError::Invalid(texts.join(","))),
        }
    }

    /// Whether a pattern matches the topic. An internal topic never matches.
    pub fn matches(&self, topic: &TopicName) -> bool {
        !topic.is_internal() && self.compiled.is_match(topic.as_str())
    }

    /// Whether an item is exactly the topic's name, with or without backslashes before its dots.
    pub(super) fn names(&self, topic: &TopicName) -> bool {
        self.texts.iter().any(|text| exact_name(text).as_ref() == Some(topic))
    }

    /// The patterns as they were written.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }
}

impl PartialEq for TopicPatterns {
    fn eq(&self, other: &TopicPatterns) -> bool {
        self.texts == other.texts
    }
}

impl Eq for TopicPatterns {}

/// The items of a list with patterns, trimmed and without the empty ones. The comma of a repetition
/// such as `{1,3}` separates no items.
pub(super) fn pattern_items(list: &str) -> impl Iterator<Item = &str> {
    let mut is_in_repetition = false;
    let is_separator = move |letter: char| {
        let is_bound = letter.is_ascii_digit() || letter == ',';
        is_in_repetition = letter == '{' || (is_in_repetition && is_bound);
        letter == ',' && !is_in_repetition
    };
    list.split(is_separator).map(str::trim).filter(|item| !item.is_empty())
}

/// The topic that a pattern spells out, if it does.
pub(super) fn exact_name(pattern: &str) -> Option<TopicName> {
    TopicName::new(&pattern.replace(r"\.", ".")).ok()
}

fn check(pattern: &str) -> Result<(), TopicPatternError> {
    match regex_syntax::parse(pattern) {
        Ok(expression) if can_match_name(&expression) => Ok(()),
        Ok(_) if pattern.starts_with('!') => Err(TopicPatternError::Negated(pattern.to_owned())),
        Ok(_) => Err(TopicPatternError::MatchesNothing(pattern.to_owned())),
        Err(_) => Err(TopicPatternError::Invalid(pattern.to_owned())),
    }
}

/// As regular expressions, `debug-*` does not match `debug-1`, and `[debug]` matches one letter.
fn is_misleading(pattern: &str) -> bool {
    let inside = pattern.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_name = |text: &str| TopicName::new(text.trim_matches(['"', '\'', ' '])).is_ok();
    let stem = pattern.strip_suffix('*').filter(|stem| stem.ends_with(['-', '_']));
    inside.or(stem).is_some_and(is_name)
}

/// Whether the expression can match text that has only the characters of topic names. In doubt, the
/// answer is yes.
fn can_match_name(expression: &Hir) -> bool {
    let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    match expression.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => true,
        HirKind::Literal(literal) => literal.0.iter().all(is_legal),
        HirKind::Class(Class::Unicode(class)) => class.iter().any(|range| {
            let mut legal = (0..=u8::MAX).filter(is_legal).map(char::from);
            legal.any(|letter| (range.start()..=range.end()).contains(&letter))
        }),
        HirKind::Repetition(repetition) => repetition.min == 0 || can_match_name(&repetition.sub),
        HirKind::Capture(capture) => can_match_name(&capture.sub),
        HirKind::Alternation(choices) => choices.iter().any(can_match_name),
        HirKind::Concat(parts) => {
            // In `$TOPICS`, which no shell has expanded, text follows the end of the name.
            let mut rest = parts.iter().skip_while(|part| *part.kind() != HirKind::Look(Look::End));
            rest.all(|part| part.properties().minimum_len() == Some(0))
                && parts.iter().all(can_match_name)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(patterns: &[&str], topic: &str) -> bool {
        let patterns = TopicPatterns::new(patterns.iter().copied()).expect("they are valid");
        patterns.matches(&TopicName::new(topic).expect("it is valid"))
    }

    #[test]
    fn a_pattern_matches_whole_names_and_no_internal_topic() {
        assert!(matches(&["alarms", "events|logs"], "logs"));
        assert!(!matches(&["alarms", "events|logs"], "events-2"));
        assert!(matches(&[".*"], "_mine"));
        assert!(!matches(&[".*"], "__consumer_offsets"));
        assert!(!matches(&[], "alarms"));
    }

    #[test]
    fn an_invalid_pattern_is_named() {
        for invalid in ["*", "a)|(b"] {
            let refused = TopicPatterns::new(["events", invalid]);
            assert_eq!(refused, Err(TopicPatternError::Invalid(invalid.to_owned())));
        }
    }

    #[test]
    fn a_pattern_that_can_match_no_topic_is_refused() {
        for pattern in ["sensors/#", "a;b", "a b", "a[/:]+", "(ä|ö).*", "$TOPICS", "\"a\""] {
            let refusal = TopicPatternError::MatchesNothing(pattern.to_owned());
            assert_eq!(TopicPatterns::new([pattern]), Err(refusal));
        }
        assert_eq!(TopicPatterns::parse(".*,!cmd"), Err(TopicPatternError::Negated("!cmd".into())));
        for pattern in ["a/?", "a|b/c", "[^/]+", r"^\w+$", "(?i)A", "(?-u:[a-c])"] {
            assert!(matches(&[pattern], "a"), "{pattern}");
        }
    }

    #[test]
    fn a_shells_pattern_and_a_list_in_brackets_are_refused() {
        for pattern in ["debug-*", "_*", "[debug]", r#"["debug"]"#, "[ 'debug' ]"] {
            let refusal = TopicPatternError::Misleading(pattern.to_owned());
            assert_eq!(TopicPatterns::parse(&format!("a,{pattern}")), Err(refusal));
            assert_eq!(TopicPatterns::recorded(pattern).texts(), [pattern]);
        }
        assert!(TopicPatterns::parse("debug-.*,[a-z][0-9],[a-z]+_*").is_ok());
    }

    #[test]
    fn the_comma_of_a_repetition_separates_no_items() {
        let items = Vec::from_iter(pattern_items("s[0-9]{1,3}, t{2,},,u{2},3,g:v{1,2}"));
        assert_eq!(items, ["s[0-9]{1,3}", "t{2,}", "u{2}", "3", "g:v{1,2}"]);
    }
}
