//! `exequatur config try TOKEN_FILE`: shows offline what the region's rules do to a real token: every
//! claim, every rule, and the response to the client. Nothing is fetched, recorded or issued.

mod comparison;
mod found;
mod report;

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::Refusal,
    time::UnixTime,
};
use exequatur_exchange::{
    border_preview::arrivals,
    rehearsal::{RehearsalFacts, asserted_client, rehearse},
    request::ExchangeRequest,
};
use exequatur_platform::entropy::draw;
use exequatur_policy::{
    client::{Client, ClientId, Grant},
    conditions::CallerAddress,
    region_policy::RegionPolicy,
    residency::PURPOSE_TYPE,
    subject::PairwiseKey,
};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::json;

use crate::{
    CliError, Exit, Files, Output,
    connection::Connection,
    files::{compile, read},
    in_force::{Rules, RulesArguments},
    operator::note,
    run::system_seams,
    token::{read_jwks, read_token_text},
};
use report::{Attempt, BorderDecision, Report};

#[derive(Debug, Args)]
#[command(after_help = "\
The rules are those of the revision in force, or of the region file if no node runs. To try an edit
before you apply it, add --from-file. The token stays on this machine.

This command does not check revocations, and checks the signature only with --jwks. Pseudonyms in
the output are examples, made with a temporary key. Exit code 3 if the exchange would be refused.

It shows the provider's token and the regional one side by side, and names what a service that has
read the former will miss. Values about the person are hidden, unless the regional token has them.

The token of a job is tried as the client assertion of the client that it authenticates.

With --to, it shows which claims a border grant would carry to another region. Add --there with
that region's file to see what its services would get.

With --via, services on the way exchange the token for the next one (`calls` of a resource).

Examples:
  exequatur config try token.txt
  exequatur config try - --client orders-gateway --resource orders < token.txt
  exequatur config try token.txt --jwks provider.jwks --at 1782000000
  exequatur config try token.txt --to us-east --there us-east/region.toml
  exequatur config try token.txt --client orders-gateway --via orders-api --resource billing")]
pub(crate) struct Try {
    /// File that contains the global token; `-` for standard input.
    token: PathBuf,
    /// The client. The default is the only one that may exchange tokens.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// Id or `audience` of the target. The default is the client's only one, or its only one with the
    /// scopes of --scope.
    #[arg(long, value_name = "RESOURCE")]
    resource: Option<String>,
    /// Client of a service through which the request reaches the target. Can be repeated, in the
    /// order of the calls.
    #[arg(long, value_name = "ID")]
    via: Vec<String>,
    /// Simulate a border grant for this region, or an identity assertion for the server with this
    /// issuer. --resource is then a service behind that server.
    #[arg(long, value_name = "REGION")]
    to: Option<String>,
    /// Purpose of the border grant, if the client has several.
    #[arg(long, value_name = "PURPOSE", requires = "to")]
    purpose: Option<String>,
    /// File of that region: also show what its services would get.
    #[arg(long, value_name = "FILE", requires = "to")]
    there: Option<PathBuf>,
    /// Requested scopes, separated by spaces.
    #[arg(long, value_name = "SCOPES")]
    scope: Option<String>,
    /// Type of the token: access_token, id_token, jwt, or a URN.
    #[arg(long, value_name = "TYPE", default_value = "access_token", value_parser = token_type)]
    subject_token_type: String,
    /// The provider's JWK set, from its `jwks_uri`, to check the signature with.
    #[arg(long, value_name = "FILE")]
    jwks: Option<PathBuf>,
    /// The current time to assume, in seconds since 1970, for an expired token.
    #[arg(long, value_name = "UNIXTIME")]
    at: Option<u64>,
    /// The address from which the client would connect, for conditions that read it.
    #[arg(long, value_name = "ADDRESS")]
    network: Option<IpAddr>,
    #[command(flatten)]
    rules: RulesArguments,
}

/// Arguments for a simulated border grant with the files of both regions.
#[derive(Debug, Args)]
#[group(conflicts_with = "key")]
pub(crate) struct Crossing {
    /// Show instead which claims of this global token a border grant would carry to another region.
    #[arg(long, value_name = "FILE", required = false, requires_all = ["from", "to"])]
    subject_token: PathBuf,
    /// Home region of the token's user.
    #[arg(long, value_name = "REGION", required = false, requires = "subject_token")]
    from: String,
    /// The other region.
    #[arg(long, value_name = "REGION", required = false, requires = "subject_token")]
    to: String,
    /// Use the region files in this directory, and its `federation.json`. The default is the revision in
    /// force, or the current directory if no node runs.
    #[arg(long = "in", value_name = "DIRECTORY", requires = "subject_token")]
    directory: Option<PathBuf>,
    /// The current time to assume, in seconds since 1970, for an expired token.
    #[arg(long, value_name = "UNIXTIME", requires = "subject_token")]
    at: Option<u64>,
}

