//! Names the home region of a user who has reached another region's gateway, so that the gateway can
//! forward the request. The name grants nothing: the home region checks the request anew.

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Hint, Refusal},
    region::RegionId,
    time::UnixTime,
};
use exequatur_policy::region_policy::RegionPolicy;
use exequatur_verify::jose::UnverifiedJws;

use crate::verified::{TokenFacts, TokenRole, admit};

/// Returns the region to which a gateway may forward a refused request: the user's home region, if its file
/// permits that.
#[must_use]
pub fn forwarding_home<'p>(policy: &'p RegionPolicy, refusal: &Refusal) -> Option<&'p RegionId> {
    let Some(Hint::HomeIssuer(issuer)) = &refusal.hint else { return None };
    policy.gateways.keys().find(|home| policy.region_issuers.get(*home) == Some(issuer))
}

/// Returns the refusal that names another home region for a global token, if requests may be forwarded
/// there. It applies also where this region could serve none of its own users.
#[must_use]
pub fn other_home_of_global(
    policy: &RegionPolicy,
    token: TokenFacts,
    now: UnixTime,
) -> Option<Refusal> {
    let refused = admit(policy, TokenRole::Subject, TokenType::AccessToken, token, now).err()?;
    forwarding_home(policy, &refused).is_some().then_some(refused)
}

/// Returns the same refusal for a token that claims to be of another region. Only that region can judge
/// it, so nothing is verified. A forger gains no more than by sending the request there.
#[must_use]
pub fn other_home_of_regional(policy: &RegionPolicy, text: &str) -> Option<Refusal> {
    let issuer = UnverifiedJws::parse(text).ok()?.issuer()?.to_owned();
    let refused = refusal::HOME_REGION_ELSEWHERE.because("`iss` of the token is another region");
    let refused = Refusal { hint: Some(Hint::HomeIssuer(issuer)), ..refused };
    forwarding_home(policy, &refused).is_some().then_some(refused)
}
