//! The question before a step that cannot be undone.

use std::io::{self, IsTerminal, Write};

use super::command::CommandError;

/// Asks whether to go on. Without a terminal nothing is asked, so that scripts are not blocked.
pub(super) fn confirm() -> Result<(), CommandError> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    let mut response = String::new();
    let _ = io::stderr().write_all(b"Go on? [y/N] ");
    let unreadable = |source| CommandError::Input { name: "standard input".to_owned(), source };
    io::stdin().read_line(&mut response).map_err(unreadable)?;
    match response.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CommandError::Usage("nothing was changed".to_owned())),
    }
}
