//! The parameters of a token request, and the JSON response.

use exequatur_core::refusal::Refusal;
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    request::ExchangeRequest,
    requested_grant::{needs_resource_of_login, resource_of_login},
    verified::resources_of_assertion,
};
use exequatur_issuance::issuer::SignedAuthorization;
use exequatur_ledger::KeyPurpose;
use serde::Serialize;
use serde_json::Value;

use crate::facade::{
    call::Call,
    lookup::find_login,
    message::{
        answer::Answer,
        form::Form,
        refused::{RequestRefusal, internal_fault},
    },
};

/// The response of RFC 8693 section 2.2.1 and RFC 6749 section 5.1.
#[derive(Serialize)]
struct TokenAnswer<'a> {
    access_token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    issued_token_type: Option<&'a str>,
    token_type: &'static str,
    expires_in: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    refresh_token: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    scope: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    authorization_details: Option<Value>,
}

/// Reads the request. A refresh without a target gets that of its login.
pub(super) async fn read_request(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    form: &Form,
) -> Result<ExchangeRequest, RequestRefusal> {
    let mut request = parse(form)?;
    if needs_resource_of_login(client, &request) {
        let login = find_login(call.facade, form.required("refresh_token")?).await?;
        // A node that does not serve says so first, because `invalid_grant` makes the client drop a
        // login that another region may still know.
        let closed = call.facade.issuance_gate.refusal(KeyPurpose::AccessToken);
        let resource = resource_of_login(client, login.as_ref());
        request.resource.push(resource.map_err(|refusal| closed.map_or(refusal, Refusal::from))?);
    }
    Ok(request)
}

/// Reads all parameters of the request from the form.
fn parse(form: &Form) -> Result<ExchangeRequest, RequestRefusal> {
    let owned = |text: Option<&str>| text.map(str::to_owned);
    // Only `resource` and `audience` may occur several times (RFC 8693 section 2.1).
    let mut resource: Vec<String> = form.all("resource").map(str::to_owned).collect();
    if let Some(assertion) = form.optional("assertion")?
        && resource.is_empty()
        && form.all("audience").next().is_none()
    {
        resource = resources_of_assertion(assertion);
    }
    Ok(ExchangeRequest {
        grant_type: form.required("grant_type")?.to_owned(),
        subject_token_type: form.optional("subject_token_type")?.unwrap_or_default().to_owned(),
        actor_token_type: owned(form.optional("actor_token_type")?),
        resource,
        audience: form.all("audience").map(str::to_owned).collect(),
        scope: owned(form.optional("scope")?),
        requested_token_type: owned(form.optional("requested_token_type")?),
        authorization_details: owned(form.optional("authorization_details")?),
    })
}

/// The usual length of a response without its access token.
const OTHER_MEMBERS_BYTES: usize = 256;

/// Creates the response with an issued token.
pub(super) fn render(
    call: &Call<'_>,
    issued: &SignedAuthorization,
) -> Result<Answer, RequestRefusal> {
    let token = &issued.authorization.token;
    let continuation = issued.authorization.continuation.as_ref();
    let (issued_token_type, token_type) = issued.authorization.types();
    let answer = TokenAnswer {
        access_token: issued.token.as_str(),
        issued_token_type,
        token_type,
        expires_in: token.expires.since(call.now),
        refresh_token: continuation.map(|next| next.refresh_token.as_str()),
        scope: &token.scope,
        authorization_details: token.authorization_details(),
    };
    let mut json = Vec::with_capacity(answer.access_token.len() + OTHER_MEMBERS_BYTES);
    serde_json::to_writer(&mut json, &answer).map_err(internal_fault("encode the answer"))?;
    Ok(Answer::Json(json))
}
