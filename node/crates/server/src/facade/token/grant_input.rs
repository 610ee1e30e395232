//! Collects the tokens and grants that a token request presents, with everything that a decision
//! needs to know about them: the keys of their issuers, and data that the region has stored.

use std::sync::Arc;

use exequatur_core::{oauth::GRANT_TOKEN_EXCHANGE, refusal};
use exequatur_exchange::{
    account::AccountFacts,
    authenticate::AuthenticatedClient,
    decision::GrantInput,
    foreign::ForeignToken,
    gateway::application_of_global,
    grants::RegionalSubject,
    requested_grant::RequestedGrant,
    stored_login::{EarlierUse, StoredLogin},
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, RegionalToken},
    verified::{IssuerKeys, PresentedToken, TokenFacts},
};
use exequatur_issuance::{audit::RecordError, stored_tokens::StoredTokenError};
use exequatur_ledger::Ledger;
use exequatur_platform::failpoint;
use exequatur_policy::{region_policy::RegionPolicy, trust::Provider};
use exequatur_providers::IntrospectionError;
use exequatur_verify::jose::{JwsError, UnverifiedJws, sha256};

use super::sessions::add_newest_claims;
use crate::facade::{
    call::{Call, audit_refusal},
    issuer_keys::{find_keys, issuer_keys},
    logout::check_account,
    lookup::{find, find_login, find_parsed, find_subject, refuse_unreadable},
    message::{form::Form, refused::RequestRefusal},
    state::Facade,
};

/// The maximum length of an opaque token that is sent to a provider for introspection.
const OPAQUE_BYTES_MAX: usize = 4 * 1024;
/// The time after which a client may repeat a request that only an operator can make succeed.
const REFUSED_RETRY_SECONDS: u32 = 60;

/// The subject token of an exchange, before it is known whether the request can succeed.
pub(super) struct SubjectToken {
    presented: PresentedToken,
    /// The token, if a region should have issued it.
    regional: Option<RegionalSubject>,
}

impl SubjectToken {
    /// Reads the subject token of an exchange; `None` for other grants, or if it is missing.
    pub(super) async fn read(
        call: &Call<'_>,
        client: &AuthenticatedClient<'_>,
        form: &Form,
        grant_type: &str,
    ) -> Result<Option<Self>, RequestRefusal> {
        if grant_type != GRANT_TOKEN_EXCHANGE {
            return Ok(None);
        }
        let Some(text) = form.optional("subject_token")? else { return Ok(None) };
        let presented = read(call.facade, text);
        let mut regional =
            RegionalSubject::classify(call.policy(), client.client(), text, &presented);
        if let Some(RegionalSubject::Own(token)) = &mut regional {
            *token = if let PresentedToken::Read(Ok(jws)) = &presented {
                find_parsed(call.facade, jws, &call.forgery)
            } else {
                find(call.facade, text, &call.forgery).await?
            };
            if let Some(token) = token.as_ref() {
                // The parent is set before any further check, so that the record of each refusal
                // names the token.
                call.parent.get_or_init(|| Arc::clone(token));
            }
            refuse_unreadable(token.as_deref())?;
        }
        Ok(Some(Self { presented, regional }))
    }

    /// Returns the token, if it claims to be from a region.
    pub(super) const fn regional(&self) -> Option<&RegionalSubject> {
        self.regional.as_ref()
    }
}

/// The tokens that a client sent, with the keys of their issuers.
#[derive(Clone)]
pub(super) enum PresentedTokens {
    Tokens(Box<TokenFacts>, Option<Box<TokenFacts>>),
    /// A token of this region, what is stored about its subject, and whether there is an actor
    /// token.
    Call(Arc<RegionalToken>, Option<Box<StoredSubject>>, bool),
    Grant(Box<Result<UnverifiedJws, JwsError>>, Option<IssuerKeys>),
    Login(Option<Box<StoredLogin>>, Option<EarlierUse>, AccountFacts),
    Nothing,
}

impl PresentedTokens {
    /// Returns true if the subject token should be cached once it is verified.
    pub(super) fn is_first_seen(&self) -> bool {
        let Self::Tokens(subject, _) = self else { return false };
        matches!(subject.presented, PresentedToken::Verified(_))
    }

    /// Returns the number of the application that got the subject token, if that is known to be genuine.
    pub(super) fn application(&self, policy: &RegionPolicy) -> Option<u32> {
        let Self::Tokens(subject, _) = self else { return None };
        match &subject.presented {
            PresentedToken::Introspected(Some(token))
            | PresentedToken::Known(token)
            | PresentedToken::Verified(token) => application_of_global(policy, token),
            PresentedToken::Introspected(None) | PresentedToken::Read(_) => None,
        }
    }

