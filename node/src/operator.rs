//! The person who runs the command: the name for audit records, and questions before a change.

use std::{
    env,
    io::{self, IsTerminal as _, Write as _},
    sync::OnceLock,
};

use exequatur_platform::login::{login_uid, user_name};
use exequatur_policy::operator::Person;

use super::{CliError, Exit, output::escape_controls};

/// The value of `--operator`, which every command has.
static GIVEN: OnceLock<Option<String>> = OnceLock::new();

/// Reads the value of `--operator`.
pub(super) fn name(text: &str) -> Result<String, &'static str> {
    let person = Person::select(None, Some(text));
    person.map(|_| text.to_owned()).ok_or("a name has 1 to 64 visible ASCII characters")
}

pub(super) fn set_given_name(name: Option<String>) {
    GIVEN.get_or_init(|| name);
}

/// Returns the name that this process gives itself. A node uses it only if it sees no login.
pub(super) fn given_name() -> Option<String> {
    let variable = |key| env::var_os(key)?.into_string().ok().filter(|text| name(text).is_ok());
    let given = GIVEN.get().cloned().flatten().or_else(|| variable("EXEQUATUR_OPERATOR"));
    given.or_else(|| login_uid(None).map(user_name)).or_else(|| variable("SUDO_USER"))
}

/// Returns the person behind this process.
pub(super) fn person() -> Option<Person> {
    Person::select(login_uid(None).map(user_name), given_name().as_deref())
}

/// Asks a question on the terminal.
///
/// # Errors
/// The answer is not "yes", or there is no terminal.
pub(super) fn confirm(question: &str) -> Result<(), CliError> {
    let declined = |why| CliError::new(Exit::Local, format_args!("nothing was changed: {why}"));
    // Piped input is not a person's consent.
    if !io::stdin().is_terminal() {
        return Err(declined("there is no terminal to ask on, so add --yes"));
    }
    let mut answer = String::new();
    let asked = write!(io::stderr(), "{question} [yes/no] ");
    asked.and_then(|()| io::stdin().read_line(&mut answer)).map_err(|_| declined("no answer"))?;
    if ["y", "yes"].contains(&answer.trim()) {
        Ok(())
    } else {
        Err(declined("the answer was not yes"))
    }
}

/// Writes a remark to standard error, because standard output may be a file for another program.
pub(super) fn note(text: &str) {
    // Nothing more can be done if standard error is closed.
    let _ = writeln!(io::stderr(), "note: {}", escape_controls(text));
}

/// Writes a warning to standard error.
pub(super) fn warn(text: &str) {
    // Nothing more can be done if standard error is closed.
    let _ = writeln!(io::stderr(), "warning: {}", escape_controls(text));
}
