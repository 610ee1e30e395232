//! The kit's processes for tests: an error fails the test, and a failed test shows their logs.

use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};

use exequatur_dev::kit::{self, KitError};
use exequatur_platform::error_chain::with_causes;
use exequatur_testkit::wait::wait_for;
use rustix::process::{Pid, Signal, kill_process};

/// A running program. Dropping the value kills it.
pub struct Process(kit::Process);

/// Returns the value, or fails the test with the kit's message.
#[track_caller]
pub fn require<T>(result: Result<T, KitError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{}", with_causes(&error)),
    }
}

impl Process {
    /// Starts a program whose output goes to the end of the file `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        Self(require(kit::Process::start(command, log)))
    }

    /// Starts a program of whose output only the errors go there.
    pub fn spawn(command: &mut Command, log: &Path) -> Self {
        Self(require(kit::Process::spawn(command, log)))
    }

    /// Returns the process id in the type that system calls take.
    pub fn pid(&self) -> i32 {
        i32::try_from(self.id()).unwrap()
    }

    /// A path as the program sees it, which may have a file system of its own there.
    pub fn sees(&self, path: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.child.id()));
        root.join(path.strip_prefix("/").unwrap())
    }

    /// What the program wrote so far, in all its starts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Fails the test when the program has ended.
    #[track_caller]
    pub fn require_running(&mut self) {
        require(self.check_running());
    }

    /// Waits until the program logs this text, and returns the line.
    pub fn wait_for_line(&mut self, text: &str) -> String {
        wait_for(text, || {
            let log = self.log();
            let mut lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            let line = lines.find(|line| line.contains(text)).map(str::to_owned);
            if line.is_none() {
                self.require_running();
            }
            line
        })
    }

    /// Stops it without its knowledge.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Asks it to end and waits until it has.
    pub fn terminate(&mut self) -> ExitStatus {
        require(self.0.terminate())
    }

    /// Waits until it has ended.
    pub fn ended(&mut self) -> ExitStatus {
        require(self.wait())
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        // Not collected yet, so the id is still this child's.
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl From<kit::Process> for Process {
    fn from(process: kit::Process) -> Self {
        Self(process)
    }
}

impl Deref for Process {
    type Target = kit::Process;

    fn deref(&self) -> &kit::Process {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut kit::Process {
        &mut self.0
    }
}

impl Drop for Process {
    #[expect(clippy::print_stderr, reason = "a failure says what the program wrote")]
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log_path().display(), self.log());
        }
    }
}

/// A demo. It is asked to end, so that it can end its regions.
pub struct Demo(pub Child);

impl Demo {
    /// Sends SIGTERM, and returns at once.
    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if self.0.try_wait().is_ok_and(|ended| ended.is_none()) {
            self.terminate();
            self.0.wait().ok();
        }
    }
}

/// Ends a child by its handle and collects it.
pub fn end(child: &mut Child) {
    child.kill().ok();
    child.wait().ok();
}

/// Runs a program to its end, and returns its standard output if it succeeded.
#[track_caller]
pub fn run_to_end(command: &mut Command) -> String {
    require(kit::run(command))
}
