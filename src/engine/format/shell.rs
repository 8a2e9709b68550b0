//! Quotes the words of the commands that messages suggest, so that they can be pasted into a shell.

use super::text::is_unprintable;

/// Quotes a text as one word of a POSIX shell, and escapes characters that control a terminal.
pub fn shell_word(text: &str) -> String {
    if !text.is_empty() && text.chars().all(needs_no_quotes) {
        return text.to_owned();
    }
    if !text.contains(is_unprintable) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    // Quotes are escaped in octal too, so a shell that doesn't know `$'...'` still reads one word.
    let escape = |byte: u8| {
        let character = char::from(byte);
        if needs_no_quotes(character) { character.to_string() } else { format!("\\{byte:03o}") }
    };
    let escaped: String = text.bytes().map(escape).collect();
    format!("$'{escaped}'")
}

/// The command line of a subcommand that takes a name. Each of the `options` has a space before it.
pub fn shell_command(subcommand: &str, name: &str, options: &str) -> String {
    let word = shell_word(name);
    // A word that begins with a hyphen would be taken for an option.
    if name.starts_with('-') {
        format!("uringlog {subcommand}{options} -- {word}")
    } else {
        format!("uringlog {subcommand} {word}{options}")
    }
}

/// Whether an argument can carry the name, in at most `bytes_max` bytes. A longer name would have
/// to be shortened, and half of a quoted word is not safe to paste.
pub fn fits_argument(name: &str, bytes_max: usize) -> bool {
    !name.contains('\0') && shell_word(name).len() <= bytes_max
}

fn needs_no_quotes(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-:/@+,".contains(character)
}
