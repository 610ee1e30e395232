//! Finds programs, runs commands, and keeps child processes with their logs.

use std::{
    env,
    fmt::Debug,
    fs::{self, File},
    io,
    net::{SocketAddr, TcpStream},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use super::{KitError, blocking_http_client, wait_for};

/// The number of lines of a log that an error shows.
const LOG_LINES: usize = 20;

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Output {
    /// The exit code, or `None` if a signal ended the command.
    pub code: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// A child process. Dropping the value kills it.
#[derive(Debug)]
pub struct Process {
    /// The handle, with the standard streams that the command has piped.
    pub child: Child,
    log: PathBuf,
    /// The length of the log before this start.
    offset: usize,
}

/// Returns the directory of the running program. For a test, that is the directory into which Cargo
/// builds programs, such as `target/debug`.
///
/// # Errors
/// The system does not tell the path of the running program.
pub fn program_directory() -> io::Result<PathBuf> {
    let this = env::current_exe()?;
    // Cargo 1.100 keeps the program of a test in `build/PACKAGE/HASH/out` below that directory.
    let above = |levels| this.ancestors().nth(levels).unwrap_or(Path::new("/"));
    let is_test = above(1).ends_with("out") && above(4).ends_with("build");
    Ok(above(if is_test { 5 } else { 1 }).to_owned())
}

/// Returns the path of a program: in the [directory of the running one](program_directory), or on
/// `PATH`.
///
/// # Errors
/// Returns [`KitError::ProgramMissing`] if it is in neither place.
pub fn find_program(name: &str) -> Result<PathBuf, KitError> {
    let directory = program_directory().map_err(KitError::at(Path::new("/proc/self/exe")))?;
    let path = env::var_os("PATH").unwrap_or_default();
    let places = std::iter::once(directory.clone()).chain(env::split_paths(&path));
    // An empty or relative entry of `PATH` would run a program of the current directory.
    let mut files = places.filter(|place| place.is_absolute()).map(|place| place.join(name));
    let found = files.find(|file| file.is_file());
    found.ok_or_else(|| KitError::ProgramMissing { name: name.to_owned(), directory })
}

/// Runs a command to its end, without input. No exit code is an error.
///
/// # Errors
/// The command cannot be started.
pub fn output(command: &mut Command) -> Result<Output, KitError> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|source| KitError::Start { command: name(command), source })?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Output { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) })
}

/// Runs a command to its end, and returns its standard output.
///
/// # Errors
/// The command cannot be started, or fails.
pub fn run(command: &mut Command) -> Result<String, KitError> {
    output(command)?.success(|| name(command))
}

/// Returns a command's program and its words before the first option, which may be a secret.
fn name(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words = words.map(|word| word.to_string_lossy()).take_while(|word| !word.starts_with('-'));
    words.collect::<Vec<_>>().join(" ")
}

impl Output {
    /// Returns standard output if the command has succeeded.
    pub(super) fn success(self, command: impl FnOnce() -> String) -> Result<String, KitError> {
        let Self { code, out, err } = self;
        let end = match code {
            Some(0) => return Ok(out),
            Some(code) => format!("exit code {code}"),
            None => "ended by a signal".to_owned(),
        };
        let output = format!("{end}\n{out}{err}").trim_end().to_owned();
        Err(KitError::Failed { command: command(), output })
    }
}

