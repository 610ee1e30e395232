//! `exequatur config new`: writes a short, commented region file, from a token or
//! the metadata of an identity provider, or from the invite of another region. Files that fail
//! `config check`, get no keys or refuse the token are not written.

mod draft;
mod invited;
mod like;
mod organization;
mod product;
mod provider;
mod sample;
mod shape;
mod trial;

use std::{
    fs::{OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::{ArgGroup, Args};
use exequatur_core::{
    refusal::{self, Refusal},
    region::{Jurisdiction, RegionId},
    shell,
    time::UnixTime,
};
use exequatur_membership::{Folders, read_file, real_path};
use exequatur_platform::{entropy::draw, installation};
use exequatur_policy::{
    client::SecretHash,
    config::{CompiledConfig, FolderSettings, KeyLocation, SourceFile, compile},
};
use exequatur_providers::{DocumentFetcher, Egress, RemoteUrl};
use serde::Serialize;

use self::{
    draft::{Draft, ISSUER, JWKS_NAME, TOKEN_NAME},
    provider::Provider,
    sample::Sample,
    shape::RouteArgument,
    trial::TokenUse,
};
use crate::{
    CliError, Exit, Output,
    config::new_secret,
    config::try_token::describe_refusal,
    fetcher::fetcher,
    files::{HERE, format_findings},
    run::{runtime, system_seams},
};

pub(crate) use invited::{InvitedFile, check_authorities, check_written_from, open_invite};

/// The directory of the installed service's keys and database.
const SYSTEM_STATE: &str = "/var/lib/exequatur/";
/// The copy of the provider's certificate authorities for the installed service, which cannot read
/// home directories.
const SYSTEM_AUTHORITIES: &str = "provider-ca.pem";
/// The mode of the installed service's configuration. It contains no secret.
const SYSTEM_MODE: u32 = 0o644;
/// The file with the secret of the gateway, for `config export`. It is not in the folder of
/// secrets, because a node needs only the hash.
const GATEWAY_SECRET: &str = "gateway.secret";
/// The warning for an issuer whose metadata lists only unknown or symmetric algorithms.
const UNVERIFIABLE: &str = "the issuer lists no signature algorithm that a region can verify: \
                            configure it to sign with one that `exequatur config explain \
                            provider.algorithms` lists";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("gateway").args(["keep_shape", "like"]), after_help = "\
Writes region.toml for development on this machine: software keys, SQLite, plain HTTP on loopback.
An existing file is never overwritten. Commands find the file in the current directory.

The command fetches the provider's keys as a node would, and tries the token with the new files. It
writes nothing if it cannot fetch the keys (exit code 2), or if the token would be refused (exit
code 3). It obeys HTTPS_PROXY and NO_PROXY.

With --keep-shape, services need no other change than the issuer and the URL of its keys. Regional
tokens then have the token's audience, application, scopes and algorithm, and its roles, groups and
organization in their places, but no claim about the person. The file has a gateway that replaces the
provider's tokens, and the gateway's secret is written to gateway.secret. Use the token of a person with
many roles.

With --invite, the file has the providers and claim rules of the other region, and the certificates of
their `ca_file` are written next to it. Use this to choose an HSM or a database before `exequatur init
--invite`, which otherwise writes the same files. Compare the fingerprint that it prints with that of
`exequatur region invite`. For a region that runs the same services as another one, add --like.

Examples:
  exequatur config new --token token.txt --name eu-central
  exequatur config new --token token.txt --keep-shape --route api.example/orders/=http://127.0.0.1:8080
  exequatur config new --invite us-east.invite --like eu-central.toml")]
pub(crate) struct New {
    /// The identity provider's issuer, exactly as in `iss` of its tokens. With --token, the URL below
    /// which the provider publishes its metadata, if that is not the issuer.
    #[arg(long, value_name = "ISSUER", required_unless_present_any = ["token", "invite"])]
    from: Option<String>,
    /// The invite of another region, whose federation this region joins.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["from", "token", "name", "jurisdiction", "issuer", "federation", "ca_file", "jwks_uri", "jwks_file", "bearer_token_file"]
    )]
    invite: Option<PathBuf>,
    /// With --invite: another region's file, whose resources, gateway, conditions, guarantees, limits and
    /// signature algorithm this region takes. The gateway gets an id of its own, and a secret in gateway.secret.
    #[arg(long, value_name = "FILE", requires = "invite", conflicts_with_all = ["from", "token"])]
    like: Option<PathBuf>,
    /// File that contains an access token, an ID token or a job's token; `-` for standard input. The
    /// files then have its preset, issuer, audience and client.
    #[arg(long, value_name = "FILE")]
    token: Option<PathBuf>,
    /// Give regional tokens the shape of the token, for services that keep their code.
    #[arg(long, requires = "token", conflicts_with = "invite")]
    keep_shape: bool,
    /// A host, optionally with a path, and the service to which the gateway passes its requests. Can
    /// be repeated. With --like, it replaces the service of a route.
    #[arg(long, value_name = "HOST[/PATH]=URL", requires = "gateway", value_parser = RouteArgument::parse)]
    route: Vec<RouteArgument>,
    /// Configure the installed service: write to /etc/exequatur, and put keys and database into
    /// /var/lib/exequatur.
    #[arg(long, conflicts_with = "to")]
    system: bool,
    /// Directory to write to. It is created if it does not exist.
    #[arg(long, value_name = "DIR", default_value = ".")]
    to: PathBuf,
    /// Name of the region.
    #[arg(long, value_name = "REGION", default_value = "local", value_parser = RegionId::new)]
    name: RegionId,
    /// Jurisdiction of the region.
    #[arg(long, value_name = "NAME", default_value = "local", value_parser = Jurisdiction::new)]
    jurisdiction: Jurisdiction,
    /// `iss` of the tokens that the region will issue. With https, a balancer in front of the node must
    /// end TLS.
    #[arg(long, value_name = "URL", default_value = ISSUER)]
    issuer: String,
    /// Name of the federation that the region founds. It cannot change after `exequatur init`.
    #[arg(long, value_name = "NAME")]
    federation: Option<String>,
    /// PEM file of certificate authorities for the issuer's host in addition to those of the system,
    /// or of its own certificate.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// URL of the provider's keys. The default is the one in its metadata.
    #[arg(long, value_name = "URL", value_parser = RemoteUrl::configured)]
    jwks_uri: Option<RemoteUrl>,
    /// File with the provider's keys as a JWK set, in place of a URL. The folder `secrets` gets a link to it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["jwks_uri", "bearer_token_file"])]
    jwks_file: Option<PathBuf>,
    /// File with a token that the provider requires for its metadata and keys, as Kubernetes does.
    /// The folder `secrets` gets a link to it.
    #[arg(long, value_name = "FILE")]
    bearer_token_file: Option<PathBuf>,
    /// The current time to assume, in seconds since 1970, for an expired token.
    #[arg(long, value_name = "UNIXTIME", requires = "token")]
    at: Option<u64>,
}

