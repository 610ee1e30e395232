//! Keys as objects in a slot: created, found by label and id, read and checked.
//!
//! A key pair has the label `exequatur REGION PURPOSE ALGORITHM TIME`, where `TIME` is its creation
//! time. Its `CKA_ID` contains the bytes of its RFC 7638 thumbprint. Its private key was generated
//! inside the device, is sensitive and was never extractable. Keys that do not meet all of these
//! conditions are refused, not repaired.

use cryptoki::{
    error::RvError,
    object::{Attribute, AttributeType, ObjectClass, ObjectHandle},
    session::Session,
};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_verify::jose::{Algorithm, PublicKey, from_base64url};

use super::{
    super::{KeyStoreError, Purpose},
    device::DeviceError,
    mechanisms, return_code,
};
use crate::remote::KeyReference;

/// The prefix of all labels of this service.
const LABEL_PREFIX: &str = "exequatur ";
/// The label of a key pair during its creation. After a crash, such a pair remains in the slot but
/// is never used.
const LABEL_UNFINISHED: &str = "exequatur-unfinished";
/// The label of a session's own copy of a key.
pub(super) const LABEL_COPY: &str = "exequatur-copy";

/// Returns the common prefix of the labels of a purpose's key pairs.
pub(super) fn family(region: &RegionId, purpose: Purpose) -> String {
    format!("{LABEL_PREFIX}{region} {purpose}")
}

/// Returns the family of a label: its first three words.
pub(super) fn label_family(label: &str) -> &str {
    let end = label.match_indices(' ').nth(2).map_or(label.len(), |(end, _)| end);
    label.split_at(end).0
}

/// Returns the label of a key pair that is created at `now`.
pub(super) fn label(family: &str, algorithm: Algorithm, now: UnixTime) -> String {
    let seconds = i64::try_from(now.seconds()).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    format!("{family} {} {time}", algorithm.as_str())
}

/// Returns the algorithm and the creation time in the label of a key pair, if the label belongs to
/// the family. A key without a time counts as the oldest.
fn parse_label(label: &str, family: &str) -> Option<(Algorithm, UnixTime)> {
    let rest = label.strip_prefix(family)?.strip_prefix(' ')?;
    let (name, time) = rest.split_once(' ').map_or((rest, None), |(name, time)| (name, Some(time)));
    let algorithm = Algorithm::ALL.into_iter().find(|algorithm| algorithm.as_str() == name)?;
    let Some(time) = time else { return Some((algorithm, UnixTime::default())) };
    let seconds = time.parse::<jiff::Timestamp>().ok()?.as_second();
    Some((algorithm, UnixTime::from_seconds(u64::try_from(seconds).unwrap_or_default())))
}

/// Returns the label of the key that encrypts the region's secrets.
pub(super) fn store_label(region: &RegionId) -> String {
    format!("{LABEL_PREFIX}{region} store")
}

/// Returns the name of another region that has keys in the slot, if there is one.
pub(super) fn foreign_region(
    session: &Session,
    region: &RegionId,
) -> Result<Option<String>, DeviceError> {
    let private = [Attribute::Class(ObjectClass::PRIVATE_KEY)];
    for object in session.find_objects(&private)? {
        let label = bytes(session, object, AttributeType::Label)?;
        let label = String::from_utf8_lossy(&label);
        let owner = label.strip_prefix(LABEL_PREFIX).and_then(|rest| rest.split(' ').next());
        if let Some(owner) = owner.filter(|owner| *owner != region.as_str()) {
            return Ok(Some(owner.to_owned()));
        }
    }
    Ok(None)
}

/// A key pair of the slot.
pub(super) struct FoundKey {
    pub(super) key: KeyReference,
    pub(super) public: PublicKey,
    pub(super) made_at: UnixTime,
}

