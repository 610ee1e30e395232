//! Everything that the decision about a token request reads, besides the policy and the client.

use std::sync::Arc;

use exequatur_consensus::consensus::LedgerView;
use exequatur_core::{
    refusal::{self, Refusal, RefusalId},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    authorization::Authorization,
    binding::{ProofFacts, ProvedKey, prove},
    context::{IssueContext, LoginIds, SealingContext},
    decision::{GrantInput, decide},
    request::ExchangeRequest,
    requested_grant::RequestedGrant,
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, TokenId},
};
use exequatur_ledger::{LedgerPosition, freshness::ViewFacts, revocation::RevocationView};
use exequatur_platform::entropy::draw;
use exequatur_policy::{conditions::CallerAddress, region_policy::RegionPolicy};
use exequatur_revocation::ReservedIndex;
use exequatur_verify::{
    jose::{Algorithm, KeyId},
    status_list::StatusReference,
};
use http::HeaderMap;

use super::grant_input::PresentedTokens;
use crate::facade::{
    call::{Call, PROOF},
    message::refused::{RequestRefusal, internal_fault},
    state::Facade,
};

/// The facts of a request. The same facts and the same policy always give the same decision.
#[derive(Clone)]
pub(super) struct Facts {
    tokens: PresentedTokens,
    proved: Option<ProvedKey>,
    now: UnixTime,
    network: Option<CallerAddress>,
    view: ViewFacts,
    position: LedgerPosition,
    revocations: RevocationView,
    ledger: Arc<LedgerView>,
    key: (KeyId, Algorithm),
    token_id: TokenId,
    status: StatusReference,
    /// The identifiers under which a login is stored, if the token may begin one.
    login: Option<(StatusReference, [OpaqueToken; 2])>,
}

/// The status list indexes that were reserved for a token and for its login.
pub(super) struct ReservedIndexes<'f>(ReservedIndex<'f>, Option<ReservedIndex<'f>>);

/// Collects the facts that need no waiting. They are used up before the record is saved, so that no
/// request holds an old view for long.
pub(super) fn gather<'f>(
    call: &Call<'f>,
    grant: &RequestedGrant<'_>,
    tokens: PresentedTokens,
    proved: Option<ProvedKey>,
    keeps_login: bool,
) -> Result<(Facts, ReservedIndexes<'f>), Refusal> {
    let facade = call.facade;
    let shared = call.shared;
    // Read the age of the view first, then the ledger position for the new token, then the
    // revocations. A revocation that arrives in between has a later position than the token, and so
    // applies to it.
    let view = call.view();
    let position = shared.issued_at.now();
    let revocations = shared.revocations.current();
    let ledger = shared.revocations.ledger().load();

    let key = signing_key(facade, grant)?;
    // The indexes and all random values are drawn beforehand, so that the decision is a pure
    // function and can be repeated for a candidate.
    let reserve =
        || shared.indexes.reserve().map_err(internal_fault("reserve an index of the status list"));
    let indexes = ReservedIndexes(reserve()?, keeps_login.then(reserve).transpose()?);
    let refresh_token = || random_opaque_token(facade, OpaqueUse::Refresh);
    let login = match &indexes.1 {
        Some(index) => Some((index.reference(), [refresh_token()?, refresh_token()?])),
        None => None,
    };
    let token_id = TokenId::new(
        draw(shared.entropy.as_ref()).map_err(internal_fault("draw the id of the token"))?,
    );
    let facts = Facts {
        tokens,
        proved,
        now: call.now,
        network: call.network,
        view,
        position,
        revocations,
        ledger,
        key,
        token_id,
        status: indexes.0.reference(),
        login,
    };
    Ok((facts, indexes))
}

