//! `exequatur approve`: approves or rejects a new region, a border or a stand-in.

mod consent;

use std::{
    io::{self, Write},
    time::Duration,
};

use clap::Args;
use exequatur_admin_api::{
    model::{Decision, OpenAgreement, Subject},
    status::text::write_open,
};
use exequatur_core::region::RegionId;
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    agreement::{Awaited, Proposal, Terms},
    client::ClientId,
    federation::DocumentChange,
    operator::Permission,
    revision::Fingerprint,
};
use exequatur_server::admin::agreements::{
    DecideProposal, GetJoinProposal, ListAgreements, WithdrawInvite,
};
use exequatur_server::admin::{revisions::GetFederationDocument, status::GetOperator};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    CliError, Exit, Format, Output,
    connection::Connection,
    editor::{Edit, EditArguments, Edited, Editor},
    operator::{confirm, warn},
    run::runtime,
};

/// The interval at which the command asks whether keys and copies have arrived, and how often it does.
const ASK_EVERY: Duration = Duration::from_millis(250);
const ASKS_MAX: usize = 60;

#[derive(Debug, Args)]
#[command(after_help = "\
A border or a stand-in is open once both regions have approved it. A new region, and a change of a
region's users, issuer or jurisdiction, needs every region, in service or not. The region whose file changes
approves with `exequatur apply`, and the others with this command. It shows the terms and asks.
This region also approves how long another one keeps records of its users, and which archives and
streams get them. The sender of a border approves each stand-in of the receiver, because its
tokens reach that one in a failover. What would break a `[[never]]` of this region can only be rejected.

For a border or a stand-in, it adds `[[inbound_border]]` or `[[stand_in]]` to the revision in force, and to
the region file if that equals the revision. Keys and the stand-in's copy then arrive by themselves.
To withdraw such an approval, remove its table and apply the file. What a first start or `run --watch`
has put in force needs this command in the region of the file too. A proposal ends after 7 days.

A region that has lost its key store returns with a new identity key. The approval of its fingerprint
also renews this region's borders and stand-ins with it, unless you add --no-renewal. The regions can
approve in any order.

If a pipeline applies the configuration, add --print, commit the lines, and approve once they are in
force. Otherwise the pipeline's next apply withdraws the approval.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused,
4 approved by all, but not confirmed yet; or approved here, and a region that is out of service has not.

Examples:
  exequatur approve
  exequatur approve us-east --fingerprint 3f1c-52aa-90b4-6e17-c8d2-0b5f-7a39-e164
  exequatur approve eu-central
  exequatur approve eu-central --proposal \"$REVIEWED_ID\"
  exequatur approve eu-central --print
  exequatur approve eu-central --reject")]
pub(super) struct Approve {
    /// The region that the proposal is about. Without it, the command lists what waits, and changes nothing.
    #[arg(value_name = "REGION", value_parser = |name: &str| RegionId::new(name).map_err(|error| error.to_string()))]
    region: Option<RegionId>,
    /// Reject the proposal, or end an invite. What is in force stays.
    #[arg(long, requires = "region", conflicts_with = "print")]
    reject: bool,
    /// The fingerprint of a region that joins or returns, as it was printed there.
    #[arg(long, value_name = "FINGERPRINT", requires = "region")]
    fingerprint: Option<String>,
    /// Admit a region's new identity key, but renew no border and no stand-in with it.
    #[arg(long, requires = "fingerprint", conflicts_with = "reject")]
    no_renewal: bool,
    /// Decide only about the proposal with this id, without asking. The id has 64 hexadecimal digits.
    #[arg(long, value_name = "ID", requires = "region")]
    proposal: Option<String>,
    /// Do not ask. This approves whatever the other region proposes now.
    #[arg(long, requires = "region", conflicts_with_all = ["print", "proposal"])]
    yes: bool,
    /// Approve even if that ends a stand-in that serves, whose users then get no tokens.
    #[arg(long, requires = "region", conflicts_with_all = ["print", "reject"])]
    allow_irreversible: bool,
    #[command(flatten)]
    edit: EditArguments,
}