#[derive(Serialize)]
struct NewOutput<'a> {
    file: PathBuf,
    issuer: String,
    preset: Option<&'static str>,
    /// The number of keys that were fetched.
    keys: usize,
    /// How the file accepts the token. Null without one.
    token_accepted_as: Option<TokenUse>,
    warnings: Vec<String>,
    /// Null if the client is a workload, which needs no secret, or if a file has the secret.
    client_secret: Option<&'a str>,
    client_secret_file: Option<PathBuf>,
    #[serde(skip)]
    client: &'static str,
    #[serde(skip)]
    has_routes: bool,
    #[serde(skip)]
    token_use: TokenUse,
    #[serde(skip)]
    system: bool,
}

impl New {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if let Some(invite) = &self.invite {
            return self.join(invite, output);
        }
        let to = self.directory();
        let file = to.join(HERE);
        let authorities = self.ca_file.as_ref().filter(|_| self.system);
        let authorities = authorities.map(|_| to.join(SYSTEM_AUTHORITIES));
        let secret_file = self.keep_shape.then(|| to.join(GATEWAY_SECRET));
        let mut files = std::iter::once(&file).chain(&authorities).chain(&secret_file);
        if let Some(file) = files.find(|file| file.exists()) {
            let way_out = if self.system {
                "edit it, or remove it first"
            } else {
                "name another directory with --to"
            };
            let text =
                format_args!("`{}` exists and is not overwritten: {way_out}", file.display());
            return Err(CliError::new(Exit::Local, text));
        }
        let ca_file = absolute(self.ca_file.as_deref())?;
        let bearer_token_file = absolute(self.bearer_token_file.as_deref())?;
        let sample = self.token.as_deref().map(Sample::read).transpose()?;
        let (provider, fetcher) = self.find_provider(sample.as_ref())?;
        let seams = system_seams();
        let secret = new_secret(seams.entropy.as_ref())?;
        let mut draft = Draft {
            region: &self.name,
            jurisdiction: &self.jurisdiction,
            issuer: &self.issuer,
            federation: self.federation.as_deref(),
            provider: &provider,
            ca_file: authorities
                .as_ref()
                .map(|_| Path::new(SYSTEM_AUTHORITIES))
                .or(ca_file.as_deref()),
            bearer_token_file: bearer_token_file.as_deref(),
            sample: sample.as_ref(),
            token_use: likely_use(&provider, sample.as_ref()),
            now: self.at.map_or_else(|| seams.clock.now(), UnixTime::from_seconds),
            state: self.state(),
            secret: SecretHash::compute(draw(seams.entropy.as_ref())?, &secret),
            routes: self.keep_shape.then_some(self.route.as_slice()),
        };
        let (keys, of_token) = try_out(&mut draft, fetcher)?;
        std::fs::create_dir_all(to).map_err(|e| CliError::unwritten(to, e))?;
        if let (Some(file), Some(given)) = (&authorities, &ca_file) {
            let copied = read_file(given).and_then(|text| write_new(file, &text, self.system));
            copied.map_err(|e| CliError::unwritten(file, e))?;
        }
        let secrets = Folders::new(&FolderSettings::default(), to).secrets;
        for (name, given) in [(JWKS_NAME, &self.jwks_file), (TOKEN_NAME, &self.bearer_token_file)] {
            if let Some(target) = absolute(given.as_deref())? {
                let path = secrets.join(name);
                link(&target, &path).map_err(|error| CliError::unwritten(&path, error))?;
            }
        }
        if let Some(file) = &secret_file {
            write_secret(file, &secret).map_err(|e| CliError::unwritten(file, e))?;
        }
        let written = write_new(&file, draft.region_file().as_bytes(), self.system);
        written.map_err(|e| CliError::unwritten(&file, e))?;
        let written = NewOutput {
            file,
            issuer: provider.issuer.clone(),
            preset: provider.preset,
            keys,
            token_accepted_as: sample.as_ref().map(|_| draft.token_use),
            warnings: [warnings(&draft), of_token].concat(),
            client_secret: (draft.token_use != TokenUse::ClientAssertion && !self.keep_shape)
                .then_some(secret.as_str()),
            client_secret_file: secret_file,
            client: draft.shape().map_or("gateway", |shape| shape.client_id()),
            has_routes: draft.shape().is_some_and(|shape| shape.has_routes()),
            token_use: draft.token_use,
            system: self.system,
        };
        output.result(&written, |out| written.write_text(out))
    }

    /// Returns the directory of the files.
    fn directory(&self) -> &Path {
        if self.system { Path::new(installation::CONFIGURATION) } else { self.to.as_path() }
    }

    /// Returns the directory of keys and database for a region file, with `/` at its end. It is
    /// empty for the directory of the files.
    const fn state(&self) -> &'static str {
        if self.system { SYSTEM_STATE } else { "" }
    }

    /// Returns the provider, and the HTTP client that a node would use for it.
    fn find_provider(
        &self,
        sample: Option<&Sample>,
    ) -> Result<(Provider, Arc<dyn DocumentFetcher>), CliError> {
        let file = absolute(self.jwks_file.as_deref())?
            .map(|file| KeyLocation::File(file.display().to_string()));
        let keys = self.jwks_uri.as_ref().map(|url| KeyLocation::Url(url.to_string())).or(file);
        let client = |server: Option<&str>| {
            let bearer_token = self.bearer_token_file.as_deref().zip(server);
            let ca_file = self.ca_file.as_deref();
            fetcher(&Egress {
                ca_pem: None,
                directory: Path::new(""),
                proxy: None,
                ca_file,
                bearer_token,
            })
        };
        let issuer = sample.map(|sample| sample.issuer.as_str());
        let first = self.from.as_deref().or(issuer).filter(|url| RemoteUrl::issuer(url).is_ok());
        let asking = client(first)?;
        let found = Provider::find(&asking, self.from.as_deref(), sample, keys);
        let provider = runtime()?.block_on(found)?;
        // The operator has not named a server that only the metadata names.
        let is_named = |url: &&str| {
            let same = RemoteUrl::configured(url)
                .ok()
                .zip(first.and_then(|text| RemoteUrl::issuer(text).ok()));
            self.jwks_uri.is_some() || same.is_some_and(|(url, first)| url.has_origin_of(&first))
        };
        if self.bearer_token_file.is_some() && provider.keys.url().filter(is_named).is_none() {
            let text = "the metadata names keys on another server: name the server that may get the \
                        bearer token with --jwks-uri";
            return Err(CliError::new(Exit::Local, text));
        }
        let fetcher = client(provider.keys.url())?;
        Ok((provider, Arc::new(fetcher)))
    }
}

