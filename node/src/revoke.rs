//! `exequatur revoke`: revokes tokens, users, clients and regions in every region. Ids of users come
//! from a file or standard input, never from an argument, because other users of the machine can
//! read arguments.

mod show;

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand, ValueEnum};
use exequatur_core::time::Ttl;
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget, RevokedParty};
use exequatur_operator::{AdminClient, RequestedRevocation};
use exequatur_verify::status_list::ListId;
use zeroize::Zeroizing;

use super::{CliError, Exit, Output, connection::Change, revoked};

/// The maximum size of a value: a token has at most 2 KiB, a subject 255 characters.
const VALUE_BYTES_MAX: u64 = 3 * 1_024;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
This command sends the request to a running node: over its socket in its state
directory, or with --address and an operator's certificate. Each revocation is recorded in the
region's audit log, without the user's id. Other regions receive only a digest of the id.

--mode cutoff revokes the tokens and logins up to now. --mode block also prevents new tokens,
until the block expires or is lifted. A block lasts at most 400 days, and can be renewed.

The id of a user or session is read from the file in --from, or from standard input with `--from
-`. It is the value of the claim that `subject` or `session` of the `[[upstream]]` names: `sub`
and `sid` for most providers, `oid` for Entra, `uid` for Okta. The file must contain nothing else.
An e-mail address or a name matches no user.

Revoke a user in the user's home region. The output says how many valid tokens were revoked. If
the region knows none, the user may belong to another region, or the id is wrong: the exit code is
4, and the output shows the next command. The request is not forwarded, because the id must not
cross a border.

Exit codes: 0 stored by the federation, 1 error here, 2 the node cannot be reached or cannot do it
now, 3 refused, 4 in force in this region only, so far (the node keeps sending it), or no known
token matched.

Examples:
  exequatur revoke subject --upstream global --from person.txt
  exequatur revoke subject --upstream global --from - --mode block --for 30d
  exequatur revoke lift --upstream global --from person.txt
  exequatur revoke client orders-gateway --mode block --for 1h
  exequatur revoke region ap-southeast")]
pub(super) enum Revoke {
    /// Revoke the tokens of a client, or block it.
    Client(Client),
    /// Lift the block of a user, service or client, or resume a transfer rule.
    Lift(Lift),
    /// Revoke everything that a region has issued.
    Region(Region),
    /// Revoke the tokens of a login session at an identity provider.
    Session(Session),
    /// List the blocks and suspensions that are in force.
    Show(show::Show),
    /// Revoke every token of a status list.
    StatusList(List),
    /// Revoke the logins and tokens of a user, or block the user.
    Subject(Subject),
    /// Revoke one token of the region.
    Token(Token),
    /// Suspend a transfer rule, and revoke what was issued under it.
    Transfer(Transfer),
}

