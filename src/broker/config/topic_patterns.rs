//! A choice of topics by names or patterns, as in MirrorMaker's `topics`.

use regex::RegexSet;

use crate::format::names::TopicName;

/// Regular expressions that have to match whole names. The default matches no topic.
#[derive(Clone, Debug, Default)]
pub struct TopicPatterns {
    texts: Vec<String>,
    compiled: RegexSet,
}

/// A pattern that is no regular expression, or is too large.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{pattern:?} is no valid pattern of topics; write a name, or a pattern such as sensors-.*")]
pub struct TopicPatternError {
    pattern: String,
}

impl TopicPatterns {
    /// Compiles the patterns.
    ///
    /// # Errors
    /// The first pattern that is invalid.
    pub fn new<'a>(
        patterns: impl IntoIterator<Item = &'a str>,
    ) -> Result<TopicPatterns, TopicPatternError> {
        let texts: Vec<String> = patterns.into_iter().map(str::to_owned).collect();
        // Each is checked alone, because the group around `a)|(b` would make it valid.
        if let Some(invalid) = texts.iter().find(|text| RegexSet::new([text]).is_err()) {
            return Err(TopicPatternError { pattern: invalid.clone() });
        }
        match RegexSet::new(texts.iter().map(|text| format!("^(?:{text})$"))) {
            Ok(compiled) => Ok(TopicPatterns { texts, compiled }),
            Err(_) => Err(TopicPatternError { pattern: texts.join(",") }),
        }
    }

    /// Whether a pattern matches the topic. An internal topic never matches.
    pub fn matches(&self, topic: &TopicName) -> bool {
        !topic.is_internal() && self.compiled.is_match(topic.as_str())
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
            assert_eq!(refused, Err(TopicPatternError { pattern: invalid.to_owned() }));
        }
    }
}
