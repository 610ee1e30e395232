//! `exequatur-bench keys`: regions whose keys are in PKCS#11 modules. It measures the rate of exchanges, the
//! cost of the session pool, and the effect on clients when a key is revoked.

use std::{
    path::PathBuf,
    str::FromStr,
    time::{Duration, Instant},
};

use exequatur_dev::kit::{Node, SOFTHSM2_CONF, Slot, find_program};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Keys, SLOT_LABEL, Setup},
    load::{self, Load, Requests},
};
use exequatur_verify::jose::UnverifiedJws;
use serde::Deserialize;

use super::{
    CONNECTIONS, Options, Run, TOKEN, access_token,
    machine::{LoadCore, NODE_CORE},
    pace::{Server, Traffic, rates},
    report::column,
    transit,
};

/// The factor by which the windows around a revocation are longer, so that one contains it.
const STRETCH: u32 = 25;
/// Time after the revocation of a key, in which the regions agree and status lists are signed
/// again.
const CALM: Duration = Duration::from_secs(5);
/// Number of sessions with which the pool and a simple loop are compared: a node's default.
const SESSIONS: u64 = 4;
/// The environment variable that names the control file of `sim/faulty-hsm`.
const CONTROL: &str = "FAULTY_HSM_CONTROL";
/// A device that makes 60 signatures per second, one at a time, like many TPMs.
const SLOW: &str = "C_Sign busy_ms=16\n";
const DOCTOR: [&str; 2] = ["keys", "doctor"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Also measure signing with this PKCS#11 library, as `NAME_per_s`. Its slot must be empty and
    /// labelled `bench`. Can be repeated.
    #[arg(long = "module", value_name = "NAME=LIBRARY,PIN_FILE")]
    modules: Vec<Module>,
    /// Also measure keys in Transit, with this program as the server. The base takes no part.
    #[arg(long, value_name = "PROGRAM")]
    vault: Option<PathBuf>,
}

/// A PKCS#11 library whose speed is measured.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Module {
    name: String,
    library: PathBuf,
    pin_file: PathBuf,
}

/// The result of `exequatur keys doctor`.
#[derive(Deserialize)]
struct Examination {
    speeds: Vec<Speed>,
}

/// Signatures per second with some settings.
#[derive(Clone, Copy, Deserialize)]
struct Speed {
    sessions: u64,
    session_copies: bool,
    /// Those of a simple loop.
    bare_per_s: f64,
    /// Those of a node's session pool.
    pool_per_s: f64,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        measure_exchanges(run).await?;
        measure_slot(run, "softhsm", Keys::SoftHsm).await?;
        for Module { name, library, pin_file } in &self.modules {
            let slot = Slot {
                module: library.clone(),
                label: SLOT_LABEL,
                pin_file: pin_file.clone(),
                configuration: std::env::var_os(SOFTHSM2_CONF).unwrap_or_default().into(),
            };
            measure_slot(run, name, Keys::Slot(slot)).await?;
        }
        measure_slow_device(run).await?;
        let mut labs =
            run.start(&Setup { regions: 3, keys: Keys::SoftHsm, ..Setup::default() }).await?;
        measure_rotation(run, "rotation", &mut labs).await?;
        drop(labs);
        let Some(program) = &self.vault else { return Ok(()) };
        let (vault, mut lab) = transit::start(run, program).await?;
        transit::measure_batches(run, &vault).await?;
        lab.start_all().await?;
        measure_rotation(run, "transit_rotation", std::slice::from_mut(&mut lab)).await?;
        transit::measure_seal(run, vault, &lab).await
    }
}

/// Measures exchanges of new subject tokens on one core.
async fn measure_exchanges(run: &mut Run) -> Result<(), LabError> {
    let _core = LoadCore::enter()?;
    let setup = Setup { keys: Keys::SoftHsm, core: Some(NODE_CORE), ..Setup::default() };
    let labs = run.start(&setup).await?;
    let traffic = Traffic { row: "exchange_per_s", connections: CONNECTIONS, expected: TOKEN };
    let prepare = async |count| Ok(vec![run.exchanges(count)?; labs.len()]);
    let windows = run.pace.windows(traffic, &Server::in_each(&labs, 0)?, prepare).await?;
    run.report.add(traffic.row, &rates(&windows));
    Ok(())
}

/// Creates one region, because a slot holds the keys of one. Returns it with its node for each
/// program.
fn share_region(run: &Run, keys: Keys) -> Result<(DrillLab, Vec<Node>), LabError> {
    // A program opens the files of an earlier one, so the base creates them.
    let oldest = run.programs.last().ok_or("there is no program")?;
    let setup = Setup { keys, keep_files: run.keep_files, ..Setup::default() };
    let lab = DrillLab::form(oldest, &setup, &run.parties)?;
    let node = |program: &PathBuf| Node { program: program.clone(), ..lab.node(0).clone() };
    let nodes = run.programs.iter().map(node).collect();
    Ok((lab, nodes))
}

