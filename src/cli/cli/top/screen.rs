//! Controls the terminal during the live view: uses the alternate screen, and reads single keys.

use std::io::{self, Read, Write};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::sync::mpsc;

use crate::cli::args::top::Sort;
use crate::cli::command::CommandError;
use crate::cli::output;

/// `ENTER` switches to the alternate screen, hides the cursor and turns off line wrapping. `LEAVE`
/// undoes all three.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const BACKSPACE: u8 = 8;
const ESCAPE: u8 = 27;
const DELETE: u8 = 127;

pub enum Key {
    Quit,
    Sort(Sort),
    Up,
    Down,
    Open,
    Back,
}

/// The terminal in live mode. Dropping the value restores the terminal.
pub struct Screen<'a, W: Write> {
    out: &'a mut W,
    /// `None` when standard input is no terminal.
    modes: Option<Termios>,
    keys: mpsc::Receiver<Key>,
    drawn: String,
}

/// The size of a terminal, in characters.
pub struct Size {
    pub rows: usize,
    pub columns: usize,
}

/// Returns the terminal's size, which is at least one row and one column.
pub fn size() -> Size {
    let (rows, columns) = console::Term::stdout().size();
    Size { rows: rows.max(1).into(), columns: columns.max(1).into() }
}

impl<'a, W: Write> Screen<'a, W> {
    pub fn enter(out: &'a mut W) -> Result<Self, CommandError> {
        let (typed, keys) = mpsc::channel(1);
        let modes = termios::tcgetattr(io::stdin()).ok();
        let screen = Screen { out, modes, keys, drawn: String::new() };
        if let Some(mut modes) = screen.modes.clone() {
            // Keys must not raise signals, because Ctrl-Z would leave the shell on the alternate
            // screen.
            modes.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            let set = termios::tcsetattr(io::stdin(), OptionalActions::Now, &modes);
            set.map_err(|error| CommandError::Start(error.into()))?;
            crate::threads::spawn("keys", move || read_keys(&typed))
                .map_err(CommandError::Start)?;
        }
        output::print(screen.out, ENTER)?;
        Ok(screen)
    }

    pub async fn key(&mut self) -> Option<Key> {
        self.keys.recv().await
    }

    /// Draws `lines` from the top and `bottom` in the last row, all cut to the terminal's size.
    pub fn draw(&mut self, mut lines: Vec<String>, bottom: String) -> Result<(), CommandError> {
        let Size { rows, columns } = size();
        lines.resize(rows - 1, String::new());
        lines.push(bottom);
        let mut frame = String::new();
        for (row, line) in (1_u32..).zip(&lines) {
            frame += &format!("\x1b[{row};1H\x1b[K{}", console::truncate_str(line, columns, ""));
        }
        if frame != self.drawn {
            output::print(self.out, &frame)?;
            self.drawn = frame;
        }
        Ok(())
    }
}

impl<W: Write> Drop for Screen<'_, W> {
    fn drop(&mut self) {
        // Errors are ignored, because a terminal that is gone needs no restoring.
        let _ = output::print(self.out, LEAVE);
        if let Some(modes) = &self.modes {
            let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, modes);
        }
    }
}

/// Reads keys from standard input and sends them to the view. A terminal sends the bytes of one key
/// together, which tells Escape from an arrow key.
fn read_keys(typed: &mpsc::Sender<Key>) {
    let mut bytes = [0; 256];
    while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
        let mut rest = &bytes[..count];
        while !rest.is_empty() {
            let (key, length) = key(rest);
            if let Some(key) = key
                && typed.blocking_send(key).is_err()
            {
                return;
            }
            rest = &rest[length.min(rest.len())..];
        }
    }
}

/// Parses the first key in `bytes`. Returns its meaning, if it has one, and its length in bytes.
fn key(bytes: &[u8]) -> (Option<Key>, usize) {
    if let [ESCAPE, b'[' | b'O', rest @ ..] = bytes {
        let parameters = rest.iter().take_while(|byte| **byte < b'@').count();
        let key = match rest.get(parameters) {
            Some(b'A') => Some(Key::Up),
            Some(b'B') => Some(Key::Down),
            Some(b'C') => Some(Key::Open),
            Some(b'D') => Some(Key::Back),
            _ => None,
        };
        return (key, parameters + 3);
    }
    let key = match bytes[0] {
        b'q' | CTRL_C | CTRL_D => Some(Key::Quit),
        b'r' => Some(Key::Sort(Sort::Rate)),
        b's' => Some(Key::Sort(Sort::Size)),
        b'k' => Some(Key::Up),
        b'j' | b'\t' => Some(Key::Down),
        b'\n' | b'\r' | b'g' => Some(Key::Open),
        b'b' | ESCAPE | BACKSPACE | DELETE => Some(Key::Back),
        _ => None,
    };
    (key, 1)
}
