//! The programs of others in `sim/system/third-party`: how they are found and run. `make test`
//! installs what they need; a test without it fails and says so.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::{process, repository::root};
use crate::built;

/// The global identity provider, written with joserfc, serving on a loopback port of its own choice.
pub struct GlobalIssuer {
    /// `iss` of its tokens.
    pub issuer: String,
    /// The URL at which a test gets tokens.
    pub mint_url: String,
    child: Child,
}

impl GlobalIssuer {
    /// Starts it and reads where it serves.
    pub fn start() -> Self {
        let mut command = python("issuer.py");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let Ok(Value::Object(said)) = serde_json::from_str(&line) else {
            process::end(&mut child);
            panic!("issuer.py did not say where it serves: `{line}`");
        };
        let member = |name: &str| said[name].as_str().unwrap().to_owned();
        Self { issuer: member("issuer"), mint_url: member("mint_url"), child }
    }
}

impl Drop for GlobalIssuer {
    fn drop(&mut self) {
        process::end(&mut self.child);
    }
}

/// The `exequatur-dev` of the running build, which starts the `exequatur` beside it. Cargo does not
/// build it for the tests of another package alone.
pub fn exequatur_dev() -> PathBuf {
    let program = built::directory().unwrap().join("exequatur-dev");
    assert!(
        program.exists(),
        "{} is missing: run `cargo build -p exequatur-dev`",
        program.display()
    );
    program
}

/// A Python program, run by the interpreter of the virtual environment.
pub fn python(program: &str) -> Command {
    let mut command = interpreter();
    command.arg(program_path("python", program));
    command
}

/// The interpreter of the virtual environment.
pub fn interpreter() -> Command {
    let interpreter = root().join(".venv/bin/python");
    require_installed(&interpreter);
    let mut command = Command::new(interpreter);
    // The environment's own settings must not decide whom the clients trust.
    command.arg("-I");
    command
}

/// The verifier of audit bundles in the Python package, started in a folder.
pub fn bundle_verifier(folder: &Path) -> Command {
    let mut command = interpreter();
    // An isolated interpreter ignores `PYTHONPATH`.
    let start = "import runpy, sys; sys.path.insert(0, sys.argv.pop(1)); \
                 runpy.run_module('exequatur_sdk.audit', run_name='__main__')";
    command.current_dir(folder).args(["-c", start]).arg(sdk("python"));
    command
}

/// A Go program, with the modules that its `go.mod` pins. It runs in the folder of that file.
pub fn go(program: &str) -> Command {
    let mut command = go_tool();
    command.current_dir(program_path("go", "")).env("CGO_ENABLED", "0");
    command.args(["run", program]);
    command
}

/// The command `go`, which uses neither another toolchain nor a workspace of the user.
pub fn go_tool() -> Command {
    let program = root().join("target/go/bin/go");
    require_installed(&program);
    let mut command = Command::new(program);
    command.env_remove("GOROOT").env("GOTOOLCHAIN", "local").env("GOWORK", "off");
    command
}

/// Maven in the folder of the Java libraries. It prints only what fails.
pub fn maven() -> Command {
    let mut command = Command::new("mvn");
    command.current_dir(sdk("java")).args(["--batch-mode", "--quiet"]);
    command
}

/// The program `vault`, from conda-forge.
pub fn vault() -> PathBuf {
    find_interop_program("target/conda/bin/vault")
}

/// The server `minio` or its client `mc`, from conda-forge.
pub fn minio(program: &str) -> PathBuf {
    find_interop_program(&format!("target/minio/bin/{program}"))
}

/// A program of the PostgreSQL from conda-forge, which is newer than Debian's.
pub fn new_postgresql(program: &str) -> PathBuf {
    find_interop_program(&format!("target/postgresql/bin/{program}"))
}

/// The program `envoy` of the virtual environment.
pub fn envoy() -> PathBuf {
    find_interop_program(".venv/bin/envoy")
}

fn find_interop_program(path: &str) -> PathBuf {
    let program = root().join(path);
    assert!(program.exists(), "{} is missing: `make interop` installs it", program.display());
    program
}

/// The program `pytest` of the virtual environment.
pub fn pytest() -> PathBuf {
    let program = root().join(".venv/bin/pytest");
    require_installed(&program);
    program
}

/// A JavaScript program.
pub fn javascript(program: &str) -> Command {
    require_installed(&program_path("js", "node_modules/openid-client"));
    let mut command = nodejs();
    command.arg(program_path("js", program));
    command
}

/// Node.js, set up by [`without_nodejs_options`].
pub fn nodejs() -> Command {
    without_nodejs_options(Command::new("node"))
}

/// Lets every Node.js that the command starts run at its defaults, whatever the user's environment says.
pub fn without_nodejs_options(mut command: Command) -> Command {
    command.env_remove("NODE_OPTIONS").env_remove("NODE_TLS_REJECT_UNAUTHORIZED");
    command
}

/// A path below `node/sdk`.
pub fn sdk(path: &str) -> PathBuf {
    root().join("node/sdk").join(path)
}

/// The programs in which people use services, with the client libraries for Python, TypeScript and
/// Go. `plan` is their file.
pub fn visits(plan: &Path) -> [Command; 3] {
    let mut python = interpreter();
    let mut javascript = nodejs();
    let compiled = sdk("typescript");
    require_installed(&compiled.join("dist/client/index.js"));
    python.arg(sdk("python").join("tests/client/visit.py")).arg(plan);
    javascript.arg(compiled.join("tests/client/visit.mjs")).arg(plan);
    let built = plan.with_file_name("visit-go");
    let mut build = go_tool();
    build.current_dir(sdk("go")).args(["build", "-buildvcs=false", "-o"]).arg(&built);
    process::run_to_end(build.arg("./internal/cmd/visit"));
    let mut go = Command::new(built);
    go.arg(plan);
    [python, javascript, go]
}

/// Runs a program to its end; the last line of its output, if it is JSON, is its summary.
pub fn run(command: &mut Command) -> Value {
    let output = process::run_to_end(command);
    let last = output.lines().last().unwrap_or_default();
    serde_json::from_str(last).unwrap_or_default()
}

fn program_path(language: &str, name: &str) -> PathBuf {
    root().join("sim/system/third-party").join(language).join(name)
}

fn require_installed(path: &Path) {
    assert!(path.exists(), "{} is missing: `make test` installs it", path.display());
}
