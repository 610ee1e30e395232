//! The speed at which a node signs with a slot, as `exequatur hsm doctor` measures it, and the time
//! that this command takes with a slow device.

use std::{
    path::{Path, PathBuf},
    process::Command,
    str::FromStr,
    time::Instant,
};

use exequatur_dev::kit::{SOFTHSM2_CONF, Slot};
use serde::Deserialize;

use super::{
    driven::{Binaries, DrivenError},
    error::RunError,
    federation::FederationError,
    program,
    region::{Keys, Parties},
    report::{median, rounded},
    site::write_region,
    softhsm::{self, LABEL},
};

const DOCTOR: &str = "exequatur hsm doctor";
/// The arguments that examine a slot.
pub(crate) const EXAMINE: [&str; 4] = ["--output", "json", "hsm", "doctor"];
/// Number of examinations of a slot. Odd, so that the median is one of them.
const TIMES: usize = 5;
/// Number of sessions with which the pool and a simple loop are compared: a node's default.
const SESSIONS: u64 = 4;
/// The environment variable that names the control file of `sim/faulty-hsm`.
const CONTROL: &str = "FAULTY_HSM_CONTROL";
/// A device that makes 60 signatures per second, one at a time, like many TPMs.
const SLOW: &str = "C_Sign busy_ms=16\n";

/// A PKCS#11 library whose speed is measured. Its slot is labelled [`LABEL`] and contains no other
/// region's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Module {
    name: String,
    library: PathBuf,
    pin_file: PathBuf,
}

/// Signatures per second, as the medians of several examinations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rates {
    /// Those of a node's session pool with the default settings.
    pub(crate) pool_per_s: f64,
    /// `pool_per_s` divided by those of a simple loop with as many sessions.
    pub(crate) pool_to_bare: f64,
    /// Those of a node's session pool with the best settings that were measured.
    pub(crate) best_per_s: f64,
}

/// A speed that `exequatur hsm doctor` reports.
#[derive(Clone, Copy, Debug, Deserialize)]
struct Speed {
    sessions: u64,
    session_copies: bool,
    bare_per_s: f64,
    pool_per_s: f64,
}

#[derive(Deserialize)]
struct Examined {
    speeds: Vec<Speed>,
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

impl Module {
    /// Creates a region with its keys in this module, and measures its speed. Returns the members
    /// of the result.
    pub(crate) fn measure(
        &self,
        binaries: &Binaries,
        directory: &Path,
        parties: &Parties,
    ) -> Result<[(String, f64); 3], RunError> {
        let Self { name, library, pin_file } = self;
        let slot = Slot {
            module: library.clone(),
            label: LABEL,
            pin_file: pin_file.clone(),
            configuration: std::env::var_os(SOFTHSM2_CONF).unwrap_or_default().into(),
        };
        let region = write_region(directory, name, Keys::Slot(slot), parties)?;
        region.init(&binaries.exequatur)?;
        let Rates { pool_per_s, pool_to_bare, best_per_s } =
            rates(name, || region.command(&binaries.exequatur, &EXAMINE))?;
        Ok([
            (format!("{name}_per_s"), pool_per_s),
            (format!("{name}_to_bare"), pool_to_bare),
            (format!("{name}_best_per_s"), best_per_s),
        ])
    }
}

/// Measures the speed of the slot that a command examines.
pub(crate) fn rates(name: &str, examine: impl Fn() -> Command) -> Result<Rates, RunError> {
    let (mut pool, mut ratios, mut best) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..TIMES {
        let said = program::output_of(DOCTOR, &mut examine())?;
        let examined = serde_json::from_str::<Examined>(&said).ok();
        let speeds = examined.map(|examined| examined.speeds).unwrap_or_default();
        let usual = speeds.iter().find(|s| s.sessions == SESSIONS && !s.session_copies).copied();
        let usual = usual.ok_or(FederationError::Said { command: DOCTOR, said })?;
        let Speed { bare_per_s, pool_per_s, .. } = usual;
        eprintln!("{name}: {bare_per_s:.0}/s bare, {pool_per_s:.0}/s by the pool");
        pool.push(pool_per_s);
        ratios.push(pool_per_s / bare_per_s);
        best.push(speeds.iter().map(|speed| speed.pool_per_s).fold(0.0, f64::max));
    }
    let [pool_per_s, pool_to_bare, best_per_s] = [pool, ratios, best].map(|v| rounded(median(v)));
    Ok(Rates { pool_per_s, pool_to_bare, best_per_s })
}

/// Returns the time in seconds of one examination of a device that makes 60 signatures per second.
pub(crate) fn seconds_when_slow(
    binaries: &Binaries,
    directory: &Path,
    parties: &Parties,
) -> Result<f64, RunError> {
    let library = binaries.faulty_hsm.clone();
    if !library.exists() {
        return Err(DrivenError::Missing { path: library }.into());
    }
    let slot = softhsm::slot(&directory.join("slow-slot"))?;
    let slot = Slot { module: library, ..slot };
    let region = write_region(directory, "slow", Keys::Slot(slot), parties)?;
    region.init(&binaries.exequatur)?;
    let control = region.directory().join("faults");
    std::fs::write(&control, SLOW)?;
    let mut examine = region.command(&binaries.exequatur, &EXAMINE);
    let started = Instant::now();
    program::output_of(DOCTOR, examine.env(CONTROL, &control))?;
    let took = rounded(started.elapsed().as_secs_f64());
    eprintln!("{DOCTOR} with 60 signatures per second: {took} s");
    Ok(took)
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
