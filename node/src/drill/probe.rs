//! `exequatur drill start --probe`: calls the operator's service during a drill, as a client does.
//!
//! The command makes the calls, and not the node, so that a drill gives no operator a token without
//! the client's credentials. The node counts each result.
//!
//! The command knows only the region's own address. A token of the failover key can reach it in no other
//! way than through the balancer, and its secret goes abroad only if the balancer sends it there.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Args;
use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, GRANT_TOKEN_EXCHANGE, TokenType},
    region::RegionId,
    remote_text::sanitise,
};
use exequatur_drill::Verdict;
use exequatur_ledger::drill::ProbeCall;
use exequatur_membership::LoadedConfig;
use exequatur_providers::{Egress, HttpFetcher, PostForm, RemoteUrl};
use exequatur_server::{
    admin::drills::{ProbeReceipt, ReportProbeCall},
    revision::egress,
};
use exequatur_verify::jose::{UnverifiedJws, parse_object};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use tokio::time::sleep;

use super::report::{Report, ReportOutput, WrittenReport};
use crate::{
    CliError, Exit, Format, Output,
    connection::Connection,
    fetcher::fetcher,
    run::runtime,
    token::{read_secret, read_token_text},
};

/// The time between the beginnings of two calls.
const CALL_EVERY: Duration = Duration::from_secs(1);
/// The number of results in a row that the node may miss before the command gives up.
const UNREPORTED_MAX: u32 = 10;

#[derive(Debug, Args)]
#[command(next_help_heading = "Probe")]
pub(super) struct ProbeArguments {
    /// Address of your service. During `region-loss`, the command sends it a GET request every second,
    /// with a new token from the region's issuer. Only a status 2xx is a success.
    #[arg(long, value_name = "URL", value_parser = RemoteUrl::configured, requires_all = ["client", "secret_file"])]
    probe: Option<RemoteUrl>,
    /// The client that gets the tokens.
    #[arg(long, value_name = "ID", requires = "probe")]
    client: Option<String>,
    /// File with the client's secret. While the stand-in serves, the balancer sends the secret there.
    #[arg(long, value_name = "FILE", requires = "probe")]
    secret_file: Option<PathBuf>,
    /// File with the global token of a test user, which is read for each call and exchanged. By default
    /// the client gets tokens for itself ("client-credentials").
    #[arg(long, value_name = "FILE", requires = "probe")]
    subject_token: Option<PathBuf>,
    /// Id of the service, if the client has several.
    #[arg(long, value_name = "RESOURCE", requires = "probe")]
    resource: Option<String>,
    /// Scopes to request, separated by spaces.
    #[arg(long, value_name = "SCOPES", requires = "probe")]
    scope: Option<String>,
    /// PEM file of further certificate authorities, for the service and the region's balancer.
    #[arg(long, value_name = "FILE", requires = "probe")]
    probe_ca_file: Option<PathBuf>,
    /// Folder into which the command writes the report after the drill, as `drill report --out` does.
    #[arg(long, value_name = "DIR", requires = "probe")]
    out: Option<PathBuf>,
}

/// A client of the operator's service.
pub(super) struct Probe<'a> {
    arguments: &'a ProbeArguments,
    url: &'a RemoteUrl,
    client: &'a str,
    credentials: HeaderValue,
    region: RegionId,
    token_endpoint: RemoteUrl,
    fetcher: HttpFetcher,
}

/// An access token of the client.
struct AccessToken {
    authorization: HeaderValue,
    kid: String,
}

/// The numbers of the command's calls, and the drill's verdict.
#[derive(Debug, Default, Serialize)]
struct CallCounts {
    calls: u64,
    failed: u64,
    verdict: Option<String>,
}

/// The result of a drill with a probe.
#[derive(Serialize)]
struct ProbeOutput<'a> {
    #[serde(flatten)]
    counts: &'a CallCounts,
    /// Why the drill has not passed, unless `report` says that.
    #[serde(skip_serializing_if = "Option::is_none")]
    faults: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<&'a ReportOutput>,
}

impl ProbeArguments {
    pub(super) const fn is_given(&self) -> bool {
        self.probe.is_some()
    }

