//! The operators' way to a node: the client of the command line, and the node's listener, dispatcher and
//! handlers. Only the socket is in memory.

use std::{collections::BTreeMap, error::Error, time::Duration};

use exequatur_admin_api::{
    AdminClient, AdminError, AdminRequest, CallError, Cause, Done, PersonalText,
    model::{ApplyOutcome, ApplyRequest, Decision, Source},
};
use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_ledger::{KeyPurpose, KeyState, membership::RegionInvite};
use exequatur_policy::{
    agreement::{InvitedRegion, Proposal},
    revision::RevisionContent,
};
use exequatur_server::admin::{
    agreements::{DecideProposal, InviteRegion},
    revisions::{ApplyRevision, PlanRevision},
    revocations::RevokeKey,
    status::GetStatus,
};
use exequatur_verify::jose::{base64url, from_base64url};

use super::{
    WorldError, lock,
    region::Region,
    sites::SITES,
    time::elapsed,
    tokens::{RevocationExtent, Tokens},
    trace::Trace,
};

/// The pause after a request that has exceeded the operator's rate, as `Retry-After` says.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The least number of hexadecimal digits that counts as a digest in a message.
const DIGEST_DIGITS: usize = 32;

/// Returns the name of a region.
pub(super) fn region_id(region: usize) -> Result<RegionId, WorldError> {
    RegionId::new(SITES.get(region).map_or("", |site| site.name)).map_err(WorldError::prepared)
}

pub(super) fn personal(text: String) -> Result<PersonalText, WorldError> {
    text.try_into().map_err(WorldError::prepared)
}

/// Returns a region file as a pipeline sends it. The files on the machines stay as they are.
pub(super) fn files(region: String) -> Source {
    Source::Files { content: RevisionContent { region, files: BTreeMap::new() }, path: None }
}

impl Region {
    /// Connects to the machine's node.
    pub(super) async fn connect(&self) -> Result<AdminClient, CallError> {
        let broken = |message: String| CallError::Broken { message };
        let connector = lock(&self.admin).clone();
        let connector = connector.ok_or_else(|| broken("no node has started".to_owned()))?;
        let connected = AdminClient::connect_in_memory(&connector, "operator").await;
        connected.map_err(|error| broken(error.to_string()))
    }

    /// Sends one request to the machine's node.
    pub(super) async fn send<R: AdminRequest>(&self, request: &R) -> Result<R::Reply, CallError> {
        let node = self.connect().await?;
        loop {
            match node.send(request).await {
                Err(error) if error.cause() == Some(Cause::RateLimited) => {
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                reply => return reply,
            }
        }
    }

    /// Does what `exequatur approve` does after it has shown a proposal.
    pub(super) async fn approve(
        &self,
        region: &RegionId,
        proposal: &Proposal,
    ) -> Result<Done, CallError> {
        self.decide(region, proposal, true).await
    }

    /// The same, or with `approves` false, what the option `--reject` does.
    pub(super) async fn decide(
        &self,
        region: &RegionId,
        proposal: &Proposal,
        approves: bool,
    ) -> Result<Done, CallError> {
        let decision = Decision {
            region: region.clone(),
            id: proposal.id,
            approves,
            allow_irreversible: false,
            fingerprint: None,
            without_renewal: false,
        };
        self.send(&DecideProposal(decision)).await
    }

    /// Does what `exequatur region invite` does for the region of the machine `next`.
    pub(super) async fn invite(&self, next: &Self) -> Result<RegionInvite, Box<dyn Error>> {
        let invited = InvitedRegion {
            name: RegionId::new(next.site.name)?,
            jurisdiction: Jurisdiction::new(next.site.jurisdiction)?,
            issuer: if next.is_tiebreaker { String::new() } else { next.site.issuer() },
            users: if next.is_tiebreaker { "" } else { next.site.name }.to_owned(),
            tiebreaker: next.is_tiebreaker,
        };
        let frame = self.send(&InviteRegion(invited)).await?.frame;
        Ok(RegionInvite::open(&from_base64url(&frame).ok_or("the invite is not base64url")?)?)
    }

    /// Does what `exequatur apply --overwrite --restore-credentials` does, or `config rollback`.
    pub(super) async fn apply(
        &self,
        source: Source,
        allow_irreversible: bool,
    ) -> Result<ApplyOutcome, CallError> {
        let plan = self.send(&PlanRevision { source: source.clone() }).await?;
        let request = ApplyRequest {
            plan: Some(plan.id),
            overwrite: true,
            restore_credentials: true,
            allow_irreversible,
            ..ApplyRequest::new(source)
        };
        self.send(&ApplyRevision(request)).await
    }

    /// Revokes the key that signs the tokens of this machine's region, as if it had been stolen. `place` is
    /// the index of the machine.
    pub(super) async fn end_key(
        &self,
        region: RegionId,
        tokens: &Tokens,
        place: usize,
    ) -> Result<(), CallError> {
        let keys = self.send(&GetStatus::default()).await?.keys;
        let key = keys.iter().find(|key| {
            key.region == self.site.name
                && key.purpose == KeyPurpose::AccessToken
                && key.state == KeyState::Active
        });
        let kid = key.ok_or_else(|| AdminError::refused("no key signs"))?.kid;
        let name = base64url(kid.bytes());
        tokens.key_ends(&name);
        let asked = elapsed();
        tokens.asked(&tokens.signed_by(&name), asked);
        if self.send(&RevokeKey { region, kid, reason: None }).await?.agreed {
            // The answer revokes every token of the key. So the region must refuse them from now on (I-R1),
            // and mark them in its status list (I-R4), because a service may still have the key.
            for token in tokens.signed_by(&name) {
                tokens.revoked(token, place, RevocationExtent::Everywhere, asked, elapsed());
            }
        }
        Ok(())
    }

    /// Writes the outcome of a command on this machine to the trace, and counts a success.
    pub(super) fn note<T>(&self, trace: &Trace, what: &'static str, done: &Result<T, CallError>) {
        let name = self.host;
        match done {
            Ok(_) => {
                trace.note(format_args!("{name} operator: {what} done"));
                trace.count(what);
            }
            Err(error) => {
                let why = self.repeatable(&error.to_string());
                trace.note(format_args!("{name} operator: {what} refused: {why}"));
            }
        }
    }

    /// Returns a message of the node as one line, without what differs between two runs of a seed: the
    /// path of the directory, and digests, which may cover a signature.
    pub(super) fn repeatable(&self, message: &str) -> String {
        let message = message.replace(&self.directory.display().to_string(), self.host);
        let is_digest =
            |word: &str| word.bytes().filter(u8::is_ascii_hexdigit).count() >= DIGEST_DIGITS;
        let words = message.split_whitespace();
        words.map(|word| if is_digest(word) { "…" } else { word }).collect::<Vec<_>>().join(" ")
    }
}
