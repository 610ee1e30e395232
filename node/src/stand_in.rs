//! `exequatur stand-in`: checks whether this region can stand in for another one, and lets it.

mod failover;

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use exequatur_cluster::consensus::control::StandInStatus;
use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    region::RegionId,
};
use exequatur_exchange::{
    rehearsal::{RehearsalFacts, rehearse},
    request::ExchangeRequest,
};
use exequatur_platform::entropy::draw;
use exequatur_policy::{
    client::{Client, Grant},
    region_policy::RegionPolicy,
    subject::PairwiseKey,
};
use exequatur_verify::jose::UnverifiedJws;
use serde::Serialize;

use super::{
    CliError, Exit, Files, Output,
    cluster::{connection::Connection, stand_in_name},
    run::system_seams,
    token::read_token_text,
};

#[derive(Debug, Subcommand)]
pub(super) enum StandIn {
    /// Ask the running node, and simulate an exchange for every client of the other region.
    Check(Check),
    /// Move the users of a lost region to its stand-in.
    Start(failover::Start),
    /// Return a region's users from its stand-in.
    Stop(failover::Stop),
}

#[derive(Debug, Args)]
#[command(after_help = "\
This command asks the node over its Unix socket (`listen.admin` of the region file). With
--subject-token it also simulates an exchange for every client of the other region that exchanges
tokens. It needs a global token of a user of that region. The simulation works offline and does
not check the token's signature. The node repeats the other checks every second: `/readyz` and
`exequatur cluster status` report what is missing.

As a final test, let a client of the other region send a request to the issuer in
`stand_in_issuers` of that region's metadata. The error `stand_in_not_asked` means that everything
else is correct.

Exit codes: 0 ready or serving, 1 error here, 2 the node cannot be reached, 3 a client would get
nothing, 4 not ready.

Examples:
  exequatur stand-in check eu-central
  exequatur stand-in check eu-central --subject-token token.txt")]
pub(super) struct Check {
    /// The other region.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// File with a global token of a user of that region, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    subject_token: Option<PathBuf>,
    #[command(flatten)]
    files: Files,
}

#[derive(Serialize)]
struct StandInCheckOutput<'a> {
    region: &'a str,
    issuer: &'a str,
    state: &'static str,
    exchanges: Vec<Exchange<'a>>,
}

/// The result of a simulated exchange for one client and service.
#[derive(Serialize)]
struct Exchange<'a> {
    client: &'a str,
    resource: &'a str,
    /// The claims about the user in the token.
    claims: Vec<String>,
    /// The error id, if the exchange would be refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<&'static str>,
}

impl StandIn {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Check(check) => check.run(output),
            Self::Start(start) => start.run(output),
            Self::Stop(stop) => stop.run(output),
        }
    }
}

impl Check {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let mut policies = configured.compiled.stand_ins.iter();
        let policy = policies.find(|policy| policy.region == self.region).ok_or_else(|| {
            let text = format_args!(
                "`{}` is not a stand-in for `{}`: add a `[[stand_in]]` to its region file",
                configured.compiled.policy.region, self.region
            );
            CliError::new(Exit::Local, text)
        })?;
        let exchanges = match &self.subject_token {
            Some(file) => exchanges(policy, &read_token_text(file)?)?,
            None => Vec::new(),
        };
        let status = Connection::local(&self.files).ask(async |node| node.status().await)?;
        let region = status.regions.iter().find(|region| region.region == self.region.as_str());
        let state = region.and_then(|region| region.stand_in).unwrap_or(StandInStatus::Outdated);
        let checked = StandInCheckOutput {
            region: self.region.as_str(),
            issuer: &policy.issuer,
            state: stand_in_name(state),
            exchanges,
        };
        output.result(&checked, |out| checked.write(out))?;
        if state == StandInStatus::Outdated {
            let text = format_args!(
                "copy the newest files of `{}` to this region, and restart its nodes",
                self.region
            );
            return Err(CliError::new(Exit::Degraded, text));
        }
        if state == StandInStatus::Unready {
            let about = format!("as a stand-in for `{}`: ", self.region);
            let faults = status.warnings.iter().filter_map(|warning| warning.strip_prefix(&about));
            let faults: Vec<&str> = faults.collect();
            let text = format!("some clients would get no token: {}", faults.join("; "));
            return Err(CliError::new(Exit::Degraded, text));
        }
        // A simulation cannot know whether the token was issued to this client, or is bound to its
        // key.
        let of_others = ["requester_not_allowed", "sender_constraint_required"];
        let fails = |exchange: &&Exchange<'_>| {
            exchange.refusal.is_some_and(|refusal| !of_others.contains(&refusal))
        };
        match checked.exchanges.iter().find(fails) {
            None => Ok(()),
            Some(refused) => {
                let text = format_args!("`{}` would get no token", refused.client);
                Err(CliError::new(Exit::Refused, text))
            }
        }
    }
}

impl StandInCheckOutput<'_> {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}: {}", self.region, self.state)?;
        writeln!(out, "its clients use {}", self.issuer)?;
        for Exchange { client, resource, claims, refusal } in &self.exchanges {
            match refusal {
                None => writeln!(out, "{client} for {resource}: {}", claims.join(", "))?,
                Some(id) => writeln!(out, "{client} for {resource}: refused, {id}")?,
            }
        }
        Ok(())
    }
}

/// Simulates an exchange for every client that exchanges tokens, for each of its services.
fn exchanges<'a>(policy: &'a RegionPolicy, subject: &str) -> Result<Vec<Exchange<'a>>, CliError> {
    let seams = system_seams();
    let throw_away = draw(seams.entropy.as_ref())?;
    let (pairwise, now) = (PairwiseKey::new(&throw_away), seams.clock.now());
    let subject = UnverifiedJws::parse(subject);
    let rehearsed = |client: &'a Client, resource: &'a str| {
        let request = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            resource: vec![resource.to_owned()],
            ..ExchangeRequest::default()
        };
        let facts = RehearsalFacts {
            now,
            subject: subject.clone(),
            keys: None,
            pairwise: &pairwise,
            network: None,
            via: &[],
        };
        let outcome = rehearse(policy, client, &request, facts).outcome;
        let (claims, refusal) = match outcome {
            Ok(token) => (token.claims.members().keys().cloned().collect(), None),
            Err(refusal) => (Vec::new(), Some(refusal.id.as_str())),
        };
        Exchange { client: client.id.as_str(), resource, claims, refusal }
    };
    let exchanging = policy.clients.values().filter(|c| c.grants.contains(&Grant::TokenExchange));
    let pairs = exchanging.flat_map(|client| client.resources.iter().map(move |r| (client, r)));
    Ok(pairs.map(|(client, resource)| rehearsed(client, resource)).collect())
}

/// Reads the name of a region.
pub(super) fn region(text: &str) -> Result<RegionId, String> {
    RegionId::new(text).map_err(|error| error.to_string())
}
