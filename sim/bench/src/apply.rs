//! `exequatur-bench apply`: three machines of one region on PostgreSQL, whose configuration changes under
//! load.

use std::{
    cell::Cell,
    fmt::Write as _,
    time::{Duration, Instant},
};

use exequatur_dev::kit::{Node, PATIENCE, REGION_FILE};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    load::{self, Load, Requests, request::client_credentials},
    network::Place,
    postgres::PostgresServer,
    services::{RESOURCE, SCOPE},
};
use exequatur_policy::config::secret_hash_text;
use serde_json::Value;

use super::{Options, Run, TARGET, TOKEN, report::column};

/// Number of connections of the load to each machine.
const CONNECTIONS: usize = 4;
/// The load is sent in windows of this length, without a pause.
const WINDOW: Duration = Duration::from_secs(1);
/// Interval between two requests of a new client that is still refused.
const RETRY: Duration = Duration::from_millis(20);
/// Number of clients of the large configuration.
const MANY_CLIENTS: usize = 5_000;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Number of rounds. Each has four applies: it adds a client, gives it a second secret, changes
    /// a rule, and removes the first secret.
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

/// The results of one program.
struct Outcome {
    requests: Tally,
    /// Seconds from each `config add-client` to the first token at every machine.
    new_clients: Vec<f64>,
    /// Seconds of the slower of two plans: the one that adds many clients, and one after that.
    plan: f64,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    answered: u64,
    failed: u64,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let mut outcomes = Vec::new();
        for program in &run.programs {
            let server = PostgresServer::start_primary()?;
            let database = Some(server.url());
            let keep_files = run.keep_files;
            let setup = Setup { database, grows: true, keep_files, ..Setup::default() };
            let mut lab = DrillLab::form(program, &setup, &run.parties)?;
            lab.start_all().await?;
            lab.add_machines().await?;
            outcomes.push(vec![self.measure_lab(run, &lab).await?]);
        }
        let times: Vec<_> =
            outcomes.iter().flatten().map(|outcome| outcome.new_clients.clone()).collect();
        let slowest = |outcome: &Outcome| outcome.new_clients.iter().copied().fold(0.0, f64::max);
        let report = &mut run.report;
        report.add("applies", &column(&outcomes, |_| f64::from(self.rounds) * 4.0));
        report.add("requests", &column(&outcomes, |outcome| outcome.requests.answered as f64));
        let failed = column(&outcomes, |outcome| outcome.requests.failed as f64);
        report.add_faults("failed_requests", &failed);
        report.add("new_client_s", &column(&outcomes, slowest));
        report.add("new_client_p50_s", &times);
        report.add("plan_5000_clients_s", &column(&outcomes, |outcome| outcome.plan));
        Ok(())
    }

    async fn measure_lab(&self, run: &Run, lab: &DrillLab) -> Result<Outcome, LabError> {
        let places: Vec<Place> = (0..lab.len()).map(|node| lab.public(node)).collect();
        let tally = &Cell::new(Tally::default());
        let turns = places.iter().map(|place| async move || send(run, place, tally).await);
        let changes = async {
            let mut new_clients = Vec::new();
            for round in 0..self.rounds {
                new_clients.push(change(lab.node(0), &places, round).await?);
            }
            let plan = measure_plan(run, lab.node(0)).await?;
            Ok::<_, LabError>((new_clients, plan))
        };
        let (new_clients, plan) = load::during(changes, turns).await?;
        Ok(Outcome { requests: tally.get(), new_clients, plan })
    }
}

/// Sends exchanges to a machine for one window. A connection that fails counts as a failed
/// request.
async fn send(run: &Run, place: &Place, tally: &Cell<Tally>) -> Result<(), LabError> {
    let load = Load {
        place: place.clone(),
        connections: CONNECTIONS,
        requests: Requests::Cycle([run.exchange()?].into()),
        expected: TOKEN,
        warm_up: Duration::ZERO,
        window: WINDOW,
        counts_refusals: true,
    };
    let (answered, failed) = match load::run(&load).await {
        Ok(window) => (window.latencies.total(), window.refused),
        Err(error) => {
            eprintln!("a request failed: {error}");
            tokio::time::sleep(RETRY).await;
            (0, 1)
        }
    };
    tally.update(|sum| Tally { answered: sum.answered + answered, failed: sum.failed + failed });
    Ok(())
}

