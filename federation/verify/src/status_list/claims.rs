//! The claims of a signed list (draft section 5.1) and the address of a list.

use exequatur_core::time::{Ttl, UnixTime};
use serde_json::{Value, json};

use super::{ListId, StatusArray, StatusListError};
use crate::jose::BACKDATING;

/// Media type of a signed list.
pub const MEDIA_TYPE: &str = "application/statuslist+jwt";

/// Returns the URL of a list. The tokens of the list contain the same text, byte for byte.
#[must_use]
pub fn uri(issuer: &str, list: ListId) -> String {
    format!("{issuer}/statuslists/{list}")
}

/// The data of one published version of a list.
#[derive(Clone, Copy, Debug)]
pub struct Publication<'a> {
    /// The region's issuer.
    pub issuer: &'a str,
    /// The id of the list.
    pub list: ListId,
    /// The time of the signature. `iat` is [earlier](BACKDATING).
    pub issued: UnixTime,
    /// The time when this version expires (`exp`).
    pub expires: UnixTime,
    /// The time for which a copy may be used before it must be fetched again (`ttl`).
    pub ttl: Ttl,
    /// The time up to which all revocations are included, or `None` if it is unknown.
    pub as_of: Option<UnixTime>,
}

impl Publication<'_> {
    /// Returns the payload to sign.
    ///
    /// # Errors
    /// [`StatusListError::Compress`] if the array cannot be compressed.
    pub fn payload(&self, array: &StatusArray) -> Result<Value, StatusListError> {
        let mut payload = json!({
            "iss": self.issuer,
            "sub": uri(self.issuer, self.list),
            "iat": self.issued.minus(BACKDATING),
            "exp": self.expires,
            "ttl": self.ttl,
            "status_list": {
                "bits": array.size().bits(),
                "lst": array.encode()?,
                "aggregation_uri": format!("{}/statuslists", self.issuer),
            },
        });
        if let (Some(as_of), Some(claims)) = (self.as_of, payload.as_object_mut()) {
            claims.insert("as_of".to_owned(), json!(as_of));
        }
        Ok(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status_list::{ARRAY_BYTES_MAX, Marks, StatusReference};

    #[test]
    fn token_reference_resolves_in_its_list() {
        let issuer = "https://eu.example/eu";
        let status = StatusReference { list: ListId::new(0xab), index: 77 };
        let mut marks = Marks::default();
        marks.add(77);
        let publication = Publication {
            issuer,
            list: status.list,
            issued: UnixTime::from_seconds(1_000),
            expires: UnixTime::from_seconds(1_300),
            ttl: Ttl::from_seconds(60),
            as_of: Some(UnixTime::from_seconds(990)),
        };
        let payload = publication.payload(&StatusArray::from_marks(&marks)).unwrap();
        let claim = &status.to_claim(issuer)["status_list"];
        assert_eq!(payload["sub"], claim["uri"]);
        assert_eq!([&payload["iat"], &payload["exp"], &payload["ttl"]], [995, 1_300, 60]);
        assert_eq!(payload["as_of"], 990);
        let list = &payload["status_list"];
        assert_eq!(list["aggregation_uri"], "https://eu.example/eu/statuslists");
        let bits = list["bits"].as_u64().unwrap();
        let lst = list["lst"].as_str().unwrap();
        let array = StatusArray::decode(bits, lst, ARRAY_BYTES_MAX).unwrap();
        assert_eq!(array.status(claim["idx"].as_u64().unwrap()), Some(1));
        assert_eq!(array.status(76), Some(0));
    }
}