/// An operator's decision about one proposal.
#[derive(Clone, Copy)]
pub(super) struct Deciding<'a> {
    pub(super) connection: &'a Connection,
    pub(super) region: &'a RegionId,
    pub(super) approves: bool,
    /// True if the operator must confirm the words.
    pub(super) asks: bool,
    /// True if the approval may end a stand-in that serves.
    pub(super) allow_irreversible: bool,
    /// The fingerprint by which the operator has selected the proposal.
    pub(super) fingerprint: Option<&'a str>,
    /// True if the approval of a new identity key renews nothing.
    pub(super) without_renewal: bool,
}

impl Approve {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let Some(region) = &self.region else { return self.list(output) };
        let id = self.proposal.as_deref().map(parse_id).transpose()?;
        let is_meant = |proposal: &Proposal| id.is_none_or(|id| id == proposal.id);
        let connection = &self.edit.connection;
        let open = open_with(connection, region)?;
        let proposal = match &self.fingerprint {
            Some(fingerprint) => connection.send(&GetJoinProposal {
                region: region.clone(),
                fingerprint: fingerprint.clone(),
                without_renewal: self.no_renewal,
            })?,
            None => match self.select(&open, is_meant) {
                Some(proposal) => proposal.clone(),
                None if self.reject
                    && self.proposal.is_none()
                    && (open.iter().any(|open| open.subject == Subject::Invite)
                        || open.iter().all(|open| open.subject != Subject::Border)) =>
                {
                    connection.send(&WithdrawInvite { region: region.clone() })?;
                    let ended = json!({ "region": region, "approved": false });
                    return output.result(&ended, |out| {
                        writeln!(out, "the invite for {region} is no longer valid")
                    });
                }
                None => {
                    return Err(CliError::new(Exit::Refused, self.describe_absence(region, &open)));
                }
            },
        };
        if !is_meant(&proposal) {
            return Err(CliError::new(Exit::Refused, self.describe_absence(region, &open)));
        }
        if self.edit.print {
            return self.print(region, &proposal, output);
        }
        let asks = !self.yes && self.proposal.is_none();
        Deciding {
            connection,
            region,
            approves: !self.reject,
            asks,
            allow_irreversible: self.allow_irreversible,
            fingerprint: self.fingerprint.as_deref(),
            without_renewal: self.no_renewal,
        }
        .run(&proposal, output)
    }

    fn print(
        &self,
        region: &RegionId,
        proposal: &Proposal,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        if proposal.breach.is_some() {
            let shown = json!({ "region": region, "proposal": proposal.id, "words": proposal.words, "lines": null, "text": null });
            return output.result(&shown, |out| write_proposal(proposal, out));
        }
        let rules = self.edit.rules().load()?;
        let terms = proposal.incoming.as_ref();
        let edit = terms
            .map(|terms| consent_edit(&rules.configured, region, terms))
            .transpose()?
            .flatten();
        let text = edit.as_ref().map(|edit| edit.check(&rules)).transpose()?.flatten();
        let lines = edit.as_ref().map(|edit| &edit.lines);
        let renewal = if self.no_renewal { " --no-renewal" } else { "" };
        let fingerprint =
            self.fingerprint.as_ref().map(|text| format!(" --fingerprint {text}{renewal}"));
        let next = format!(
            "exequatur approve {region}{} --proposal {}",
            fingerprint.unwrap_or_default(),
            proposal.id
        );
        let shown = json!({ "region": region, "proposal": proposal.id, "words": proposal.words, "lines": lines, "text": text });
        output.result(&shown, |out| {
            write_proposal(proposal, out)?;
            match &lines {
                Some(lines) => write!(
                    out,
                    "nothing was approved: write these lines into the region file, apply it, and run `{next}`\n\n{lines}"
                ),
                None => writeln!(out, "nothing was approved, and the region file needs no change: run `{next}`"),
            }
        })
    }

    fn list(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let all: Vec<OpenAgreement> = self.edit.connection.send(&ListAgreements {})?;
        output.result(&json!({ "agreements": all }), |out| {
            for open in &all {
                write_open(open, out)?;
                open.proposal.iter().try_for_each(|proposal| write_proposal(proposal, out))?;
            }
            if all.is_empty() { writeln!(out, "nothing waits for an approval") } else { Ok(()) }
        })
    }

    /// Returns the proposal that the operator means. One without a decision comes first.
    fn select<'o>(
        &self,
        open: &'o [OpenAgreement],
        is_meant: impl Fn(&Proposal) -> bool,
    ) -> Option<&'o Proposal> {
        let proposals = open.iter().filter_map(|open| open.proposal.as_ref());
        let proposals = proposals
            .filter(|proposal| is_meant(proposal) && (self.reject || !proposal.is_approved));
        proposals.min_by_key(|proposal| (proposal.is_rejected, proposal.is_approved))
    }

    /// Says why a guarantee has closed a path to a region. This only explains a refusal, so a node that does
    /// not answer must not replace that by another error.
    fn describe_closed_path(&self, region: &RegionId) -> Option<String> {
        let in_force = self.edit.connection.configuration_in_force().ok()?;
        in_force.configured.compiled.describe_closed_path(region)
    }

    fn describe_absence(&self, region: &RegionId, open: &[OpenAgreement]) -> String {
        if let Some(id) = &self.proposal {
            format!(
                "nothing was changed: no proposal {id} waits for `{region}`. `exequatur approve` lists what does"
            )
        } else if open.iter().any(|open| open.subject == Subject::Request) {
            format!(
                "`{region}` asks to join: get its fingerprint from its operators, and add --fingerprint"
            )
        } else if let Some(closed) = self.describe_closed_path(region) {
            format!("nothing can be approved: {closed}")
        } else {
            format!(
                "nothing waits for an approval with `{region}` at this node. A proposal that another \
                 region has just made or approved may still be on its way: repeat the command in a \
                 few seconds. `exequatur approve` lists what waits"
            )
        }
    }
}

