//! Builds the audit records of token requests.

use exequatur_audit::{AuditRecord, AuthorizedToken, Border, Event, PersonalActor, PersonalData};
use exequatur_core::{refusal::RefusalId, region::RegionId, time::UnixTime};
use exequatur_ledger::CLOCK_SECONDS_APART_MAX;
use exequatur_policy::{
    client::ClientId,
    provider_subjects::PROVIDER_SUBJECT_CLAIM,
    region_policy::{RegionPolicy, TokenForm},
    residency::Destination,
};
use exequatur_verify::jose::base64url;

use crate::{
    authorization::{Actor, Authorization, CallOrigin, ExchangeOrigin, Origin, RedemptionOrigin},
    party::KnownParty,
    token::{RegionalToken, TokenId},
    verified::Party,
};

/// Returns the record of a token that is about to be signed. `client` has sent the request.
#[must_use]
pub fn authorization_record(
    policy: &RegionPolicy,
    client: &ClientId,
    authorization: &Authorization,
    request_id: &str,
) -> AuditRecord {
    let token = &authorization.token;
    let Source {
        parent,
        parent_token_id,
        actor,
        provider,
        tenant,
        is_service,
        rules,
        border,
        from,
        personal,
    } = Source::new(policy, authorization);
    let txn = match &authorization.origin {
        Origin::Call(called) => Some(called.txn),
        Origin::Exchange(_) | Origin::Grant(_) | Origin::Own => token.txn,
    };
    // The purpose stays in the tokens of later calls, which cross no border.
    let crosses = border.is_some() || from.is_some();
    let border = token.purpose.as_ref().filter(|_| crosses).map(|purpose| {
        let (rule, to) = border.unzip();
        let legal_basis = purpose.legal_basis.as_str();
        let client = to.as_ref().map(|_| token.client.clone().into());
        let to = to.map(|to| to.as_str().to_owned());
        Border { to, from, client, rule, purpose: purpose.name.clone(), legal_basis }
    });
    // The public part says that the service got the id. Only the personal part has its value.
    let id_claim = token.provider_subject.as_ref().map(|_| PROVIDER_SUBJECT_CLAIM.to_owned());
    let event = Event::TokenAuthorized(Box::new(AuthorizedToken {
        token_id: token.id.to_string(),
        home: token.home.clone(),
        client: client.clone().into(),
        resource: token.audience.clone(),
        form: (token.form != TokenForm::Jwt).then(|| token.form.as_str()),
        scope: token.scope.clone(),
        kid: (token.form != TokenForm::Opaque).then(|| authorization.key.clone()),
        signing_input_sha256: base64url(&authorization.signing_input.digest()),
        parent_sha256: parent.map(|digest| base64url(&digest)),
        parent_token_id,
        txn: txn.map(|txn| txn.to_string()),
        actor_sha256: actor.map(|digest| base64url(&digest)),
        refreshed: matches!(&authorization.origin, Origin::Exchange(from) if from.refreshed),
        provider,
        tenant,
        service: is_service,
        border,
        claims: token.claims.members().keys().cloned().chain(id_claim).collect(),
        rules,
        expires: token.expires,
        stale: token.stale,
        policy_sha256: base64url(&policy.digest),
    }));
    AuditRecord::new(token.issued, Some(request_id.to_owned()), event).with_personal(personal)
}

/// Returns the record of a refused request of an authenticated client. `parent` is the genuine
/// token of this region that the client wanted to exchange.
#[must_use]
pub fn refusal_record(
    at: UnixTime,
    request_id: &str,
    client: &ClientId,
    endpoint: &'static str,
    id: RefusalId,
    parent: Option<&RegionalToken>,
) -> AuditRecord {
    // A token that was forged with a stolen key must not write other text into the log.
    let link = parent.and_then(|token| {
        let txn = TokenId::parse(token.payload().get("txn")?.as_str()?)?;
        Some((TokenId::parse(token.token_id())?.to_string(), txn.to_string()))
    });
    let (parent_token_id, txn) = link.unzip();
    let client = client.clone().into();
    let error_id = id.as_str();
    let event = Event::Refused { client, endpoint, error_id, parent_token_id, txn };
    AuditRecord::new(at, Some(request_id.to_owned()), event)
}