/// Returns the key pairs of a family.
pub(super) fn find(
    session: &Session,
    slot: &str,
    family: &str,
) -> Result<Vec<FoundKey>, KeyStoreError> {
    let concerning = |error: DeviceError| error.into_key_store_error(family, slot);
    let private = [Attribute::Class(ObjectClass::PRIVATE_KEY)];
    let objects = session.find_objects(&private).map_err(|error| concerning(error.into()))?;
    let mut found = Vec::new();
    for object in objects {
        let label = bytes(session, object, AttributeType::Label).map_err(concerning)?;
        let Ok(label) = String::from_utf8(label) else { continue };
        if let Some((algorithm, made_at)) = parse_label(&label, family) {
            let (key, public) = check_private_key(session, slot, object, &label, algorithm)?;
            found.push(FoundKey { key, public, made_at });
        }
    }
    Ok(found)
}

/// Returns the public key of a known key pair, if the pair still exists and is valid.
pub(super) fn reread(
    session: &Session,
    slot: &str,
    key: &KeyReference,
) -> Result<Option<PublicKey>, KeyStoreError> {
    let label = key.label.as_str();
    let with_id = Attribute::Id(key.id.into());
    let private = only(session, slot, label, ObjectClass::PRIVATE_KEY, with_id)?;
    let examined =
        private.map(|private| check_private_key(session, slot, private, label, key.algorithm));
    Ok(examined.transpose()?.map(|(_, public)| public))
}

/// Checks a private key and returns its public key.
fn check_private_key(
    session: &Session,
    slot: &str,
    private: ObjectHandle,
    label: &str,
    algorithm: Algorithm,
) -> Result<(KeyReference, PublicKey), KeyStoreError> {
    let concerning = |error: DeviceError| error.into_key_store_error(label, slot);
    let not_itself = |detail| KeyStoreError::NotItself { key: label.to_owned(), detail };
    let id = bytes(session, private, AttributeType::Id).map_err(concerning)?;
    let with_id = || Attribute::Id(id.clone());
    // A second private key with the same id could be found instead of this one.
    only(session, slot, label, ObjectClass::PRIVATE_KEY, with_id())?;
    let public = only(session, slot, label, ObjectClass::PUBLIC_KEY, with_id())?;
    let public = public.ok_or_else(|| not_itself("its public key is not in the slot"))?;
    let public = public_key(session, public, algorithm).map_err(concerning)?;
    let public = public.ok_or_else(|| not_itself("its public key has another type"))?;
    let id = thumbprint(&public).filter(|thumbprint| thumbprint.as_slice() == id);
    let id = id.ok_or_else(|| not_itself("its id is not the thumbprint of its public key"))?;
    check_attributes(session, private).map_err(concerning)?;
    Ok((KeyReference { label: label.to_owned(), id, algorithm }, public))
}

/// Returns the handle of a known key in this session.
pub(super) fn find_again(
    session: &Session,
    key: &KeyReference,
) -> Result<ObjectHandle, DeviceError> {
    let template = [
        Attribute::Class(ObjectClass::PRIVATE_KEY),
        Attribute::Id(key.id.to_vec()),
        Attribute::Label(key.label.as_str().into()),
    ];
    let found = session.find_objects(&template)?;
    let [handle] = *found.as_slice() else { return Err(DeviceError::KeyAbsent) };
    // Label and id can be given to another object, so the attributes are checked at each lookup.
    check_attributes(session, handle)?;
    Ok(handle)
}

/// Returns whether the key is gone while another key of its family is in the slot. A library that has
/// lost its device or its login finds neither.
pub(super) fn is_superseded(session: &Session, key: &KeyReference) -> Result<bool, DeviceError> {
    let mut has_other = false;
    for object in session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY)])? {
        if bytes(session, object, AttributeType::Id)? == key.id {
            return Ok(false);
        }
        let label = bytes(session, object, AttributeType::Label)?;
        has_other |= label_family(&String::from_utf8_lossy(&label)) == label_family(&key.label);
    }
    Ok(has_other)
}