/// Returns how a client would send the token, or without one the tokens of the provider.
fn likely_use(provider: &Provider, sample: Option<&Sample>) -> TokenUse {
    match provider.preset {
        Some("vault") if !provider.issuer.contains("/provider/") => TokenUse::ClientAssertion,
        Some(preset) if product::is_for_jobs(preset) => TokenUse::ClientAssertion,
        Some("google" | "vault") => TokenUse::IdToken,
        None if sample.is_some_and(Sample::looks_like_id_token) => TokenUse::IdToken,
        Some(_) | None => TokenUse::AccessToken,
    }
}

/// Checks the files, fetches the keys and decides on the token. Returns the number of keys, and
/// warnings about the token. If the preset says that the token is an ID token, the draft becomes one
/// for ID tokens.
fn try_out(
    draft: &mut Draft<'_>,
    fetcher: Arc<dyn DocumentFetcher>,
) -> Result<(usize, Vec<String>), CliError> {
    if draft.routes.is_some() && draft.token_use == TokenUse::ClientAssertion {
        let text = "no file was written, because --keep-shape needs a token that services receive, and \
                    this one authenticates a job: leave out that option";
        return Err(CliError::new(Exit::Local, text));
    }
    if let (Some((at, None)), Some(_)) = (draft.owner(), draft.sample) {
        let text = format_args!(
            "no file was written, because the token has no `{at}`, which tells your jobs from those \
             of other users of the platform: let the job ask for that claim"
        );
        return Err(CliError::new(Exit::Refused, text));
    }
    if let Some(fault) = unfit_sample(draft) {
        return Err(CliError::new(
            Exit::Refused,
            format_args!("no file was written, because {fault}"),
        ));
    }
    let compiled = check(draft)?;
    let issuer = draft.sample.map_or(&draft.provider.issuer, |sample| &sample.issuer);
    let keys =
        runtime()?.block_on(trial::fetch_keys(&compiled, issuer, &draft.provider.keys, fetcher))?;
    let Some(sample) = draft.sample else { return Ok((keys.keys().len(), Vec::new())) };
    let mut outcome = trial::decide(&compiled, (sample, draft.token_use), &keys, draft.now);
    let is_other_kind = |verdict: &Result<Vec<String>, Refusal>| {
        verdict.as_ref().is_err_and(|refused| refused.id == refusal::SUBJECT_TOKEN_KIND)
    };
    if is_other_kind(&outcome) && draft.provider.preset.is_some() {
        draft.token_use = TokenUse::IdToken;
        let second = trial::decide(&check(draft)?, (sample, draft.token_use), &keys, draft.now);
        outcome = if is_other_kind(&second) { outcome } else { second };
    }
    outcome.map(|warnings| (keys.keys().len(), warnings)).map_err(|refusal| {
        let is_unknown_key = keys.select(sample.token.kid()).is_none();
        let own_keys = if is_unknown_key && draft.provider.preset == Some("entra") {
            "\nIf the application has its own signing keys, add --jwks-uri with `?appid=` and its id."
        } else {
            ""
        };
        let text = format_args!(
            "no file was written, because the region would refuse this token: `{}`\n{}{own_keys}\n\
             To get files that you can edit, name the issuer with --from in place of --token.",
            refusal.id,
            describe_refusal(&refusal, &sample.token, draft.now)
        );
        CliError::new(Exit::Refused, text)
    })
}

