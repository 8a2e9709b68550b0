//! Hints for a command line that probably doesn't do what its user means.

use std::io;

use super::{input, structured};
use crate::cli::args::{Input, Produce};
use crate::cli::command::CommandError;
use crate::cli::output;

/// Checks `start`, the first chunk of an input that is sent line by line. If the input does not
/// look like lines of text, this prints a warning or a hint, or fails.
pub(super) fn check_lines(
    options: &Produce,
    input: &Input,
    start: &[u8],
) -> Result<(), CommandError> {
    let usage_error = |why| CommandError::Usage(format!("{input}, line 1: {why}"));
    if let Some(warning) = options.format.sniff(start).map_err(usage_error)? {
        output::say(&format!("warning: {input} {warning}"));
    }
    if options.structure.format().is_none() && !options.format.raw && !options.format.whole {
        output::hint(for_structure(input, start));
    }
    Ok(())
}

/// Adds a hint to the error for a missing file whose name may be meant as a record.
pub(super) fn for_text_as_file(error: CommandError, options: &Produce) -> CommandError {
    let CommandError::Input { name, source } = error else { return error };
    let is_path = name.contains(['/', '.']) && !name.contains([' ', '{']);
    if is_path || source.kind() != io::ErrorKind::NotFound {
        return CommandError::Input { name, source };
    }
    let echo = if name.chars().all(char::is_alphanumeric) {
        format!("echo {name}")
    } else {
        format!(r"printf '%s\n' '{}'", name.replace('\'', r"'\''"))
    };
    let text = format!(
        "{source}; the arguments after the topic are files, so send a text with: {echo} | \
         uringlog produce {}",
        options.topic
    );
    CommandError::Input { name, source: io::Error::new(source.kind(), text) }
}

/// Returns a hint if the extension or the first line suggests CSV, or JSON that spans lines.
fn for_structure(input: &Input, start: &[u8]) -> Option<String> {
    let line: Vec<u8> = structured::content(start)
        .take_while(|byte| !matches!(byte, b'\n' | b'\r'))
        .filter(|byte| !byte.is_ascii_whitespace())
        .collect();
    match (input::extension(input).as_str(), line.as_slice()) {
        (extension @ ("csv" | "tsv" | "tab" | "psv"), _) => Some(format!(
            "{input} is sent line by line, its header too; --input-format {}, --key-field or \
             --time-field sends its rows",
            if extension.starts_with('t') { "tsv" } else { "csv" }
        )),
        // The line holds a whole JSON value, so sending line by line is right.
        (_, [b'{', .., b'}']) | ("ndjson" | "jsonl", [b'[', .., b']']) => None,
        ("json" | "geojson", [b'[' | b'{', ..]) | (_, [b'[' | b'{'] | [b'[', b'{', ..]) => {
            Some(format!(
                "{input} is sent line by line; --input-format json sends each JSON value, or each \
             element of an array"
            ))
        }
        _ => None,
    }
}
