//! A machine of a region: its directory, and the program that runs with its files.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf, absolute},
    process::Command,
    thread::park_timeout,
    time::Duration,
};

use serde_json::Value;

use super::{KitError, Output, Process, RegionFile, SOFTHSM2_CONF, output, wait_for};

/// The name of the region file in a node's directory.
pub const REGION_FILE: &str = "region.toml";

/// The name of the operator, where the machine knows of no login.
const OPERATOR: &str = "kit";
/// The errors of a node that is busy. After a pause of the machine, the nodes may have to elect a
/// leader first.
const BUSY: [&str; 3] = [
    "too many requests",
    "the other regions do not have it yet",
    "too few voters can be reached: start the missing nodes",
];
/// The pause after such an error. An operator may ask five times a second.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
/// The exit code of a command that has a result, but reports a problem.
pub(super) const DEGRADED: i32 = 4;

/// A machine of a region. Its files stay when its process ends.
#[derive(Clone, Debug)]
pub struct Node {
    /// The absolute path of its files. Commands run there.
    pub directory: PathBuf,
    /// The values that [`Self::write_region_file`] writes.
    pub file: RegionFile,
    /// The absolute path of `exequatur`.
    pub program: PathBuf,
    /// The words before the program in every command, such as `taskset -c 1`.
    pub prefix: Vec<OsString>,
    /// Further environment variables of every command.
    pub environment: Vec<(OsString, OsString)>,
}

impl Node {
    /// Creates the directory, which only its owner can enter, and writes the region file.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn new(
        directory: impl AsRef<Path>,
        program: impl AsRef<Path>,
        file: RegionFile,
    ) -> Result<Self, KitError> {
        let directory = directory.as_ref();
        let program = program.as_ref();
        let node = Self {
            directory: absolute(directory).map_err(KitError::at(directory))?,
            file,
            program: absolute(program).map_err(KitError::at(program))?,
            prefix: Vec::new(),
            environment: Vec::new(),
        };
        create_directory(&node.path("guard"))?;
        node.write_region_file()?;
        Ok(node)
    }

    /// Returns the path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Reads a file in the directory.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self, name: &str) -> Result<String, KitError> {
        let path = self.path(name);
        fs::read_to_string(&path).map_err(KitError::at(&path))
    }

    /// Replaces a file in the directory at once. Only its owner can read it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<(), KitError> {
        write_private(&self.path(name), text)
    }

    /// Writes [`Self::file`] to the directory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_region_file(&self) -> Result<(), KitError> {
        self.write(REGION_FILE, &self.file.to_string())
    }

    /// Returns a command of `exequatur` with the node's files.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_with(&self.program, arguments)
    }

    /// Returns a command of another program that takes the same options for the files.
    #[must_use]
    pub fn command_with(&self, program: &Path, arguments: &[&str]) -> Command {
        // Arguments from `--` on must come last, because they may begin with a hyphen.
        let end = arguments.iter().position(|word| *word == "--").unwrap_or(arguments.len());
        let (words, values) = arguments.split_at(end);
        let mut command = self.launcher(program);
        command.args(words).arg("--config").arg(self.path(REGION_FILE)).args(values);
        command
    }

    /// Returns a command without arguments that runs a program on this machine.
    #[must_use]
    pub fn launcher(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if let Some((first, rest)) = self.prefix.split_first() {
            command = Command::new(first);
            command.args(rest).arg(program);
        }
        if let Some(slot) = &self.file.slot {
            command.env(SOFTHSM2_CONF, &slot.configuration);
        }
        command.env("EXEQUATUR_OPERATOR", OPERATOR);
        command.current_dir(&self.directory).envs(self.environment.iter().cloned());
        command
    }

    /// Runs a command, and again while the node is busy. No exit code is an error.
    ///
    /// # Errors
    /// The command cannot be started, or the node stays busy.
    pub fn output(&self, arguments: &[&str]) -> Result<Output, KitError> {
        wait_for("a node that is not busy", || match output(&mut self.command(arguments)) {
            Ok(busy) if BUSY.iter().any(|reason| busy.err.contains(reason)) => {
                park_timeout(BUSY_PAUSE);
                Err(busy)
            }
            result => Ok(result),
        })?
    }

    /// Runs a command, and returns its standard output.
    ///
    /// # Errors
    /// The command fails.
    pub fn run(&self, arguments: &[&str]) -> Result<String, KitError> {
        self.output(arguments)?.success(|| self.describe(arguments))
    }

    /// Runs a command with `--output json`, and returns its result.
    ///
    /// # Errors
    /// The command fails.
    pub fn json(&self, arguments: &[&str]) -> Result<Value, KitError> {
        self.parse(arguments, &self.run(&[&["--output", "json"], arguments].concat())?)
    }

    /// Runs `exequatur init`, and returns the node's id.
    ///
    /// # Errors
    /// The command fails.
    pub fn init(&self) -> Result<String, KitError> {
        init_result(&self.json(&["init"])?, "/node/id")
    }

    /// Returns the result of `exequatur status`, also if the federation is degraded.
    ///
    /// # Errors
    /// The node does not answer.
    pub fn status(&self) -> Result<Value, KitError> {
        const STATUS: [&str; 3] = ["status", "--output", "json"];
        let mut output = self.output(&STATUS)?;
        output.code = output.code.map(|code| if code == DEGRADED { 0 } else { code });
        self.parse(&STATUS, &output.success(|| self.describe(&STATUS))?)
    }

    /// Runs `exequatur apply` without a question, and returns its output. The revision need not be in
    /// the ledger yet.
    ///
    /// # Errors
    /// The files are not in force.
    pub fn apply(&self) -> Result<String, KitError> {
        const APPLY: [&str; 2] = ["apply", "--yes"];
        let mut output = self.output(&APPLY)?;
        output.code = output.code.map(|code| if code == DEGRADED { 0 } else { code });
        output.success(|| self.describe(&APPLY))
    }

    /// Starts `exequatur run`, and returns at once. The log is `run.log` in the directory.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(&self) -> Result<Process, KitError> {
        Process::start(&mut self.command(&["run"]), &self.path("run.log"))
    }

    /// Waits until `/readyz` answers 200. The node must be in the network of this process.
    ///
    /// # Errors
    /// The process ends, or is not ready in time.
    pub fn wait_until_ready(&self, process: &mut Process) -> Result<(), KitError> {
        process.wait_until_ready(self.file.operations)
    }

    fn parse(&self, arguments: &[&str], text: &str) -> Result<Value, KitError> {
        serde_json::from_str(text).map_err(|_| KitError::Missing {
            place: format!("the output of `{}`", self.describe(arguments)),
            expected: "a JSON value",
        })
    }

    pub(super) fn describe(&self, arguments: &[&str]) -> String {
        format!("{}# exequatur {}", self.file.region.name, arguments.join(" "))
    }
}

