//! Invites other regions, and answers their requests to join.

use std::time::Duration;

use exequatur_admin_api::{AdminError, Cause, RecordedAction};
use exequatur_consensus::identity::federation_digest;
use exequatur_core::region::RegionId;
use exequatur_ledger::membership::{
    HostFederation, JoinAnswer, NewRegion, RegionInvitation, RegionInvite, RegionRequest,
    RegionRequestError, Registration,
};
use exequatur_platform::clock::within;
use exequatur_policy::{
    agreement::{Agreements, INVITE_TTL, InvitedRegion, Proposal},
    config::{provider_files, shared_rules, with_users},
};
use tokio::time::sleep;

use super::{AgreementKeeper, InForce, operators::describe, unchanged};

/// The time that an invite waits until the document has the region's own file, and the ledger its address.
const CURRENT_MAX: Duration = Duration::from_secs(8);
/// The interval at which that is checked.
const CURRENT_LOOK: Duration = Duration::from_millis(50);
/// The time that an approval by fingerprint waits until the inviting region has staged the admission.
const STAGED_MAX: Duration = Duration::from_secs(5);

fn refused(text: impl Into<String>) -> AdminError {
    AdminError::refused(text.into())
}

impl AgreementKeeper {
    /// Records an invite, and returns it.
    ///
    /// # Errors
    /// The region could not join, or the node cannot record, sign or save the invite.
    pub async fn invite(
        &self,
        action: &RecordedAction,
        invited: &InvitedRegion,
    ) -> Result<RegionInvite, AdminError> {
        if !self.has_peers() {
            return Err(refused(
                "other regions could not reach this node: set `listen.peer` in the region file, and run `exequatur apply`",
            ));
        }
        let own = self.federation.own().region;
        let has_address =
            || self.federation.reachable().iter().any(|known| known.node.region() == own);
        let is_described = || {
            let compiled = self.in_force().map(|in_force| in_force.configured);
            compiled.is_some_and(|configured| {
                let known =
                    configured.compiled.federation.region(own).map(|(_, known)| &known.profile);
                configured.compiled.federation.regions.len() > 1
                    || known == Some(&configured.compiled.description.profile)
            })
        };
        let current = async {
            while !has_address() || !is_described() {
                sleep(CURRENT_LOOK).await;
            }
        };
        if within(CURRENT_MAX, current).await.is_err() {
            return Err(if has_address() {
                unchanged(
                    "the federation document does not have the region's file yet: see `exequatur status`",
                )
            } else {
                refused(
                    "other regions would not know where to reach this node: set `cluster.address` in the region file, and restart the node",
                )
            });
        }
        self.change(|_, _| Ok(())).await?;
        let view = self.federation_view();
        let region = self.agreements().check_invite(&view.facts(), invited).map_err(refused)?;
        let invite = self.sign_invite(region).await?;
        let RegionInvitation { region, expires_at, .. } = &invite.invitation;
        let kept = self.change(|agreements, _| {
            // Another machine may have given the number away.
            if agreements.check_invite(&view.facts(), invited)? != *region {
                return Err(
                    "another region was invited meanwhile: run the command again".to_owned()
                );
            }
            agreements.invite(&invited.name, region.clone(), *expires_at);
            Ok(())
        });
        let NewRegion { name, jurisdiction, issuer, users, .. } = region;
        let words = [if region.is_tiebreaker() {
            format!("{name} ({jurisdiction}) as a tiebreaker")
        } else {
            format!("{name} ({jurisdiction}) with the issuer {issuer} and the users {users:?}")
        }];
        // `kept` is a future and has not run yet, so the audit log has the invite before it takes
        // effect.
        describe(action, format!("invite of {name}"), &words).await?;
        kept.await?;
        Ok(invite)
    }

    async fn sign_invite(&self, region: NewRegion) -> Result<RegionInvite, AdminError> {
        let configured = self.configured();
        let expires_at = self.seams.clock.now().plus(INVITE_TTL);
        let known = self.federation.ledger().id().zip(configured.compiled.description.identity);
        let (ledger, identity) =
            known.ok_or_else(|| unchanged("the ledger is not initialized yet"))?;
        let (rules, provider_files) = if region.is_tiebreaker() {
            (String::new(), Vec::new())
        } else {
            let content = &configured.content;
            let rules = with_users(&shared_rules(&content.region), &region.users);
            let files = provider_files(&rules, &content.region, &content.files);
            (rules, files)
        };
        let invitation = RegionInvitation {
            approval: self
                .sealed
                .sign(&region.approval_bytes(ledger, expires_at))
                .await
                .map_err(unchanged)?,
            identity,
            federation: configured.compiled.federation.canonical(),
            rules,
            provider_files,
            nodes: self.federation.reachable(),
            region,
            expires_at,
        };
        let signature = self.sealed.sign(&invitation.signing_bytes()).await.map_err(unchanged)?;
        let invite = RegionInvite { invitation, signature };
        // A larger frame cannot be read again.
        let too_large = "the providers and claim rules of this region do not fit into an invite of 64 KiB: shorten their comments";
        RegionInvite::open(&invite.seal()).map_err(|_| refused(too_large))
    }

