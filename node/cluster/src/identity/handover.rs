//! Shares a key with another region: the key is encrypted with HPKE (RFC 9180) and signed with the
//! region's identity key. [`exequatur_exchange::seal`] defines the content of the documents.

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use exequatur_core::{
    fixed::{FixedBytes, List},
    region::{RegionId, RegionNumber},
};
use exequatur_exchange::seal::{
    Handover, KeyOffer, KeyShare, OfferContent, Point, Route, StandInHandover, StandInShare,
};
use exequatur_keystore::{Secret32, Signer};
use exequatur_ledger::{EnvelopeError, IdentityKey};
use exequatur_policy::config::FederationSettings;
use rustls::crypto::{
    aws_lc_rs::hpke::DH_KEM_P256_HKDF_SHA256_AES_256,
    hpke::{EncapsulatedSecret, Hpke, HpkePrivateKey, HpkePublicKey},
};
use zeroize::Zeroizing;

use super::{LedgerSignError, federation_digest, sign_for_ledger};

/// The HPKE suite that all offers use.
static SUITE: &dyn Hpke = DH_KEM_P256_HKDF_SHA256_AES_256;

/// Reasons why a key document is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum HandoverError {
    #[error("it is not a valid {expected}: {fault}")]
    Malformed { expected: &'static str, fault: EnvelopeError },
    #[error("it belongs to another federation, not to `{federation}`")]
    OtherFederation { federation: String },
    #[error("it was created by this region: use an offer or a key from another region")]
    Own,
    #[error("the key is for region {reader}, but this is region {here}")]
    OtherReader { reader: RegionNumber, here: RegionNumber },
    #[error(
        "it was created by region {region}, which has no `identity` in federation.toml: admit \
         that region first, or copy `policy.toml` from `cluster.directory` in place of the file"
    )]
    RegionNotPinned { region: RegionNumber },
    #[error(
        "it is not signed by the identity key that federation.toml has for `{region}`: create it \
         again in that region, or correct `identity`"
    )]
    Signature { region: RegionId },
    #[error("the key has no version")]
    NoVersion,
    #[error("the offered key is not a valid P-256 point")]
    NoPoint,
    #[error(
        "it is encrypted for a key that this region does not have: create an offer with \
         `exequatur keys offer`, and have the key shared again with that offer"
    )]
    OtherOffer,
    #[error("it cannot be decrypted: the encrypted content was altered")]
    Unopened,
}

/// The cryptographic library could not create or encrypt a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cryptographic library failed to create an encryption key")]
pub struct HpkeFault;

/// Generates the private key of an offer.
///
/// # Errors
/// The cryptographic library failed.
pub fn draw_offered() -> Result<Secret32, HpkeFault> {
    let (_, private) = SUITE.generate_key_pair().map_err(|_| HpkeFault)?;
    let bytes = private.secret_bytes().try_into().map_err(|_| HpkeFault)?;
    Ok(Secret32::from_bytes(bytes))
}

/// Returns the public key of an offer.
///
/// # Errors
/// The secret is not a valid private key.
pub fn offered_key(secret: &Secret32) -> Result<Point, HpkeFault> {
    let private = PrivateKey::from_private_key(&ECDH_P256, secret.expose());
    let private = private.map_err(|_| HpkeFault)?;
    let public = private.compute_public_key().map_err(|_| HpkeFault)?;
    public.as_ref().try_into().map(FixedBytes).map_err(|_| HpkeFault)
}

/// Signs an offer.
///
/// # Errors
/// The key store did not sign.
pub async fn make_offer(
    signer: &dyn Signer,
    offering: OfferContent,
) -> Result<KeyOffer, LedgerSignError> {
    let signature = sign_for_ledger(signer, &offering.signing_bytes()).await?;
    Ok(KeyOffer { offering, signature })
}