    /// Returns the probe, if one was requested, once it has worked without a drill.
    pub(super) fn prepare(
        &self,
        node: &Connection,
        configured: &LoadedConfig,
    ) -> Result<Option<Probe<'_>>, CliError> {
        let (Some(url), Some(client), Some(file)) = (&self.probe, &self.client, &self.secret_file)
        else {
            return Ok(None);
        };
        let policy = &configured.compiled.policy;
        // RFC 6749 section 2.3.1 requires form encoding of the id and the secret before they are
        // joined.
        let encode =
            |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let pair = format!("{}:{}", encode(client), encode(&read_secret(file)?));
        let ca_file = self.probe_ca_file.as_deref().map(std::path::absolute).transpose()?;
        // The region's proxy, and its files, are for the region's machines.
        let egress = egress(configured);
        let proxy = egress.proxy.filter(|_| node.is_local());
        let probe = Probe {
            arguments: self,
            url,
            client,
            credentials: authorization("Basic", &STANDARD.encode(pair))
                .map_err(|error| CliError::new(Exit::Local, error))?,
            region: policy.region.clone(),
            token_endpoint: RemoteUrl::configured(&format!("{}/token", policy.issuer))?,
            fetcher: fetcher(&Egress { ca_file: ca_file.as_deref(), proxy, ..egress })?,
        };
        runtime()?.block_on(probe.check()).map_err(|fault| {
            CliError::new(
                Exit::Remote,
                format_args!("no drill was started, because the probe does not work: {fault}"),
            )
        })?;
        Ok(Some(probe))
    }
}

