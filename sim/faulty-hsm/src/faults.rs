//! The control file, which defines the calls that fail.
//!
//! ```text
//! # Every call, the first 3, every 10th
//! C_OpenSession return=CKR_TOKEN_NOT_PRESENT
//! C_Sign        return=0x30 times=3
//! C_Sign        wrong every=10
//! C_Sign        return=CKR_GENERAL_ERROR until=C_Initialize
//! ```
//!
//! A line names a function, a fault, and the calls that it affects, counted since the last change
//! of the file, or until another function is called. The fault is `return=CODE`, `delay_ms=TIME`,
//! `busy_ms=TIME`, or `wrong`. Calls with `delay_ms` wait at the same time, and calls with `busy_ms`
//! one after the other, as in a device that does one thing at once. A wrong result is a signature
//! that does not verify, a list without slots, a list of mechanisms without AES-GCM, an object that
//! was made outside the device, or a token whose clock has the format of openCryptoki 3.8.
//! `C_Sign-length` is a call of `C_Sign` that only requests the length. `exit` is the library's exit
//! handler, which aborts the process instead of returning a code. Without a file, no call fails.

use std::{env, fs, process, str::FromStr, sync::Mutex, time::Duration};

use cryptoki_sys::{
    CK_RV, CKR_BUFFER_TOO_SMALL, CKR_CRYPTOKI_NOT_INITIALIZED, CKR_CURVE_NOT_SUPPORTED,
    CKR_DEVICE_ERROR, CKR_DEVICE_MEMORY, CKR_DEVICE_REMOVED, CKR_GENERAL_ERROR,
    CKR_KEY_HANDLE_INVALID, CKR_MECHANISM_INVALID, CKR_OBJECT_HANDLE_INVALID, CKR_PIN_EXPIRED,
    CKR_PIN_INCORRECT, CKR_PIN_INVALID, CKR_PIN_LEN_RANGE, CKR_PIN_LOCKED, CKR_SESSION_CLOSED,
    CKR_SESSION_COUNT, CKR_SESSION_HANDLE_INVALID, CKR_TOKEN_NOT_PRESENT,
    CKR_TOKEN_WRITE_PROTECTED, CKR_USER_NOT_LOGGED_IN, CKR_USER_PIN_NOT_INITIALIZED,
};

/// The return codes that tests use by name. Other codes are written as hexadecimal numbers.
const CODES: [(&str, CK_RV); 22] = [
    ("CKR_BUFFER_TOO_SMALL", CKR_BUFFER_TOO_SMALL),
    ("CKR_CRYPTOKI_NOT_INITIALIZED", CKR_CRYPTOKI_NOT_INITIALIZED),
    ("CKR_CURVE_NOT_SUPPORTED", CKR_CURVE_NOT_SUPPORTED),
    ("CKR_DEVICE_ERROR", CKR_DEVICE_ERROR),
    ("CKR_DEVICE_MEMORY", CKR_DEVICE_MEMORY),
    ("CKR_DEVICE_REMOVED", CKR_DEVICE_REMOVED),
    ("CKR_GENERAL_ERROR", CKR_GENERAL_ERROR),
    ("CKR_KEY_HANDLE_INVALID", CKR_KEY_HANDLE_INVALID),
    ("CKR_MECHANISM_INVALID", CKR_MECHANISM_INVALID),
    ("CKR_OBJECT_HANDLE_INVALID", CKR_OBJECT_HANDLE_INVALID),
    ("CKR_PIN_EXPIRED", CKR_PIN_EXPIRED),
    ("CKR_PIN_INCORRECT", CKR_PIN_INCORRECT),
    ("CKR_PIN_INVALID", CKR_PIN_INVALID),
    ("CKR_PIN_LEN_RANGE", CKR_PIN_LEN_RANGE),
    ("CKR_PIN_LOCKED", CKR_PIN_LOCKED),
    ("CKR_SESSION_CLOSED", CKR_SESSION_CLOSED),
    ("CKR_SESSION_COUNT", CKR_SESSION_COUNT),
    ("CKR_SESSION_HANDLE_INVALID", CKR_SESSION_HANDLE_INVALID),
    ("CKR_TOKEN_NOT_PRESENT", CKR_TOKEN_NOT_PRESENT),
    ("CKR_TOKEN_WRITE_PROTECTED", CKR_TOKEN_WRITE_PROTECTED),
    ("CKR_USER_NOT_LOGGED_IN", CKR_USER_NOT_LOGGED_IN),
    ("CKR_USER_PIN_NOT_INITIALIZED", CKR_USER_PIN_NOT_INITIALIZED),
];

/// The fault of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The call is forwarded after this time, in which no other call with this fault proceeds.
    Busy(Duration),
    /// The call returns this code and does nothing else.
    Return(CK_RV),
    /// The call is forwarded after this delay.
    Delay(Duration),
    /// The call is forwarded, but its result is wrong.
    Wrong,
}

/// A line of the control file, with the numbers of its function's calls and of the faults so far.
#[derive(Clone, Debug)]
struct Rule {
    function: String,
    fault: Fault,
    every: u64,
    times: u64,
    /// The function whose next call ends the fault.
    until: Option<String>,
    seen: u64,
    broken: u64,
}

