//! The names that 0.3.0 has in a region file. Benchmarks compare with that program, and tests give
//! its region to this one.

use std::{path::Path, process::Command};

/// The beginnings of lines in 0.3.0, each with that of today. These are the keys that the files of
/// the laboratory have.
const LINES: [(&str, &str); 8] = [
    ("[[upstream]]", "[[provider]]"),
    ("[upstream.", "[provider."),
    ("upstream_ids ", "provider_ids "),
    ("[[transfer]]", "[[border]]"),
    ("[[import]]", "[[inbound_border]]"),
    ("provider = ", "store = "),
    ("anchor = ", "rollback_guard = "),
    ("swap ", "exchange "),
];

/// Returns whether a program has the former names, in its region file and at `/verify`.
pub fn are_used_by(program: &Path) -> bool {
    let explained = Command::new(program).args(["config", "explain", "upstream"]).output();
    explained.is_ok_and(|output| output.status.success())
}

/// Returns a region file of today with the names of 0.3.0.
pub fn restore(file: &str) -> String {
    rename(file, LINES.map(|(former, present)| (present, former)))
}

/// Returns a region file of 0.3.0 with the names of today.
pub fn replace(file: &str) -> String {
    rename(file, LINES)
}

fn rename(file: &str, pairs: [(&str, &str); LINES.len()]) -> String {
    let renamed = |line: &str| {
        let mut pairs = pairs.iter();
        let found = pairs.find_map(|(from, to)| Some(format!("{to}{}", line.strip_prefix(from)?)));
        found.unwrap_or_else(|| line.to_owned())
    };
    file.split_inclusive('\n').map(renamed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginnings_of_lines_are_renamed() {
        let former = "[keys]\nprovider = \"software\"\n[[upstream]]\nname = \"provider = a\"\n";
        let present = "[keys]\nstore = \"software\"\n[[provider]]\nname = \"provider = a\"\n";
        assert_eq!(replace(former), present);
        assert_eq!(restore(present), former);
    }
}
