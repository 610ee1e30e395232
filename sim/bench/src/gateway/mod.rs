//! `exequatur-bench gateway`: the checks of a gateway that has many active users.
//! `node/docs/internals/benchmarks.md` describes the method.

mod checks;
mod defaults;
mod nginx;
mod peer;
mod rates;
mod records;
mod region;
mod sizes;

use std::path::PathBuf;

use clap::ValueEnum as _;
use exequatur_dev::kit::REGIONS;
use exequatur_lab::LabError;
use exequatur_platform::error_chain::with_causes;

use self::checks::Failures;
use super::{Options, Run, TARGET, pace::Pace, report::Report};

/// The windows are longer and fewer by this factor. A server that signs or verifies for each check
/// answers 64 connections in about 50 ms, so a usual window would have too few turns.
const WINDOW_FACTOR: u32 = 3;
/// The number of users for each of the few, with whom the many are compared.
const MANY_PER_FEW: usize = 100;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Number of active users. The other numbers of users follow from it.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..))]
    users: u32,
    /// Measure only these parts, in this order.
    #[arg(long, value_enum, value_name = "PARTS", value_delimiter = ',')]
    parts: Vec<Part>,
    /// The program oauth2-proxy. Without it, the rows about the peer are left out.
    #[arg(long, value_name = "PROGRAM")]
    peer: Option<PathBuf>,
    /// The lifetime of tokens in the part `renewals`, and its duration. The default is that of a
    /// stand-in's tokens.
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    short_lifetime: u32,
}

/// The groups of rows that can be measured separately. Each starts its own regions.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    /// Checks of global and of regional tokens, beside the base and the peer, and memory.
    Rates,
    /// Audit records of three machines behind the balancer, with an apply.
    Records,
    /// The time to fill the cache with the default limits, and the latency of hits meanwhile.
    WarmUp,
    /// Failed requests with the default limits while short tokens are renewed.
    Renewals,
    /// Twice as many users as the cache holds.
    Overfull,
    /// The latency that the check adds in nginx.
    Nginx,
    /// Ten times as many users, with ten times the budget.
    Million,
}

/// What all parts work with.
struct Stage<'a> {
    run: &'a Run,
    users: u32,
    pace: Pace,
    /// The requests of this part that have failed although none should.
    failures: Failures,
}

impl Arguments {
    /// Measures the parts. One that fails does not end the run, because the others take minutes.
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let parts = if self.parts.is_empty() { Part::value_variants() } else { &self.parts[..] };
        let rounds = run.pace.rounds.div_ceil(WINDOW_FACTOR as usize);
        let pace = Pace::new(rounds, run.pace.window * WINDOW_FACTOR);
        let mut failed_parts = Vec::new();
        let mut failed_requests = 0_u64;
        for &part in parts {
            eprintln!("\npart {part:?}");
            let stage = Stage { run, users: self.users, pace, failures: Failures::default() };
            let mut report = Report::default();
            let ended = Box::pin(self.measure_part(part, &stage, &mut report)).await;
            eprint!("{report}");
            failed_requests += stage.failures.count();
            for error in [ended, stage.failures.require_none()].into_iter().filter_map(Result::err)
            {
                eprintln!("error: {}", with_causes(&*error));
                failed_parts.push(part);
            }
            run.report.append(report);
        }
        run.report.add_value("failed_requests", failed_requests as f64);
        if failed_parts.is_empty() {
            return Ok(());
        }
        eprint!("\n{}", run.report);
        println!("{}", run.report.to_json());
        Err(format!("the parts {failed_parts:?} have failed: their errors are above").into())
    }

    async fn measure_part(
        &self,
        part: Part,
        stage: &Stage<'_>,
        report: &mut Report,
    ) -> Result<(), LabError> {
        match part {
            Part::Rates => Box::pin(rates::measure(stage, self.peer.as_deref(), report)).await,
            Part::Records => Box::pin(records::measure(stage, report)).await,
            Part::WarmUp => Box::pin(defaults::measure_warm_up(stage, report)).await,
            Part::Renewals => {
                Box::pin(defaults::measure_renewals(stage, self.short_lifetime, report)).await
            }
            Part::Overfull => Box::pin(sizes::measure_overfull(stage, report)).await,
            Part::Nginx => Box::pin(nginx::measure(stage, report)).await,
            Part::Million => Box::pin(sizes::measure_million(stage, report)).await,
        }
    }
}

impl Stage<'_> {
    const fn many(&self) -> usize {
        self.users as usize
    }

    const fn few(&self) -> usize {
        self.many() / MANY_PER_FEW
    }

    /// Issues a global token for each of `count` new users, and returns what `prepare` makes of it.
    fn mint<T>(&self, count: usize, prepare: impl Fn(String) -> T) -> Result<Vec<T>, LabError> {
        let provider = &self.run.parties.provider;
        (0..count).map(|_| Ok(prepare(provider.mint(REGIONS[0].name)?))).collect()
    }

    /// Returns a gateway's question about a global token.
    fn exchange(&self, token: &str) -> Vec<u8> {
        self.run.parties.client.check_with_exchange(&TARGET, token)
    }

    /// Returns such a question for each of `count` new users.
    fn exchanges(&self, count: usize) -> Result<Vec<Vec<u8>>, LabError> {
        self.mint(count, |token| self.exchange(&token))
    }
}

/// Returns a user's own request, as a proxy receives it.
fn with_bearer(path: &str, token: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n")
        .into_bytes()
}
