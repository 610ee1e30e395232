//! `exequatur revoke`: revokes tokens, users, clients and regions in every region. Ids of users come
//! from a file or standard input, never from an argument, because other users of the machine can
//! read arguments.

mod check;
mod person;
mod show;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use exequatur_admin_api::PersonalText;
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget, RevokedParty};
use exequatur_server::admin::{
    blocks::NamedSubject,
    pseudonyms::{LiftPseudonymBlock, PseudonymRevocation, RevokePseudonym},
    regions::GetRegionProgress,
    revocations::{
        BlockTarget, BlockedSubject, LiftBlock, RequestedRevocation, RevocationReceipt,
        RevocationRequest, RevokeClient, RevokeRegion, RevokeSession, RevokeStatusList,
        RevokeSubject, RevokeToken, SuspendBorder,
    },
};
use exequatur_verify::{jose::TOKEN_BYTES_MAX, status_list::ListId};

use self::person::PersonArguments;
use super::{
    CliError, Exit, Format, Output,
    connection::{Change, region},
    revoked,
    subject::ids::read_id,
    token::read_token_text,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
This command sends the request to a running node: over its socket in its state
directory, or with --address and an operator's certificate. Each revocation is recorded in the
region's audit log, without the user's id. Other regions receive only a digest of the id.

--mode cutoff revokes the tokens and logins up to now. --mode block also prevents new tokens,
until the block expires or is lifted. A block lasts at most 400 days, and can be renewed.

The id of a user or session is read from the file in --from, or from standard input with `--from
-`. It is the value of the claim that `subject` or `session` of the `[[provider]]` names: `sub`
and `sid` for most providers, `oid` for Entra, `uid` for Okta. The file has one line of CSV, so an
id with a comma stands in quotation marks. An e-mail address or a name matches no user.

With --pseudonym, the file has the `sub` that a service has logged. The region finds the user for as
long as a record links that `sub`, and never shows the id at the provider. This needs the database.

Revoke a user in the user's home region. The output says how many valid tokens were revoked. If
the region knows none, the user may belong to another region, or the id is wrong: the exit code is
4, and the output shows the next command. The request is not forwarded, because the id must not
cross a border.

Exit codes: 0 stored by the federation, 1 error here, 2 the node cannot be reached or cannot do it
now, 3 refused, 4 in force in this region only, so far (the node keeps sending it), or no known
token matched.

Examples:
  exequatur revoke subject --provider global --from person.txt
  exequatur revoke subject --provider global --from - --mode block --for 30d
  exequatur revoke subject --pseudonym --from sub.txt --reason 'ticket 4711'
  exequatur revoke check --provider global --from person.txt
  exequatur revoke lift --provider global --from person.txt
  exequatur revoke client orders-gateway --mode block --for 1h
  exequatur revoke region ap-southeast")]
pub(super) enum Revoke {
    /// Say whether a user or service is blocked, by whom and until when.
    Check(check::Check),
    /// Revoke the tokens of a client, or block it.
    Client(Client),
    /// Lift the block of a user, service or client, or resume a border.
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
    /// Suspend a border, and revoke what was issued under it.
    Border(Border),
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
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Lift {
    /// The blocked client.
    #[arg(long, value_name = "CLIENT", conflicts_with_all = ["provider", "from"])]
    client: Option<String>,
    /// `id` of the suspended `[[border]]`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["client", "provider", "from", "home"])]
    border: Option<String>,
    /// Name of the `[[provider]]` of the blocked user or service.
    #[arg(long, value_name = "NAME", group = "person", required_unless_present_any = ["client", "border", "pseudonym"], requires = "from")]
    provider: Option<String>,
    /// The file has the `sub` of a token of this region, as a service has logged it.
    #[arg(long, group = "person", requires = "from", conflicts_with_all = ["client", "border", "tenant", "service", "home"])]
    pseudonym: bool,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT", requires = "provider")]
    tenant: Option<String>,
    /// The subject is a service.
    #[arg(long, requires = "provider")]
    service: bool,
    /// Who has blocked the user. A block of the other origin stays.
    #[arg(long, value_enum, default_value_t = Origin::Operator, conflicts_with_all = ["client", "border", "service"])]
    origin: Origin,
    /// File with the id or the pseudonym of the user or service, or `-` for standard input.
    #[arg(long, value_name = "FILE", requires = "person")]
    from: Option<PathBuf>,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct List {
    /// Id of the list: the 16 hexadecimal digits at the end of the URI in `status` of its tokens.
    #[arg(value_name = "LIST", value_parser = list_id)]
    list: ListId,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An operator can revoke everything that the same region has issued. To revoke another region, two
regions other than that one must run this command. The first one exits with code 4. Afterwards no
region accepts signatures of the revoked region's keys.

A stand-in that serves the region's users goes on with the copy that it has, and takes no further one
from the revoked key. If an attacker may have changed the region's configuration, add --end-stand-in
in both regions.")]
pub(super) struct Region {
    /// Name of the region.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// Also stop the stand-in that serves the region's users. They then get no tokens.
    #[arg(long)]
    end_stand_in: bool,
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
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Subject {
    #[command(flatten)]
    of: PersonArguments,
    #[command(flatten)]
    how: RevokeOptions,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Token {
    /// File with the token, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
No user crosses the border until the suspension ends, or until `exequatur revoke lift --border`.")]
pub(super) struct Border {
    /// `id` of the `[[border]]`.
    #[arg(value_name = "ID")]
    rule: String,
    /// Duration, as in `90s`, `15m`, `2h` or `30d`. The default is the longest.
    #[arg(long = "for", value_name = "TIME", value_parser = Ttl::parse, default_value = "400d")]
    length: Ttl,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

/// Information for auditors.
#[derive(Debug, Args)]
pub(super) struct ReasonArguments {
    /// Reason, in one line of at most 200 characters. Only the region that receives the request records it,
    /// in its audit log. Auditors read it and no erasure reaches it, so name a ticket, not a person.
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
    /// Name of the `[[provider]]`.
    #[arg(long, value_name = "NAME")]
    provider: String,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// File with the id of the session at the provider, or `-` for standard input.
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
        match self {
            Self::Check(check) => check.run(output),
            Self::Client(Client { client, how, home, why, change }) => {
                let request = RevokeClient {
                    client: client.clone(),
                    block: how.block()?,
                    home: home.home.clone(),
                    reason: why.reason.clone(),
                };
                ask(output, &request, change)
            }
            Self::Lift(lift) => lift.run(output),
            Self::Show(show) => show.run(output),
            Self::StatusList(List { list, why, change }) => {
                ask(output, &RevokeStatusList { list: *list, reason: why.reason.clone() }, change)
            }
            Self::Region(region) => region.run(output),
            Self::Session(Session { of, home, why, change }) => {
                let request = RevokeSession {
                    provider: of.provider.clone(),
                    tenant: of.tenant.clone(),
                    value: read_id(&of.from)?,
                    home: home.home.clone(),
                    reason: why.reason.clone(),
                };
                ask(output, &request, change)
            }
            Self::Subject(subject) => subject.run(output),
            Self::Token(Token { from, why, change }) => {
                let request = RevokeToken { token: read_token(from)?, reason: why.reason.clone() };
                ask(output, &request, change)
            }
            Self::Border(Border { rule, length, why, change }) => {
                let reason = why.reason.clone();
                ask(output, &SuspendBorder { rule: rule.clone(), block: *length, reason }, change)
            }
        }
    }
}

impl Region {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let Self { region, end_stand_in, why, change } = self;
        let reason = why.reason.clone();
        let request = RevokeRegion { region: region.clone(), reason, end_stand_in: *end_stand_in };
        ask(output, &request, change)?;
        if output.format() != Format::Text {
            return Ok(());
        }
        // The other region's operator may have asked for more than this one.
        let progress = change.connection().send(&GetRegionProgress { region: region.clone() });
        output.text(|out| match progress.map(|progress| progress.stand_in) {
            Ok(Some(stand_in)) => writeln!(
                out,
                "{stand_in} still stands in for {region}. If an attacker may have changed the \
                 configuration of {region}, run this command with --end-stand-in in two regions"
            ),
            Ok(None) if *end_stand_in => writeln!(
                out,
                "services may keep a failover key: `exequatur keys advice` in the stand-in prints \
                 tokens that make them fetch the keys again"
            ),
            Ok(None) => Ok(()),
            Err(error) => writeln!(
                out,
                "warning: cannot tell whether a region stands in ({error}): run `exequatur status`"
            ),
        })
    }
}

impl Subject {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let block = self.how.block()?;
        let reason = self.why.reason.clone();
        let command = block.map_or_else(
            || "subject".to_owned(),
            |length| format!("subject --mode block --for {length}"),
        );
        match self.of.subject(output, self.change.connection(), &command, block.is_some())? {
            NamedSubject::Id(BlockedSubject { provider, tenant, value, service }) => {
                let home = self.home.home.clone();
                let request =
                    RevokeSubject { provider, tenant, value, service, block, home, reason };
                ask(output, &request, &self.change)
            }
            NamedSubject::Pseudonym(subject) => {
                let PseudonymRevocation { provider, tenant, service, revoked } =
                    self.change.send(&RevokePseudonym { subject, block, reason })?.reply;
                let party = RevokedParty {
                    provider: &provider,
                    tenant: tenant.as_deref(),
                    value: "",
                    service,
                };
                answer_without_id(
                    output,
                    party,
                    block.map_or(RevocationMode::Cutoff, RevocationMode::Block),
                    &revoked,
                )
            }
        }
    }
}

/// Reports the revocation of a subject whose id has stayed in the node.
fn answer_without_id(
    output: &mut Output<'_>,
    party: RevokedParty<'_>,
    measure: RevocationMode,
    receipt: &RevocationReceipt,
) -> Result<(), CliError> {
    let target = RevocationTarget::Subject(party);
    revoked::answer(output, &RequestedRevocation { target, measure, home: None }, receipt)
}

/// Sends a revocation to a node, and reports the result.
pub(super) fn ask(
    output: &mut Output<'_>,
    request: &impl RevocationRequest,
    change: &Change,
) -> Result<(), CliError> {
    revoked::answer(output, &request.revocation(), &change.send(request)?.reply)
}

impl RevokeOptions {
    /// Returns the length of the block, or `None` for a cutoff.
    fn block(&self) -> Result<Option<Ttl>, CliError> {
        match (self.mode, self.length) {
            (Mode::Cutoff, None) | (Mode::Block, Some(_)) => Ok(self.length),
            (Mode::Cutoff, Some(_)) => {
                let text = "--for needs `--mode block`: a cutoff is permanent";
                Err(CliError::new(Exit::Local, text))
            }
            (Mode::Block, None) => Err(CliError::new(Exit::Local, "`--mode block` needs --for")),
        }
    }
}

impl Lift {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let reason = self.why.reason.clone();
        let Some(from) = self.from.as_ref().filter(|_| self.pseudonym) else {
            let request =
                LiftBlock { target: self.target()?, home: self.home.home.clone(), reason };
            return ask(output, &request, &self.change);
        };
        let account = self.origin == Origin::Provider;
        let command = if account { "lift --origin provider" } else { "lift" };
        let subject = person::link(output, self.change.connection(), from, command, true)?;
        let lifted = self.change.send(&LiftPseudonymBlock { subject, account, reason })?.reply;
        // The text of a lift names nothing of its party.
        let party = RevokedParty { provider: "", tenant: None, value: "", service: false };
        answer_without_id(output, party, RevocationMode::Lift, &lifted)
    }

    fn target(&self) -> Result<BlockTarget, CliError> {
        if let Some(rule) = &self.border {
            return Ok(BlockTarget::Border(rule.clone()));
        }
        match (&self.client, &self.provider, &self.from) {
            (Some(client), ..) => Ok(BlockTarget::Client(client.clone())),
            (None, Some(provider), Some(from)) => {
                let subject = BlockedSubject {
                    provider: provider.clone(),
                    tenant: self.tenant.clone(),
                    value: read_id(from)?,
                    service: self.service,
                };
                Ok(match self.origin {
                    Origin::Operator => BlockTarget::Subject(subject),
                    Origin::Provider => BlockTarget::Account(subject),
                })
            }
            (None, ..) => {
                let text = "name a person with --provider and --from, or add --client or --border";
                Err(CliError::new(Exit::Local, text))
            }
        }
    }
}

fn read_token(from: &Path) -> Result<PersonalText, CliError> {
    let token = read_token_text(from)?;
    // Of several tokens, the node would revoke none.
    if token.is_empty() || token.len() > TOKEN_BYTES_MAX || token.contains(char::is_control) {
        let name = from.display();
        let text = format_args!(
            "`{name}` must contain one value: a token of at most {TOKEN_BYTES_MAX} bytes, on one line"
        );
        return Err(CliError::new(Exit::Local, text));
    }
    Ok(token.as_str().to_owned().try_into()?)
}

fn list_id(text: &str) -> Result<ListId, String> {
    ListId::from_hex(text)
        .ok_or_else(|| "a list id is 16 hexadecimal digits in lower case".to_owned())
}
