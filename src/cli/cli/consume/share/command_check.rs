//! Finds the commands that cannot run for any record, before a record pays an attempt for that.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::process::Command;

use rustix::fs::{Access, access};

use super::supervisor::SHELL;
use crate::cli::command::CommandError;

/// With one of these, a command may have other parts that make up for its first program.
const OPERATORS: [char; 6] = [';', '&', '|', '(', '`', '\n'];
/// Linux reads this much of a script for its `#!` line.
const SHEBANG_BYTES_MAX: u64 = 256;

/// Fails if the shell cannot parse the command, or its only program certainly cannot start.
pub(super) fn check(command: &str) -> Result<(), CommandError> {
    let output = Command::new(SHELL)
        .args(["-n", "-c", "--", command])
        .output()
        .map_err(|error| CommandError::Usage(format!("--exec cannot run {SHELL}: {error}")))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let text = format!("the command of --exec is not valid: {}", message.trim());
        return Err(CommandError::Usage(text));
    }

    let Some(program) = only_program(command) else { return Ok(()) };
    let fault = match locate(program) {
        Ok(path) if path.contains('/') => fault_of_interpreter(&path),
        Ok(_) => None,
        Err(fault) => Some(fault),
    };
    match fault {
        Some(fault) => Err(CommandError::Usage(format!(
            "the command of --exec cannot run: {fault}; no record was acquired"
        ))),
        None => Ok(()),
    }
}

/// The program of a simple command, if the shell takes its name literally.
fn only_program(command: &str) -> Option<&str> {
    let command = command.trim_matches([' ', '\t', '\n']);
    if command.replace(">&", ">").contains(OPERATORS) {
        return None;
    }
    let word = words(command).find(|word| *word != "exec")?;
    let unquoted = |quote| word.strip_prefix(quote)?.strip_suffix(quote);
    let name = unquoted('"').or(unquoted('\'')).unwrap_or(word);
    is_literal(name).then_some(name)
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split([' ', '\t']).filter(|word| !word.is_empty())
}

/// A carriage return is literal too, which is why a script with Windows line ends cannot run.
fn is_literal(name: &str) -> bool {
    let is_plain = |character: char| character.is_alphanumeric() || "_./+-\r".contains(character);
    !name.starts_with('-') && name.chars().all(is_plain)
}

/// Returns the program's path, or just its name if it is a part of the shell.
fn locate(program: &str) -> Result<String, String> {
    if program.contains('/') {
        return check_executable(program).map(|()| program.to_owned());
    }
    match Command::new(SHELL).args(["-c", r#"command -v "$0""#, program]).output() {
        Ok(found) if found.status.success() => {
            Ok(String::from_utf8_lossy(&found.stdout).trim_end().to_owned())
        }
        Ok(_) if Path::new(program).is_file() => {
            Err(format!("{program:?} is not found in PATH; write ./{program} for the file here"))
        }
        Ok(_) => Err(format!("{program:?} is not found in PATH")),
        Err(_) => Ok(program.to_owned()),
    }
}

fn check_executable(path: &str) -> Result<(), String> {
    match access(path, Access::EXEC_OK).map_err(|errno| errno.kind()) {
        Ok(()) if Path::new(path).is_dir() => Err(format!("{path:?} is a directory")),
        Err(io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Err(format!("{path:?} is not found"))
        }
        Err(io::ErrorKind::PermissionDenied) => Err(format!("{path:?} is not executable")),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn fault_of_interpreter(script: &str) -> Option<String> {
    if !Path::new(script).is_file() {
        return None;
    }
    let mut start = Vec::new();
    File::open(script).ok()?.take(SHEBANG_BYTES_MAX).read_to_end(&mut start).ok()?;
    let line = str::from_utf8(&start[..memchr::memchr(b'\n', &start)?]).ok()?;
    let words: Vec<&str> = words(line.strip_prefix("#!")?).collect();
    let fault = match words[..] {
        ["/usr/bin/env", name] if is_literal(name) => locate(name).err()?,
        [interpreter, ..] => check_executable(interpreter).err()?,
        [] => return None,
    };
    let cause = if line.ends_with('\r') { " (the file has Windows line ends)" } else { "" };
    Some(format!("in the first line of {script}, {fault}{cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_literal_program_of_a_simple_command_is_judged() {
        for command in ["./job", " exec ./job \"$A\" >>log 2>&1\n", "'./job' a", "\"./job\""] {
            assert_eq!(only_program(command), Some("./job"), "{command}");
        }
        let doubtful = [
            "a || b",
            "a; b",
            "a | b",
            "a\nb",
            "a &",
            "a () b",
            "a `b`",
            "PATH=. a",
            "$A",
            "~/a",
            "a*",
            "'a b'",
            "2>log a",
            "! a",
            "exec -a b c",
            "exec",
        ];
        for command in doubtful {
            assert_eq!(only_program(command), None, "{command}");
        }
    }
}
