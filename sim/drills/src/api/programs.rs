//! Programs in other languages that a drill starts, and starts again.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use exequatur_dev::kit::{self, Process};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, confined_command},
    network::Namespace,
};
use tokio::sync::RwLock;

use super::{front::Front, until};

/// The top folder of the repository, where the scripts of `.ci` install and build.
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The JVMs run for minutes and share the machine, so they get the cheapest collector and compiler.
const JVM_OPTIONS: [&str; 3] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m"];
/// The password of Java's trust store, which has only a public certificate.
const STORE_PASSWORD: &str = "public";

/// A program, as its callers reach it.
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    /// Each call reads it, and a start writes it. So no call meets a program that has no port yet.
    pub(super) port: Arc<RwLock<()>>,
}

/// A program that listens. It ends when this value is dropped.
pub(super) struct Program {
    pub(super) endpoint: Arc<Endpoint>,
    name: &'static str,
    command: Command,
    log: PathBuf,
    process: Option<Process>,
}

/// Makes the commands of programs. Their only setting for the drill is the authority that they trust.
pub(super) struct Launcher {
    /// The directory for settings and logs.
    pub(super) directory: PathBuf,
    authority: PathBuf,
    trust_store: PathBuf,
}

impl Launcher {
    pub(super) fn new(lab: &DrillLab, front: &Front) -> Result<Self, LabError> {
        let directory = lab.directory().join("programs");
        fs::create_dir(&directory)?;
        let trust_store = directory.join("ca.p12");
        let mut keytool = Command::new("keytool");
        keytool.args(["-importcert", "-noprompt", "-storepass", STORE_PASSWORD]);
        kit::run(keytool.arg("-file").arg(&front.authority).arg("-keystore").arg(&trust_store))?;
        Ok(Self { directory, authority: front.authority.clone(), trust_store })
    }

    /// Returns a program that does not run yet.
    pub(super) fn program(
        &self,
        name: &'static str,
        address: SocketAddr,
        command: Command,
    ) -> Program {
        let endpoint = Arc::new(Endpoint { address, port: Arc::default() });
        let log = self.directory.join(format!("{name}.log"));
        Program { endpoint, name, command, log, process: None }
    }

    /// Returns the command of a Spring service of `node/sdk/examples`.
    pub(super) fn spring(&self, example: &str, address: SocketAddr) -> Result<Command, LabError> {
        let mut command = self.command(Path::new("java"));
        command.args(JVM_OPTIONS).args([
            format!("-Djavax.net.ssl.trustStore={}", self.trust_store.display()),
            format!("-Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}"),
            // A JVM that is killed leaves its temporary files.
            format!("-Djava.io.tmpdir={}", self.directory.display()),
        ]);
        command.arg("-jar").arg(built(&format!("{example}.jar"))?).args([
            format!("--server.address={}", address.ip()),
            format!("--server.port={}", address.port()),
        ]);
        Ok(command)
    }

    /// Returns the command of a Go service of `node/sdk/examples`.
    pub(super) fn go(&self, example: &str, address: SocketAddr) -> Result<Command, LabError> {
        let mut command = self.command(&built(example)?);
        command.args(["-listen", &address.to_string()]);
        Ok(command)
    }

    /// Returns the command of a script in `sim/system/third-party/python`.
    pub(super) fn python(&self, script: &str) -> Command {
        let mut command = self.command(&Path::new(REPOSITORY).join(".venv/bin/python"));
        command.arg("-I").arg(format!("{REPOSITORY}/sim/system/third-party/python/{script}"));
        command
    }

    /// Returns the command of a script in `sim/system/third-party/js`.
    pub(super) fn javascript(&self, script: &str) -> Command {
        let mut command = self.command(Path::new("node"));
        command.arg(format!("{REPOSITORY}/sim/system/third-party/js/{script}"));
        command
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = confined_command(&Namespace::default(), None, program);
        command.env("SSL_CERT_FILE", &self.authority).env("NODE_EXTRA_CA_CERTS", &self.authority);
        command.env("no_proxy", "*");
        command
    }
}

impl Program {
    /// Kills the program if it runs, once its calls have ended. Then starts it, and waits for its port.
    pub(super) async fn start(&mut self) -> Result<(), LabError> {
        // A restart must not hide that the program has ended by itself.
        self.check_running()?;
        let Self { endpoint, name, command, log, process } = self;
        let _closed = endpoint.port.write().await;
        *process = None;
        let started = process.insert(Process::start(command, log)?);
        // On a busy machine, a JVM needs more time than the kit's own wait allows.
        let attempt = || match started.check_running() {
            Ok(()) => match TcpStream::connect(endpoint.address) {
                Ok(_) => Ok(None),
                Err(error) => Err(error.to_string()),
            },
            Err(ended) => Ok(Some(ended)),
        };
        let ended = until(&format!("the port of {name}"), attempt).await?;
        ended.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Checks that the program has not ended since its start.
    pub(super) fn check_running(&mut self) -> Result<(), LabError> {
        Ok(self.process.iter_mut().try_for_each(Process::check_running)?)
    }

    /// Returns the name of its log in the evidence, and the text.
    pub(super) fn log(&self) -> (String, String) {
        (format!("{}.log", self.name), fs::read_to_string(&self.log).unwrap_or_default())
    }
}

/// Returns the path of a file that `.ci/examples.sh` has built.
fn built(name: &str) -> Result<PathBuf, LabError> {
    let path = Path::new(REPOSITORY).join("target/examples").join(name);
    if path.is_file() {
        Ok(path)
    } else {
        Err(format!("`{}` is missing: run `.ci/examples.sh`", path.display()).into())
    }
}
