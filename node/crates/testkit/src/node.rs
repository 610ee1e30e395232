//! A real node in this process: started like the program starts it, on a thread with a runtime of
//! its own, over plain HTTP on loopback.

use std::{
    net::SocketAddr,
    path::Path,
    sync::{Arc, Weak, mpsc},
    thread::JoinHandle,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_control::setup::{NewPairwise, initialise_key_store};
use exequatur_membership::{
    LoadedConfig, RegionSource, Sources, initialise_node, location, saved_document,
};
use exequatur_platform::seams::Seams;
use exequatur_policy::{
    config::{SourceFile, cluster_settings},
    federation::FederationDocument,
};
use exequatur_server::node::{Host, Node, StartError};
use exequatur_store::Location;
use exequatur_traces::Traces;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{runtime::Runtime, sync::oneshot};

use crate::{http::HttpRequest, wait::wait_until};

/// A running node. It stops on request, or when it is dropped.
pub struct RunningNode {
    pub public: SocketAddr,
    pub operations: SocketAddr,
    /// For clients with certificates.
    pub certified: Option<SocketAddr>,
    /// It is weak, so that the log of Raft is closed when the node stops.
    pub(crate) consensus: Weak<Consensus>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A runtime for what a test itself awaits.
pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Reads the configuration of a directory.
pub fn configuration(directory: &Path) -> LoadedConfig {
    let read = |name: &str| std::fs::read_to_string(directory.join(name));
    let region = SourceFile { name: "region.toml".to_owned(), text: read("region.toml").unwrap() };
    // A fixture names other regions that never run.
    let federation = match read("federation.json") {
        Ok(text) => Some(FederationDocument::parse(&text).unwrap()),
        Err(_) => {
            saved_document(&directory.join(cluster_settings(&region).unwrap().directory)).unwrap()
        }
    };
    let state = directory.join("state");
    let directory = directory.to_owned();
    let sources = Sources { region, federation, directory, state, files: None };
    LoadedConfig { source: None, ..sources.compile().unwrap_or_else(|e| panic!("{e:#?}")) }
}

/// Where the configuration says that the database is.
pub fn database(directory: &Path) -> Location {
    location(&configuration(directory).compiled.settings, directory)
}

/// Makes keys, database and ledger, as `exequatur init` does.
pub fn initialise(directory: &Path, seams: &Seams) {
    let configured = configuration(directory);
    let new = NewPairwise::WithNewDatabase { database_exists: false };
    runtime().block_on(initialise_key_store(&configured, new, seams)).unwrap();
    runtime().block_on(initialise_node(&configured, &Host::new(seams.clone()))).unwrap();
}

impl RunningNode {
    /// Starts a node and returns when it may issue tokens. At the first start, the ledger gets the
    /// region's keys.
    pub fn start(directory: &Path, seams: &Seams) -> Result<Self, StartError> {
        Self::start_with_traces(directory, seams, &[])
    }

    /// Does the same with OpenTelemetry's variables. The first one of a name counts.
    pub fn start_with_traces(
        directory: &Path,
        seams: &Seams,
        variables: &[(&str, &str)],
    ) -> Result<Self, StartError> {
        let owned = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Self::start_configured(configuration(directory), seams, owned.collect())
    }

    /// Does the same for a node that follows its region's revisions, as `plan` and `apply` need. It
    /// then ignores later changes of the files.
    pub fn start_with_revisions(directory: &Path, seams: &Seams) -> Result<Self, StartError> {
        let source =
            RegionSource { path: directory.join("region.toml"), ..RegionSource::default() };
        let configured = LoadedConfig { source: Some(source), ..configuration(directory) };
        Self::start_configured(configured, seams, Vec::new())
    }

    fn start_configured(
        configured: LoadedConfig,
        seams: &Seams,
        variables: Vec<(String, String)>,
    ) -> Result<Self, StartError> {
        let seams = seams.clone();
        let (report, started) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        raise_file_limit();
        let thread = std::thread::Builder::new()
            .name("node".to_owned())
            .spawn(move || {
                runtime().block_on(async {
                    let node = match Node::start(configured, seams).await {
                        Ok(node) => node,
                        Err(error) => return report.send(Err(error)).unwrap(),
                    };
                    let traces = Traces::from_variables(&|wanted| {
                        let found = variables.iter().find(|(name, _)| name == wanted);
                        found.map(|(_, value)| value.clone())
                    });
                    let node = node.with_traces(traces);
                    let addresses = (
                        node.public_address().unwrap(),
                        node.operations_address(),
                        node.certified_address(),
                    );
                    report.send(Ok((addresses, Arc::downgrade(&node.consensus())))).unwrap();
                    // A sender that is gone tells the node to stop as well.
                    node.serve(Box::pin(async { drop(stopped.await) })).await.unwrap();
                });
            })
            .unwrap();
        let ((public, operations, certified), consensus) = started.recv().unwrap()?;
        let node = Self {
            public,
            operations,
            certified,
            consensus,
            stop: Some(stop),
            thread: Some(thread),
        };
        wait_until("a node that may issue tokens", || {
            let answer = HttpRequest::new("GET", "/readyz").send(operations);
            let mut checks = answer.json["checks"].as_array().into_iter().flatten();
            checks.any(|of| of["name"] == "issuance" && of["ready"] == true)
        });
        Ok(node)
    }

    /// Stops the node in order; it writes its last records.
    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let ended = thread.join().is_ok();
            assert!(ended || std::thread::panicking(), "the node did not stop in order");
        }
    }
}

/// Under `cargo test`, one process has a node for each core. On a large machine they need more than the
/// usual 1,024 open files.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // Where this is refused, the present limit may still be enough.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        self.end();
    }
}
