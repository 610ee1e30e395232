//! Programs that the benchmarks start. A program is killed when its value is dropped. If this
//! process ends without dropping the value, the kernel kills the program.

use std::{
    fs::File,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use super::{load, network::Network};

/// The top folder of the repository, where `.ci/install.sh` installs the packages.
pub(crate) const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Maximum time of a start. A start takes a few hundred milliseconds, but may take far longer on a
/// loaded machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Interval between two checks whether a server is ready. Each check costs its core a little time.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The unit in which the kernel counts the CPU time of a process (`USER_HZ` is 100 everywhere).
const TICK: Duration = Duration::from_millis(10);
/// Maximum number of bytes that are shown from the end of a failed program's output.
const SHOWN_BYTES_MAX: usize = 4_000;

/// A running program.
pub(crate) struct Program {
    name: &'static str,
    child: Child,
    log: PathBuf,
    started: Instant,
}

/// The reason why a program failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error("{name} ended with {status}:\n{said}")]
    Ended {
        name: &'static str,
        status: ExitStatus,
        /// The end of the program's output.
        said: String,
    },
    #[error("{name} is not ready after {} s ({cause}):\n{said}", READY_WITHIN.as_secs())]
    NotReady {
        name: &'static str,
        /// The response of its health endpoint.
        cause: load::LoadError,
        /// The end of the program's output.
        said: String,
    },
    #[error("cannot read memory and CPU time of {0} from /proc")]
    Usage(&'static str),
    #[error("cannot start {name}: {cause}")]
    Start { name: &'static str, cause: io::Error },
}

impl Program {
    /// Starts a program whose output goes to the file `log`.
    pub(crate) fn start(
        name: &'static str,
        command: &mut Command,
        log: &Path,
    ) -> Result<Self, ProgramError> {
        let spawn = || {
            let output = File::create(log)?;
            let errors = output.try_clone()?;
            command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn()
        };
        let started = Instant::now();
        let child = { spawn }().map_err(|cause| ProgramError::Start { name, cause })?;
        Ok(Self { name, child, log: log.to_owned(), started })
    }

    /// Starts a program whose standard error goes to the file `log`, and returns it with its
    /// standard input and output.
    pub(crate) fn start_to_talk(
        name: &'static str,
        command: &mut Command,
        log: &Path,
    ) -> Result<(Self, ChildStdin, ChildStdout), ProgramError> {
        let spawn = || {
            let errors = File::create(log)?;
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn()
        };
        let started = Instant::now();
        let mut child = { spawn }().map_err(|cause| ProgramError::Start { name, cause })?;
        let streams = (child.stdin.take(), child.stdout.take());
        let program = Self { name, child, log: log.to_owned(), started };
        match streams {
            (Some(input), Some(output)) => Ok((program, input, output)),
            _ => Err(ProgramError::Start { name, cause: io::ErrorKind::BrokenPipe.into() }),
        }
    }

    /// Waits until `/readyz` answers 200, and returns the time since the start.
    pub(crate) async fn ready(&mut self, address: SocketAddr) -> Result<Duration, ProgramError> {
        self.ready_in(&Network::default(), address).await
    }

    /// Like [`ready`](Self::ready), for a program inside a network.
    pub(crate) async fn ready_in(
        &mut self,
        network: &Network,
        address: SocketAddr,
    ) -> Result<Duration, ProgramError> {
        const REQUEST: &[u8] = b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n";
        loop {
            let Err(cause) = load::ask_in(network, address, REQUEST).await else {
                return Ok(self.started.elapsed());
            };
            let Self { name, .. } = *self;
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(ProgramError::Ended { name, status, said: end_of(&self.log) });
            }
            if self.started.elapsed() > READY_WITHIN {
                return Err(ProgramError::NotReady { name, cause, said: end_of(&self.log) });
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the program's resident memory in KiB.
    pub(crate) fn resident_kib(&self) -> Result<u64, ProgramError> {
        resident_kib(self.child.id()).ok_or(ProgramError::Usage(self.name))
    }

    /// Returns the CPU time of the program's threads so far, in steps of a hundredth of a second.
    /// Unlike a rate, this time does not depend on other processes that use the core.
    pub(crate) fn core_time(&self) -> Result<Duration, ProgramError> {
        std::fs::read_to_string(format!("/proc/{}/stat", self.child.id()))
            .ok()
            .and_then(|stat| ticks(&stat))
            .map(|ticks| TICK * ticks)
            .ok_or(ProgramError::Usage(self.name))
    }

    /// Asks the program to end, like an operator (SIGTERM).
    pub(crate) fn stop(&self) {
        let process = i32::try_from(self.child.id()).ok().and_then(rustix::process::Pid::from_raw);
        if let Some(process) = process {
            // An error means that the program has already ended.
            rustix::process::kill_process(process, rustix::process::Signal::TERM).ok();
        }
    }

    /// Kills the program immediately. Unlike a power failure, this does not lose data that the
    /// system has not written yet.
    pub(crate) fn kill(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }

    /// Returns whether the program has ended.
    pub(crate) fn has_ended(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }

    /// Returns the end of the program's output.
    pub(crate) fn said(&self) -> String {
        end_of(&self.log)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Runs a program to its end. It must exit with success.
pub(crate) fn run_to_end(name: &'static str, command: &mut Command) -> Result<(), ProgramError> {
    output_of(name, command).map(|_| ())
}

/// Runs a program to its end, and returns its standard output. The program must exit with success.
pub(crate) fn output_of(name: &'static str, command: &mut Command) -> Result<String, ProgramError> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|cause| ProgramError::Start { name, cause })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = [output.stdout, output.stderr].concat();
    Err(ProgramError::Ended { name, status: output.status, said: shown(&said) })
}

/// Returns the resident memory of a process in KiB (`VmRSS` in proc(5)).
pub(crate) fn resident_kib(process: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

/// Returns the user and system time from a line of `/proc/PID/stat`: the sum of the 14th and 15th
/// field. The second field is a name in parentheses, which may contain any character.
fn ticks(stat: &str) -> Option<u32> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(11);
    let mut time = || fields.next()?.parse::<u32>().ok();
    time()?.checked_add(time()?)
}

fn end_of(log: &Path) -> String {
    shown(&std::fs::read(log).unwrap_or_default())
}

fn shown(output: &[u8]) -> String {
    let from = output.len().saturating_sub(SHOWN_BYTES_MAX);
    String::from_utf8_lossy(output.get(from..).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    fn sleeper(log: &Path) -> Program {
        Program::start("sleep", Command::new("sleep").arg("600"), log).unwrap()
    }

    #[test]
    fn a_program_ends_when_its_value_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let program = sleeper(&directory.path().join("log"));
        let process = PathBuf::from(format!("/proc/{}", program.child.id()));
        assert!(process.exists());
        drop(program);
        assert!(!process.exists());
    }

    #[test]
    fn a_running_program_has_memory_and_time() {
        let directory = tempfile::tempdir().unwrap();
        let program = sleeper(&directory.path().join("log"));
        assert!(program.resident_kib().unwrap() > 0);
        assert!(program.core_time().unwrap() < Duration::from_secs(600));
    }

    #[test]
    fn times_are_found_behind_any_name() {
        let rest = "S 1 2 3 4 5 6 7 8 9 10 120 30 0 0 20";
        assert_eq!(ticks(&format!("17 (exequatur) {rest}")), Some(150));
        assert_eq!(ticks(&format!("17 (a) b (c) {rest}")), Some(150));
        assert_eq!(ticks("17 (exequatur) S 1"), None);
    }

    #[tokio::test]
    async fn a_server_that_ends_before_it_is_ready_is_shown_with_its_output() {
        let directory = tempfile::tempdir().unwrap();
        // A port that was released could belong to another process by now.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo no key store >&2; exit 3"]);
        let mut program =
            Program::start("sh", &mut command, &directory.path().join("log")).unwrap();
        let error = program.ready(silent.local_addr().unwrap()).await.unwrap_err().to_string();
        assert!(error.contains("exit status: 3") && error.contains("no key store"), "{error}");
    }

    #[test]
    fn a_program_that_fails_is_shown_with_its_output() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo what; echo why >&2; exit 2"]);
        let error = run_to_end("sh", &mut command).unwrap_err().to_string();
        assert!(error.contains("exit status: 2") && error.contains("what\nwhy"), "{error}");
    }

    #[test]
    fn a_program_that_is_not_there_is_named() {
        let error = run_to_end("nothing", &mut Command::new("/nonexistent")).unwrap_err();
        assert!(error.to_string().starts_with("cannot start nothing"), "{error}");
    }
}
