//! `ssl.principal.mapping.rules`, which map the subject of a certificate to the name of a user.
//!
//! The rules are written for Java's regular expressions, and are translated for the `regex` crate.

use std::str::FromStr;

use regex::{Captures, Regex};

/// The principal of a client that has not authenticated.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// A comma-separated list of rules, each `RULE:pattern/replacement/[LU]` or `DEFAULT`.
#[derive(Debug)]
pub struct MappingRules {
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    /// The user's name is the subject itself.
    Default,
    Replace {
        /// `pattern`, anchored at both ends. It decides whether the rule applies.
        anchored_pattern: Regex,
        pattern: Regex,
        replacement: String,
        convert_case: fn(&str) -> String,
    },
}

/// The reason why mapping rules cannot be parsed.
#[derive(PartialEq, Debug, thiserror::Error)]
pub enum RuleError {
    /// A rule has neither of the two forms.
    #[error("{rest:?} is neither DEFAULT nor RULE:pattern/replacement/[LU]")]
    Syntax {
        /// The text from the start of that rule.
        rest: String,
    },
    /// A rule's pattern is invalid, or needs a feature that only Java has.
    #[error("pattern {pattern:?}: {}", last_line(.error))]
    Pattern {
        /// The pattern as the setting has it.
        pattern: String,
        /// The error for the translated pattern.
        error: regex::Error,
    },
}

/// The last line of the message has the cause. The lines before it show the translated pattern.
fn last_line(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().to_owned()
}

impl MappingRules {
    /// Returns the user's name according to the first rule that matches the whole subject.
    pub fn user(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| rule.apply(subject))
    }
}

impl FromStr for MappingRules {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<MappingRules, RuleError> {
        // This matches the first rule and the comma after it. The three groups are the pattern, the
        // replacement and the case. In the first two, a backslash escapes a slash.
        let syntax = r"^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)";
        let syntax = Regex::new(syntax).expect("valid");

        let mut rules = Vec::new();
        let mut rest = text;
        while !rest.trim().is_empty() {
            let Some(groups) = syntax.captures(rest) else {
                return Err(RuleError::Syntax { rest: rest.to_owned() });
            };
            let rule = match groups.get(1) {
                Some(pattern) => Rule::compile(pattern.as_str(), &groups[2], &groups[3])?,
                None => Rule::Default,
            };
            rules.push(rule);
            rest = &rest[groups[0].len()..];
        }
        Ok(MappingRules { rules })
    }
}

impl Rule {
    fn compile(java_pattern: &str, java_replacement: &str, case: &str) -> Result<Rule, RuleError> {
        let compile = |text: &str| {
            Regex::new(text)
                .map_err(|error| RuleError::Pattern { pattern: java_pattern.to_owned(), error })
        };
        let translated = translate_pattern(java_pattern);
        let pattern = compile(&translated)?;
        let anchored_pattern = compile(&format!("^(?:{translated})$"))?;

        let convert_case = match case {
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => str::to_owned,
        };
        let replacement = translate_replacement(java_replacement, pattern.captures_len());
        Ok(Rule::Replace { anchored_pattern, pattern, replacement, convert_case })
    }

    /// Returns the user's name, or `None` if the rule does not match the whole subject.
    fn apply(&self, subject: &str) -> Option<String> {
        match self {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { anchored_pattern, pattern, replacement, convert_case } => {
                if !anchored_pattern.is_match(subject) {
                    return None;
                }
                let user = replace_all(pattern, subject, replacement);
                Some(convert_case(&user))
            }
        }
    }
}

/// Replaces all matches as Java does. Unlike `Regex::replace_all`, Java also replaces an empty
/// match that directly follows another match.
fn replace_all(pattern: &Regex, subject: &str, replacement: &str) -> String {
    let mut result = String::new();
    let mut last_match_end = 0;
    let mut search_start = 0;
    while let Some(groups) = pattern.captures_at(subject, search_start) {
        let whole_match = groups.get_match();
        result.push_str(&subject[last_match_end..whole_match.start()]);
        groups.expand(replacement, &mut result);
        last_match_end = whole_match.end();

        search_start = last_match_end;
        if whole_match.is_empty() {
            // The search skips a character, or else it would find the same match again.
            let Some(character) = subject[last_match_end..].chars().next() else { break };
            search_start += character.len_utf8();
        }
    }
    result + &subject[last_match_end..]
}