#[derive(Debug, Args)]
pub(super) struct Client {
    /// Id of the client.
    #[arg(value_name = "CLIENT")]
    client: String,
    #[command(flatten)]
    how: RevokeOptions,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Lift {
    /// The blocked client.
    #[arg(long, value_name = "CLIENT", conflicts_with_all = ["upstream", "from"])]
    client: Option<String>,
    /// `id` of the suspended `[[transfer]]`.
    #[arg(long, value_name = "RULE", conflicts_with_all = ["client", "upstream", "from", "home"])]
    transfer: Option<String>,
    /// Name of the `[[upstream]]` of the blocked user or service.
    #[arg(long, value_name = "NAME", required_unless_present_any = ["client", "transfer"], requires = "from")]
    upstream: Option<String>,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT", requires = "upstream")]
    tenant: Option<String>,
    /// The subject is a service.
    #[arg(long, requires = "upstream")]
    service: bool,
    /// Who has blocked the user. A block of the other origin stays.
    #[arg(long, value_enum, default_value_t = Origin::Operator, conflicts_with_all = ["client", "transfer", "service"])]
    origin: Origin,
    /// File with the id of the user or service, or `-` for standard input.
    #[arg(long, value_name = "FILE", requires = "upstream")]
    from: Option<PathBuf>,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct List {
    /// Id of the list: the 16 hexadecimal digits at the end of the URI in `status` of its tokens.
    #[arg(value_name = "LIST", value_parser = list_id)]
    list: ListId,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An operator can revoke everything that the same region has issued. To revoke another region, two
regions other than that one must run this command. The first one exits with code 4. Afterwards no
region accepts signatures of the revoked region's keys.")]
pub(super) struct Region {
    /// Name of the region.
    #[arg(value_name = "REGION")]
    region: String,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Session {
    #[command(flatten)]
    of: ProviderArguments,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Subject {
    #[command(flatten)]
    of: ProviderArguments,
    /// The subject is a service, by its client id at the provider.
    #[arg(long)]
    service: bool,
    #[command(flatten)]
    how: RevokeOptions,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Token {
    /// File with the token, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The rule permits no transfer until the suspension ends, or until `exequatur revoke lift --transfer`.")]
pub(super) struct Transfer {
    /// `id` of the `[[transfer]]`.
    #[arg(value_name = "RULE")]
    rule: String,
    /// Duration, as in `90s`, `15m`, `2h` or `30d`. The default is the longest.
    #[arg(long = "for", value_name = "TIME", value_parser = Ttl::parse, default_value = "400d")]
    length: Ttl,
    #[command(flatten)]
    change: Change,
}

/// Information for auditors.
#[derive(Debug, Args)]
pub(super) struct ReasonArguments {
    /// Reason, in one line. Only the region that receives the request records it, in its audit log.
    #[arg(long, value_name = "TEXT")]
    pub(super) reason: Option<String>,
}

/// The home region of the object to revoke.
#[derive(Debug, Args)]
struct Home {
    /// The home region, if this region stands in for it.
    #[arg(long, value_name = "REGION")]
    home: Option<String>,
}

/// A value at an identity provider.
#[derive(Debug, Args)]
struct ProviderArguments {
    /// Name of the `[[upstream]]`.
    #[arg(long, value_name = "NAME")]
    upstream: String,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// File with the id of the user or session at the provider, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
}

#[derive(Debug, Args)]
struct RevokeOptions {
    /// Effect of the revocation.
    #[arg(long, value_enum, default_value_t = Mode::Cutoff)]
    mode: Mode,
    /// Duration of a block, as in `90s`, `15m`, `2h` or `30d`.
    #[arg(long = "for", value_name = "TIME", value_parser = Ttl::parse, required_if_eq("mode", "block"))]
    length: Option<Ttl>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Revoke what was issued up to now.
    Cutoff,
    /// Also issue nothing new until the block ends.
    Block,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Origin {
    /// An operator, with `--mode block`.
    Operator,
    /// The provider, with the event that it has disabled the account.
    Provider,
}

impl Revoke {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut text = Zeroizing::new(String::new());
        let (revocation, change) = match self {
            Self::Client(client) => {
                let target = RevocationTarget::Client(&client.client);
                let (measure, home) = (client.how.measure()?, client.home.home.as_deref());
                (RequestedRevocation { measure, home, ..cutoff(target) }, &client.change)
            }
            Self::Lift(lift) => {
                let home = lift.home.home.as_deref();
                let lifted = cutoff(lift.target(&mut text)?);
                (
                    RequestedRevocation { measure: RevocationMode::Lift, home, ..lifted },
                    &lift.change,
                )
            }
            Self::Show(show) => return show.run(output),
            Self::StatusList(list) => (cutoff(RevocationTarget::List(list.list)), &list.change),
            Self::Region(region) => {
                let target = RevocationTarget::Region(&region.region);
                let reason = region.why.reason.as_deref();
                (RequestedRevocation { reason, ..cutoff(target) }, &region.change)
            }
            Self::Session(session) => {
                let target = RevocationTarget::Session(session.of.read(false, &mut text)?);
                let home = session.home.home.as_deref();
                (RequestedRevocation { home, ..cutoff(target) }, &session.change)
            }
            Self::Subject(subject) => {
                let party = subject.of.read(subject.service, &mut text)?;
                let (measure, home) = (subject.how.measure()?, subject.home.home.as_deref());
                let target = RevocationTarget::Subject(party);
                (RequestedRevocation { measure, home, ..cutoff(target) }, &subject.change)
            }
            Self::Token(token) => {
                let target = RevocationTarget::TokenText(value(&token.from, &mut text)?);
                (cutoff(target), &token.change)
            }
            Self::Transfer(Transfer { rule, length, change }) => {
                let measure = RevocationMode::Block(*length);
                (RequestedRevocation { measure, ..cutoff(RevocationTarget::Rule(rule)) }, change)
            }
        };
        ask(output, &revocation, change)
    }
}

/// Sends a revocation to a node, and reports the result.
pub(super) fn ask(
    output: &mut Output<'_>,
    revocation: &RequestedRevocation<'_>,
    change: &Change,
) -> Result<(), CliError> {
    let ask = async |client: &mut AdminClient, id| client.revoke(id, revocation).await;
    revoked::answer(output, revocation, &change.ask(ask)?)
}

pub(super) const fn cutoff(target: RevocationTarget<'_>) -> RequestedRevocation<'_> {
    RequestedRevocation { target, measure: RevocationMode::Cutoff, home: None, reason: None }
}

impl RevokeOptions {
    fn measure(&self) -> Result<RevocationMode, CliError> {
        match (self.mode, self.length) {
            (Mode::Cutoff, None) => Ok(RevocationMode::Cutoff),
            (Mode::Block, Some(length)) => Ok(RevocationMode::Block(length)),
            (Mode::Cutoff, Some(_)) => {
                let text = "--for needs `--mode block`: a cutoff is permanent";
                Err(CliError::new(Exit::Local, text))
            }
            (Mode::Block, None) => Err(CliError::new(Exit::Local, "`--mode block` needs --for")),
        }
    }
}

impl ProviderArguments {
    fn read<'a>(
        &'a self,
        service: bool,
        text: &'a mut Zeroizing<String>,
    ) -> Result<RevokedParty<'a>, CliError> {
        let (tenant, value) = (self.tenant.as_deref(), value(&self.from, text)?);
        Ok(RevokedParty { upstream: &self.upstream, tenant, value, service })
    }
}

impl Lift {
    fn target<'a>(
        &'a self,
        text: &'a mut Zeroizing<String>,
    ) -> Result<RevocationTarget<'a>, CliError> {
        if let Some(rule) = &self.transfer {
            return Ok(RevocationTarget::Rule(rule));
        }
        match (&self.client, &self.upstream, &self.from) {
            (Some(client), ..) => Ok(RevocationTarget::Client(client)),
            (None, Some(upstream), Some(from)) => {
                let (tenant, value) = (self.tenant.as_deref(), value(from, text)?);
                let party = RevokedParty { upstream, tenant, value, service: self.service };
                Ok(match self.origin {
                    Origin::Operator => RevocationTarget::Subject(party),
                    Origin::Provider => RevocationTarget::Enabled(party, Duration::ZERO),
                })
            }
            (None, ..) => {
                let text =
                    "name a person with --upstream and --from, or add --client or --transfer";
                Err(CliError::new(Exit::Local, text))
            }
        }
    }
}

/// Reads a value from a file or standard input into `text`, and returns it without the end of its
/// line.
pub(super) fn value<'a>(from: &Path, text: &'a mut Zeroizing<String>) -> Result<&'a str, CliError> {
    let name = from.display();
    let unread = |error| CliError::unread(from, error);
    if from == Path::new("-") {
        std::io::stdin().take(VALUE_BYTES_MAX + 1).read_to_string(text).map_err(unread)?;
    } else {
        let file = std::fs::File::open(from).map_err(unread)?;
        file.take(VALUE_BYTES_MAX + 1).read_to_string(text).map_err(unread)?;
    }
    let value = text.trim_end_matches(['\r', '\n']);
    if value.is_empty() || text.len() as u64 > VALUE_BYTES_MAX {
        let text =
            format_args!("`{name}` must contain one value of at most {VALUE_BYTES_MAX} bytes");
        return Err(CliError::new(Exit::Local, text));
    }
    // Such a value would match no user, and the command would not report an error.
    let odd = |c: char| c.is_control() || c == '\u{feff}';
    if value.trim() != value || value.contains(odd) {
        let text = format_args!(
            "`{name}` must contain one value and nothing else: it has a space at an end, another line, or an invisible \
             character"
        );
        return Err(CliError::new(Exit::Local, text));
    }
    Ok(value)
}

fn list_id(text: &str) -> Result<ListId, String> {
    ListId::from_hex(text)
        .ok_or_else(|| "a list id is 16 hexadecimal digits in lower case".to_owned())
}
