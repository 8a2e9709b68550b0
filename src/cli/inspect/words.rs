//! Helpers for text that the offline tools share with the rest of the command line.

/// Formats a count with its noun: `1 record`, `2 batches`.
pub fn plural<N: std::fmt::Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    if count == N::from(1) {
        format!("{count} {noun}")
    } else if noun.ends_with("ch") {
        format!("{count} {noun}es")
    } else {
        format!("{count} {noun}s")
    }
}

/// Parses an argument of the form `NAME=VALUE` for clap.
pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            Ok((name.trim().to_owned(), value.to_owned()))
        }
        _ => Err("not NAME=VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_not_many() {
        let shown = [0, 1, 2].map(|count| plural(count, "batch"));
        assert_eq!(shown, ["0 batches", "1 batch", "2 batches"]);
        assert_eq!(plural(2, "record"), "2 records");
    }
}
