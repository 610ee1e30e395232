//! Runs an operator's commands in a region, while requests continue.

use std::{path::Path, process::Command};

use serde_json::{Map, Value};
use tokio::task::{JoinError, spawn_blocking};

use super::http::Credentials;
use crate::kit::{self, KitError, Node};

/// The commands of one region.
#[derive(Debug)]
pub(crate) struct Program(pub(crate) Node);

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error(transparent)]
    Kit(#[from] KitError),
    #[error("`exequatur {arguments}` wrote no JSON with {missing}")]
    Output { arguments: String, missing: &'static str },
    #[error("the thread of a command has failed")]
    Thread(#[from] JoinError),
}

/// The JSON object that a command wrote.
pub(crate) struct Report {
    arguments: String,
    members: Map<String, Value>,
}

impl Program {
    /// Runs a command to its end, and returns its output.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<String, ProgramError> {
        let node = self.0.clone();
        let words: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
        let run = move || node.run(&words.iter().map(String::as_str).collect::<Vec<_>>());
        Ok(spawn_blocking(run).await??)
    }

    /// Runs a command that answers with one JSON object.
    pub(crate) async fn report(&self, arguments: &[&str]) -> Result<Report, ProgramError> {
        let output = self.run(&[arguments, &["--output", "json"]].concat()).await?;
        Report::parse(arguments, &output)
    }

    /// Ends all logins of a user.
    pub(crate) async fn end_logins(&self, user: &str) -> Result<(), ProgramError> {
        self.0.write("user", user)?;
        self.run(&["revoke", "subject", "--provider", "global", "--from", "user"]).await.map(drop)
    }
}

/// Creates a client's credentials and the hash of its secret, with `exequatur config add-client`.
pub(crate) fn new_client(
    program: &Path,
    id: &'static str,
) -> Result<(Credentials, String), ProgramError> {
    // Without --config, the command would check the client against a region that this machine has.
    const SECRET: [&str; 8] =
        ["config", "add-client", "gateway", "--print", "--config", "/dev/null", "--output", "json"];
    let report = Report::parse(&SECRET, &kit::run(Command::new(program).args(SECRET))?)?;
    let secret = zeroize::Zeroizing::new(report.text("client_secret")?.to_owned());
    Ok((Credentials { id, secret }, report.text("secret_sha256")?.to_owned()))
}

impl Report {
    pub(crate) fn parse(arguments: &[&str], output: &str) -> Result<Self, ProgramError> {
        let arguments = arguments.join(" ");
        match serde_json::from_str(output) {
            Ok(members) => Ok(Self { arguments, members }),
            Err(_) => Err(ProgramError::Output { arguments, missing: "an object" }),
        }
    }

    /// Returns a string member.
    ///
    /// # Errors
    /// Returns [`ProgramError::Output`] if there is no such member.
    pub(crate) fn text(&self, name: &'static str) -> Result<&str, ProgramError> {
        self.members.get(name).and_then(Value::as_str).ok_or_else(|| self.without(name))
    }

    /// Returns an integer member.
    ///
    /// # Errors
    /// Returns [`ProgramError::Output`] if there is no such member.
    pub(crate) fn count(&self, name: &'static str) -> Result<u64, ProgramError> {
        self.members.get(name).and_then(Value::as_u64).ok_or_else(|| self.without(name))
    }

    /// Returns a member that is an array.
    ///
    /// # Errors
    /// Returns [`ProgramError::Output`] if there is no such member.
    pub(crate) fn list(&self, name: &'static str) -> Result<&[Value], ProgramError> {
        let list = self.members.get(name).and_then(Value::as_array);
        list.map(Vec::as_slice).ok_or_else(|| self.without(name))
    }

    fn without(&self, missing: &'static str) -> ProgramError {
        ProgramError::Output { arguments: self.arguments.clone(), missing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_member_is_an_error_that_names_the_command() {
        let parse = |output| Report::parse(&["audit", "verify"], output);
        assert!(matches!(parse("4"), Err(ProgramError::Output { .. })), "it is no object");
        let report = parse(r#"{"records":4,"root":7}"#).unwrap();
        assert_eq!(report.count("records").unwrap(), 4);
        let error = report.text("root").unwrap_err().to_string();
        assert_eq!(error, "`exequatur audit verify` wrote no JSON with root");
    }
}