/// Creates a key pair with this label and returns its id. The session must have write access.
pub(super) fn create(
    session: &Session,
    label: &str,
    algorithm: Algorithm,
) -> Result<[u8; 32], DeviceError> {
    // The id is the thumbprint, which is known only after the generation. Until it is set, the pair
    // has a label that no node searches for.
    let (public, private) = mechanisms::generate(session, LABEL_UNFINISHED, algorithm)?;
    let named = name(session, public, private, label, algorithm);
    if named.is_err() {
        // No search would find the incomplete pair, and the device has limited space.
        for half in [private, public] {
            if let Err(error) = session.destroy_object(half) {
                let error = return_code::describe_error(&error);
                tracing::warn!(%error, "an incomplete key pair remains in the slot");
            }
        }
    }
    named
}

fn name(
    session: &Session,
    public: ObjectHandle,
    private: ObjectHandle,
    label: &str,
    algorithm: Algorithm,
) -> Result<[u8; 32], DeviceError> {
    let key = public_key(session, public, algorithm)?;
    let unreadable = || DeviceError::Failed("the public key cannot be read".to_owned());
    let id = key.as_ref().and_then(thumbprint).ok_or_else(unreadable)?;
    let name = [Attribute::Id(id.into()), Attribute::Label(label.into())];
    // The private key gets its label last, because the pair can be found only by that label.
    session.update_attributes(public, &name)?;
    session.update_attributes(private, &name)?;
    Ok(id)
}

/// Destroys a key pair. The session must have write access.
pub(super) fn destroy(session: &Session, id: [u8; 32]) -> Result<(), DeviceError> {
    // The private key is destroyed first. If the device fails in between, the remaining public key
    // is harmless.
    for class in [ObjectClass::PRIVATE_KEY, ObjectClass::PUBLIC_KEY] {
        for object in session.find_objects(&[Attribute::Class(class), Attribute::Id(id.into())])? {
            session.destroy_object(object)?;
        }
    }
    Ok(())
}

/// The attributes that [`check_attributes`] verifies for every key in use.
pub(super) const ATTRIBUTES: [&str; 5] =
    ["sensitive", "always sensitive", "not extractable", "never extractable", "local"];

/// Checks that the key was generated inside the device and cannot leave it.
pub(super) fn check_attributes(session: &Session, key: ObjectHandle) -> Result<(), DeviceError> {
    let kinds = [
        AttributeType::Sensitive,
        AttributeType::AlwaysSensitive,
        AttributeType::Extractable,
        AttributeType::NeverExtractable,
        AttributeType::Local,
    ];
    let values = session.get_attributes(key, &kinds)?;
    let expectations = [
        (Attribute::Sensitive(true), "it is not sensitive"),
        (Attribute::AlwaysSensitive(true), "it was not always sensitive"),
        (Attribute::Extractable(false), "it is extractable"),
        (Attribute::NeverExtractable(true), "it was extractable once"),
        (Attribute::Local(true), "it was not generated inside the device"),
    ];
    for (expected, reason) in expectations {
        // An attribute that the device does not report counts as invalid.
        if !values.contains(&expected) {
            return Err(DeviceError::KeyExposed(reason));
        }
    }
    Ok(())
}

/// Returns the only object with this class and attribute, or `None` if there is none.
pub(super) fn only(
    session: &Session,
    slot: &str,
    label: &str,
    class: ObjectClass,
    attribute: Attribute,
) -> Result<Option<ObjectHandle>, KeyStoreError> {
    let found = session.find_objects(&[Attribute::Class(class), attribute]);
    let found =
        found.map_err(|error| DeviceError::from(error).into_key_store_error(label, slot))?;
    match *found.as_slice() {
        [] => Ok(None),
        [object] => Ok(Some(object)),
        _ => Err(KeyStoreError::Ambiguous { key: label.to_owned(), count: found.len() }),
    }
}