/// Runs a command on another thread, so that the load continues.
async fn command(node: &Node, words: &[&str]) -> Result<Value, LabError> {
    let node = node.clone();
    let words = words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
    let run = move || node.json(&words.iter().map(String::as_str).collect::<Vec<_>>());
    Ok(tokio::task::spawn_blocking(run).await??)
}

/// Adds a client, and waits until it gets a token at every machine.
pub(super) async fn add_client(node: &Node, places: &[Place], id: &str) -> Result<(), LabError> {
    let access = ["--resource", RESOURCE, "--grant", "client-credentials", "--scope", SCOPE];
    let added = command(node, &[&["config", "add-client", id], &access[..]].concat()).await?;
    wait_for_tokens(places, id, &added).await
}

/// Makes the four changes of a round. Returns the seconds until the new client had its tokens.
async fn change(node: &Node, places: &[Place], round: u16) -> Result<f64, LabError> {
    let id = format!("client-{round}");
    let started = Instant::now();
    add_client(node, places, &id).await?;
    let seconds = started.elapsed().as_secs_f64();
    eprintln!("{id}: {seconds:.2} s");

    let rotated = command(node, &["config", "rotate-secret", &id]).await?;
    wait_for_tokens(places, &id, &rotated).await?;
    add_condition(node, round)?;
    command(node, &["apply", "--yes"]).await?;
    let finish = ["config", "rotate-secret", &id, "--finish", "--yes", "--unused-for", "0s"];
    command(node, &finish).await?;
    Ok(seconds)
}

/// Adds a condition that applies to no request.
fn add_condition(node: &Node, number: u16) -> Result<(), LabError> {
    let policy =
        format!("forbid (principal, action, resource) when {{ context.time.unix < {number} }};");
    let table = format!("\n[[condition]]\nid = \"rule-{number}\"\npolicies = '{policy}'\n");
    Ok(node.write(REGION_FILE, &(node.read(REGION_FILE)? + &table))?)
}

/// Waits until every machine issues a token for the secret in a command's result.
async fn wait_for_tokens(places: &[Place], id: &str, result: &Value) -> Result<(), LabError> {
    let secret = result.get("client_secret").and_then(Value::as_str);
    let request = client_credentials(&TARGET, id, secret.ok_or("the command showed no secret")?);
    let started = Instant::now();
    for place in places {
        while let Err(error) = load::ask(place, &request).await {
            if started.elapsed() > PATIENCE {
                return Err(format!("`{id}` gets no token: {error}").into());
            }
            tokio::time::sleep(RETRY).await;
        }
    }
    Ok(())
}

async fn measure_plan(run: &Run, node: &Node) -> Result<f64, LabError> {
    let mut text = node.read(REGION_FILE)?;
    let hash = secret_hash_text(run.parties.client.hash());
    for number in 0..MANY_CLIENTS {
        writeln!(text, "\n[[client]]\nid = \"many-{number}\"")?;
        writeln!(text, "auth = {{ secret_sha256 = [\"{hash}\"] }}")?;
        writeln!(text, "grants = [\"client-credentials\"]\nresources = [\"{RESOURCE}\"]")?;
        writeln!(text, "scopes = [\"{SCOPE}\"]")?;
    }
    node.write(REGION_FILE, &text)?;
    let plan = async || {
        let started = Instant::now();
        command(node, &["plan"]).await.map(|_| started.elapsed().as_secs_f64())
    };
    let first = plan().await?;
    command(node, &["apply", "--yes"]).await?;
    add_condition(node, u16::MAX)?;
    Ok(first.max(plan().await?))
}
