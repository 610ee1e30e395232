//! Prints the lines and the faults of a report or a receipt.

use std::io::{self, Write};

use crate::{CliError, Exit, output::escape_controls};

/// Writes lines of which providers, clients and other regions have written parts. No part can begin a
/// line of its own, or control the terminal.
pub(super) fn write_lines(out: &mut dyn Write, lines: &[String]) -> io::Result<()> {
    lines.iter().try_for_each(|line| writeln!(out, "{}", one_line(line)))
}

/// Fails with the reasons why a command is not complete, if there are any.
pub(super) fn degraded_by(faults: &[String]) -> Result<(), CliError> {
    if faults.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = faults.iter().map(|fault| one_line(fault)).collect();
    Err(CliError::new(Exit::Degraded, lines.join("\n")))
}

fn one_line(text: &str) -> String {
    escape_controls(&text.replace('\n', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_wrote_begins_no_line_and_controls_no_terminal() {
        let lines = ["1 token for x\nYour rights\u{1b}[2J", "Your rights"].map(str::to_owned);
        let mut out = Vec::new();
        write_lines(&mut out, &lines).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text.matches("\nYour rights").count(), 1);
        assert!(!text.contains('\u{1b}'));
    }
}