impl Facts {
    /// Returns a copy of what the request presents.
    pub(super) fn grant_input(&self) -> GrantInput<'_> {
        self.tokens.clone().grant_input(&self.ledger.ledger)
    }

    /// Returns what the region has stored about the subject of a service's call.
    pub(super) fn stored_subject(&self) -> Option<&StoredSubject> {
        let PresentedTokens::Call(_, subject, _) = &self.tokens else { return None };
        subject.as_deref()
    }

    /// Decides a request by a policy. This has no effect.
    pub(super) fn decide(
        self,
        facade: &Facade,
        policy: &RegionPolicy,
        client: &AuthenticatedClient<'_>,
        request: &ExchangeRequest,
        grant: RequestedGrant<'_>,
    ) -> Result<Authorization, Refusal> {
        let login = self.login.as_ref();
        let context = IssueContext {
            policy,
            client,
            scope: request.scope.as_deref(),
            details: request.authorization_details.as_deref(),
            now: self.now,
            token_id: self.token_id,
            status: self.status,
            login: login.map(|(reference, refresh_tokens)| LoginIds {
                reference: *reference,
                refresh_tokens,
            }),
            view: self.view,
            network: self.network,
            proved: self.proved.as_ref(),
            key: &self.key.0,
            algorithm: self.key.1,
            pairwise: &facade.pairwise,
            sealing: SealingContext { keys: &facade.seal, position: self.position },
            revocations: &self.revocations,
        };
        decide(grant, self.tokens.grant_input(&self.ledger.ledger), context)
    }
}

impl ReservedIndexes<'_> {
    /// Assigns the indexes that an authorization uses. The others become free again.
    pub(super) fn assign(self, authorization: &Authorization) {
        let reserved = std::iter::once(self.0).chain(self.1);
        let used = reserved.filter(|index| authorization.uses(index.reference()));
        used.for_each(ReservedIndex::assign);
    }
}

/// Returns the key that will sign the requested token.
fn signing_key(
    facade: &Facade,
    grant: &RequestedGrant<'_>,
) -> Result<(KeyId, Algorithm), RefusalId> {
    let keys = facade.issuer.keys();
    let purpose = grant.key_purpose();
    let signing = if facade.policy.home_elsewhere().is_some() {
        // In a copy, each service names the algorithm that its home region uses for it.
        let algorithm = grant.resource().and_then(|resource| resource.algorithm);
        algorithm
            .and_then(|algorithm| keys.signing_failover(facade.policy.region_number, algorithm))
    } else if grant.is_for_external_server() {
        // Servers outside the federation receive no revocations, so their tokens are never signed
        // with the delegated key in memory.
        keys.signing_kept(purpose)
    } else {
        keys.signing(purpose)
    };
    signing.ok_or(refusal::SIGNING_KEY_WAITS)
}

/// Returns a new opaque token. It names its issuer, so that another region can tell it from a token
/// that does not exist.
pub(super) fn random_opaque_token(
    facade: &Facade,
    used: OpaqueUse,
) -> Result<OpaqueToken, Refusal> {
    let bytes =
        draw(facade.shared.entropy.as_ref()).map_err(internal_fault("draw an opaque token"))?;
    Ok(OpaqueToken::new(used, &facade.opaque_origin().mark(bytes)))
}

/// Returns the key that the request proves with DPoP, or the key of the client's certificate. A
/// request without `headers` is for another party, and proves nothing.
pub(super) fn proved_key(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: Option<&HeaderMap>,
) -> Result<Option<ProvedKey>, RequestRefusal> {
    let Some(headers) = headers else { return Ok(None) };
    let certificate = client.proved();
    if !headers.contains_key(PROOF) {
        return Ok(certificate);
    }
    // The proof names the URL to which the client sent the request.
    let endpoint = certificate.as_ref().and_then(|_| call.policy().certificate_token_endpoint());
    let facts = ProofFacts {
        method: "POST",
        uri: &endpoint.unwrap_or_else(|| call.policy().token_endpoint()),
        now: call.now,
        nonces: &call.facade.seal.digest,
    };
    Ok(prove(&proofs(headers)?, &facts)?.or(certificate))
}

/// Returns the proofs of possession in a request.
pub(in crate::facade) fn proofs(headers: &HeaderMap) -> Result<Vec<&str>, Refusal> {
    let proofs: Result<_, _> = headers.get_all(PROOF).iter().map(|proof| proof.to_str()).collect();
    proofs.map_err(|_| {
        refusal::PROOF_INVALID.because("the `DPoP` header contains other characters than a JWT")
    })
}
