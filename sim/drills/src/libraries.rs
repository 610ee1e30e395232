//! Applications with the client libraries for Python and TypeScript. They run in the network of the
//! region that has a stand-in, and ask for tokens continuously at that region's address.

use std::{net::SocketAddr, path::Path, time::Duration};

use exequatur_dev::kit::Process;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, STAND_IN},
    services::RESOURCE,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::stage::{GIVEN_UP_AFTER, TRY_EVERY};

/// The top folder of the repository, where `.ci/install.sh` installs the packages.
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The file of the applications in the directory of their region.
const PLAN_FILE: &str = "visit.json";
/// The region of the applications and their user.
const HOME: usize = STAND_IN.0;

/// The applications. They end when this value is dropped.
pub(super) struct Libraries {
    python: Process,
    typescript: Process,
    /// The lines that an application prints for a token of each side.
    home: String,
    stand_in: String,
}

impl Libraries {
    /// Starts the applications, and waits until their own region serves them through its balancer.
    pub(super) async fn start(lab: &DrillLab, balancer: SocketAddr) -> Result<Self, LabError> {
        let home = lab.name(HOME);
        let federation = lab.node(HOME).run(&["config", "export"])?;
        let federation: Value = serde_json::from_str(&federation)?;
        let plan = json!({
            "federation": federation,
            "client": lab.parties.client.id(),
            "secret": lab.parties.client.secret(),
            "services": {},
            "resources": [RESOURCE],
            "nodes": { (lab.host(HOME)): format!("http://{balancer}") },
            "repeat": true,
        });
        write_plan(lab, plan)?;
        let start = |name: &'static str, interpreter: &Path, arguments: &[&str]| {
            let mut command = lab.command_on(HOME, interpreter);
            command.args(arguments).arg(lab.node(HOME).path(PLAN_FILE)).current_dir(REPOSITORY);
            command.env("no_proxy", "*");
            let log = lab.node(HOME).path(name).with_extension("log");
            Process::start(&mut command, &log)
        };
        let python = Path::new(REPOSITORY).join(".venv/bin/python");
        let script = "node/sdk/typescript/tests/client/visit.mjs";
        let started = Self {
            python: start("python", &python, &["-I", "node/sdk/python/tests/client/visit.py"])?,
            typescript: start("typescript", Path::new("node"), &[script])?,
            home: format!("https://{home}.id.example"),
            stand_in: "stand-in".to_owned(),
        };
        if started.are_at_home().await {
            return Ok(started);
        }
        Err(LabError::from(format!(
            "a client library gets no token: run `.ci/install.sh python javascript`\n\
             Python: {}\nTypeScript: {}",
            started.python.log_end(),
            started.typescript.log_end()
        )))
    }

    /// Gives the user a new global token, because a drill can last longer than one is valid.
    pub(super) fn log_in_again(lab: &DrillLab) -> Result<(), LabError> {
        write_plan(lab, serde_json::from_str(&lab.node(HOME).read(PLAN_FILE)?)?)
    }

    /// Waits until the stand-in serves Python and TypeScript. Returns the time of each since
    /// `from`, or `None` if the time limit is reached.
    pub(super) async fn until_moved(&self, from: Instant) -> [Option<Duration>; 2] {
        self.until_served(&self.stand_in, from).await
    }

    /// Waits until their own region serves both. Returns false if the time limit is reached.
    pub(super) async fn are_at_home(&self) -> bool {
        self.until_served(&self.home, Instant::now()).await.iter().all(Option::is_some)
    }

    async fn until_served(&self, issuer: &str, from: Instant) -> [Option<Duration>; 2] {
        let (python, typescript) = tokio::join!(
            wait_for_last_line(&self.python, issuer, from),
            wait_for_last_line(&self.typescript, issuer, from)
        );
        [python, typescript]
    }
}

/// Waits until a program's last line is `line`, and returns the time since `from`.
async fn wait_for_last_line(program: &Process, line: &str, from: Instant) -> Option<Duration> {
    while program.log_end().lines().next_back() != Some(line) {
        if from.elapsed() > GIVEN_UP_AFTER {
            return None;
        }
        sleep(TRY_EVERY).await;
    }
    Some(from.elapsed())
}

/// Writes the file of the applications, with a new global token.
fn write_plan(lab: &DrillLab, mut plan: Value) -> Result<(), LabError> {
    let token = lab.parties.provider.mint(lab.name(HOME))?;
    if let Some(members) = plan.as_object_mut() {
        members.insert("people".to_owned(), json!({ "user": token }));
    }
    Ok(lab.node(HOME).write(PLAN_FILE, &plan.to_string())?)
}