/// Returns what is not settled about a region.
fn open_with(connection: &Connection, region: &RegionId) -> Result<Vec<OpenAgreement>, CliError> {
    let mut all: Vec<OpenAgreement> = connection.send(&ListAgreements {})?;
    all.retain(|open| open.region == *region);
    Ok(all)
}

impl Deciding<'_> {
    /// Shows the proposal, sends the decision, and reports what is still open.
    pub(super) fn run(&self, proposal: &Proposal, output: &mut Output<'_>) -> Result<(), CliError> {
        let Self { connection, region, approves, asks, allow_irreversible, .. } = *self;
        let is_text = output.format() == Format::Text;
        // The consent below is a revision, which a deployer could put in force before the refusal.
        if !connection.send(&GetOperator {})?.may(Permission::Administer) {
            let text = format_args!(
                "nothing was changed: a decision about `{region}` needs the role `admin`. Any operator can \
                 read a waiting proposal with `exequatur approve {region} --print`"
            );
            return Err(CliError::new(Exit::Refused, text));
        }
        if is_text {
            output.text(|out| write_proposal(proposal, out))?;
        }
        // The node refuses too, but only after the consent below has become a revision.
        if approves {
            proposal.check_guarantees().map_err(|reason| CliError::new(Exit::Refused, reason))?;
        }
        if asks {
            confirm(if approves { "Approve this?" } else { "Reject this?" })?;
        }
        let terms = proposal.incoming.as_ref().filter(|_| approves);
        let added = terms.map(|terms| self.consent(region, terms)).transpose()?.flatten();
        if let Some((lines, remark)) = added.as_ref().filter(|_| is_text) {
            output.text(|out| write!(out, "\n{remark}:\n{lines}\n"))?;
        }
        let lines = added.map(|(lines, _)| lines);
        let document = connection.send(&GetFederationDocument {})?;
        let removes =
            approves && DocumentChange::Remove(region.clone()).id(&document) == proposal.id;
        connection.send(&DecideProposal(Decision {
            region: region.clone(),
            id: proposal.id,
            approves,
            allow_irreversible,
            fingerprint: self.fingerprint.map(str::to_owned),
            without_renewal: self.without_renewal,
        }))?;
        let has_keys = proposal.incoming.is_some() || proposal.outgoing.is_some();
        let has_terms = has_keys || proposal.keeping.is_some() || !proposal.stand_ins.is_empty();
        let open = self.wait_for_delivery(has_terms, removes.then_some(proposal.id))?;
        let shown = json!({ "region": region, "approved": approves, "words": proposal.words, "lines": lines, "open": open });
        output.result(&shown, |out| match open.as_slice() {
            _ if !approves => writeln!(out, "rejected"),
            [] if has_keys => writeln!(out, "approved by both regions, and the keys have arrived"),
            [] if has_terms => writeln!(out, "approved, and {region} has confirmed it"),
            [] => writeln!(out, "approved by all required regions, and in force"),
            open if !has_terms && open.iter().all(|open| open.subject == Subject::Border) => {
                writeln!(out, "approved by all required regions, and in force")?;
                open.iter().try_for_each(|open| write_open(open, out))
            }
            open => {
                writeln!(out, "approved here")?;
                open.iter().try_for_each(|agreement| write_open(agreement, out))?;
                if open.iter().any(|open| open.awaited == Some(Awaited::Approval)) {
                    writeln!(
                        out,
                        "an approval that was just given may still be on its way, and need not be repeated"
                    )?;
                }
                if open.iter().any(waits_for_region_in_service) {
                    writeln!(
                        out,
                        "if one of these regions is lost, evacuate it: `exequatur approve` then names the next step"
                    )?;
                }
                Ok(())
            }
        })?;
        if approves && is_text {
            output.text(|out| write_balancer_step(region, proposal, out))?;
        }
        let absent: Vec<String> = open.iter().flat_map(OpenAgreement::describe_absent).collect();
        if approves && !has_terms && !absent.is_empty() {
            return Err(CliError::pending(format_args!(
                "the change is approved here, but not in force: {}",
                absent.join(". ")
            )));
        }
        if open.iter().any(|open| is_on_its_way(open, has_terms)) {
            return Err(CliError::pending(
                "the decision is not confirmed yet: the nodes keep trying",
            ));
        }
        Ok(())
    }

    /// Puts the tables in force that consent to the terms. Returns the lines, if any were missing, and
    /// words for where they are.
    fn consent(
        &self,
        region: &RegionId,
        terms: &Terms,
    ) -> Result<Option<(String, String)>, CliError> {
        // An approval that needs no edit works during a trial too.
        let in_force = self.connection.configuration_in_force()?.configured;
        if consent_edit(&in_force, region, terms)?.is_none() {
            return Ok(None);
        }
        let editor = Editor::open(self.connection)?;
        let Some(edit) = consent::edit(&editor.configured.content.region, region, terms)? else {
            return Ok(None);
        };
        let unapproved =
            |what: String| format!("{what}\nthen run `exequatur approve {region}` again");
        match editor.apply(&edit)? {
            Edited::Applied(_, remark) => Ok(Some((edit.lines, remark))),
            Edited::Unwritten(remark) => Err(CliError::new(
                Exit::Local,
                unapproved(format!("{remark}, and apply them\n\n{}", edit.lines)),
            )),
            Edited::Written(remark) => Err(CliError::new(Exit::Remote, unapproved(remark))),
            Edited::Unconfirmed(remark, error) => {
                Err(CliError::new(error.exit, unapproved(format!("{error}\n{remark}"))))
            }
        }
    }

    /// Waits until keys, statements or a document are delivered. Returns what is open then.
    ///
    /// `removal` is the id of the proposal, if the region is to leave. A proposal also disappears when it
    /// is withdrawn, so only the document shows that the region has left.
    fn wait_for_delivery(
        &self,
        has_keys: bool,
        removal: Option<Fingerprint>,
    ) -> Result<Vec<OpenAgreement>, CliError> {
        let Self { connection, region, .. } = *self;
        let runtime = runtime()?;
        let mut open = Vec::new();
        let mut has_vanished = false;
        for _ in 0..ASKS_MAX {
            runtime.block_on(async { sleep(ASK_EVERY).await });
            open = open_with(connection, region)?;
            has_vanished = removal.is_some_and(|id| !has_proposal(&open, id))
                && connection.send(&GetFederationDocument {})?.regions.contains_key(region);
            if !has_vanished && !open.iter().any(|open| is_on_its_way(open, has_keys)) {
                break;
            }
        }
        if has_vanished {
            return Err(CliError::pending(format_args!(
                "this node still has {region} in the federation document, and no longer sees a proposal \
                 to remove it. If `exequatur status` goes on listing the region, run `exequatur region \
                 remove {region}`"
            )));
        }
        Ok(open)
    }
}