impl Crossing {
    pub(super) fn explain(
        &self,
        given: &RulesArguments,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        let directory = self.directory.as_deref().unwrap_or(Path::new(""));
        let file = |region: &str| directory.join(format!("{region}.toml"));
        let asks_node = self.directory.is_none() && given.asks_node();
        let rules = if asks_node {
            given.clone()
        } else {
            let federation = given.federation.clone();
            RulesArguments {
                from_file: true,
                federation: federation.or_else(|| Some(directory.join("federation.json"))),
                connection: Connection::local(&Files::new(file(&self.from))),
            }
        };
        // No node has the rules of another region.
        let there = Some(file(&self.to)).filter(|there| !asks_node || there.exists());
        if there.is_none() {
            note(&format!(
                "there is no `{0}.toml` here, so the rules of {0} are not tried",
                self.to
            ));
        }
        let asked = Try {
            token: self.subject_token.clone(),
            rules,
            client: None,
            resource: None,
            via: Vec::new(),
            to: Some(self.to.clone()),
            purpose: None,
            there,
            scope: None,
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            jwks: None,
            at: self.at,
            network: None,
        };
        let rules = asked.rules.load()?;
        let region = &rules.configured.compiled.policy.region;
        if region.as_str() != self.from {
            let text = format_args!(
                "these are the rules of `{region}`, not of `{}`: ask a node of that region, or name the \
                 directory with its file with --in",
                self.from
            );
            return Err(CliError::new(Exit::Local, text));
        }
        asked.run_with(&rules, output)
    }
}

impl Try {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        self.run_with(&self.rules.load()?, output)
    }

    fn run_with(&self, rules: &Rules, output: &mut Output<'_>) -> Result<(), CliError> {
        let text = read_token_text(&self.token)?;
        let policy = &rules.configured.compiled.policy;
        let read = UnverifiedJws::parse(&text);
        let plain = read.as_ref().ok().filter(|_| self.to.is_none() && self.via.is_empty());
        let asserted =
            plain.and_then(|token| asserted_client(policy, token, self.client.as_deref()));
        let mut request = self.request(policy)?;
        if asserted.is_some() {
            GRANT_CLIENT_CREDENTIALS.clone_into(&mut request.grant_type);
        }
        let client = asserted.map_or_else(|| self.client(policy), Ok)?;
        let via = self.via.iter().map(|id| find_client(policy, id));
        let via = via.collect::<Result<Vec<_>, _>>()?;
        if let Some(asked) = policy.introspected_provider()
            && read
                .as_ref()
                .map_or(true, |jws| jws.issuer().is_some_and(|issuer| asked.is_named(issuer)))
        {
            let text = format_args!(
                "`{}` requires introspection of each token (`introspection`), which is not possible offline",
                asked.name
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let there = self.there.as_ref().map(|file| self.other_policy(file, rules)).transpose()?;
        let keys = self.jwks.as_ref().map(|path| read_jwks(path).map(Arc::new)).transpose()?;
        let seams = system_seams();
        // A temporary key lets the command work without the key store, and keeps real pseudonyms
        // out of its output.
        let throw_away = draw(seams.entropy.as_ref())?;
        let now = self.at.map_or_else(|| seams.clock.now(), UnixTime::from_seconds);
        let algorithm = rules.configured.compiled.settings.keys.algorithm;
        let attempt = Attempt {
            policy,
            algorithm,
            client,
            token: read.as_ref().ok(),
            is_assertion: asserted.is_some(),
            with_keys: keys.is_some(),
            now,
        };
        let pairwise = PairwiseKey::new(&throw_away);
        let network = self.network.map(CallerAddress::new);
        let subject = read.clone();
        let pairwise = &pairwise;
        let facts = RehearsalFacts { now, subject, keys, pairwise, algorithm, network, via: &via };
        let rehearsal = rehearse(policy, client, &request, facts);
        let arrived = there.as_ref().zip(rehearsal.outcome.as_ref().ok());
        let arrived = arrived.map(|(there, grant)| BorderDecision {
            region: &there.region,
            services: arrivals(there, &policy.region, grant),
        });
        let report = Report::new(&attempt, &rehearsal, arrived.as_ref());
        output.result(&report, |out| report.write(out))?;
        let beyond = arrived.as_ref().and_then(|arrived| arrived.services.as_ref().err());
        match rehearsal.outcome.as_ref().err().or(beyond) {
            None => Ok(()),
            Some(refusal) => {
                let text = format_args!("the exchange would be refused: `{}`", refusal.id);
                Err(CliError::new(Exit::Refused, text))
            }
        }
    }

    /// Reads the rules of the other region.
    fn other_policy(&self, file: &Path, own: &Rules) -> Result<RegionPolicy, CliError> {
        let sources = Files::new(file.to_owned()).sources(read(file)?, own.document());
        let policy = compile(sources)?.compiled.policy;
        let to = self.to.as_deref().unwrap_or_default();
        if policy.region.as_str() == to {
            return Ok(policy);
        }
        let text =
            format_args!("`{}` is the file of `{}`, not of `{to}`", file.display(), policy.region);
        Err(CliError::new(Exit::Local, text))
    }

    fn request(&self, policy: &RegionPolicy) -> Result<ExchangeRequest, CliError> {
        let to = self.to.as_ref().map(|to| {
            let mut regions = policy.region_issuers.iter();
            let found = regions.find(|(region, _)| region.as_str() == to).map(|(_, issuer)| issuer);
            let server = policy.borders.values().any(|rule| rule.to.is_server(to)).then_some(to);
            found.or(server).cloned().ok_or_else(|| {
                let text = format_args!(
                    "no region `{to}` is known: name the output of `exequatur config show --federation` with --federation"
                );
                CliError::new(Exit::Local, text)
            })
        });
        let purpose = self.purpose.as_ref();
        let details =
            purpose.map(|name| json!([{"type": PURPOSE_TYPE, "purpose": name}]).to_string());
        let named = |is_uri: bool| {
            let target = self.resource.iter().filter(move |name| name.contains(':') == is_uri);
            target.cloned().collect::<Vec<String>>()
        };
        // A short name can only be an `audience`.
        let audience = named(false).into_iter().chain(to.transpose()?).collect();
        Ok(ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: self.subject_token_type.clone(),
            resource: named(true),
            audience,
            scope: self.scope.clone(),
            authorization_details: details,
            ..ExchangeRequest::default()
        })
    }

    fn client<'policy>(&self, policy: &'policy RegionPolicy) -> Result<&'policy Client, CliError> {
        let may_go = |client: &Client| match &self.to {
            None => !client.resources.is_empty(),
            Some(to) => {
                let rules = client.borders.iter().filter_map(|id| policy.borders.get(id));
                rules.into_iter().any(|rule| rule.to.as_str() == to)
            }
        };
        let may_exchange = |c: &&Client| c.grants.contains(&Grant::TokenExchange) && may_go(c);
        let choices: Vec<&Client> = policy.clients.values().filter(may_exchange).collect();
        let listed = || {
            let ids: Vec<&str> = choices.iter().map(|c| c.id.as_str()).collect();
            if ids.is_empty() { "none".to_owned() } else { ids.join(", ") }
        };
        let local = |text: String| CliError::new(Exit::Local, text);
        match (&self.client, choices.as_slice()) {
            (Some(id), _) => policy.clients.get(&ClientId::new(id)).ok_or_else(|| {
                local(format!(
                    "`{id}` is not a client of this region; clients that may exchange: {}",
                    listed()
                ))
            }),
            (None, [only]) => Ok(only),
            (None, []) if self.to.is_some() => Err(local(
                "no client of this region may request a border grant there: name one in `clients` of a `[[border]]`"
                    .to_owned(),
            )),
            (None, []) => Err(local(
                "no client of this region may exchange tokens: add a [[client]] with \
                 grants = [\"token-exchange\"] and resources"
                    .to_owned(),
            )),
            (None, _) => Err(local(format!(
                "several clients may exchange: name one with --client: {}",
                listed()
            ))),
        }
    }
}

