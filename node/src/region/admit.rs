//! `exequatur region admit`: admits a region that has asked to join, by a change of the policy.

use std::{
    io,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_cluster::identity::read_document;
use exequatur_ledger::{
    PolicyVersion,
    membership::{NewRegion, RegionRequest, fingerprint},
};
use exequatur_membership::{Admission, LoadedConfig, StoredPolicies, examine_request, resolve};
use exequatur_policy::{change::Difference, config::compile_federation};
use exequatur_server::node::Host;
use serde::Serialize;

use super::super::{
    CliError, Exit, Output,
    connection::Change,
    files::{NOT_INSTALLED, follow, install},
    init::lock,
    keys::key_store,
    review,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
`exequatur init` writes the request in the new region, and prints its fingerprint. Ask an operator
of that region for the fingerprint: a file that was exchanged on the way has another one. Without
--fingerprint, the command only shows what would change.

If the federation has other regions, the command exits with code 4, and each of them must accept the
same version with `exequatur region activate-policy`. The nodes then restart by themselves.

Example:
  exequatur region admit us-east.request --fingerprint 3f1c-52aa-90b4-6e17-c8d2-0b5f-7a39-e164")]
pub(crate) struct Admit {
    /// The request of the new region.
    #[arg(value_name = "REQUEST")]
    request: PathBuf,
    /// Fingerprint of the new region.
    #[arg(long, value_name = "FINGERPRINT")]
    fingerprint: Option<String>,
    #[command(flatten)]
    change: Change,
}

#[derive(Serialize)]
struct AdmitOutput {
    region: NewRegion,
    fingerprint: String,
    #[serde(flatten)]
    difference: Difference,
    /// The version of the policy that admits the region.
    version: u64,
    state: State,
    /// True if `federation.toml` has this policy.
    installed: bool,
    /// True if the policy has two regions.
    #[serde(skip)]
    is_second: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// Nothing was changed, because the operator has not confirmed the fingerprint.
    Examined,
    /// This region has accepted the policy, and the others must do the same.
    Accepted,
    /// The region belongs to the federation.
    Admitted,
}

impl Admit {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let files = self.change.connection().files();
        // Without a fingerprint, the command changes nothing.
        let _lock = self.fingerprint.as_ref().map(|_| lock(&files.config)).transpose()?;
        let sources = files.read()?;
        let configured = follow(sources.clone())?;
        let keys = key_store(&configured)?;
        let request = self.read()?;
        let host = Host::new(system_seams());
        let examined = examine_request(&configured, keys.as_ref(), &host, request);
        let examined = runtime()?.block_on(examined)?;
        let Admission { applicant, before, after, policy, is_in_force } = examined;
        let fingerprint = fingerprint(&applicant.identity);
        self.check(&fingerprint)?;
        let difference = review::difference(&sources, &before, &after)?;
        let state = match self.fingerprint {
            Some(_) if is_in_force => State::Admitted,
            Some(_) => self.accept(&configured, &after.text, policy)?,
            None => State::Examined,
        };
        // Another region may still refuse the policy.
        let installed =
            state == State::Admitted && install(&files.federation_file(), &after.text).is_ok();
        let (region, version) = (applicant.region, policy.version);
        let is_second = compile_federation(&after).is_ok_and(|it| it.regions.len() == 2);
        let shown =
            AdmitOutput { region, fingerprint, difference, version, state, installed, is_second };
        output.result(&shown, |out| shown.write_text(&self.request, out))?;
        if state == State::Accepted {
            let text = format_args!(
                "the other regions must accept the policy too: run in each of them\n  exequatur \
                 region activate-policy {version}"
            );
            return Err(CliError::pending(text));
        }
        Ok(())
    }

    fn read(&self) -> Result<RegionRequest, CliError> {
        let frame = read_document(&self.request)?;
        RegionRequest::open(&frame).map_err(|fault| {
            let path = self.request.display();
            CliError::new(Exit::Local, format_args!("`{path}` is not a region's request: {fault}"))
        })
    }

    /// Refuses a request with another fingerprint than the operator has.
    fn check(&self, fingerprint: &str) -> Result<(), CliError> {
        let differs = |expected: &&String| !expected.trim().eq_ignore_ascii_case(fingerprint);
        let Some(expected) = self.fingerprint.as_ref().filter(differs) else { return Ok(()) };
        let text = format_args!(
            "the request has the fingerprint {fingerprint}, not {expected}: copy the file again, \
             and ask an operator of the new region for the fingerprint"
        );
        Err(CliError::new(Exit::Refused, text))
    }

    /// Lets this region accept the policy. The node reads the copy that is saved here.
    fn accept(
        &self,
        configured: &LoadedConfig,
        text: &str,
        policy: PolicyVersion,
    ) -> Result<State, CliError> {
        // Without a running node, save nothing that it would accept later.
        let status = self.change.connection().ask(async |node| node.status().await)?;
        let ledger = PolicyVersion { digest: status.policy, version: status.policy_version };
        if has_taken_effect(policy, ledger)? {
            return Ok(State::Admitted);
        }
        let directory = &configured.compiled.settings.cluster.directory;
        let policies = StoredPolicies::new(resolve(&configured.directory, directory));
        policies.accept(text)?;
        match self.change.ask(async |node, id| node.activate_policy(id, policy.version).await) {
            Ok(_) => Ok(State::Admitted),
            Err(error) if error.exit == Exit::Degraded => Ok(State::Accepted),
            Err(error) if error.exit == Exit::Refused => {
                let Err(kept) = policies.withdraw() else { return Err(error) };
                let kept = CliError::local(&kept);
                let text = format_args!(
                    "{error}. This region still accepts the policy: {kept}. Remove the file"
                );
                Err(CliError::new(Exit::Refused, text))
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns whether a policy is in force in the ledger. This node may not apply it yet.
fn has_taken_effect(policy: PolicyVersion, ledger: PolicyVersion) -> Result<bool, CliError> {
    if policy == ledger || policy.version > ledger.version {
        return Ok(policy == ledger);
    }
    let text = format_args!(
        "the regions have changed the policy, and this node does not apply version {} yet: see \
         `exequatur status`, and run the command again when it does",
        ledger.version
    );
    Err(CliError::new(Exit::Refused, text))
}

impl AdmitOutput {
    fn write_text(&self, request: &Path, out: &mut dyn io::Write) -> io::Result<()> {
        let Self { region, fingerprint, version, .. } = self;
        let NewRegion { name, number, jurisdiction, issuer, users } = region;
        writeln!(out, "region {number}: {name} in {jurisdiction}, issuer {issuer}")?;
        writeln!(out, "its users have the value {users:?} in the claim for the home region")?;
        writeln!(out, "fingerprint: {fingerprint}")?;
        review::write_text(&self.difference, out)?;
        if self.is_second {
            writeln!(
                out,
                "of two regions, the first one decides: {name} may be lost, but depends on it"
            )?;
        }
        match self.state {
            State::Examined => {
                writeln!(out, "nothing was changed yet. If {name} has this fingerprint, run:")?;
                let request = request.display();
                writeln!(out, "  exequatur region admit {request} --fingerprint {fingerprint}")
            }
            State::Accepted => writeln!(out, "this region accepts version {version} of the policy"),
            State::Admitted => {
                writeln!(out, "version {version} of the policy is in force: {name} may join")?;
                if !self.installed {
                    writeln!(out, "{NOT_INSTALLED}")?;
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    #[test]
    fn another_policy_with_the_same_version_admits_no_region() {
        let policy = |digest, version| PolicyVersion { digest: FixedBytes([digest; 32]), version };
        let found = |ledger| has_taken_effect(policy(2, 2), ledger).map_err(|error| error.exit);
        assert_eq!(found(policy(1, 1)), Ok(false));
        assert_eq!(found(policy(2, 2)), Ok(true));
        for other in [policy(3, 2), policy(3, 3)] {
            assert_eq!(found(other), Err(Exit::Refused));
        }
    }
}