/// Returns the change by which a configuration consents to terms, or `None` if it does.
fn consent_edit(
    configured: &LoadedConfig,
    region: &RegionId,
    terms: &Terms,
) -> Result<Option<Edit>, CliError> {
    let clients = terms.borders.values().flat_map(|border| border.clients.values());
    let known = &configured.compiled.policy.clients;
    for client in clients.filter(|id| !known.contains_key(&ClientId::new(id))) {
        warn(&format!("this region has no client {client:?}: add it with the grant `jwt-bearer`"));
    }
    Ok(consent::edit(&configured.content.region, region, terms)?)
}

/// Returns whether a change of the document lacks the approval of a region that is in service.
fn waits_for_region_in_service(open: &OpenAgreement) -> bool {
    open.subject == Subject::Document
        && open.awaited == Some(Awaited::Approval)
        && open.waits_for.iter().any(|region| !open.absent.contains_key(region))
}

fn has_proposal(open: &[OpenAgreement], id: Fingerprint) -> bool {
    open.iter().filter_map(|open| open.proposal.as_ref()).any(|proposal| proposal.id == id)
}

/// Returns whether a decision waits for a delivery. A change of the document has no keys, and does not
/// wait for those of a border: the region that it admits may start much later.
fn is_on_its_way(open: &OpenAgreement, has_keys: bool) -> bool {
    open.awaited == Some(Awaited::Delivery) && (has_keys || open.subject != Subject::Border)
}

