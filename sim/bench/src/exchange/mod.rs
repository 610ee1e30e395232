//! `exequatur-bench exchange`: one node on one core, and the load generator on another.

mod tables;

use std::cell::Cell;

use exequatur_dev::kit::{REGION_FILE, REGIONS};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    load::{
        Requests,
        request::{KeyClient, SecretClient},
    },
    postgres::PostgresServer,
};

use self::tables::Variant;
use super::{
    ACTIVE, CONNECTIONS, Options, Run, TARGET, TOKEN,
    floor::Floor,
    machine::{self, LoadCore, NODE_CORE},
    pace::{Server, Traffic, percentiles, rates},
    report::ratios,
};

/// Number of tokens that are introspected or verified in turn.
const TOKENS: usize = 256;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Keep-alive connections of the load generator: at most half of what a node accepts.
    #[arg(long, default_value_t = CONNECTIONS, value_parser = clap::value_parser!(u16).range(1..=2_048))]
    connections: u16,
    /// Measure only these rows.
    #[arg(long, value_enum, value_name = "ROWS", value_delimiter = ',')]
    only: Vec<Rows>,
    /// Use a PostgreSQL server that the benchmark starts, and not SQLite.
    #[arg(long)]
    postgres: bool,
}

/// The groups of rows that can be measured separately.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Rows {
    /// Memory and core time before the first request, and the time of a restart.
    Start,
    /// Exchanges of new subject tokens, compared with the floor.
    Exchange,
    /// The same with twenty conditions, and with a candidate in the shadow.
    Policies,
    /// Exchanges of the same subject token.
    CachedSubject,
    /// Exchanges by a client that authenticates with `private_key_jwt`.
    PrivateKeyJwt,
    /// Requests to `/introspect` and `/verify`.
    Introspection,
    /// Exchanges over one connection, compared with durable writes.
    Single,
}

/// What all regions of a run share.
struct Fixture {
    key_client: KeyClient,
    postgres: Option<PostgresServer>,
    databases: Cell<u32>,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let _core = LoadCore::enter()?;
        let fixture = Fixture {
            key_client: KeyClient::generate("bench-key")?,
            postgres: self.postgres.then(PostgresServer::start_primary).transpose()?,
            databases: Cell::new(0),
        };
        let mut labs = fixture.start(run, Variant::Plain).await?;
        if self.wants(Rows::Start) {
            measure_start(run, &mut labs).await?;
        }
        if self.wants(Rows::Exchange) || self.wants(Rows::Policies) {
            self.measure_new_subjects(run, &labs, &fixture).await?;
        }
        let nodes = Server::in_each(&labs, 0)?;
        if self.wants(Rows::CachedSubject) {
            let same = vec![Requests::Cycle([run.exchange()?].into()); nodes.len()];
            let traffic = self.traffic("cached_subject_per_s", TOKEN);
            let windows = run.pace.windows(traffic, &nodes, async |_| Ok(same.clone())).await?;
            run.report.add(traffic.row, &rates(&windows));
        }
        if self.wants(Rows::PrivateKeyJwt) {
            self.measure_assertions(run, &nodes, &fixture.key_client).await?;
        }
        if self.wants(Rows::Introspection) {
            let introspect =
                |client: &SecretClient, token: &str| client.introspect(TARGET.host, token);
            measure_tokens(run, &labs, self.traffic("introspection_per_s", ACTIVE), introspect)
                .await?;
            let verify = |client: &SecretClient, token: &str| client.verify(&TARGET, token);
            // The answer has no body.
            measure_tokens(run, &labs, self.traffic("verify_per_s", ""), verify).await?;
        }
        if self.wants(Rows::Single) {
            let traffic = Traffic { row: "single_p50_us", connections: 1, expected: TOKEN };
            let prepare = async |count| Ok(vec![run.exchanges(count)?; nodes.len()]);
            let windows = run.pace.windows(traffic, &nodes, prepare).await?;
            run.report.add(traffic.row, &percentiles(&windows, 50));
            let write = machine::durable_write_us(run.directory.path())?;
            run.report.add("fsync_p50_us", &[vec![write as f64]]);
        }
        Ok(())
    }

    fn wants(&self, rows: Rows) -> bool {
        self.only.is_empty() || self.only.contains(&rows)
    }

    const fn traffic(&self, row: &'static str, expected: &'static str) -> Traffic {
        Traffic { row, connections: self.connections, expected }
    }

    /// Sends the same new subject tokens to the floor, to the plain nodes, and to nodes with other
    /// policies.
    async fn measure_new_subjects(
        &self,
        run: &mut Run,
        plain: &[DrillLab],
        fixture: &Fixture,
    ) -> Result<(), LabError> {
        let floor = Floor::start(run).await?;
        let mut variants = Vec::new();
        if self.wants(Rows::Policies) {
            for (name, variant) in [
                ("policy", Variant::Conditions),
                ("policy_unique", Variant::UniqueConditions),
                ("shadow", Variant::Shadow),
            ] {
                variants.push((name, fixture.start(run, variant).await?));
            }
        }
        let mut servers = vec![floor.server()];
        servers.extend(Server::in_each(plain, 0)?);
        for (_, labs) in &variants {
            servers.extend(Server::in_each(labs, 0)?);
        }
        let prepare = async |count| Ok(for_floor_and_nodes(run.exchanges(count)?, servers.len()));
        let traffic = self.traffic("exchange_per_s", TOKEN);
        let windows = run.pace.windows(traffic, &servers, prepare).await?;
        let (floor, nodes) = windows.split_at(1);
        let (nodes, others) = nodes.split_at(plain.len());
        let floor = rates(floor).concat();
        let plain_rates = rates(nodes);
        let to_floor: Vec<_> = plain_rates.iter().map(|node| ratios(node, &floor)).collect();
        let report = &mut run.report;
        report.add(traffic.row, &plain_rates);
        report.add("floor_per_s", &[floor]);
        report.add("ratio", &to_floor);
        report.add("p50_us", &percentiles(nodes, 50));
        report.add("p99_us", &percentiles(nodes, 99));
        report.add("rss_mib", &machine::resident_mib(plain)?);
        for ((name, _), windows) in variants.iter().zip(others.chunks(plain.len())) {
            let own = rates(windows);
            let to_plain = own.iter().zip(&plain_rates).map(|(own, plain)| ratios(own, plain));
            report.add(&format!("{name}_per_s"), &own);
            report.add(&format!("{name}_ratio"), &to_plain.collect::<Vec<_>>());
        }
        Ok(())
    }

    /// Sends new subject tokens, each with its own client assertion.
    async fn measure_assertions(
        &self,
        run: &mut Run,
        nodes: &[Server<'_>],
        client: &KeyClient,
    ) -> Result<(), LabError> {
        let provider = &run.parties.provider;
        let request = |_| -> Result<_, LabError> {
            Ok(client.exchange(&TARGET, &provider.mint(REGIONS[0].name)?, provider.now())?)
        };
        let prepare = async |count| {
            let requests = (0..count).map(request).collect::<Result<_, _>>()?;
            Ok(vec![Requests::Once(requests); nodes.len()])
        };
        let traffic = self.traffic("private_key_jwt_per_s", TOKEN);
        let windows = run.pace.windows(traffic, nodes, prepare).await?;
        run.report.add(traffic.row, &rates(&windows));
        Ok(())
    }
}