impl Process {
    /// Starts a command without input. Its output is appended to the file `log`.
    ///
    /// # Errors
    /// The log cannot be opened, or the command cannot be started.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self, KitError> {
        Self::spawn(command.stdin(Stdio::null()).stdout(append(log)?), log)
    }

    /// Starts a command, and appends only its standard error to the file `log`.
    ///
    /// # Errors
    /// The log cannot be opened, or the command cannot be started.
    pub fn spawn(command: &mut Command, log: &Path) -> Result<Self, KitError> {
        let file = append(log)?;
        let length = file.metadata().map_err(KitError::at(log))?.len();
        let child = command.stderr(file).spawn();
        let child = child.map_err(|source| KitError::Start { command: name(command), source })?;
        Ok(Self { child, log: log.to_owned(), offset: length.try_into().unwrap_or(usize::MAX) })
    }

    /// Returns the process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of the log, which also has the output of earlier starts.
    #[must_use]
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Returns what the process has logged since this start.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.offset..).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of [`Self::log`].
    #[must_use]
    pub fn log_end(&self) -> String {
        let log = self.log();
        let skipped = log.lines().count().saturating_sub(LOG_LINES);
        log.lines().skip(skipped).collect::<Vec<_>>().join("\n")
    }

    /// Checks that the process runs.
    ///
    /// # Errors
    /// Returns [`KitError::Ended`] with the end of its log if it does not.
    pub fn check_running(&mut self) -> Result<(), KitError> {
        match self.child.try_wait().map_err(KitError::Process)? {
            Some(status) => {
                Err(KitError::Ended { status, log: self.log.clone(), lines: self.log_end() })
            }
            None => Ok(()),
        }
    }

    /// Repeats an attempt until it succeeds, as long as the process runs.
    ///
    /// # Errors
    /// The process ends, or the attempt does not succeed in time.
    pub fn wait_for<T, E: Debug>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&Self) -> Result<T, E>,
    ) -> Result<T, KitError> {
        wait_for(what, || {
            // The process may end right after it has done what is waited for.
            let running = self.check_running();
            match (attempt(self), running) {
                (Ok(found), _) => Ok(Ok(found)),
                (Err(_), Err(ended)) => Ok(Err(ended)),
                (Err(last), Ok(())) => Err(last),
            }
        })?
    }

    /// Waits until the process has logged a line with this text, and returns the line.
    ///
    /// # Errors
    /// The process ends, or does not log the text in time.
    pub fn wait_for_line(&mut self, text: &str) -> Result<String, KitError> {
        self.wait_for(&format!("`{text}` in the log"), |process| {
            let log = process.log();
            let mut lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            let line = lines.find(|line| line.contains(text));
            line.map(str::to_owned).ok_or_else(|| process.log_end())
        })
    }

    /// Waits until this address accepts connections.
    ///
    /// # Errors
    /// The process ends, or does not listen in time.
    pub fn wait_until_listening(&mut self, address: SocketAddr) -> Result<(), KitError> {
        self.wait_for(&format!("a listener at {address}"), |_| {
            TcpStream::connect(address).map(drop)
        })
    }

    /// Waits until `/readyz` answers 200 at this address.
    ///
    /// # Errors
    /// The process ends, or is not ready in time.
    pub fn wait_until_ready(&mut self, operations: SocketAddr) -> Result<(), KitError> {
        let client = blocking_http_client(None)?;
        let url = format!("http://{operations}/readyz");
        self.wait_for(&url, |_| {
            match client.get(&url).send().map_err(|error| error.to_string())? {
                ready if ready.status() == 200 => Ok(()),
                other => Err(other.text().unwrap_or_default()),
            }
        })
    }

    /// Sends a signal, unless the process has ended: its id may then belong to another one.
    ///
    /// # Errors
    /// The system refuses the signal.
    pub fn signal(&mut self, signal: Signal) -> Result<(), KitError> {
        if self.child.try_wait().map_err(KitError::Process)?.is_some() {
            return Ok(());
        }
        let sent = kill_process(Pid::from_child(&self.child), signal);
        sent.map_err(|error| KitError::Process(error.into()))
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// It does not end in time.
    pub fn wait(&mut self) -> Result<ExitStatus, KitError> {
        let ended = || self.child.try_wait().transpose().ok_or("it runs");
        wait_for("the end of a process", ended)?.map_err(KitError::Process)
    }

    /// Sends SIGTERM, and waits until the process has ended.
    ///
    /// # Errors
    /// It does not end in time.
    pub fn terminate(&mut self) -> Result<ExitStatus, KitError> {
        self.signal(Signal::TERM)?;
        self.wait()
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self) {
        // An error means that it has ended before.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn append(log: &Path) -> Result<File, KitError> {
    File::options().create(true).append(true).mode(0o600).open(log).map_err(KitError::at(log))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn dropping_a_process_kills_it() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let process = Process::start(&mut shell("exec sleep 600"), &log).unwrap();
        let entry = PathBuf::from(format!("/proc/{}", process.id()));
        assert!(entry.exists());
        drop(process);
        assert!(!entry.exists());
    }

    #[test]
    fn waiting_for_a_process_that_ended_reports_the_end_of_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = shell("for i in $(seq 99); do echo line $i; done; exit 1");
        let mut process = Process::start(&mut command, &directory.path().join("log")).unwrap();
        let error = process.wait_for_line("serving").unwrap_err().to_string();
        assert!(error.contains("exit status: 1") && error.ends_with("line 99"), "{error}");
        assert!(!error.contains("line 79\n") && error.contains("line 80\n"), "{error}");
        assert_eq!(process.terminate().unwrap().code(), Some(1));
    }

    #[test]
    fn terminate_is_graceful_and_log_omits_earlier_starts() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        fs::write(&log, "up\n").unwrap();
        let script = "trap 'echo drained; exit 0' TERM; echo up; while :; do sleep 0.01; done";
        let mut process = Process::start(&mut shell(script), &log).unwrap();
        process.wait_for_line("up").unwrap();
        assert!(process.terminate().unwrap().success());
        assert_eq!(process.log(), "up\ndrained\n");
    }

    #[test]
    fn a_failed_command_is_reported_with_its_output_and_without_its_options() {
        let error = run(&mut shell("echo what; echo why >&2; exit 3")).unwrap_err();
        assert_eq!(error.to_string(), "`sh` failed: exit code 3\nwhat\nwhy");
    }
}