/// Measures the speed of a slot, as `exequatur keys doctor` reports it.
async fn measure_slot(run: &mut Run, name: &str, keys: Keys) -> Result<(), LabError> {
    eprintln!("{name}: exequatur keys doctor");
    let (_lab, mut nodes) = share_region(run, keys)?;
    let examine = async |node: &mut Node| {
        let Examination { speeds } = serde_json::from_value(node.json(&DOCTOR)?)?;
        let usual = speeds.iter().find(|speed| speed.sessions == SESSIONS && !speed.session_copies);
        let usual = *usual.ok_or("`exequatur keys doctor` did not measure the default settings")?;
        Ok((usual, speeds.iter().map(|speed| speed.pool_per_s).fold(0.0, f64::max)))
    };
    let rounds = run.pace.alternate(&mut nodes, examine).await?;
    let to_bare = column(&rounds, |(usual, _)| usual.pool_per_s / usual.bare_per_s);
    run.report.add(&format!("{name}_per_s"), &column(&rounds, |(usual, _)| usual.pool_per_s));
    run.report.add(&format!("{name}_to_bare"), &to_bare);
    run.report.add(&format!("{name}_best_per_s"), &column(&rounds, |(_, best)| *best));
    Ok(())
}

/// Measures how long `exequatur keys doctor` takes with a [slow](SLOW) device.
async fn measure_slow_device(run: &mut Run) -> Result<(), LabError> {
    let module = find_program("libexequatur_faulty_hsm.so")?;
    let slot = Slot { module, ..Slot::create(run.directory.path(), SLOT_LABEL)? };
    let (_lab, mut nodes) = share_region(run, Keys::Slot(slot))?;
    let control = run.directory.path().join("faults");
    std::fs::write(&control, SLOW)?;
    for node in &mut nodes {
        node.environment.push((CONTROL.into(), control.clone().into()));
    }
    let examine = async |node: &mut Node| {
        let started = Instant::now();
        node.run(&DOCTOR)?;
        Ok(started.elapsed().as_secs_f64())
    };
    let times = run.pace.alternate(&mut nodes, examine).await?;
    run.report.add("doctor_s", &times);
    Ok(())
}

/// Measures windows with and without the revocation of the signing key, in three regions.
async fn measure_rotation(
    run: &mut Run,
    name: &str,
    labs: &mut [DrillLab],
) -> Result<(), LabError> {
    let pace = run.pace.stretch(STRETCH);
    let request = run.exchange()?;
    let traffic = Traffic { row: "rotation", connections: CONNECTIONS / 2, expected: TOKEN };
    let rotate = async |lab: &mut DrillLab| {
        let requests = Requests::Cycle([request.clone()].into());
        let load = Load { counts_refusals: true, ..pace.load(traffic, lab.public(0), requests) };
        let quiet = load::run(&load).await?;
        let token = access_token(&load::ask(&load.place, &request).await?)?;
        let kid = UnverifiedJws::parse(&token)?.kid().ok_or("a token has no `kid`")?.to_owned();
        let node = lab.node(0).clone();
        let warm_up = load.warm_up;
        let revoking = async move {
            tokio::time::sleep(warm_up).await;
            tokio::task::spawn_blocking(move || node.run(&["keys", "revoke", "--", &kid])).await
        };
        let (during, revoked) = tokio::join!(load::run(&load), revoking);
        revoked??;
        let during = during?;
        eprintln!("{}/s; {}/s while a key is revoked", quiet.per_second, during.per_second);
        tokio::time::sleep(CALM).await;
        Ok((quiet.refused + during.refused, during.per_second as f64 / quiet.per_second as f64))
    };
    let rounds = pace.alternate(labs, rotate).await?;
    let failed = column(&rounds, |(failed, _)| *failed as f64);
    let failed: Vec<_> = failed.iter().map(|rounds| vec![rounds.iter().sum()]).collect();
    run.report.add_faults(&format!("{name}_failed_requests"), &failed);
    run.report.add(&format!("{name}_throughput_ratio"), &column(&rounds, |(_, ratio)| *ratio));
    Ok(())
}

impl FromStr for Module {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=');
        let parts = parts.and_then(|(name, files)| Some((name, files.rsplit_once(',')?)));
        let (name, (library, pin_file)) = parts.ok_or("write NAME=LIBRARY,PIN_FILE")?;
        // The name becomes a part of the result's members.
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
            return Err("a name consists of a-z and 0-9");
        }
        Ok(Self { name: name.to_owned(), library: library.into(), pin_file: pin_file.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_is_named_with_its_library_and_its_pin() {
        let module: Module = "p11kit=/usr/lib/a=b,c.so,/run/pin".parse().unwrap();
        let expected = Module {
            name: "p11kit".to_owned(),
            library: "/usr/lib/a=b,c.so".into(),
            pin_file: "/run/pin".into(),
        };
        assert_eq!(module, expected);
        for bad in ["", "/usr/lib/a.so,/run/pin", "a=/usr/lib/a.so", "=a,b", "A=a,b", "a_b=a,b"] {
            assert!(bad.parse::<Module>().is_err(), "{bad}");
        }
    }
}