/// Returns why a file that accepts the sample would accept more than is meant, or pass on only a part.
fn unfit_sample(draft: &Draft<'_>) -> Option<&'static str> {
    if draft.foreign_audience().is_some() && !draft.sample?.has_fixed_audience() {
        Some(
            "the token's audience is not the region's issuer, and every service that receives such a \
             token could authenticate with it here: let the job ask for a token whose audience is the \
             region's issuer, and name that with --issuer",
        )
    } else if draft.shape()?.hides_groups() {
        Some(
            "this user has too many groups for the provider's token, and services would take a token \
             without them for one of a user with none: start from another user's token, and see \
             `node/docs/providers/entra.md`",
        )
    } else {
        None
    }
}

/// Returns what an operator must know about the files.
fn warnings(draft: &Draft<'_>) -> Vec<String> {
    let metadata = draft.provider.metadata.as_ref();
    let signs =
        metadata.is_some_and(|metadata| !metadata.id_token_signing_alg_values_supported.is_empty());
    let unverifiable = (signs && draft.algorithms().is_empty()).then(|| UNVERIFIABLE.to_owned());
    let lifetime = draft.long_lifetime().map(|hours| {
        format!("the token is valid for {hours} hours, so the file raises `lifetime_max`")
    });
    let audience = draft.foreign_audience().map(|_| {
        "the token's audience is not the region's issuer, so the file accepts it in \
         `client_assertion.audience`: every service that receives such a token can authenticate with it"
            .to_owned()
    });
    let unaddressed = draft.claim_in_place_of_audience().map(|claim| {
        format!(
            "the token has no audience of its own, so the file accepts every token with its `{claim}`, \
             whichever service it was meant for"
        )
    });
    let personal = draft.personal_audience().map(|audience| {
        format!(
            "the audience {audience:?} may be in the token only because this user has a role in that client \
             (`resource_access`), and users without one would be refused: add an audience mapper for the \
             region in Keycloak, and write its value as `audience`"
        )
    });
    let bound = draft.sample.filter(|sample| sample.token.payload().contains_key("cnf")).map(|_| {
        "the token is bound (`cnf`): `gateway` must prove that key by DPoP, or that certificate at \
         `listen.mtls`"
            .to_owned()
    });
    let one_kind = (draft.provider.preset == Some("dex")).then(|| {
        "the access tokens and ID tokens of dex cannot be told apart, so the file accepts each as the other".to_owned()
    });
    let unrouted = draft.shape().filter(|shape| !shape.has_routes()).map(|_| {
        "a gateway replaces only access tokens, and this is an ID token, so the file has no routes: \
         the application must exchange it itself, with the secret in gateway.secret"
            .to_owned()
    });
    let is_single =
        |(at, value): &(&str, Option<&str>)| value.is_some() && ["/oid", "/sub"].contains(at);
    let single = draft.accounts().filter(is_single).map(|_| {
        "everybody can open an account at this provider, and the token names no organization, so the file \
         accepts only this account: add others to `required_claims`"
            .to_owned()
    });
    [unverifiable, lifetime, audience, unaddressed, personal, bound, one_kind, unrouted, single]
        .into_iter()
        .flatten()
        .collect()
}

impl NewOutput<'_> {
    fn write_text(&self, out: &mut dyn io::Write) -> io::Result<()> {
        writeln!(out, "wrote {}", self.file.display())?;
        if let Some(file) = &self.client_secret_file {
            writeln!(out, "wrote {}, the secret of the client `{}`", file.display(), self.client)?;
        }
        match (self.preset, self.token_accepted_as) {
            (Some(preset), _) => {
                writeln!(out, "the issuer looks like `{preset}`, so the file uses that preset")?;
            }
            (None, Some(_)) => writeln!(out, "no preset is known for this issuer")?,
            (None, None) => writeln!(
                out,
                "no preset is known for this issuer: compare `profile` in region.toml with a \
                 real token"
            )?,
        }
        let tried = match self.token_accepted_as {
            None => "no token was tried",
            Some(TokenUse::AccessToken) => "the file accepts the token as an access token",
            Some(TokenUse::IdToken) => {
                "the file accepts the token as an ID token (`subject_token_type`)"
            }
            Some(TokenUse::ClientAssertion) => {
                "the file accepts the token as `client_assertion` of `job`"
            }
        };
        writeln!(out, "got the provider's keys ({}); {tried}", self.keys)?;
        for warning in &self.warnings {
            writeln!(out, "warning: {warning}")?;
        }
        if let Some(secret) = self.client_secret {
            writeln!(out, "the client `gateway` has this secret; it is shown only once:")?;
            writeln!(out, "  {secret}")?;
            if self.token_accepted_as.is_some() {
                writeln!(
                    out,
                    "regional tokens will have another audience and no roles: for services that must \
                     keep their code, remove the file and add --keep-shape"
                )?;
            }
        }
        let is_id_token = self.token_use == TokenUse::IdToken;
        let options = if is_id_token { " --subject-token-type id_token" } else { "" };
        let secret_file = self.client_secret_file.as_deref().filter(|_| self.has_routes);
        write_next_steps(&self.file, self.system, options, secret_file, out)
    }
}