/// Reads the id of a proposal. A part of it is not enough: the other region writes the terms, so it could
/// search for harmless and wide ones whose ids begin alike, show the first and offer the second.
fn parse_id(text: &str) -> Result<Fingerprint, CliError> {
    Fingerprint::try_from(text.to_ascii_lowercase()).map_err(|expected| {
        let found = text.chars().count();
        let text = format_args!(
            "nothing was changed: the id in --proposal has {found} characters, {expected}. \
             `exequatur approve` lists the proposals with their ids"
        );
        CliError::new(Exit::Refused, text)
    })
}

/// Writes what remains to be done for a stand-in that a proposal with `other` has, in either direction.
fn write_balancer_step(
    other: &RegionId,
    proposal: &Proposal,
    out: &mut dyn Write,
) -> io::Result<()> {
    for (terms, home) in [(&proposal.outgoing, "this region"), (&proposal.incoming, other.as_str())]
    {
        if terms.as_ref().is_some_and(|terms| terms.stand_in.is_some()) {
            writeln!(
                out,
                "next: a new stand-in gets no requests until the balancer of {home} has it. Once \
                 `exequatur status` lists the stand-in, run `exequatur config export haproxy` in {home}, and \
                 install the file"
            )?;
        }
    }
    Ok(())
}

fn write_proposal(proposal: &Proposal, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "proposal {}:", proposal.id)?;
    proposal.words.iter().try_for_each(|line| writeln!(out, "  {line}"))
}