struct Control {
    text: String,
    rules: Vec<Rule>,
}

static CONTROL: Mutex<Control> = Mutex::new(Control { text: String::new(), rules: Vec::new() });

/// Counts a call of `function`, and returns its fault.
pub(crate) fn next(function: &str) -> Option<Fault> {
    let path = env::var_os("FAULTY_HSM_CONTROL")?;
    // The file is read under the lock. Otherwise a slow thread could bring back its earlier text,
    // and the faults of the present one would be counted again.
    let mut control = CONTROL.lock().ok()?;
    let text = fs::read_to_string(path).unwrap_or_default();
    if control.text != text {
        *control = match text.parse() {
            Ok(control) => control,
            // A test whose fault never occurs would prove nothing.
            Err(line) => {
                eprintln!("FAULTY_HSM_CONTROL: not understood: {line}");
                process::abort();
            }
        };
    }
    control.next(function)
}

impl Control {
    fn next(&mut self, function: &str) -> Option<Fault> {
        self.rules.retain(|rule| rule.until.as_deref() != Some(function));
        let mut due = None;
        for rule in self.rules.iter_mut().filter(|rule| rule.function == function) {
            rule.seen += 1;
            if due.is_none() && rule.broken < rule.times && rule.seen % rule.every == 0 {
                rule.broken += 1;
                due = Some(rule.fault);
            }
        }
        due
    }
}

impl FromStr for Control {
    /// The line that cannot be parsed.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rules = lines.map(|line| rule(line).ok_or_else(|| line.to_owned()));
        Ok(Self { text: text.to_owned(), rules: rules.collect::<Result<_, _>>()? })
    }
}

fn rule(line: &str) -> Option<Rule> {
    let mut words = line.split_whitespace();
    let function = words.next()?.to_owned();
    let fault = words.next()?;
    let fault = match fault.split_once('=') {
        None if fault == "wrong" => Fault::Wrong,
        Some(("return", code)) => Fault::Return(match code.strip_prefix("0x") {
            Some(number) => CK_RV::from_str_radix(number, 16).ok()?,
            None => CODES.iter().find(|(name, _)| *name == code)?.1,
        }),
        Some(("busy_ms", time)) => Fault::Busy(Duration::from_millis(time.parse().ok()?)),
        Some(("delay_ms", time)) => Fault::Delay(Duration::from_millis(time.parse().ok()?)),
        _ => return None,
    };
    let every = 1;
    let times = u64::MAX;
    let until = None;
    let mut rule = Rule { function, fault, every, times, until, seen: 0, broken: 0 };
    for word in words {
        match word.split_once('=')? {
            ("every", calls) => rule.every = calls.parse().ok().filter(|calls| *calls > 0)?,
            ("times", calls) => rule.times = calls.parse().ok()?,
            ("until", function) => rule.until = Some(function.to_owned()),
            _ => return None,
        }
    }
    Some(rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str, calls: usize) -> Vec<Option<Fault>> {
        let mut control: Control = text.parse().unwrap();
        (0..calls).map(|_| control.next("C_Sign")).collect()
    }

    #[test]
    fn fault_line_breaks_the_named_calls() {
        let gone = Some(Fault::Return(0x30));
        let none = None;
        assert_eq!(faults("C_Sign return=0x30", 3), [gone, gone, gone]);
        assert_eq!(faults("C_Sign return=0x30 times=1", 3), [gone, none, none]);
        assert_eq!(faults("C_Sign return=0x30 every=2", 4), [none, gone, none, gone]);
        assert_eq!(faults("C_Login return=0x30\n# C_Sign return=0x30\n\n", 2), [none, none]);
        let named = faults("C_Sign return=CKR_DEVICE_ERROR", 1);
        assert_eq!(named, [gone]);
        let both = "C_Sign delay_ms=20 times=1\nC_Sign wrong";
        let late = Some(Fault::Delay(Duration::from_millis(20)));
        assert_eq!(faults(both, 3), [late, Some(Fault::Wrong), Some(Fault::Wrong)]);
        let busy = Some(Fault::Busy(Duration::from_millis(16)));
        assert_eq!(faults("C_Sign busy_ms=16", 1), [busy]);
    }

    #[test]
    fn a_fault_ends_with_the_call_of_another_function() {
        let line = "C_Sign return=CKR_GENERAL_ERROR until=C_Initialize";
        let mut control: Control = line.parse().unwrap();
        for _ in 0..3 {
            assert_eq!(control.next("C_Sign"), Some(Fault::Return(CKR_GENERAL_ERROR)));
        }
        assert_eq!(control.next("C_Initialize"), None);
        assert_eq!(control.next("C_Sign"), None);
    }

    #[test]
    fn invalid_fault_line_is_refused() {
        let bad = [
            "C_Sign",
            "C_Sign return=48",
            "C_Sign right",
            "C_Sign wrong every=0",
            "C_Sign wrong often",
            "C_Sign wrong never=1",
        ];
        for line in bad {
            assert_eq!(line.parse::<Control>().err().as_deref(), Some(line));
        }
    }
}
