//! One run of `bench keys`: three regions on loopback, each with its keys in a SoftHSM2 slot. It
//! measures the cost of the session pool, the rate of exchanges, and the effect on clients when a
//! key is revoked. Further regions have their keys in other PKCS#11 modules, and in a slow device.

use std::{collections::BTreeMap, io, process::Command, time::Duration};

use exequatur_platform::clock::{Clock as _, SystemClock};
use serde::Serialize;
use serde_json::Value;

use crate::services::RESOURCE;

use super::{
    SECONDS_MAX,
    driven::{Binaries, Driven},
    error::RunError,
    federation::{Federation, FederationError, Parties},
    issuer::GlobalIssuer,
    load::{self, Load, Measured, Requests},
    program, region,
    report::{median, number, rounded},
    request::{SecretClient, Target},
    slots::{self, EXAMINE, Module},
};

/// Number of pairs of windows. Odd, so that the median is one of them.
const TIMES: usize = 5;
const CONNECTIONS: usize = 32;
const WARM_UP: Duration = Duration::from_secs(1);
/// Time after the revocation of a key, in which the regions agree and status lists are signed
/// again.
const CALM: Duration = Duration::from_secs(5);

/// The parameters of a run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Length of one window, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    seconds: u16,
    /// Keep the files under target/bench.
    #[arg(long)]
    keep_dir: bool,
    /// Also measure signing with this PKCS#11 library, as `NAME_per_s`. Its slot must be labelled
    /// `bench`. Can be repeated.
    #[arg(long = "module", value_name = "NAME=LIBRARY,PIN_FILE")]
    modules: Vec<Module>,
}

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    /// Signatures per second of the pool, divided by those of a simple loop with as many sessions.
    pool_to_bare: f64,
    /// Exchanges per second of one node on one core.
    exchange_per_s: u64,
    /// Requests that failed while a key was replaced and revoked.
    rotation_failed_requests: u64,
    /// Exchanges per second while a key is replaced and revoked, divided by those without it.
    rotation_throughput_ratio: f64,
    /// Seconds that `exequatur hsm doctor` takes with a device that makes 60 signatures per second.
    doctor_s: f64,
    /// The speeds of the other modules: `NAME_per_s`, `NAME_to_bare` and `NAME_best_per_s`.
    #[serde(flatten)]
    modules: BTreeMap<String, f64>,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: &Plan) -> Result<Report, RunError> {
    let exchange_per_s = exchanges(plan)?;
    let binaries = Binaries::find()?;
    let directory = binaries.directory(plan.keep_dir)?;
    let issuer = GlobalIssuer::start()?;
    let client = SecretClient::generate("bench")?;
    let upstream = issuer.issuer();
    let parties = Parties { upstream, client: &client, regions: 3, hsm: true, stand_in: false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let federation = Federation::form(directory.path(), &binaries.exequatur, parties)?;
    let softhsm = slots::rates("softhsm", || federation.command(0, &EXAMINE))?;
    let parties = region::Parties::generate()?;
    let doctor_s = slots::seconds_when_slow(&binaries, directory.path(), &parties)?;
    let mut modules = BTreeMap::new();
    for module in &plan.modules {
        modules.extend(module.measure(&binaries, directory.path(), &parties)?);
    }
    let rotation = runtime.block_on(async {
        let mut nodes = Driven::start_all(&binaries, &federation)?;
        for (number, node) in nodes.iter_mut().enumerate() {
            node.program.ready(federation.operations(number)).await?;
        }
        Box::pin(rotation(plan, &federation, &issuer, &client)).await
    })?;
    let (failed, ratio) = rotation;
    Ok(Report {
        pool_to_bare: softhsm.pool_to_bare,
        exchange_per_s,
        rotation_failed_requests: failed,
        rotation_throughput_ratio: ratio,
        doctor_s,
        modules,
    })
}

/// Measures the row `softhsm` of `bench exchange` in a separate process, which moves to its core.
fn exchanges(plan: &Plan) -> Result<u64, RunError> {
    const ROW: &str = "exequatur-sim bench exchange";
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["bench", "exchange", "--only", "softhsm", "--seconds"]);
    let said = program::output_of(ROW, command.arg(plan.seconds.to_string()))?;
    let row: Value = serde_json::from_str(&said).unwrap_or_default();
    let rate = row.get("softhsm_per_s").and_then(Value::as_u64);
    Ok(rate.ok_or(FederationError::Said { command: ROW, said })?)
}

/// Measures windows with and without the revocation of a key in turn. Returns the number of failed
/// requests, and the ratio of the rates.
async fn rotation(
    plan: &Plan,
    federation: &Federation,
    issuer: &GlobalIssuer,
    client: &SecretClient,
) -> Result<(u64, f64), RunError> {
    let subject = issuer.mint(SystemClock::start().now())?;
    let address = federation.public(0);
    let host = address.to_string();
    let target = Target { host: &host, issuer: "", resource: RESOURCE };
    let request = client.exchange(&target, &subject);
    let load = Load {
        address,
        connections: CONNECTIONS,
        requests: Requests::Cycle([request.clone()].into()),
        expected: "\"access_token\":\"",
        warm_up: WARM_UP,
        window: Duration::from_secs(plan.seconds.into()),
        counts_refusals: true,
    };
    let (mut failed, mut ratios) = (0, Vec::new());
    for _ in 0..TIMES {
        let quiet = load::run(&load).await?;
        let kid = signing_key(&load::ask(address, &request).await?)?;
        let mut revoke = federation.command(0, &["keys", "revoke"]);
        revoke.args(["--", &kid]);
        let ended = tokio::task::spawn_blocking(move || {
            program::run_to_end("exequatur keys revoke", &mut revoke)
        });
        let (replaced, ended) = tokio::join!(load::run(&load), ended);
        ended.map_err(io::Error::other)??;
        let Measured { per_second, refused, .. } = replaced?;
        eprintln!("{}/s; {per_second}/s while a key ends, {refused} refused", quiet.per_second);
        failed += quiet.refused + refused;
        ratios.push(number(per_second) / number(quiet.per_second.max(1)));
        tokio::time::sleep(CALM).await;
    }
    Ok((failed, rounded(median(ratios))))
}

/// Returns the `kid` of the token in a response.
fn signing_key(answer: &[u8]) -> Result<String, FederationError> {
    let kid = || {
        let answer: Value = serde_json::from_slice(answer).ok()?;
        let token = answer.get("access_token")?.as_str()?;
        let header = exequatur_verify::jose::from_base64url(token.split('.').next()?)?;
        let header: Value = serde_json::from_slice(&header).ok()?;
        Some(header.get("kid")?.as_str()?.to_owned())
    };
    // The error does not contain the response, because it may contain a token.
    let said = "no token with a `kid`".to_owned();
    kid().ok_or(FederationError::Said { command: "/token", said })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let report = Report {
            pool_to_bare: 0.97,
            exchange_per_s: 5_000,
            rotation_failed_requests: 0,
            rotation_throughput_ratio: 0.99,
            doctor_s: 8.5,
            modules: [("kryoptic_per_s".to_owned(), 1_500.0)].into(),
        };
        let expected = "{\"pool_to_bare\":0.97,\"exchange_per_s\":5000,\
                        \"rotation_failed_requests\":0,\"rotation_throughput_ratio\":0.99,\
                        \"doctor_s\":8.5,\"kryoptic_per_s\":1500.0}";
        assert_eq!(serde_json::to_string(&report).unwrap(), expected);
    }
}
