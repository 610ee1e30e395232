//! oauth2-proxy, which checks the provider's tokens for a gateway at `/oauth2/auth`.

use std::path::Path;

use exequatur_dev::kit::{AUDIENCE, Process};
use exequatur_lab::{
    LabError,
    federation::confined_command,
    network::{Namespace, Place},
};
use exequatur_platform::net::loopback::free_port;

use super::{
    Stage,
    checks::{Checks, Expected},
    with_bearer,
};
use crate::machine::NODE_CORE;

/// oauth2-proxy does not start without the secrets of a login, which no request here uses. It logs no
/// request, because a node does not either.
const OPTIONS: [&str; 9] = [
    "--provider=oidc",
    "--skip-jwt-bearer-tokens",
    "--set-xauthrequest",
    "--email-domain=*",
    "--upstream=static://200",
    "--client-secret=unused",
    "--cookie-secret=0123456789abcdef0123456789abcdef",
    "--request-logging=false",
    "--auth-logging=false",
];
const ACCEPTED: Expected = Expected { status: "202", header: "x-auth-request-user" };

pub(super) struct Peer {
    pub(super) process: Process,
    place: Place,
    requests: Vec<Vec<u8>>,
}

impl Peer {
    /// Starts the program on the node's core, for the users with these tokens.
    pub(super) fn start(
        stage: &Stage<'_>,
        program: &Path,
        tokens: &[String],
    ) -> Result<Self, LabError> {
        let address = free_port()?;
        let mut command = confined_command(&Namespace::default(), Some(NODE_CORE), program);
        command.args(OPTIONS).args([
            format!("--http-address={address}"),
            format!("--oidc-issuer-url={}", stage.run.parties.provider.issuer()),
            format!("--client-id={AUDIENCE}"),
        ]);
        let log = stage.run.directory.path().join("oauth2-proxy.log");
        let mut process = Process::start(&mut command, &log)?;
        process.wait_until_listening(address)?;
        let requests = tokens.iter().map(|token| with_bearer("/oauth2/auth", token)).collect();
        Ok(Self { process, place: address.into(), requests })
    }

    pub(super) fn checks<'a>(&'a self, stage: &'a Stage<'_>) -> Checks<'a> {
        Checks {
            place: self.place.clone(),
            requests: &self.requests,
            expected: ACCEPTED,
            failures: &stage.failures,
        }
    }
}