    /// Returns what the decision reads.
    pub(super) fn grant_input(self, ledger: &Ledger) -> GrantInput<'_> {
        match self {
            Self::Tokens(subject, actor) => {
                GrantInput::Tokens { subject: *subject, actor: actor.map(|actor| *actor) }
            }
            Self::Call(token, subject, has_actor) => GrantInput::Call { token, subject, has_actor },
            Self::Grant(assertion, keys) => {
                GrantInput::Grant { assertion: *assertion, keys, ledger }
            }
            Self::Login(login, used, account) => GrantInput::Login { login, used, account },
            Self::Nothing => GrantInput::Nothing,
        }
    }
}

/// Collects the tokens of a request, and the keys that verify them. `subject` is the subject token
/// of an exchange.
pub(super) async fn gather_tokens(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    form: &Form,
    asked: &RequestedGrant<'_>,
    subject: Option<SubjectToken>,
) -> Result<PresentedTokens, RequestRefusal> {
    match asked {
        RequestedGrant::Exchange(_) => {}
        RequestedGrant::Redemption(_) => {
            let presented = PresentedToken::Read(UnverifiedJws::parse(form.required("assertion")?));
            let keys = issuer_keys(call, &presented).await?;
            let PresentedToken::Read(assertion) = presented else {
                return Err(refusal::INTERNAL_FAULT.because("the assertion was not parsed").into());
            };
            return Ok(PresentedTokens::Grant(Box::new(assertion), keys));
        }
        RequestedGrant::Call(_) => return gather_call(call, form, subject).await,
        RequestedGrant::Own(_) => return Ok(PresentedTokens::Nothing),
        RequestedGrant::Refresh(_) => {
            let login = find_login(call.facade, form.required("refresh_token")?).await?;
            let Some(mut login) = login else {
                return Ok(PresentedTokens::Login(None, None, AccountFacts::NotAsked));
            };
            let account = check_account(call, &client.client().id, &login).await?;
            let used = earlier_use(call, &login).await?;
            add_newest_claims(call, &mut login).await?;
            return Ok(PresentedTokens::Login(Some(Box::new(login)), used, account));
        }
    }
    let text = form.required("subject_token")?;
    let client = client.client().id.as_str();
    let unread = || refusal::INTERNAL_FAULT.because("the subject token was not read");
    let SubjectToken { presented, .. } = subject.ok_or_else(unread)?;
    let subject = gather_token(call, client, text, presented).await?;
    let actor = match form.optional("actor_token")? {
        Some(text) => {
            let presented = read(call.facade, text);
            Some(Box::new(gather_token(call, client, text, presented).await?))
        }
        None => None,
    };
    Ok(PresentedTokens::Tokens(Box::new(subject), actor))
}

/// Collects a provider's token and the keys that verify it, outside of an exchange.
pub(in crate::facade) async fn gather_global_token(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    text: &str,
) -> Result<TokenFacts, RequestRefusal> {
    gather_token(call, client.client().id.as_str(), text, read(call.facade, text)).await
}

/// Notes a forgery if the `assertion` of a refused request is a forged border grant.
pub(super) fn examine_refused_grant(call: &Call<'_>, form: &Form) {
    let Ok(Some(text)) = form.optional("assertion") else { return };
    let Ok(jws) = UnverifiedJws::parse(text) else { return };
    let view = call.shared.revocations.ledger().load();
    let keys = &call.facade.seal;
    let found = ForeignToken::find_forged_grant(&jws, call.policy(), &view.ledger, keys, call.now);
    if let Some(forgery) = found {
        call.forgery.get_or_init(|| forgery);
    }
}

/// Collects a token that a service has received, and what the region has stored about its subject.
async fn gather_call(
    call: &Call<'_>,
    form: &Form,
    subject: Option<SubjectToken>,
) -> Result<PresentedTokens, RequestRefusal> {
    let Some(RegionalSubject::Own(Some(token))) = subject.and_then(|subject| subject.regional)
    else {
        return Err(refusal::INTERNAL_FAULT
            .because("the subject token of a call is not of this region")
            .into());
    };
    let subject = find_subject(call.facade, form.required("subject_token")?).await?;
    let has_actor = form.optional("actor_token")?.is_some();
    Ok(PresentedTokens::Call(token, subject.map(Box::new), has_actor))
}

