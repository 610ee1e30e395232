//! `exequatur-bench keycloak`: the token exchange of a node beside that of Keycloak, and what it costs to ask
//! Keycloak about users before a refresh. `node/docs/internals/benchmarks.md` describes the method.

mod realm;
mod region;
mod server;

use std::{
    iter::repeat_n,
    path::PathBuf,
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use exequatur_lab::{
    LabError,
    load::{self, Requests},
    memory::resident_kib,
    postgres::PostgresServer,
};
use rustix::process::Signal;
use serde_json::Value;

use self::{
    region::{Logins, Region},
    server::Keycloak,
};
use super::{
    CONNECTIONS, Options, Run, access_token,
    machine::{self, LOAD_CORE, LoadCore, NODE_CORE},
    pace::{Pace, TRIAL_ROUNDS, Traffic},
    report::{Series, ratios},
    store::traffic,
};

/// The settings for one core. `node/docs/internals/benchmarks.md` gives their reasons.
const JAVA_OPTIONS: &str =
    "-XX:ActiveProcessorCount=1 -XX:+UseSerialGC -Xms512m -Xmx512m -XX:MetaspaceSize=256m";
/// Keycloak has a thread for each request. Once its core is busy, more threads only cost time.
const AT_KEYCLOAK: Traffic = traffic("keycloak_per_s", 8);
const AT_NODE: Traffic = traffic("exchanges_per_s", CONNECTIONS);
/// Keycloak's windows are longer by this factor, so that they have enough responses.
const WINDOW_FACTOR: u32 = 3;
/// With the default options, a window has enough tokens for 5,000 exchanges a second. A faster node
/// ends its window early.
const TOKENS_PER_USER: usize = 15;
/// The number of the node's windows among which Keycloak's tokens are divided.
const WINDOWS_PER_PASS: usize = 3;
/// The number of parts of the warm-up. Their rates show whether Keycloak still gets faster.
const WARM_UP_PARTS: u32 = 10;
/// The number of logins of each user that are refreshed together, before the user is known.
const SIMULTANEOUS_LOGINS: usize = 4;
/// The time limit for these refreshes.
const FIRST_REFRESHES_MAX: Duration = Duration::from_secs(120);

const CACHE_LOOKUPS: &str = "exequatur_cache_lookups_total";
const API_REQUESTS: &str = "exequatur_user_api_requests_total";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// The folder of .ci/keycloak.sh, after `kc.sh build --db=postgres`.
    #[arg(long, value_name = "FOLDER", default_value = "target/keycloak")]
    keycloak: PathBuf,
    /// The settings of Keycloak's JVM.
    #[arg(long, value_name = "OPTIONS", default_value = JAVA_OPTIONS, allow_hyphen_values = true)]
    java_options: String,
    /// How long Keycloak exchanges tokens before it is measured.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    warm_up: u32,
    /// Number of users.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(64..))]
    users: u16,
    /// How long an answer of the user API counts.
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    cache_for: u32,
}

/// A window of Keycloak, and the window of the node that follows it.
struct Round {
    keycloak_per_s: f64,
    node_per_s: f64,
    /// The share of the core that Keycloak has used in its window.
    keycloak_core_percent: f64,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        if self.options.base.is_some() {
            return Err("this benchmark compares with Keycloak: leave out `--base`".into());
        }
        let database = {
            let _core = LoadCore::enter()?;
            PostgresServer::start_durable()?
        };
        // Keycloak has all cores until it is warm. On one, its compiler would compete with requests.
        eprintln!("Keycloak: starting with {}", self.java_options);
        let log = run.directory.path().join("keycloak.log");
        let mut keycloak =
            Keycloak::start(&self.keycloak, &self.java_options, database, &log).await?;
        let _core = LoadCore::enter()?;
        let count = usize::from(self.users) * TOKENS_PER_USER;
        eprintln!("Keycloak: {count} tokens of {} users", self.users);
        keycloak.create_realm(self.users).await?;
        let tokens = keycloak.issue(self.users, count).await?;