/// Returns a text in the result of `exequatur init`.
pub(super) fn init_result(made: &Value, pointer: &'static str) -> Result<String, KitError> {
    let text = made.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    let place = "the output of `exequatur init`".to_owned();
    text.ok_or(KitError::Missing { place, expected: pointer })
}

/// Creates a directory and those above it. Only their owner can enter the new ones.
///
/// # Errors
/// A directory cannot be created.
pub fn create_directory(path: &Path) -> Result<(), KitError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(KitError::at(path))
}

/// Replaces a file, so that a reader sees the old or the new text. Only its owner can read it.
///
/// # Errors
/// The file cannot be written.
pub fn write_private(path: &Path, text: &str) -> Result<(), KitError> {
    let aside = path.with_added_extension("aside");
    let file = File::options().create(true).write(true).truncate(true).mode(0o600).open(&aside);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.and_then(|()| fs::rename(aside, path)).map_err(KitError::at(path))
}

#[cfg(test)]
mod tests {
    use super::{super::REGIONS, *};

    #[test]
    fn command_gets_prefix_environment_and_file_options() {
        let directory = tempfile::tempdir().unwrap();
        let file = RegionFile::new(REGIONS[0], "http://127.0.0.1:1").unwrap();
        let mut node = Node::new(directory.path(), "/bin/exequatur", file).unwrap();
        node.prefix = ["sh", "-c", r#"echo "$NAME $0 $*""#].map(Into::into).into();
        node.environment = vec![("NAME".into(), "value".into())];
        let here = directory.path().display();
        assert_eq!(
            node.run(&["keys", "revoke", "--", "-kid"]).unwrap(),
            format!("value /bin/exequatur keys revoke --config {here}/region.toml -- -kid\n")
        );
    }
}
