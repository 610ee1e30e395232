//! The text of an exchanged token, which is the largest thing that a node keeps for a user.

use std::fmt;

use exequatur_verify::jose::{base64url, from_base64url};

use crate::introspection::ActiveClaims;

/// The text of a token, in about half of its size. A JWT is kept without its base64url encoding, and without
/// the members that its [`ActiveClaims`] repeat. So it can be unpacked only with the same claims.
pub struct PackedText(Packing);

enum Packing {
    Jws(PackedJws),
    Plain(Box<str>),
}

struct PackedJws {
    /// The header, the signature, and the parts of the payload that the claims lack.
    bytes: Box<[u8]>,
    header_len: u16,
    signature_len: u16,
    payload: Box<[Run]>,
}

/// A part of a payload: the next bytes of the claims' JSON, followed by the next bytes of its own.
#[derive(Clone, Copy, Default)]
struct Run {
    repeated: u16,
    own: u16,
}

impl PackedText {
    /// Packs any text.
    #[must_use]
    pub fn new(text: &str, claims: &ActiveClaims) -> Self {
        // A signature covers the text, so another notation of the same bytes would not do.
        let packed = PackedJws::new(text, claims.json().as_bytes())
            .filter(|packed| packed.unpack("", claims.json().as_bytes()).as_deref() == Some(text));
        Self(packed.map_or_else(|| Packing::Plain(text.into()), Packing::Jws))
    }

    /// Returns `prefix`, followed by the text. `claims` must be those with which it was packed. Returns
    /// `None` if they are too short for that.
    #[must_use]
    pub fn unpack(&self, prefix: &str, claims: &ActiveClaims) -> Option<String> {
        match &self.0 {
            Packing::Jws(packed) => packed.unpack(prefix, claims.json().as_bytes()),
            Packing::Plain(text) => Some([prefix, text].concat()),
        }
    }

    /// Returns the memory that the text takes besides this value, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match &self.0 {
            Packing::Jws(packed) => packed.bytes.len() + size_of_val(&*packed.payload),
            Packing::Plain(text) => text.len(),
        }
    }
}

impl PackedJws {
    /// Returns `None` unless the text has three parts in base64url, of less than 64 KiB each.
    fn new(text: &str, mut claims: &[u8]) -> Option<Self> {
        let parts: Vec<Vec<u8>> = text.split('.').map(from_base64url).collect::<Option<_>>()?;
        let [header, payload, signature] = parts.as_slice() else { return None };
        let mut bytes = [header.as_slice(), signature].concat();
        let mut runs = Vec::new();
        let mut run = Run::default();
        // The claims have most members of the payload, in the same order and notation.
        for member in payload.split_inclusive(|byte| *byte == b',') {
            let length = u16::try_from(member.len()).ok()?;
            if let Some(rest) = claims.strip_prefix(member) {
                if run.own > 0 {
                    runs.push(std::mem::take(&mut run));
                }
                claims = rest;
                run.repeated = run.repeated.checked_add(length)?;
            } else {
                bytes.extend_from_slice(member);
                run.own = run.own.checked_add(length)?;
            }
        }
        runs.push(run);
        // Copies, because an allocator may leave the spare capacity with a vector that is shrunk.
        Some(Self {
            bytes: bytes.as_slice().into(),
            header_len: header.len().try_into().ok()?,
            signature_len: signature.len().try_into().ok()?,
            payload: runs.as_slice().into(),
        })
    }

    fn unpack(&self, prefix: &str, mut claims: &[u8]) -> Option<String> {
        let mut own = &*self.bytes;
        let header = own.split_off(..usize::from(self.header_len))?;
        let signature = own.split_off(..usize::from(self.signature_len))?;
        let mut payload = Vec::with_capacity(claims.len() + own.len());
        for run in &self.payload {
            payload.extend_from_slice(claims.split_off(..usize::from(run.repeated))?);
            payload.extend_from_slice(own.split_off(..usize::from(run.own))?);
        }
        let [header, payload, signature] = [header, &payload, signature].map(base64url);
        Some([prefix, &header, ".", &payload, ".", &signature].concat())
    }
}

impl fmt::Debug for PackedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PackedText(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Map, Value, json};

    use super::*;

    fn jwt(payload: &Value) -> String {
        format!("AAAA.{}.BBBB", base64url(payload.to_string().as_bytes()))
    }

    fn members() -> impl Strategy<Value = Map<String, Value>> {
        let members = prop::collection::btree_map("[a-d]", "[a,\"]{0,2}", 0..4);
        members.prop_map(|all| all.into_iter().map(|(name, text)| (name, json!(text))).collect())
    }

    proptest! {
        #[test]
        fn every_text_is_unpacked_as_it_was(
            other in "([AQw_=é]{0,4}\\.){0,3}[AQw]{0,4}",
            payload in members(),
            claims in members(),
        ) {
            let claims = ActiveClaims::new(claims);
            for text in [other, jwt(&payload.into())] {
                let unpacked = PackedText::new(&text, &claims).unpack("Bearer ", &claims);
                prop_assert_eq!(unpacked, Some(format!("Bearer {text}")));
            }
        }
    }

    #[test]
    fn the_members_that_the_claims_repeat_take_no_room() {
        let long = "x".repeat(1_000);
        let text = jwt(&json!({ "aud": long, "exq": 1, "iss": long, "status": 2 }));
        let claims = json!({ "aud": long, "iss": long });
        let claims = ActiveClaims::new(claims.as_object().unwrap().clone());
        let packed = PackedText::new(&text, &claims);
        assert!(packed.bytes() < 40, "{}", packed.bytes());
        assert_eq!(packed.unpack("", &claims), Some(text));
    }
}