/// Translates the escapes of a pattern that mean something else in Java.
///
/// In Java `\w`, `\d`, `\s` and the POSIX classes match only ASCII, so a rule with them refuses
/// other names. `\<` and `\>` are plain characters there, and `\Q` quotes the text up to `\E`.
fn translate_pattern(pattern: &str) -> String {
    // Group 1 is the text after `\Q`. Groups 2 and 3 are the letter and the class of `\p{Class}` or
    // `\P{Class}`. Any other escape has no group.
    let posix = "Lower|Upper|ASCII|Alpha|Digit|Alnum|Punct|Graph|Print|Blank|Cntrl|XDigit|Space";
    let escape = format!(r"\\Q(.*?)(?:\\E|$)|\\([pP])\{{({posix})\}}|\\.");
    let escape = Regex::new(&escape).expect("valid");

    let translated = escape.replace_all(pattern, |groups: &Captures<'_>| {
        if let Some(quoted) = groups.get(1) {
            return regex::escape(quoted.as_str());
        }
        if let Some(class) = groups.get(3) {
            let negation = if &groups[2] == "P" { "^" } else { "" };
            return format!("[[:{negation}{}:]]", class.as_str().to_ascii_lowercase());
        }
        let translation = match &groups[0] {
            r"\w" => "[[:word:]]",
            r"\W" => "[[:^word:]]",
            r"\d" => "[[:digit:]]",
            r"\D" => "[[:^digit:]]",
            r"\s" => "[[:space:]]",
            r"\S" => "[[:^space:]]",
            r"\<" => "<",
            r"\>" => ">",
            other => other,
        };
        translation.to_owned()
    });
    translated.into_owned()
}

/// Translates a replacement from Java's syntax, in which a backslash escapes the next character,
/// and `$` takes the longest run of digits that is the number of a group.
fn translate_replacement(replacement: &str, group_count: usize) -> String {
    let special = Regex::new(r"\\(.)|\$([0-9]+)").expect("valid");
    let translated = special.replace_all(replacement, |groups: &Captures<'_>| {
        match groups.get(2) {
            Some(digits) => translate_reference(digits.as_str(), group_count),
            // The `regex` crate spells a literal dollar sign as `$$`.
            None => groups[1].replace('$', "$$"),
        }
    });
    translated.into_owned()
}

/// Translates `$DIGITS` to a reference to a group, or to literal text if there is no such group.
fn translate_reference(digits: &str, group_count: usize) -> String {
    for length in (1..=digits.len()).rev() {
        let (number, rest) = digits.split_at(length);
        if number.parse::<usize>().is_ok_and(|group| group < group_count) {
            return format!("${{{number}}}{rest}");
        }
    }
    format!("$${digits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_all_decides() {
        let user =
            |rules: &str| rules.parse::<MappingRules>().map(|rules| rules.user("CN=Ada,OU=a/b"));
        for (rules, expected) in [
            ("RULE:^CN=(.*?),OU=.*$/$1/L,DEFAULT", Some("ada")),
            (r"RULE:CN=x/y/ , RULE:CN=(\w+),OU=a\/(.)/$1_$20\/\$$7/U", Some("ADA_B0/$$7")),
            ("RULE:CN=Ada/x/, DEFAULT", Some("CN=Ada,OU=a/b")),
            ("RULE:CN=Ada|x/x/", None),
            ("RULE:(.*)/cert-$1/", Some("cert-CN=Ada,OU=a/bcert-")),
            (r"RULE:\QCN=\E([\w-.]+),\p{Upper}+\P{Alpha}.*/$1/", Some("Ada")),
        ] {
            assert_eq!(user(rules), Ok(expected.map(str::to_owned)), "{rules}");
        }
        let error = user("RULE:(?=C).*/x/").expect_err("Java's alone");
        assert!(error.to_string().contains("look-around"));
        assert!(user("RULE:a/b").is_err() && user("default").is_err());
    }

    #[test]
    fn classes_are_ascii_as_in_java() {
        let rules: MappingRules = r"RULE:CN=([\w.]+)\d\\w/$1/".parse().expect("valid");
        let users = [r"CN=a.b1\w", r"CN=é1\w", r"CN=a٣\w"].map(|subject| rules.user(subject));
        assert_eq!(users, [Some("a.b".to_owned()), None, None]);
    }
}