/// Writes the commands that follow. `options` are those of `exequatur config try`. `secret_file` is
/// that of a gateway with routes.
fn write_next_steps(
    region_file: &Path,
    system: bool,
    options: &str,
    secret_file: Option<&Path>,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    writeln!(out, "read the file, edit what is marked CHANGE and check each GUESS; then run:")?;
    let export = secret_file.map(|file| {
        format!("exequatur config export nginx --secret-file {} --write gateway.conf", word(file))
    });
    if system {
        writeln!(out, "  sudo -u exequatur exequatur init")?;
        if let Some(export) = export {
            writeln!(out, "  sudo {export}")?;
        }
        return writeln!(out, "  sudo systemctl enable --now exequatur");
    }
    // Commands find the file in the current directory by themselves.
    let is_found = region_file.strip_prefix(".").is_ok_and(|region| region == Path::new(HERE));
    let config = if is_found { String::new() } else { format!(" --config {}", word(region_file)) };
    writeln!(out, "  exequatur config check{config}")?;
    writeln!(out, "  exequatur config try TOKEN_FILE{options}{config}")?;
    writeln!(out, "  exequatur init{config}")?;
    if let Some(export) = export {
        writeln!(out, "  {export}{config}")?;
    }
    writeln!(out, "  exequatur run{config}")
}