/// Returns the earlier use of a login's refresh token, or `None` if it was not used. The next
/// refresh token was created at that time.
async fn earlier_use(
    call: &Call<'_>,
    login: &StoredLogin,
) -> Result<Option<EarlierUse>, RequestRefusal> {
    if find_next(call.facade, login).await?.is_none() {
        return Ok(None);
    }
    // The earlier request may still fail, and then takes the next refresh token back. Prevent this
    // before this request returns the same one.
    match call.shared.audit.use_up(login.returned_again()).await {
        Ok(()) | Err(RecordError::Replayed { .. }) => {}
        Err(error) => return Err(audit_refusal(&error)),
    }
    // Read again, because the earlier request may have taken the token back just before that.
    let Some(next) = find_next(call.facade, login).await? else { return Ok(None) };
    // If the next token was used too, the client has received it. This request is then no retry
    // after a lost response.
    let is_next_used = find_next(call.facade, &next).await?.is_some();
    failpoint!("used-long-ago", Ok(Some(EarlierUse { at: Default::default(), is_next_used })));
    Ok(Some(EarlierUse { at: next.rotated_at(), is_next_used }))
}

/// Finds the login that is stored for the next refresh token.
async fn find_next(
    facade: &Facade,
    login: &StoredLogin,
) -> Result<Option<StoredLogin>, StoredTokenError> {
    find_login(facade, login.next().as_str()).await
}

/// Reads a token, unless it was verified before.
fn read(facade: &Facade, text: &str) -> PresentedToken {
    match facade.caches.subjects.find(&sha256(text.as_bytes()), facade.shared.clock.now()) {
        Some(known) => PresentedToken::Known(known),
        None => PresentedToken::Read(UnverifiedJws::parse(text)),
    }
}

/// Verifies a token with its issuer's keys, or asks its provider about it.
async fn gather_token(
    call: &Call<'_>,
    client: &str,
    text: &str,
    presented: PresentedToken,
) -> Result<TokenFacts, RequestRefusal> {
    if let (Some(introspector), Some(provider), PresentedToken::Read(read)) =
        (&call.facade.introspector, call.policy().introspected_provider(), &presented)
        && may_belong_to_provider(provider, text, read)
    {
        let asked = introspector.ask(provider, client, text).await;
        let token = asked.map_err(|error| introspection_refusal(&error))?;
        return Ok(TokenFacts { presented: PresentedToken::Introspected(token), keys: None });
    }
    let keys = find_keys(call, &presented, None).await?;
    let Some(IssuerKeys::Available(set)) = &keys else {
        return Ok(TokenFacts { presented, keys });
    };
    let presented = presented.verified(call.policy(), set);
    // A token that parses but is still unverified may be signed with a key that is newer than the
    // cached set.
    if !matches!(presented, PresentedToken::Read(Ok(_))) {
        return Ok(TokenFacts { presented, keys });
    }
    let keys = find_keys(call, &presented, Some(set)).await?;
    Ok(TokenFacts { presented, keys })
}

/// Returns the refusal of a token that its provider did not introspect. `/readyz` and the log name
/// the fault of the provider.
fn introspection_refusal(error: &IntrospectionError) -> RequestRefusal {
    match error {
        IntrospectionError::Busy => RequestRefusal::because(refusal::ISSUER_SILENT, error),
        IntrospectionError::Fetch(_) | IntrospectionError::NoAnswer(_) if error.exceeds_limit() => {
            refusal::SUBJECT_TOKEN_TOO_LARGE.because(error.to_string()).disclosed().into()
        }
        IntrospectionError::Fetch(_) | IntrospectionError::NoAnswer(_) => {
            refusal::ISSUER_SILENT.into()
        }
        IntrospectionError::RegionRefused(_) => {
            RequestRefusal::until(refusal::ISSUER_REFUSES_REGION, REFUSED_RETRY_SECONDS)
        }
    }
}

/// Returns true if a text may be sent to a provider for introspection: it is a JWT of that
/// provider, or not a JWT. So no provider receives a JWT of another one. Opaque and encrypted
/// tokens do not name their provider.
fn may_belong_to_provider(
    provider: &Provider,
    text: &str,
    read: &Result<UnverifiedJws, JwsError>,
) -> bool {
    // An opaque token of this federation is a credential, which the provider must not see.
    let is_ours = [OpaqueUse::Access, OpaqueUse::Refresh]
        .iter()
        .any(|used| OpaqueToken::is_well_formed(*used, text));
    match read {
        Ok(jws) => jws.issuer().is_some_and(|issuer| provider.is_named(issuer)),
        // A text with two dots may be a malformed JWT of another provider.
        Err(_) => !is_ours && text.len() <= OPAQUE_BYTES_MAX && text.matches('.').count() != 2,
    }
}