impl Fixture {
    /// Starts a region for each program.
    async fn start(&self, run: &Run, variant: Variant) -> Result<Vec<DrillLab>, LabError> {
        let keys = run.directory.path().join("client.jwks");
        std::fs::write(&keys, self.key_client.key().to_jwk_set().to_string())?;
        let tables = Some(variant.tables(&run.parties.client, self.key_client.id(), &keys));
        let mut labs = run.form(|| {
            let tables = tables.clone();
            let database = self.create_database()?;
            Ok(Setup { tables, database, core: Some(NODE_CORE), ..Setup::default() })
        })?;
        for lab in &mut labs {
            lab.start_all().await?;
            if let Some(candidate) = variant.candidate(&lab.node(0).read(REGION_FILE)?) {
                lab.node(0).write(REGION_FILE, &candidate)?;
                lab.node(0).run(&["apply", "--shadow", "--yes"])?;
            }
        }
        Ok(labs)
    }

    /// Returns the URL of a new database, if the run has a PostgreSQL server.
    fn create_database(&self) -> Result<Option<String>, LabError> {
        let Some(server) = &self.postgres else { return Ok(None) };
        let number = self.databases.replace(self.databases.get() + 1);
        server.query(&format!("CREATE DATABASE region_{number}"))?;
        Ok(Some(format!("postgres://exequatur@{}/region_{number}", server.address())))
    }
}

/// Returns the requests for the floor, which is the first server, and for the nodes. The floor
/// cannot recognise a request, so it needs no more of them than a node.
fn for_floor_and_nodes(requests: Requests, servers: usize) -> Vec<Requests> {
    let (Requests::Once(bytes) | Requests::Cycle(bytes)) = &requests;
    let mut all = vec![Requests::Cycle(bytes.clone())];
    all.resize(servers, requests);
    all
}

async fn measure_start(run: &mut Run, labs: &mut [DrillLab]) -> Result<(), LabError> {
    // Each start adds a status list, which the node then publishes for 70 minutes. So the idle
    // nodes are observed before their restarts.
    machine::measure_idle(run, labs).await?;
    let restart = async |lab: &mut DrillLab| {
        lab.stop(0).await?;
        lab.start(0)?;
        Ok(lab.ready(0).await?.as_secs_f64() * 1_000.0)
    };
    let times = run.pace.alternate(labs, restart).await?;
    run.report.add("ready_ms", &times);
    Ok(())
}

/// Measures requests about tokens that were issued before.
async fn measure_tokens(
    run: &mut Run,
    labs: &[DrillLab],
    traffic: Traffic,
    request: impl Fn(&SecretClient, &str) -> Vec<u8>,
) -> Result<(), LabError> {
    let mut requests = Vec::new();
    for lab in labs {
        let tokens = run.tokens(lab, TOKENS).await?;
        let each = tokens.iter().map(|token| request(&run.parties.client, token));
        requests.push(Requests::Cycle(each.collect()));
    }
    let nodes = Server::in_each(labs, 0)?;
    let windows = run.pace.windows(traffic, &nodes, async |_| Ok(requests.clone())).await?;
    run.report.add(traffic.row, &rates(&windows));
    Ok(())
}