    /// Ends the invite for a region.
    ///
    /// # Errors
    /// There is none, or the node cannot record or save that.
    pub async fn withdraw_invite(
        &self,
        action: &RecordedAction,
        region: &RegionId,
    ) -> Result<(), AdminError> {
        let withdrawn = self.change(|agreements, _| {
            let none = || format!("this region has no open invite for `{region}`");
            agreements.withdraw_invite(region).then_some(()).ok_or_else(none)
        });
        action.set_target(format!("end of the invite of {region}"));
        withdrawn.await
    }

    /// Returns the proposal that a region joins or returns with the key of this fingerprint. The words say
    /// what its approval renews, which is nothing if the operator admits it `without_renewal`.
    ///
    /// # Errors
    /// No request has this fingerprint, and the region cannot be approved ahead of its request.
    pub async fn request(
        &self,
        region: &RegionId,
        fingerprint: &str,
        without_renewal: bool,
    ) -> Result<Proposal, AdminError> {
        self.change(|_, _| Ok(())).await?;
        let known = self
            .configured()
            .compiled
            .federation
            .regions
            .get(region)
            .and_then(|description| description.identity);
        if known.is_some_and(|key| {
            exequatur_ledger::membership::fingerprint(&key).eq_ignore_ascii_case(fingerprint.trim())
        }) {
            return Err(refused(format!(
                "`{region}` has joined already with this fingerprint: `exequatur approve` lists what \
                 still waits"
            )));
        }
        let is_host = self.agreements().has_invited(region);
        // The inviting region may have approved a moment ago, and be about to stage the admission.
        let may_arrive = !is_host && !self.federation_view().facts().active.contains(region);
        let found = async {
            loop {
                let proposal = self.join_proposal(region, fingerprint, without_renewal);
                if proposal.is_some() || !may_arrive {
                    return proposal;
                }
                sleep(CURRENT_LOOK).await;
            }
        };
        let mut proposal = within(STAGED_MAX, found).await.ok().flatten().ok_or_else(|| {
            let next = if is_host {
                "see whether `exequatur run` there reaches this region"
            } else {
                "approve it first in the region that has written the invite"
            };
            refused(format!(
                "no request of `{region}` has this fingerprint: compare it with the one that was \
                 printed there, and {next}"
            ))
        })?;
        Box::pin(self.add_closings(&mut proposal)).await;
        Ok(proposal)
    }

    fn join_proposal(
        &self,
        region: &RegionId,
        fingerprint: &str,
        without_renewal: bool,
    ) -> Option<Proposal> {
        let agreements = self.agreements();
        let view = self.federation_view();
        let facts = view.facts();
        let renewal = self.renewal(region, without_renewal);
        let Some(change) = agreements.admission(&facts, region, fingerprint) else {
            return agreements.key_proposal(&facts, region, fingerprint, renewal);
        };
        let mut proposal = agreements.open_change(&facts, &change).proposal;
        self.describe_service(&facts.compiled.federation, &change, &mut proposal.words);
        proposal.words.extend(agreements.describe_renewal(facts.compiled, &change, renewal));
        Some(proposal)
    }

    /// Answers a request to join. Anyone can send one, so only a valid one with news reaches the database.
    pub(super) async fn take_request(&self, request: RegionRequest) -> JoinAnswer {
        let (Some(InForce { configured, .. }), Some(ledger)) =
            (self.in_force(), self.federation.ledger().id())
        else {
            return JoinAnswer::Unavailable(
                "the node lacks the revision or the document in force".to_owned(),
            );
        };
        let document = &configured.compiled.federation;
        let applicant = &request.applicant;
        let mut nodes: Vec<Registration> = self.federation.reachable();
        // The machines of a region that returns may have their old addresses.
        nodes.retain(|known| known.node.region() != applicant.region.number);
        let checked = request.check(&HostFederation {
            federation: federation_digest(&document.name),
            ledger,
            genesis: self.federation.genesis(),
            identities: &document.identities(),
            nodes: &nodes,
            now: self.seams.clock.now(),
        });
        let is_admitted =
            document.identities().get(&applicant.region.number) == Some(&applicant.identity);
        match checked {
            // The document has this key, so the end of the invite no longer matters.
            Ok(()) | Err(RegionRequestError::Expired { .. }) if is_admitted => {
                return JoinAnswer::Admitted { document: document.canonical(), nodes };
            }
            // The approvals of other regions may take longer than the invite lasts.
            Ok(()) | Err(RegionRequestError::Expired { .. })
                if self.agreements().has_approved_request(applicant) =>
            {
                return JoinAnswer::Pending;
            }
            Err(error) => return JoinAnswer::Refused(error.to_string()),
            Ok(()) => {}
        }
        let known = self.agreements();
        let busy = "the node answers another request to join";
        let mut next = Agreements::clone(&known);
        if next.receive_request(&configured.compiled, applicant).is_ok() && next == *known {
            return JoinAnswer::Pending;
        }
        // The request is not authenticated by the connection, so a flood must not queue for the
        // database.
        let Ok(_turn) = self.applicants.try_acquire() else {
            return JoinAnswer::Unavailable(busy.to_owned());
        };
        match self
            .change(|agreements, facts| agreements.receive_request(facts.compiled, applicant))
            .await
        {
            Ok(()) => JoinAnswer::Pending,
            Err(AdminError { cause: Cause::Refused, message }) => JoinAnswer::Refused(message),
            Err(_) => JoinAnswer::Unavailable("the node cannot save the request now".to_owned()),
        }
    }
}
