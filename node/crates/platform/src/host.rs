//! The name of the host.

use std::fs;

/// The files with the name, in the order in which they count. The package's systemd unit hides the
/// first (`ProcSubset=pid`). In a pod, both have the pod's name.
const FILES: [&str; 2] = ["/proc/sys/kernel/hostname", "/etc/hostname"];

/// Returns the name of the host, or `None` if no file has it.
#[must_use]
pub fn host_name() -> Option<String> {
    FILES.iter().find_map(|file| first_name(&fs::read_to_string(file).ok()?))
}

/// Returns the first line that is neither empty nor a comment (hostname(5)).
fn first_name(text: &str) -> Option<String> {
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_empty_lines_are_no_name() {
        assert_eq!(first_name("# set by the installer\n\n eu-2\n").as_deref(), Some("eu-2"));
        assert_eq!(first_name("\n"), None);
    }
}