        self.measure_exchanges(run, &mut keycloak, &tokens).await?;
        let refreshes = self.measure_refreshes(run, &keycloak, &tokens).await;
        // The rows so far took minutes.
        refreshes.inspect_err(|_| eprint!("\n{}", run.report))
    }

    async fn measure_exchanges(
        &self,
        run: &mut Run,
        keycloak: &mut Keycloak,
        tokens: &[String],
    ) -> Result<(), LabError> {
        let mut region = Region::start(run, keycloak, Logins::None).await?;
        check_same_work(keycloak, &region, tokens.first().ok_or("there is no token")?).await?;
        let at_keycloak =
            Requests::Cycle(tokens.iter().map(|token| keycloak.exchange(token)).collect());
        self.warm_up(keycloak, &at_keycloak).await?;
        keycloak.move_to(NODE_CORE)?;

        eprintln!("exchange_ratio: {} rounds of 2 windows", run.pace.rounds);
        let parts = tokens.chunks(tokens.len().div_ceil(WINDOWS_PER_PASS)).enumerate();
        let mut rounds = Vec::new();
        for (number, part) in parts.cycle().take(TRIAL_ROUNDS + run.pace.rounds) {
            // Keycloak would need minutes to issue a new token for each exchange of the node.
            if number == 0 {
                region.empty_cache()?;
            }
            rounds.push(Round::measure(run.pace, keycloak, &at_keycloak, &region, part).await?);
        }

        let series = |of: fn(&Round) -> f64| -> Series {
            rounds.iter().skip(TRIAL_ROUNDS).map(of).collect()
        };
        let node_rates = series(|round| round.node_per_s);
        let keycloak_rates = series(|round| round.keycloak_per_s);
        let node_mib = resident_mib(region.server()?.process.id())?;
        let keycloak_mib = resident_mib(keycloak.process.id())?;
        let hits = region.metric(CACHE_LOOKUPS, &["subject_tokens", "hit"]).await?;
        run.report.add("exchange_ratio", &[ratios(&node_rates, &keycloak_rates)]);
        run.report.add(AT_NODE.row, &[node_rates]);
        run.report.add(AT_KEYCLOAK.row, &[keycloak_rates]);
        run.report.add("keycloak_core_percent", &[series(|round| round.keycloak_core_percent)]);
        run.report.add_faults("cache_hits", &[vec![hits]]);
        run.report.add("memory_ratio", &[vec![node_mib / keycloak_mib]]);
        run.report.add("rss_mib", &[vec![node_mib]]);
        run.report.add("keycloak_rss_mib", &[vec![keycloak_mib]]);
        Ok(())
    }

    async fn warm_up(&self, keycloak: &Keycloak, requests: &Requests) -> Result<(), LabError> {
        let pace = single_window(Duration::from_secs(self.warm_up.into()) / WARM_UP_PARTS);
        for part in 1..=WARM_UP_PARTS {
            let window = pace.window(AT_KEYCLOAK, &keycloak.server(), requests.clone()).await?;
            let rate = window.per_second;
            eprintln!("Keycloak: warm-up {part} of {WARM_UP_PARTS}, {rate} exchanges a second");
        }
        Ok(())
    }

    async fn measure_refreshes(
        &self,
        run: &mut Run,
        keycloak: &Keycloak,
        tokens: &[String],
    ) -> Result<(), LabError> {
        // Exchanges have not warmed up the admin API.
        keycloak.read_users(tokens.get(..tokens.len() / 4).unwrap_or_default()).await?;
        // A provider does not share a core with the region.
        keycloak.move_to(LOAD_CORE)?;
        let asking = Region::start(run, keycloak, Logins::Checked(self.cache_for)).await?;
        let plain = Region::start(run, keycloak, Logins::Kept).await?;
        let servers = [asking.server()?, plain.server()?];

        let first = traffic("first_refreshes_per_s", CONNECTIONS);
        let of_each_user = tokens.iter().take(self.users.into());
        let logins = of_each_user.flat_map(|token| repeat_n(token, SIMULTANEOUS_LOGINS));
        let started = Instant::now();
        let requests = asking.refreshes(logins).await?;
        let pace = single_window(FIRST_REFRESHES_MAX);
        let of_first = pace.window(first, &asking.server()?, requests).await?;

        let later = traffic("refresh_ratio", CONNECTIONS);
        let prepare = async |count| {
            let logins = || tokens.iter().cycle().take(count);
            // At the same time, so that neither node has had a longer rest before its window.
            let both = tokio::try_join!(asking.refreshes(logins()), plain.refreshes(logins()))?;
            Ok(vec![both.0, both.1])
        };
        let windows = run.pace.windows(later, &servers, prepare).await?;
        let [with, without] = windows.as_slice() else {
            return Err("a region has no windows".into());
        };
        run.report.add(later.row, &[ratios(&with.rates, &without.rates)]);
        run.report.add("refreshes_per_s", std::slice::from_ref(&with.rates));
        run.report.add("refreshes_without_api_per_s", std::slice::from_ref(&without.rates));
        run.report.add(first.row, &[vec![of_first.per_second as f64]]);

        let requests = asking.metric(API_REQUESTS, &[]).await?;
        let periods = (started.elapsed().as_secs_f64() / f64::from(self.cache_for)).ceil();
        let users = f64::from(self.users);
        run.report.add("api_requests_per_user_period", &[vec![requests / users / periods]]);
        // Refreshes continue while the API does not answer, so their success proves nothing.
        let answers = asking.metric(API_REQUESTS, &["active"]).await?;
        if answers < users {
            let log = asking.server()?.process.log_end();
            return Err(format!("the API confirmed only {answers} of {users} users:\n{log}").into());
        }
        Ok(())
    }
}