/// Returns a path for a printed command.
fn word(path: &Path) -> String {
    shell::word(&path.display().to_string())
}

/// Writes a file that does not exist yet. The user of the installed service can read it, also if
/// root's umask forbids this.
fn write_new(path: &Path, contents: &[u8], system: bool) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
    if system {
        file.set_permissions(Permissions::from_mode(SYSTEM_MODE))?;
    }
    file.write_all(contents)
}

/// Writes a secret to a new file that only its owner can read.
fn write_secret(path: &Path, secret: &str) -> io::Result<()> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?
        .write_all(secret.as_bytes())
}

/// Makes a file available in the folder of secrets. It is linked and not copied, because others renew it.
fn link(target: &Path, path: &Path) -> io::Result<()> {
    if real_path(target) == real_path(path) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    symlink(target, path)
}

/// Checks the files before they are written, because the issuer's metadata is not trusted.
fn check(draft: &Draft<'_>) -> Result<CompiledConfig, CliError> {
    let region = SourceFile { name: HERE.to_owned(), text: draft.region_file() };
    let no_file = |_: &str| Err("no file is named".to_owned());
    compile(&region, None, &no_file).map_err(|findings| {
        let findings = format_findings(&findings);
        CliError::new(Exit::Local, format_args!("no file was written: {findings}"))
    })
}

/// Returns a path for the file. A link stays one, because Kubernetes replaces its target.
fn absolute(path: Option<&Path>) -> Result<Option<PathBuf>, CliError> {
    let absolute = |path| std::path::absolute(path).map_err(|error| CliError::unread(path, error));
    path.map(absolute).transpose()
}
