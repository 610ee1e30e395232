//! Runs commands of this program as child processes with the demo's files.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::{ExitStatus, Output, Stdio},
    time::Duration,
};

use futures_util::TryFutureExt as _;
use serde_json::{Map, Value};
use tokio::{io::AsyncWriteExt as _, process::Command};

/// Timeout of a command. The longest command, `init`, creates several keys, which may take seconds
/// with a slow HSM or on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Exit code of a command that has succeeded, but reports a problem.
const DEGRADED: i32 = 4;

/// The program, with the files and environment of its commands.
#[derive(Debug)]
pub(crate) struct Program {
    executable: PathBuf,
    files: Option<[PathBuf; 2]>,
    environment: Vec<(&'static str, OsString)>,
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ProgramError {
    #[error("`exequatur {arguments}` did not end within {} s", DEADLINE.as_secs())]
    Deadline { arguments: String },
    #[error("`exequatur {arguments}` ended with {status}: {errors}")]
    Failed { arguments: String, status: ExitStatus, errors: String },
    #[error("`exequatur {arguments}` cannot be run")]
    NotRun { arguments: String, source: io::Error },
    #[error("`exequatur {arguments}` wrote no JSON with {missing}")]
    Output { arguments: String, missing: &'static str },
    #[error("cannot determine the path of this program")]
    Unknown(#[source] io::Error),
}

/// The JSON object that a command wrote.
pub(crate) struct Report {
    arguments: String,
    members: Map<String, Value>,
}

impl Program {
    /// Returns this program, without files.
    ///
    /// # Errors
    /// Returns [`ProgramError::Unknown`] if the path of this program is not known.
    pub(crate) fn current() -> Result<Self, ProgramError> {
        let executable = std::env::current_exe().map_err(ProgramError::Unknown)?;
        Ok(Self { executable, files: None, environment: Vec::new() })
    }

    pub(crate) fn executable(&self) -> &Path {
        &self.executable
    }

    /// Adds a region's files to all commands.
    pub(crate) fn with_files(mut self, config: PathBuf, federation: PathBuf) -> Self {
        self.files = Some([config, federation]);
        self
    }

    /// Adds an environment variable to all commands.
    pub(crate) fn with_environment(
        mut self,
        name: &'static str,
        value: impl Into<OsString>,
    ) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// Returns a command that is not started yet. Its process is killed when it is dropped.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.executable);
        // Arguments from `--` on must come last, because they may begin with a hyphen.
        let end = arguments.iter().position(|word| *word == "--").unwrap_or(arguments.len());
        let (words, values) = arguments.split_at(end);
        command.args(words).stdin(Stdio::null()).kill_on_drop(true);
        if let Some([config, federation]) = &self.files {
            command.arg("--config").arg(config).arg("--federation").arg(federation);
        }
        command.args(values);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Runs a command to its end.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, ProgramError> {
        Self::end(arguments, self.command(arguments).output()).await
    }

    /// Runs a command to its end, with `value` on its standard input.
    pub(crate) async fn run_with_input(
        &self,
        arguments: &[&str],
        value: &str,
    ) -> Result<Vec<u8>, ProgramError> {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let running = async {
            let mut child = command.spawn()?;
            if let Some(mut input) = child.stdin.take() {
                input.write_all(value.as_bytes()).await?;
            }
            child.wait_with_output().await
        };
        Self::end(arguments, running).await
    }

    /// Returns the output of a child process, if it succeeded within the time limit.
    async fn end(
        arguments: &[&str],
        ending: impl Future<Output = io::Result<Output>>,
    ) -> Result<Vec<u8>, ProgramError> {
        let said = || arguments.join(" ");
        let ended = tokio::time::timeout(DEADLINE, ending).await;
        let output = ended
            .map_err(|_| ProgramError::Deadline { arguments: said() })?
            .map_err(|source| ProgramError::NotRun { arguments: said(), source })?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(ProgramError::Failed {
            arguments: said(),
            status: output.status,
            errors: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        })
    }

    /// Returns the status of the federation, also if it is degraded.
    pub(crate) async fn status(&self) -> Result<Report, ProgramError> {
        const STATUS: [&str; 4] = ["cluster", "status", "--output", "json"];
        let ending = self.command(&STATUS).output().map_ok(|mut output| {
            if output.status.code() == Some(DEGRADED) {
                output.status = ExitStatus::default();
            }
            output
        });
        Self::read(&STATUS, &Self::end(&STATUS, ending).await?)
    }

    /// Runs a command that answers with one JSON object.
    pub(crate) async fn report(&self, arguments: &[&str]) -> Result<Report, ProgramError> {
        let output = self.run(&[arguments, &["--output", "json"]].concat()).await?;
        Self::read(arguments, &output)
    }

    fn read(arguments: &[&str], output: &[u8]) -> Result<Report, ProgramError> {
        let arguments = arguments.join(" ");
        match serde_json::from_slice(output) {
            Ok(members) => Ok(Report { arguments, members }),
            Err(_) => Err(ProgramError::Output { arguments, missing: "an object" }),
        }
    }
}

impl Report {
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

    /// Returns a member that is an object.
    ///
    /// # Errors
    /// Returns [`ProgramError::Output`] if there is no such member.
    pub(crate) fn object(&self, name: &'static str) -> Result<Self, ProgramError> {
        let members = self.members.get(name).and_then(Value::as_object);
        let members = members.cloned().ok_or_else(|| self.without(name))?;
        Ok(Self { arguments: self.arguments.clone(), members })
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

    fn program(executable: &str) -> Program {
        Program { executable: executable.into(), files: None, environment: Vec::new() }
    }

    #[tokio::test]
    async fn a_command_gets_the_files_and_the_environment_of_the_region() {
        let program = program("/bin/sh")
            .with_files("/d/region.toml".into(), "/d/federation.toml".into())
            .with_environment("SOFTHSM2_CONF", "/d/softhsm2.conf");
        // In `sh -c SCRIPT NAME ARGUMENTS...`, the verb takes the place of the name.
        let output = program.run(&["-c", r#"echo "$SOFTHSM2_CONF $0 $*""#, "init"]).await.unwrap();
        assert_eq!(
            String::from_utf8(output).unwrap(),
            "/d/softhsm2.conf init --config /d/region.toml --federation /d/federation.toml\n"
        );
    }

    #[tokio::test]
    async fn a_command_that_fails_is_quoted_with_what_it_wrote() {
        let error = program("/bin/sh").run(&["-c", "echo broken >&2; exit 3"]).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("exit status: 3") && text.ends_with("broken"), "{text}");
    }

    #[tokio::test]
    async fn a_report_lacks_nothing_silently() {
        let report = program("/bin/echo").report(&[r#"{"records":4}"#]).await;
        assert!(matches!(report, Err(ProgramError::Output { .. })), "its output is no object");
        let report = Report {
            arguments: "audit verify".to_owned(),
            members: serde_json::from_str(r#"{"records":4,"root":7}"#).unwrap(),
        };
        assert_eq!(report.count("records").unwrap(), 4);
        let error = report.text("root").unwrap_err().to_string();
        assert_eq!(error, "`exequatur audit verify` wrote no JSON with root");
    }
}