/// Reads an offer, and returns it with the region that created it, which must be another region in
/// `federation.toml`.
pub fn check_offer<'s>(
    frame: &[u8],
    settings: &'s FederationSettings,
    here: RegionNumber,
) -> Result<(OfferContent, &'s RegionId), HandoverError> {
    let offer = KeyOffer::open(frame)
        .map_err(|fault| HandoverError::Malformed { expected: "key offer", fault })?;
    let OfferContent { federation, region, .. } = offer.offering;
    if federation != federation_digest(&settings.name) {
        return Err(HandoverError::OtherFederation { federation: settings.name.clone() });
    }
    if region == here {
        return Err(HandoverError::Own);
    }
    let (name, identity) = pinned_identity(settings, region)?;
    if !offer.verify(&identity) {
        return Err(HandoverError::Signature { region: name.clone() });
    }
    Ok((offer.offering, name))
}

/// Encrypts a key with the public key of an offer.
///
/// # Errors
/// The offered key is invalid, or the cryptographic library failed.
pub fn seal_to(
    offering: &OfferContent,
    route: Route,
    secret: &Secret32,
) -> Result<Handover, HandoverError> {
    let (encapsulated, sealed) = seal(offering, &route.info(), secret.expose())?;
    let sealed = sealed.try_into().map_err(|_| HandoverError::NoPoint)?;
    Ok(Handover { route, encapsulated, sealed: FixedBytes(sealed) })
}

/// Encrypts the secrets for a stand-in with the public key of its offer: the key for pseudonyms,
/// then all keys for digests, the oldest first.
///
/// # Errors
/// The offered key is invalid, or the cryptographic library failed.
pub fn seal_stand_in(
    offering: &OfferContent,
    route: Route,
    secrets: &[Secret32],
) -> Result<StandInHandover, HandoverError> {
    let bytes = secrets.iter().flat_map(|secret| *secret.expose());
    let bytes = Zeroizing::new(bytes.collect::<Vec<u8>>());
    let (encapsulated, sealed) = seal(offering, &StandInHandover::info(&route), &bytes)?;
    let (pieces, _) = sealed.as_chunks::<16>();
    let sealed = List::new(pieces.iter().copied().map(FixedBytes).collect());
    let sealed = sealed.map_err(|_| HandoverError::NoPoint)?;
    Ok(StandInHandover { route, encapsulated, sealed })
}

fn seal(
    offering: &OfferContent,
    info: &[u8],
    secret: &[u8],
) -> Result<(Point, Vec<u8>), HandoverError> {
    let reader = HpkePublicKey(offering.key.bytes().to_vec());
    let sealed = SUITE.seal(info, &[], secret, &reader);
    let (EncapsulatedSecret(encapsulated), sealed) = sealed.map_err(|_| HandoverError::NoPoint)?;
    let encapsulated = encapsulated.try_into().map_err(|_| HandoverError::NoPoint)?;
    Ok((FixedBytes(encapsulated), sealed))
}

/// Signs an encrypted key.
///
/// # Errors
/// The key store did not sign.
pub async fn make_share(
    signer: &dyn Signer,
    handover: Handover,
) -> Result<KeyShare, LedgerSignError> {
    let signature = sign_for_ledger(signer, &handover.signing_bytes()).await?;
    Ok(KeyShare { handover, signature })
}

/// Signs the encrypted secrets for a stand-in.
///
/// # Errors
/// The key store did not sign.
pub async fn make_stand_in_share(
    signer: &dyn Signer,
    handover: StandInHandover,
) -> Result<StandInShare, LedgerSignError> {
    let signature = sign_for_ledger(signer, &handover.signing_bytes()).await?;
    Ok(StandInShare { handover, signature })
}

/// Reads a key that another region shares with this one, and returns it with the name of that
/// region.
pub fn check_share<'s>(
    frame: &[u8],
    settings: &'s FederationSettings,
    here: RegionNumber,
) -> Result<(Handover, &'s RegionId), HandoverError> {
    let share = KeyShare::open(frame)
        .map_err(|fault| HandoverError::Malformed { expected: "key share", fault })?;
    let route = share.handover.route;
    let name = check_route(route, settings, here, |identity| share.verify(identity))?;
    Ok((share.handover, name))
}

