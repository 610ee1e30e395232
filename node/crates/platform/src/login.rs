//! The user who has logged in to the machine. Linux gives each process the user id of its login
//! (proc_pid_loginuid(5)). `sudo` and `su` keep it. Services and most containers have none.

use std::fs;

/// Returns the user id of the login of a process, or of this one if `pid` is `None`.
#[must_use]
pub fn login_uid(pid: Option<i32>) -> Option<u32> {
    let process = pid.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    parse_uid(&fs::read_to_string(format!("/proc/{process}/loginuid")).ok()?)
}

/// Returns the name of a user in `/etc/passwd`, or else the number.
#[must_use]
pub fn user_name(uid: u32) -> String {
    find_name(&fs::read_to_string("/etc/passwd").unwrap_or_default(), uid)
}

fn parse_uid(text: &str) -> Option<u32> {
    // The kernel reports -1, as an unsigned number, for a process without a login.
    text.trim().parse().ok().filter(|uid| *uid != u32::MAX)
}

fn find_name(passwd: &str, uid: u32) -> String {
    let uid = uid.to_string();
    let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(&uid));
    entry.and_then(|line| line.split(':').next()).map_or(uid.clone(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_user_id_means_no_login() {
        assert_eq!(parse_uid("1000\n"), Some(1000));
        assert_eq!(parse_uid("4294967295"), None);
    }

    #[test]
    fn a_user_without_an_entry_keeps_the_number() {
        let passwd = "daemon:x:1:1000::/:/bin/sh\nops-1:x:1000:1::/:/bin/sh\n";
        assert_eq!(find_name(passwd, 1000), "ops-1");
        assert_eq!(find_name(passwd, 1001), "1001");
    }
}