impl Round {
    async fn measure(
        pace: Pace,
        keycloak: &mut Keycloak,
        at_keycloak: &Requests,
        region: &Region,
        tokens: &[String],
    ) -> Result<Self, LabError> {
        let at_node = Requests::Once(tokens.iter().map(|token| region.exchange(token)).collect());
        let java = keycloak.process.id();
        let core_seconds = || machine::core_seconds(java).ok_or("Keycloak has ended");
        let started = Instant::now();
        let before = core_seconds()?;
        let longer = pace.stretch(WINDOW_FACTOR);
        let of_keycloak =
            longer.window(AT_KEYCLOAK, &keycloak.server(), at_keycloak.clone()).await?;
        let share = (core_seconds()? - before) / started.elapsed().as_secs_f64();

        // The JVM would continue to compile on the core that is now the node's.
        keycloak.process.signal(Signal::STOP)?;
        let of_node = pace.window(AT_NODE, &region.server()?, at_node).await?;
        keycloak.process.signal(Signal::CONT)?;
        Ok(Self {
            keycloak_per_s: of_keycloak.per_second as f64,
            node_per_s: of_node.per_second as f64,
            keycloak_core_percent: 100.0 * share,
        })
    }
}

/// Checks that both servers verify RS256 and sign ES256, and that Keycloak stores an event.
async fn check_same_work(
    keycloak: &Keycloak,
    region: &Region,
    token: &str,
) -> Result<(), LabError> {
    check_algorithm(token, "RS256")?;
    let answer = load::ask(&keycloak.place(), &keycloak.exchange(token)).await?;
    check_algorithm(&access_token(&answer)?, "ES256")?;
    let answer = load::ask(&region.server()?.place, &region.exchange(token)).await?;
    check_algorithm(&access_token(&answer)?, "ES256")?;
    match keycloak.stored_exchanges()? {
        1 => Ok(()),
        events => Err(format!("Keycloak has stored {events} events for one exchange").into()),
    }
}

fn check_algorithm(token: &str, expected: &str) -> Result<(), LabError> {
    let header = URL_SAFE_NO_PAD.decode(token.split('.').next().unwrap_or_default())?;
    let header: Value = serde_json::from_slice(&header)?;
    if header.get("alg").and_then(Value::as_str) != Some(expected) {
        return Err(format!("expected a token with {expected}, found the header {header}").into());
    }
    Ok(())
}

fn resident_mib(process: u32) -> Result<f64, LabError> {
    let kib = resident_kib(process);
    Ok(kib.ok_or_else(|| format!("cannot read /proc/{process}"))? as f64 / 1_024.0)
}

const fn single_window(window: Duration) -> Pace {
    Pace { rounds: 1, window, warm_up: Duration::ZERO }
}
