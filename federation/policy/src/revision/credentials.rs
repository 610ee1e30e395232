//! The credentials that authenticate clients: secrets, keys, certificates, and the identities of
//! workloads.

use std::collections::BTreeMap;

use exequatur_verify::jose::Jwk;

use crate::{
    client::{
        CertificateName, Client, ClientAuth, ClientKeys, KnownCertificate, SecretHash,
        WorkloadSubject,
    },
    content::Fingerprint,
    region_policy::RegionPolicy,
};

/// The credentials of a region's clients, each with a description, such as "a secret of `billing`".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials(BTreeMap<Fingerprint, String>);

impl Credentials {
    /// Collects the credentials of a policy.
    #[must_use]
    pub fn new(policy: &RegionPolicy) -> Self {
        let of_client = |client: &Client| {
            let (kind, fingerprints) = fingerprints(client);
            let words = format!("{kind} of `{}`", client.id);
            fingerprints.into_iter().map(move |fingerprint| (fingerprint, words.clone()))
        };
        Self(policy.clients.values().flat_map(of_client).collect())
    }

    /// Returns those that `other` does not have.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let rest = self.0.iter().filter(|(fingerprint, _)| !other.0.contains_key(fingerprint));
        Self(rest.map(|(fingerprint, words)| (*fingerprint, words.clone())).collect())
    }

    /// Returns each fingerprint with its description.
    pub fn iter(&self) -> impl Iterator<Item = (&Fingerprint, &str)> {
        self.0.iter().map(|(fingerprint, words)| (fingerprint, words.as_str()))
    }
}

/// Returns the fingerprint of a secret's hash.
#[must_use]
pub fn secret_fingerprint(hash: &SecretHash) -> Fingerprint {
    Fingerprint::new(&hash.hash)
}

/// Returns the kind of a client's credentials, and their fingerprints. A secret or a certificate is
/// the same credential under any client's name. What several clients can share counts for each.
fn fingerprints(client: &Client) -> (&'static str, Vec<Fingerprint>) {
    let shared = |parts: &[&[u8]]| {
        let id = client.id.as_str().as_bytes();
        Fingerprint::new(&[&[id], parts].concat().join(&0))
    };
    match &client.auth {
        ClientAuth::Secret { hashes, .. } => {
            ("a secret", hashes.iter().map(secret_fingerprint).collect())
        }
        ClientAuth::Attested { attester: keys, .. } | ClientAuth::PrivateKeyJwt { keys, .. } => {
            match keys {
                ClientKeys::Listed(set) => {
                    let keys = set.keys().iter().map(Jwk::thumbprint);
                    ("a key", keys.map(|key| shared(&[key.as_str().as_bytes()])).collect())
                }
                ClientKeys::Published(url) => {
                    ("the URL of the keys", vec![shared(&[url.as_bytes()])])
                }
            }
        }
        ClientAuth::Certificate(KnownCertificate::Itself(digests)) => {
            ("a certificate", digests.iter().map(|digest| Fingerprint(*digest)).collect())
        }
        ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, name }) => {
            let (CertificateName::Dns(name) | CertificateName::Uri(name)) = name;
            let signed = authorities.iter().map(|der| shared(&[name.as_bytes(), der]));
            ("a certificate authority", signed.collect())
        }
        ClientAuth::Workload(workload) => {
            let subject = match &workload.subject {
                WorkloadSubject::Any => "",
                WorkloadSubject::Exact(subject) | WorkloadSubject::Prefix(subject) => subject,
            };
            ("the workload", vec![shared(&[workload.provider.as_bytes(), subject.as_bytes()])])
        }
    }
}

#[cfg(test)]
impl Credentials {
    pub(super) fn from_words(words: &[&str]) -> Self {
        Self(
            words
                .iter()
                .map(|word| (Fingerprint::new(word.as_bytes()), (*word).to_owned()))
                .collect(),
        )
    }
}