impl Probe<'_> {
    /// Checks that the service needs a token, and that it accepts the client's. Otherwise the calls would
    /// prove nothing.
    async fn check(&self) -> Result<(), String> {
        let status = self.get(self.url, None).await?;
        if ![StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
            return Err(format!(
                "`{}` answers a request without a token with {status}, but 401 or 403 is expected: name an address \
                 that the gateway protects",
                self.url.without_query()
            ));
        }
        let call = self.call().await;
        match call.fault {
            Some(_) => Err(self.describe(&call, Some(self.region.as_str()))),
            None => Ok(()),
        }
    }

    async fn get(&self, url: &RemoteUrl, token: Option<HeaderValue>) -> Result<StatusCode, String> {
        let status = self.fetcher.get_status(url, token).await;
        status.map_err(|error| format!("`{}`: {error}", url.authority()))
    }

    /// Gets a token at the region's address, and calls the service with it.
    async fn call(&self) -> ProbeCall {
        let (kid, fault) = match self.token().await {
            Err(fault) => (None, Some(format!("no token from {}: {fault}", self.region))),
            Ok(AccessToken { authorization, kid }) => {
                let fault = match self.get(self.url, Some(authorization)).await {
                    Ok(status) if status.is_success() => None,
                    Ok(status) => Some(format!("the service answered {status}")),
                    Err(fault) => Some(fault),
                };
                (Some(kid), fault)
            }
        };
        ProbeCall { url: self.url.without_query(), client: self.client.to_owned(), kid, fault }
    }

    /// Returns the result of a call in words. `key_owner` is the region whose key its token names.
    fn describe(&self, call: &ProbeCall, key_owner: Option<&str>) -> String {
        let token = match key_owner {
            Some(region) if region == self.region.as_str() => format!("a token of {region}"),
            Some(region) => format!("a token of the failover key of {}", sanitise(region)),
            None => "a token of a key that the ledger does not have".to_owned(),
        };
        match (&call.fault, &call.kid) {
            (None, _) => format!("the service accepts {token}"),
            (Some(fault), Some(_)) => format!("with {token}, {fault}"),
            (Some(fault), None) => fault.clone(),
        }
    }

    async fn token(&self) -> Result<AccessToken, String> {
        let ProbeArguments { subject_token, resource, scope, .. } = self.arguments;
        let mut form = form_urlencoded::Serializer::new(String::new());
        match subject_token {
            None => form.append_pair("grant_type", GRANT_CLIENT_CREDENTIALS),
            Some(file) => form
                .append_pair("grant_type", GRANT_TOKEN_EXCHANGE)
                .append_pair("subject_token_type", TokenType::AccessToken.urn())
                .append_pair(
                    "subject_token",
                    &read_token_text(file).map_err(|error| error.to_string())?,
                ),
        };
        let options = [("resource", resource), ("scope", scope)];
        form.extend_pairs(options.iter().filter_map(|(name, value)| Some((name, value.as_ref()?))));
        let authorization = Some(self.credentials.clone());
        let body = form.finish().into();
        let sent = self
            .fetcher
            .post(&self.token_endpoint, PostForm { authorization, body, is_question: true });
        let (status, body) = sent.await.map_err(|error| error.to_string())?;
        let members = parse_object(&body).unwrap_or_default();
        let text = |name| members.get(name).and_then(|value| value.as_str());
        match (text("access_token"), text("error_id")) {
            (Some(token), _) if status == StatusCode::OK => AccessToken::read(token),
            (_, Some(id)) => Err(format!("see `exequatur help {}`", sanitise(id))),
            (_, None) => Err(format!("status {status}")),
        }
    }

    /// Calls the service until the node has recorded the drill, and shows each change. Only the verdict
    /// `pass` is a success.
    pub(super) fn follow(
        &self,
        node: &Connection,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        let began = Instant::now();
        let runtime = runtime()?;
        let mut counts = CallCounts::default();
        let mut last = String::new();
        let mut unreported = 0;
        loop {
            let started = Instant::now();
            let call = runtime.block_on(self.call());
            let mut line = None;
            match node.send(&ReportProbeCall(call.clone())) {
                Ok(ProbeReceipt { is_counted: false, verdict, .. }) => {
                    counts.verdict = verdict;
                    break;
                }
                Ok(ProbeReceipt { key_owner, .. }) => {
                    unreported = 0;
                    line = Some(self.describe(&call, key_owner.as_deref()));
                }
                // The node may be unreachable for a moment, which must not end the probe.
                Err(_) if unreported < UNREPORTED_MAX => unreported += 1,
                Err(error) => {
                    let text = format_args!(
                        "the probe ends, because the node does not take its results: {error}"
                    );
                    return Err(CliError::new(Exit::Remote, text));
                }
            }
            counts.calls += 1;
            counts.failed += u64::from(call.fault.is_some());
            if let Some(line) = line.filter(|line| output.format() == Format::Text && *line != last)
            {
                let at = began.elapsed().as_secs();
                output.text(|out| writeln!(out, "{at:>5} s  {line}").and_then(|()| out.flush()))?;
                last = line;
            }
            runtime.block_on(async { sleep(CALL_EVERY.saturating_sub(started.elapsed())).await });
        }
        self.conclude(&counts, node, output)
    }

    /// Shows the result of the drill, and writes its report if `--out` asks for that.
    fn conclude(
        &self,
        counts: &CallCounts,
        node: &Connection,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        let CallCounts { calls, failed, verdict } = counts;
        let has_passed = verdict.as_deref() == Some(Verdict::Pass.word());
        let command = Report::at(node, self.arguments.out.clone());
        let written = self.arguments.out.is_some().then(|| command.write());
        let report = written.as_ref().and_then(|written| written.as_ref().ok());
        // If the figures cannot be read, the error below refers to `drill report`, which says why.
        let faults = if written.is_none() && !has_passed { command.faults().ok() } else { None };
        let shown = ProbeOutput {
            counts,
            faults: faults.as_ref(),
            report: report.map(|report| &report.summary),
        };
        output.result(&shown, |out| {
            writeln!(out, "the drill is over, and {failed} of {calls} calls failed")?;
            faults.iter().flatten().try_for_each(|fault| writeln!(out, "not met     {fault}"))?;
            match report {
                Some(report) => report.write_text(out),
                None => writeln!(out, "`exequatur drill report` writes its report"),
            }
        })?;
        let written = written.transpose().map_err(|error| {
            CliError::new(error.exit, format_args!("the report is not written: {error}"))
        })?;
        written.map(WrittenReport::check).transpose()?;
        let text = match verdict {
            _ if has_passed => return Ok(()),
            Some(verdict) if faults.is_some() => format!("the verdict is `{verdict}`"),
            Some(verdict) => {
                format!("the verdict is `{verdict}`: `exequatur drill report` says why")
            }
            None => "the node has no verdict of the drill: see `exequatur drill report`".to_owned(),
        };
        Err(CliError::new(Exit::Degraded, text))
    }
}

impl AccessToken {
    fn read(token: &str) -> Result<Self, String> {
        let jws = UnverifiedJws::parse(token).ok();
        let kid = jws.as_ref().and_then(UnverifiedJws::kid).ok_or(
            "the answer has no signed JWT, whose key would show who has issued it: name a --resource \
             whose tokens are neither opaque nor encrypted",
        )?;
        Ok(Self { authorization: authorization("Bearer", token)?, kid: kid.to_owned() })
    }
}

fn authorization(scheme: &str, credentials: &str) -> Result<HeaderValue, String> {
    let value = HeaderValue::try_from(format!("{scheme} {credentials}"));
    let mut value = value.map_err(|_| "the token is no valid value of a header".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}
