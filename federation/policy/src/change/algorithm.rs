//! Finds the resources whose tokens get another signature algorithm, and says how their services survive it.
//!
//! Spring Security takes its algorithms from the RSA and EC keys that the JWK set has at its first token.
//! Afterwards it fetches new keys, but accepts no other algorithm until it is restarted.

use std::collections::BTreeMap;

use exequatur_ledger::rotation::PUBLISHED_BEFORE;
use exequatur_verify::jose::Algorithm;

use crate::{config::CompiledConfig, region_policy::TokenForm};

/// The resources whose tokens change to one algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlgorithmChange {
    /// The new algorithm.
    pub algorithm: Algorithm,
    /// `true` if it is `keys.access_token.algorithm`, and `false` if the resources name it themselves.
    pub is_default: bool,
    /// The ids of the resources.
    pub resources: Vec<String>,
    /// The regions that stand in for this one, if the algorithm is new to their terms.
    pub stand_ins: Vec<String>,
}

impl AlgorithmChange {
    /// Returns the changes from `old` to `new`. A new resource counts only if its algorithm is new to the
    /// region, because its service may have fetched the JWK set already.
    #[must_use]
    pub fn between(old: &CompiledConfig, new: &CompiledConfig) -> Vec<Self> {
        let old_keys = &old.settings.keys;
        let mut changed: BTreeMap<(Algorithm, bool), Vec<String>> = BTreeMap::new();
        for (name, resource) in &new.policy.resources {
            let algorithm = resource.algorithm.unwrap_or(new.settings.keys.algorithm);
            let is_changed = match old.policy.resources.get(name) {
                // With the same algorithm, the tokens may still move to keys that do not exist yet.
                Some(before) => {
                    before.algorithm.unwrap_or(old_keys.algorithm) != algorithm
                        || before.algorithm != resource.algorithm
                }
                None => {
                    algorithm != old_keys.algorithm && !old_keys.of_resources.contains(&algorithm)
                }
            };
            if is_changed && resource.form != TokenForm::Opaque {
                let group = (algorithm, resource.algorithm.is_none());
                changed.entry(group).or_default().push(resource.id.clone());
            }
        }
        let changes = changed.into_iter().map(|((algorithm, is_default), resources)| {
            let is_new =
                algorithm != old_keys.algorithm && !old_keys.of_resources.contains(&algorithm);
            let stand_ins = new.policy.stand_ins.iter().filter(|_| is_new);
            let stand_ins = stand_ins.map(ToString::to_string).collect();
            Self { algorithm, is_default, resources, stand_ins }
        });
        changes.collect()
    }

    /// Says which services will fail, and the order of steps that avoids it.
    #[must_use]
    pub fn warning(&self) -> String {
        let name = self.algorithm.as_str();
        let resources = self.resources.join(", ");
        let minutes = PUBLISHED_BEFORE.seconds() / 60;
        let spring = format!(
            "Spring fixes its algorithms at its first token, so it fails unless the JWK set had a key for \
             {name} by then"
        );
        let advice = match (self.algorithm, self.is_default) {
            (Algorithm::EdDsa, _) => format!(
                "Spring refuses {name}, and so does zitadel/oidc by default. To avoid that, first give their \
                 resources `algorithm = \"RS256\"`, as the plan for that change says, and let the other \
                 services accept {name} too"
            ),
            // The keys for introspection responses put this algorithm into every JWK set.
            (Algorithm::Es256, _) => format!(
                "Spring with `jwk-set-uri` accepts only RS256 by default. To avoid that, let the services \
                 accept {name} too (Spring: `jws-algorithms`), restart them, and then apply"
            ),
            (Algorithm::Ps256 | Algorithm::Rs256, false) => format!(
                "{spring}, and jwx fails until it has the key. To avoid that: 1. run `exequatur init` on \
                 every machine, with the new file, which publishes the keys; 2. wait {minutes} minutes after \
                 the last one; 3. let the services accept {name} too, and restart those that use \
                 Spring; 4. apply"
            ),
            (Algorithm::Ps256 | Algorithm::Rs256, true) => format!(
                "{spring}. To avoid that, keep `keys.access_token.algorithm` for now, and: 1. give one \
                 resource `algorithm = \"{name}\"` in the file, and run `exequatur init`, which publishes \
                 such keys; 2. let the services accept {name} too, and restart those that use Spring; \
                 3. take that line out, change `keys.access_token.algorithm`, and apply. Until the keys \
                 have rotated, even resources that name {name} then get the old algorithm: if a service \
                 cannot accept both, give each resource an `algorithm` instead"
            ),
        };
        let abroad = if self.stand_ins.is_empty() {
            String::new()
        } else {
            format!(
                ". A stand-in signs with {name} too, and must approve that: after your apply, {} cannot \
                 serve these resources until `exequatur approve` has run there. The failover keys follow \
                 by themselves",
                self.stand_ins.join(", ")
            )
        };
        format!(
            "the tokens for {resources} get keys for {name}. Their services fail if they verify offline and \
             accept only other algorithms. {advice}{abroad}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SourceFile, compile, tests::JWKS};

    /// Compiles a region with a default algorithm, and resources by name, each with one further line.
    fn region(default: &str, resources: &[(&str, &str)]) -> CompiledConfig {
        let mut text = format!(
            r#"
[region]
name = "eu-central"
jurisdiction = "EU"
issuer = "http://127.0.0.1:8443"

[listen]
plain_http = true

[keys]
store = "software"
software = {{ file = "keys.sealed", passphrase_file = "passphrase" }}
access_token = {{ algorithm = "{default}" }}

[store]
url = "sqlite:region.db"

[[provider]]
name = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience = ["https://exequatur.example"]
"#
        );
        for (name, line) in resources {
            text += &format!("[[resource]]\nid = \"https://api.example/{name}\"\n{line}\n");
        }
        let source = SourceFile { name: "region.toml".to_owned(), text };
        compile(&source, None, &|_| Ok(JWKS.as_bytes().to_vec()))
            .unwrap_or_else(|found| panic!("{found:#?}"))
    }

    const RS256: &str = "algorithm = \"RS256\"";

    fn only_change(old: &CompiledConfig, new: &CompiledConfig) -> AlgorithmChange {
        let [change] = <[_; 1]>::try_from(AlgorithmChange::between(old, new)).unwrap();
        change
    }

    #[test]
    fn only_resources_whose_algorithm_changes_are_named() {
        let plain = region("ES256", &[("mail", ""), ("orders", "")]);
        let mixed = region("ES256", &[("mail", RS256), ("orders", "")]);
        assert_eq!(AlgorithmChange::between(&mixed, &mixed), []);
        let added = only_change(&plain, &mixed);
        assert_eq!(added.resources, ["https://api.example/mail"]);
        assert!(added.warning().contains("2. wait 17 minutes"), "{added:?}");
        assert_eq!(only_change(&mixed, &plain).algorithm, Algorithm::Es256);

        let default = only_change(&mixed, &region("EdDSA", &[("mail", RS256), ("orders", "")]));
        assert_eq!(default.resources, ["https://api.example/orders"]);
        assert!(default.warning().contains("Spring refuses EdDSA"), "{default:?}");
    }

    #[test]
    fn a_new_resource_is_named_if_its_algorithm_is_new() {
        let mail = region("ES256", &[("mail", RS256)]);
        assert_eq!(only_change(&region("ES256", &[]), &mail).algorithm, Algorithm::Rs256);
        let more = region("ES256", &[("mail", RS256), ("news", RS256), ("orders", "")]);
        assert_eq!(AlgorithmChange::between(&mail, &more), []);
    }
}