/// Describes the refusal of a token in a few lines, as this command does.
pub(super) fn describe_refusal(refusal: &Refusal, token: &UnverifiedJws, now: UnixTime) -> String {
    let cause = refusal.cause.iter().flat_map(|cause| {
        let members = found::members(cause, token);
        let found = (!members.is_empty()).then(|| found::format_members(&members, now));
        [format!("cause  {cause}")].into_iter().chain(found.map(|found| format!("found  {found}")))
    });
    cause.chain([format!("remedy {}", report::remedy(refusal))]).collect::<Vec<_>>().join("\n")
}

fn find_client<'policy>(
    policy: &'policy RegionPolicy,
    id: &str,
) -> Result<&'policy Client, CliError> {
    policy.clients.get(&ClientId::new(id)).ok_or_else(|| {
        let text = format_args!(
            "`{id}` is not a client of this region: see `[[client]]` in its configuration"
        );
        CliError::new(Exit::Local, text)
    })
}

/// Parses a short name or a URN. Unknown URNs are accepted here, so that the report shows their
/// refusal.
fn token_type(text: &str) -> Result<String, String> {
    let known = [TokenType::AccessToken, TokenType::IdToken, TokenType::Jwt];
    let short = |kind: &TokenType| kind.urn().rsplit(':').next() == Some(text);
    match known.iter().find(|kind| short(kind)) {
        Some(kind) => Ok(kind.urn().to_owned()),
        None if text.starts_with("urn:") => Ok(text.to_owned()),
        None => Err("expected access_token, id_token, jwt, or a URN".to_owned()),
    }
}
