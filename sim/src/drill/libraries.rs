//! Applications with the client libraries for Python and TypeScript. They run in the network of the
//! region that has a stand-in, ask for tokens continuously, and find the stand-in by themselves.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use exequatur_platform::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    lab::{Lab, LabError},
    stage::{GIVEN_UP_AFTER, TRY_EVERY},
};
use crate::{
    bench::{
        federation::STAND_IN,
        program::{Program, REPOSITORY},
    },
    services::RESOURCE,
};

/// The region of the applications and their user.
const HOME: usize = STAND_IN.0;

/// The applications. They end when this value is dropped.
pub(super) struct Libraries {
    python: Program,
    typescript: Program,
    home: String,
    stand_in: String,
}

impl Libraries {
    /// Starts the applications, and waits until their own region serves them.
    pub(super) async fn start(lab: &Lab) -> Result<Self, LabError> {
        let (home, other) = (lab.federation.name(HOME), lab.federation.name(STAND_IN.1));
        let there = (lab.network(STAND_IN.1), lab.federation.public(STAND_IN.1));
        let there = lab.wan.lead_across(STAND_IN, &lab.network(HOME), there);
        let nodes = [(home, lab.federation.public(HOME)), (other, there.map_err(LabError::of)?)];
        let nodes = nodes.map(|(name, at)| (format!("{name}.id.example"), format!("http://{at}")));
        let federation = lab.command(HOME, &["client", "federation"], None)?;
        let federation: Value = serde_json::from_str(&federation).map_err(LabError::of)?;
        let plan = json!({
            "federation": federation,
            "client": lab.client.id(),
            "secret": lab.client.secret(),
            "services": {},
            "resources": [RESOURCE],
            "nodes": nodes.into_iter().collect::<Value>(),
            "repeat": true,
        });
        write_plan(lab, plan)?;
        let start = |name: &'static str, interpreter: &Path, arguments: &[&str]| {
            let mut command = lab.inside(HOME, interpreter);
            command.args(arguments).arg(plan_file(lab)).current_dir(REPOSITORY);
            command.env("no_proxy", "*");
            let log = lab.federation.directory(HOME).join(name).with_extension("log");
            Program::start(name, &mut command, &log).map_err(LabError::of)
        };
        let python = Path::new(REPOSITORY).join(".venv/bin/python");
        let crypto = "./node/tests/third-party/js/webcrypto.mjs";
        let script = "node/sdk/typescript/tests/client/visit.mjs";
        let started = Self {
            python: start("python", &python, &["-I", "node/sdk/python/tests/client/visit.py"])?,
            typescript: start("typescript", Path::new("node"), &["--import", crypto, script])?,
            home: format!("https://{home}.id.example"),
            stand_in: format!("https://{other}.id.example/for/{home}"),
        };
        if started.are_at_home().await {
            return Ok(started);
        }
        Err(LabError(format!(
            "a client library gets no token: run `.ci/install.sh python javascript`\n\
             Python: {}\nTypeScript: {}",
            started.python.said(),
            started.typescript.said()
        )))
    }

    /// Gives the user a new global token, because a drill can last longer than one is valid.
    pub(super) fn log_in_again(lab: &Lab) -> Result<(), LabError> {
        let plan = fs::read(plan_file(lab)).map_err(LabError::of)?;
        write_plan(lab, serde_json::from_slice(&plan).map_err(LabError::of)?)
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
            until_said(&self.python, issuer, from),
            until_said(&self.typescript, issuer, from)
        );
        [python, typescript]
    }
}

/// Waits until a program's last line is `line`, and returns the time since `from`.
async fn until_said(program: &Program, line: &str, from: Instant) -> Option<Duration> {
    while program.said().lines().next_back() != Some(line) {
        if from.elapsed() > GIVEN_UP_AFTER {
            return None;
        }
        sleep(TRY_EVERY).await;
    }
    Some(from.elapsed())
}

fn plan_file(lab: &Lab) -> PathBuf {
    lab.federation.directory(HOME).join("visit.json")
}

/// Writes the file of the applications, with a new global token.
fn write_plan(lab: &Lab, mut plan: Value) -> Result<(), LabError> {
    let token = lab.issuer.mint_in(lab.federation.name(HOME), SystemClock::start().now());
    let token = token.map_err(LabError::of)?;
    if let Some(members) = plan.as_object_mut() {
        members.insert("people".to_owned(), json!({ "user": token }));
    }
    // Replace the file atomically, because the applications read it continuously.
    let file = plan_file(lab);
    let aside = file.with_extension("aside");
    fs::write(&aside, plan.to_string()).and_then(|()| fs::rename(aside, file)).map_err(LabError::of)
}