/// Returns the time of the exchange from which the token derives: [`PersonalData::began`].
fn began(authorization: &Authorization) -> Option<UnixTime> {
    let began = match &authorization.origin {
        Origin::Exchange(exchanged) => exchanged.login_began,
        Origin::Call(called) => called.began,
        Origin::Grant(redeemed) => Some(redeemed.began),
        Origin::Own => None,
    };
    let token = &authorization.token;
    if token.home.is_none() {
        return began;
    }
    // The clock of a stand-in may be ahead of that of the home region.
    let here = began.unwrap_or(token.issued).seconds();
    Some(UnixTime::from_seconds(here.saturating_sub(CLOCK_SECONDS_APART_MAX)))
}

/// The origin of a token, for its record.
#[derive(Default)]
struct Source {
    parent: Option<[u8; 32]>,
    /// The `jti` of the exchanged token, if this region issued it.
    parent_token_id: Option<String>,
    actor: Option<[u8; 32]>,
    provider: Option<String>,
    tenant: Option<String>,
    is_service: bool,
    rules: Vec<usize>,
    /// The border and its target.
    border: Option<(String, Destination)>,
    /// The region that issued the redeemed border grant.
    from: Option<RegionId>,
    personal: Option<PersonalData>,
}

impl Source {
    fn new(policy: &RegionPolicy, authorization: &Authorization) -> Self {
        let token = &authorization.token;
        let regional_subject = token.subject.clone();
        let guest = authorization.guest.clone();
        let began = began(authorization);
        let exchanged = match &authorization.origin {
            Origin::Exchange(exchanged) => exchanged,
            Origin::Own => return Self::default(),
            Origin::Call(called) => {
                let CallOrigin { parent, provider, tenant, party, border, .. } = &**called;
                let personal = party.subject().map(|subject| PersonalData {
                    issuer: subject.issuer.to_owned(),
                    subject: subject.value.to_owned(),
                    regional_subject,
                    actor: None,
                    guest,
                    began,
                });
                return Self {
                    parent_token_id: Some(parent.clone()),
                    provider: provider.clone(),
                    tenant: tenant.clone(),
                    is_service: matches!(party, KnownParty::Service { .. }),
                    border: border.clone(),
                    personal,
                    ..Self::default()
                };
            }
            Origin::Grant(RedemptionOrigin { digest, region, issuer, subject, .. }) => {
                return Self {
                    parent: Some(*digest),
                    from: Some(region.clone()),
                    personal: Some(PersonalData {
                        issuer: issuer.clone(),
                        subject: subject.clone(),
                        regional_subject,
                        actor: None,
                        guest,
                        began,
                    }),
                    ..Self::default()
                };
            }
        };
        let ExchangeOrigin { subject_token, provider, party, actor, effects, border, .. } =
            &**exchanged;
        let carried = |rule: usize| {
            policy.rules.get(rule).is_some_and(|r| token.claims.members().contains_key(&r.to))
        };
        let released = effects.iter().filter(|e| e.cause.is_none() && carried(e.rule));
        let tenant = policy.providers.get(subject_token.issuer()).and_then(|u| u.tenant.clone());
        Self {
            parent: Some(*subject_token.digest()),
            parent_token_id: None,
            actor: actor.as_ref().map(|actor| *actor.token.digest()),
            provider: Some(provider.clone()),
            tenant,
            is_service: matches!(party, Party::Service(_)),
            rules: released.map(|effect| effect.rule).collect(),
            border: border.clone(),
            from: None,
            personal: Some(PersonalData {
                issuer: policy.issuer_of_subjects(subject_token.issuer()).to_owned(),
                subject: party.value().to_owned(),
                regional_subject,
                actor: actor.as_ref().map(|Actor { token, party }| PersonalActor {
                    issuer: policy.issuer_of_subjects(token.issuer()).to_owned(),
                    subject: party.value().to_owned(),
                }),
                guest,
                began,
            }),
        }
    }
}