/// Reads a public key. Returns `None` if its type does not fit the algorithm.
pub(super) fn public_key(
    session: &Session,
    object: ObjectHandle,
    algorithm: Algorithm,
) -> Result<Option<PublicKey>, DeviceError> {
    let read = |kind| bytes(session, object, kind);
    Ok(match algorithm {
        Algorithm::Es256 => point(&read(AttributeType::EcPoint)?, 65)
            .and_then(|point| PublicKey::p256_from_point(point).ok()),
        Algorithm::EdDsa => point(&read(AttributeType::EcPoint)?, 32)
            .and_then(|point| point.try_into().ok())
            .and_then(|point| PublicKey::ed25519(point).ok()),
        Algorithm::Ps256 | Algorithm::Rs256 => {
            let modulus = read(AttributeType::Modulus)?;
            let exponent = read(AttributeType::PublicExponent)?;
            PublicKey::rsa(without_leading_zeros(&modulus), without_leading_zeros(&exponent)).ok()
        }
    })
}

/// Returns a curve point of `length` bytes. Depending on the device, the value is raw or wrapped in
/// a DER OCTET STRING.
fn point(value: &[u8], length: usize) -> Option<&[u8]> {
    const OCTET_STRING: u8 = 0x04;
    // The length decides, because an uncompressed point also begins with 0x04.
    if value.len() == length {
        return Some(value);
    }
    let header = [OCTET_STRING, u8::try_from(length).ok()?];
    value.strip_prefix(&header).filter(|point| point.len() == length)
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    number.get(zeros..).unwrap_or_default()
}

fn thumbprint(key: &PublicKey) -> Option<[u8; 32]> {
    from_base64url(key.thumbprint().as_str())?.try_into().ok()
}

/// Returns an attribute that contains bytes. The result is empty if the object does not have the
/// attribute.
fn bytes(
    session: &Session,
    object: ObjectHandle,
    kind: AttributeType,
) -> Result<Vec<u8>, DeviceError> {
    let mut values = match session.get_attributes(object, &[kind]) {
        Ok(values) => values,
        Err(cryptoki::error::Error::Pkcs11(RvError::AttributeTypeInvalid, _)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    Ok(match values.pop() {
        Some(
            Attribute::EcPoint(value)
            | Attribute::Id(value)
            | Attribute::Label(value)
            | Attribute::Modulus(value)
            | Attribute::PublicExponent(value),
        ) => value,
        _ => Vec::new(),
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn ec_point_is_accepted_raw_or_der_wrapped() {
        let raw: Vec<u8> = std::iter::once(0x04).chain(1..=64).collect();
        let wrapped = [&[0x04, 65], raw.as_slice()].concat();
        assert_eq!(point(&raw, 65), Some(raw.as_slice()));
        assert_eq!(point(&wrapped, 65), Some(raw.as_slice()));
        let longer = [wrapped.as_slice(), &[0]].concat();
        let other_tag = [&[0x03, 65], raw.as_slice()].concat();
        for bad in [&[][..], &raw[1..], &wrapped[..66], &longer, &other_tag, &[0x04]] {
            assert_eq!(point(bad, 65), None, "{} bytes", bad.len());
        }
        assert_eq!(point(&[7; 32], 32), Some(&[7; 32][..]));
        assert_eq!(point(&[&[0x04, 32][..], &[7; 32]].concat(), 32), Some(&[7; 32][..]));
    }

    #[test]
    fn labels_name_region_purpose_algorithm_and_time() {
        let region = RegionId::new("eu-central").unwrap();
        let family = family(&region, Purpose::AccessToken);
        let made = UnixTime::from_seconds(1_781_524_800);
        let label = label(&family, Algorithm::Es256, made);
        assert_eq!(label, "exequatur eu-central access_token ES256 2026-06-15T12:00:00Z");
        assert_eq!(parse_label(&label, &family), Some((Algorithm::Es256, made)));
        assert_eq!(
            (label_family(&label), label_family(&family)),
            (family.as_str(), family.as_str())
        );
        let without_time = format!("{family} PS256");
        let first = Some((Algorithm::Ps256, UnixTime::default()));
        assert_eq!(parse_label(&without_time, &family), first);
        for other in [&family, "x", &format!("{family} ES512"), &format!("{family} ES256 soon")] {
            assert_eq!(parse_label(other, &family), None, "{other}");
        }
        assert_eq!(store_label(&region), "exequatur eu-central store");
    }
}
