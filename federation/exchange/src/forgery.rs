//! Tokens that have a valid signature of a region, but that none of its nodes has issued.
//!
//! Such a token proves that the signing key was used outside of a node. A finding pages an operator, so it
//! always needs a signature that was verified with a key that is still valid.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::KeyThumbprint;
use exequatur_verify::jose::{JwkSet, UnverifiedJws, from_base64url};

use crate::{seal::UnsealError, token::RegionalToken};

/// The proof that a signing key was misused. It contains nothing that the forger has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is forged: its signature is valid, but {fault}")]
pub struct Forgery {
    /// The region that owns the key. For the token of a stand-in, that is the stand-in.
    pub region: RegionNumber,
    /// The key that has signed the token.
    pub kid: KeyThumbprint,
    /// What gives the token away.
    pub fault: ForgeryFault,
}

/// What shows that no node has issued a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ForgeryFault {
    #[error("a claim that all tokens of regions have is missing or is not valid")]
    Incomplete,
    #[error(transparent)]
    Seal(UnsealError),
}

impl Forgery {
    /// Examines a token whose signature was verified, and which was opened.
    #[must_use]
    pub fn find(token: &RegionalToken) -> Option<Self> {
        let error = token.sealed().err().filter(|error| error.proves_forgery())?;
        let region = token.signer()?;
        Some(Self { region, kid: thumbprint(token.key()?)?, fault: ForgeryFault::Seal(error) })
    }

    /// Examines a JWS that may lack claims without which its trailer cannot even be tried. `keys` are those
    /// with which `region` signs as `issuer`, and `typs` the values of `typ` that it gives to tokens with a
    /// trailer. The signature of a complete token is not verified a second time.
    #[must_use]
    pub fn find_incomplete(
        jws: &UnverifiedJws,
        keys: &JwkSet,
        typs: &[&str],
        (region, issuer): (RegionNumber, &str),
    ) -> Option<Self> {
        let is_claimed = typs.contains(&jws.typ()?) && jws.issuer() == Some(issuer);
        if !is_claimed || RegionalToken::read(jws, typs, issuer).is_some() {
            return None;
        }
        let kid = jws.kid()?;
        let jwk = keys.select(Some(kid))?;
        jws.verify(&jwk.key, jwk.declared?).ok()?;
        Some(Self { region, kid: thumbprint(kid)?, fault: ForgeryFault::Incomplete })
    }
}

/// Reads the `kid` of a region's key.
pub(crate) fn thumbprint(kid: &str) -> Option<KeyThumbprint> {
    from_base64url(kid)?.try_into().ok().map(FixedBytes)
}