/// Reads the secrets that another region shares with this one as its stand-in, and returns them
/// with the name of that region.
pub fn check_stand_in_share<'s>(
    frame: &[u8],
    settings: &'s FederationSettings,
    here: RegionNumber,
) -> Result<(StandInHandover, &'s RegionId), HandoverError> {
    let share = StandInShare::open(frame)
        .map_err(|fault| HandoverError::Malformed { expected: "stand-in share", fault })?;
    let route = share.handover.route;
    let name = check_route(route, settings, here, |identity| share.verify(identity))?;
    Ok((share.handover, name))
}

/// Checks that a document comes from another region to this one and has that region's signature.
/// Returns that region.
fn check_route(
    route: Route,
    settings: &FederationSettings,
    here: RegionNumber,
    is_signed: impl FnOnce(&IdentityKey) -> bool,
) -> Result<&RegionId, HandoverError> {
    let Route { federation, source, reader, .. } = route;
    if federation != federation_digest(&settings.name) {
        return Err(HandoverError::OtherFederation { federation: settings.name.clone() });
    }
    if source == here {
        return Err(HandoverError::Own);
    }
    if reader != here {
        return Err(HandoverError::OtherReader { reader, here });
    }
    let (name, identity) = pinned_identity(settings, source)?;
    if !is_signed(&identity) {
        return Err(HandoverError::Signature { region: name.clone() });
    }
    route.key_version().ok_or(HandoverError::NoVersion)?;
    Ok(name)
}

/// Decrypts a shared key with the private key of an offer.
///
/// # Errors
/// The key is encrypted for another offer, or was altered.
pub fn open_share(handover: &Handover, offered: &Secret32) -> Result<Secret32, HandoverError> {
    let Handover { route, encapsulated, sealed } = handover;
    let opened = open(route, &route.info(), encapsulated, sealed.bytes(), offered)?;
    let bytes = opened.as_slice().try_into().map_err(|_| HandoverError::Unopened)?;
    Ok(Secret32::from_bytes(bytes))
}

/// Decrypts the secrets for a stand-in. Returns the key for pseudonyms, and all keys for digests,
/// the oldest first.
///
/// # Errors
/// The secrets are encrypted for another offer, or were altered.
pub fn open_stand_in(
    handover: &StandInHandover,
    offered: &Secret32,
) -> Result<(Secret32, Vec<Secret32>), HandoverError> {
    let StandInHandover { route, encapsulated, sealed } = handover;
    let sealed: Vec<u8> = sealed.items().iter().flat_map(|piece| *piece.bytes()).collect();
    let info = StandInHandover::info(route);
    let opened = open(route, &info, encapsulated, &sealed, offered)?;
    let (secrets, rest) = opened.as_chunks::<32>();
    match secrets {
        [pairwise, digests @ ..]
            if rest.is_empty() && digests.len() == usize::from(route.version) =>
        {
            let digests = digests.iter().copied().map(Secret32::from_bytes).collect();
            Ok((Secret32::from_bytes(*pairwise), digests))
        }
        _ => Err(HandoverError::Unopened),
    }
}

fn open(
    route: &Route,
    info: &[u8],
    encapsulated: &Point,
    sealed: &[u8],
    offered: &Secret32,
) -> Result<Zeroizing<Vec<u8>>, HandoverError> {
    let key = offered_key(offered).map_err(|_| HandoverError::OtherOffer)?;
    let own = OfferContent { federation: route.federation, region: route.reader, key };
    if own.digest() != route.offered {
        return Err(HandoverError::OtherOffer);
    }
    let encapsulated = EncapsulatedSecret(encapsulated.bytes().to_vec());
    let private = HpkePrivateKey::from(offered.expose().to_vec());
    let opened = SUITE.open(&encapsulated, info, &[], sealed, &private);
    Ok(Zeroizing::new(opened.map_err(|_| HandoverError::Unopened)?))
}

fn pinned_identity(
    settings: &FederationSettings,
    region: RegionNumber,
) -> Result<(&RegionId, IdentityKey), HandoverError> {
    let known = settings.region(region).and_then(|(name, known)| Some((name, known.identity?)));
    known.ok_or(HandoverError::RegionNotPinned { region })
}

#[cfg(test)]
#[path = "handover_test.rs"]
mod tests;
