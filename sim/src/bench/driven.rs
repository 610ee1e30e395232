//! The complete node with a line protocol on its standard streams (`node/examples/driven`), as a
//! process of a benchmark. Proposals are made and timed inside this process, as in the product.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{ChildStdin, ChildStdout, Command},
};

use super::{
    federation::Federation,
    program::{Program, ProgramError},
};

/// The programs of a build, in one directory.
pub(crate) struct Binaries {
    /// This program.
    pub(crate) this: PathBuf,
    /// The product, `exequatur`.
    pub(crate) exequatur: PathBuf,
    /// The driven node.
    pub(crate) driven: PathBuf,
    /// The PKCS#11 library that fails or waits on demand (`sim/faulty-hsm`).
    pub(crate) faulty_hsm: PathBuf,
    /// The directory for the files of runs. It is on the disk of the build, because a temporary
    /// directory may be in memory, where a durable write costs nothing.
    runs: PathBuf,
}

/// A running node that answers requests on its standard streams.
pub(crate) struct Driven {
    pub(crate) program: Program,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

/// The reason why a node did not start or did not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DrivenError {
    #[error("`{}`: {cause}", path.display())]
    File { path: PathBuf, cause: std::io::Error },
    #[error("`{}` is missing: the benchmark's make target builds it", path.display())]
    Missing { path: PathBuf },
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("a node answered `{question}` with `{answer}`:\n{log}")]
    Answer {
        question: String,
        answer: String,
        /// The end of the node's log.
        log: String,
    },
}

impl Binaries {
    /// Finds the programs. The product and the driven node must exist.
    pub(crate) fn find() -> Result<Self, DrivenError> {
        let all = Self::product()?;
        if all.driven.exists() { Ok(all) } else { Err(DrivenError::Missing { path: all.driven }) }
    }

    /// Finds the programs. The product must exist.
    pub(crate) fn product() -> Result<Self, DrivenError> {
        let all = Self::locate()?;
        let exists = all.exequatur.exists();
        if exists { Ok(all) } else { Err(DrivenError::Missing { path: all.exequatur }) }
    }

    /// Returns the paths of the programs, which need not exist.
    pub(crate) fn locate() -> Result<Self, DrivenError> {
        let failed = |cause| DrivenError::File { path: PathBuf::from("/proc/self/exe"), cause };
        let this = std::env::current_exe().map_err(failed)?;
        let runs = this.ancestors().nth(2).unwrap_or(Path::new(".")).join("bench");
        let [exequatur, driven, faulty_hsm] =
            ["exequatur", "examples/driven", "libexequatur_faulty_hsm.so"]
                .map(|name| this.with_file_name(name));
        Ok(Self { this, exequatur, driven, faulty_hsm, runs })
    }

    /// Creates a directory for the files of one run. It is deleted with the returned value, unless
    /// `stays` is set. Its name is short, because the path of a socket must not be long.
    pub(crate) fn directory(&self, stays: bool) -> Result<tempfile::TempDir, DrivenError> {
        let made = std::fs::create_dir_all(&self.runs).and_then(|()| {
            let mut builder = tempfile::Builder::new();
            builder.prefix("run-").disable_cleanup(stays).tempdir_in(&self.runs)
        });
        let path = self.runs.clone();
        let directory = made.map_err(|cause| DrivenError::File { path, cause })?;
        if stays {
            eprintln!("files are kept in {}", directory.path().display());
        }
        Ok(directory)
    }
}

impl Driven {
    /// Starts every node of a federation.
    pub(crate) fn start_all(
        binaries: &Binaries,
        federation: &Federation,
    ) -> Result<Vec<Self>, DrivenError> {
        (0..federation.len()).map(|node| Self::start(binaries, federation, node)).collect()
    }

    /// Starts a node of a federation.
    pub(crate) fn start(
        binaries: &Binaries,
        federation: &Federation,
        node: usize,
    ) -> Result<Self, DrivenError> {
        let mut command = Command::new("setpriv");
        // The kernel kills the node when this process ends, for whatever reason.
        command.args(["--pdeathsig", "KILL"]).arg(&binaries.driven);
        federation.complete(node, &mut command);
        let log = federation.directory(node).join("run.log");
        let (program, input, output) = Program::start_to_talk("a driven node", &mut command, &log)?;
        Ok(Self { program, input, output: BufReader::new(output) })
    }

    /// Requests proposals, and checks that they were committed.
    pub(crate) fn decide(&mut self, question: &str) -> Result<(), DrivenError> {
        let answer = self.ask(question)?;
        if answer.starts_with("decided") {
            return Ok(());
        }
        Err(self.unanswered(question, answer))
    }

    fn ask(&mut self, question: &str) -> Result<String, DrivenError> {
        let mut line = String::new();
        let asked =
            writeln!(self.input, "1 {question}").and_then(|()| self.output.read_line(&mut line));
        match line.trim_end().strip_prefix("1 ") {
            Some(answer) if asked.is_ok() => Ok(answer.to_owned()),
            _ => Err(self.unanswered(question, line)),
        }
    }

    fn unanswered(&self, question: &str, answer: String) -> DrivenError {
        DrivenError::Answer { question: question.to_owned(), answer, log: self.program.said() }
    }
}
