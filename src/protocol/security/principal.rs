//! `ssl.principal.mapping.rules`: from the subject of a certificate to the name of a user.

use std::str::FromStr;

use regex::Regex;

/// Whoever has proved no name.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// `RULE:pattern/replacement/[LU]` and `DEFAULT`, separated by commas.
#[derive(Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: String, case: fn(&str) -> String },
}

impl MappingRules {
    /// By the first rule that matches the whole subject.
    pub fn user(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { whole, pattern, replacement, case } => {
                whole.is_match(subject).then(|| case(&replace_all(pattern, subject, replacement)))
            }
        })
    }
}

impl FromStr for MappingRules {
    type Err = String;

    fn from_str(mut text: &str) -> Result<MappingRules, String> {
        let syntax = r"^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)";
        let syntax = Regex::new(syntax).expect("valid");
        let mut rules = Vec::new();
        while !text.trim().is_empty() {
            let parts = syntax.captures(text).ok_or_else(|| {
                format!("{text:?} is neither DEFAULT nor RULE:pattern/replacement/[LU]")
            })?;
            rules.push(match parts.get(1) {
                Some(pattern) => rule(pattern.as_str(), &parts[2], &parts[3])?,
                None => Rule::Default,
            });
            text = &text[parts[0].len()..];
        }
        Ok(MappingRules(rules))
    }
}

fn rule(pattern: &str, replacement: &str, case: &str) -> Result<Rule, String> {
    let compile = |text: &str| {
        Regex::new(text).map_err(|error| {
            format!("pattern {pattern:?}: {}", error.to_string().lines().last().unwrap_or_default())
        })
    };
    let translated = with_java_escapes(pattern);
    let pattern = compile(&translated)?;
    let whole = compile(&format!("^(?:{translated})$"))?;
    let case = match case {
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => str::to_owned,
    };
    let replacement = from_java(replacement, pattern.captures_len());
    Ok(Rule::Replace { whole, pattern, replacement, case })
}

/// Unlike `Regex::replace_all`, Java also replaces an empty match right after another match.
fn replace_all(pattern: &Regex, subject: &str, replacement: &str) -> String {
    let mut result = String::new();
    let mut copied = 0;
    let mut next = Some(0);
    while let Some(found) = next.and_then(|at| pattern.captures_at(subject, at)) {
        let whole = found.get_match();
        result.push_str(&subject[copied..whole.start()]);
        found.expand(replacement, &mut result);
        copied = whole.end();
        next = match whole.is_empty() {
            true => subject[copied..].chars().next().map(|it| copied + it.len_utf8()),
            false => Some(copied),
        };
    }
    result + &subject[copied..]
}

/// In Java `\w`, `\d`, `\s` and the POSIX classes match ASCII only, so a rule with them refuses
/// other names. `\<` and `\>` are plain characters there, and `\Q` quotes up to `\E`.
fn with_java_escapes(pattern: &str) -> String {
    let posix = "Lower|Upper|ASCII|Alpha|Digit|Alnum|Punct|Graph|Print|Blank|Cntrl|XDigit|Space";
    let escape = format!(r"\\Q(.*?)(?:\\E|$)|\\([pP])\{{({posix})\}}|\\.");
    let escape = Regex::new(&escape).expect("valid");
    let translated = escape.replace_all(pattern, |found: &regex::Captures<'_>| {
        if let Some(quoted) = found.get(1) {
            return regex::escape(quoted.as_str());
        }
        if let Some(class) = found.get(3) {
            let not = if &found[2] == "P" { "^" } else { "" };
            return format!("[[:{not}{}:]]", class.as_str().to_ascii_lowercase());
        }
        let class = match &found[0] {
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
        class.to_owned()
    });
    translated.into_owned()
}

/// In Java a backslash escapes, and `$` takes as many digits as name a group.
fn from_java(replacement: &str, groups: usize) -> String {
    let special = Regex::new(r"\\(.)|\$([0-9]+)").expect("valid");
    let translated = special.replace_all(replacement, |found: &regex::Captures<'_>| {
        let Some(digits) = found.get(2).map(|it| it.as_str()) else {
            return found[1].replace('$', "$$");
        };
        let mut splits = (1..=digits.len()).rev().map(|at| digits.split_at(at));
        match splits.find(|(number, _)| number.parse().is_ok_and(|it: usize| it < groups)) {
            Some((number, rest)) => format!("${{{number}}}{rest}"),
            None => format!("$${digits}"),
        }
    });
    translated.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_all_decides() {
        let user = |rules: &str| rules.parse::<MappingRules>().map(|it| it.user("CN=Ada,OU=a/b"));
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
        assert!(user("RULE:(?=C).*/x/").expect_err("Java's alone").contains("look-around"));
        assert!(user("RULE:a/b").is_err() && user("default").is_err());
    }

    #[test]
    fn classes_are_ascii_as_in_java() {
        let rules: MappingRules = r"RULE:CN=([\w.]+)\d\\w/$1/".parse().expect("valid");
        let users = [r"CN=a.b1\w", r"CN=é1\w", r"CN=a٣\w"].map(|it| rules.user(it));
        assert_eq!(users, [Some("a.b".to_owned()), None, None]);
    }
}
