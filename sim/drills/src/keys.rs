//! The drill `key-compromise`: a signing key is revoked while its region serves.

use exequatur_drill::{Class, Control, Criterion};
use exequatur_lab::LabError;
use exequatur_verify::jose::UnverifiedJws;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{
    stage::{GIVEN_UP_AFTER, SERVED_MIN, Stage, eventually},
    workload::STALE_AFTER,
};

/// The region whose key is stolen. All regions may introspect its tokens.
const HOME: usize = 0;
/// A region that learns of the keys from the ledger.
const ABROAD: usize = 1;
/// The reason that the operator gives.
const REASON: &str = "a lost backup";

/// A key in the output of `exequatur keys list`.
#[derive(Deserialize)]
struct Key {
    region: String,
    purpose: String,
    kid: String,
    state: String,
}

/// A token, and the id of the key that has signed it.
struct SignedToken {
    text: String,
    kid: String,
}

impl Stage<'_> {
    pub(super) async fn key_compromise(&mut self) -> Result<(), LabError> {
        let stolen = self.signed_token().await?;
        let was_active = self.first_answer(HOME, &stolen.text).await == Some(true);
        self.observed.controls.push(Control::new("the key's token was active", was_active));

        self.begins(format!("the key of {} may have been stolen", self.name(HOME)));
        let from = self.now();
        self.revoke_key(&stolen.kid)?;
        let is_refused_at_once = self.first_answer(HOME, &stolen.text).await == Some(false);
        let refused = timeout(GIVEN_UP_AFTER, self.clients.until_refused(&stolen.text)).await;
        self.ends();
        let took = self.now() - from;
        self.observed.recovery.push(took);
        self.observed.criteria.push(Criterion::at_most("refused_everywhere_s", took, STALE_AFTER));
        self.require("refused_at_home_at_once", is_refused_at_once);
        self.require("refused_everywhere", refused.is_ok());

        let next = self.signed_token().await?;
        self.observed.controls.push(Control::new("another key signs", next.kid != stolen.kid));
        self.judge_successor(&stolen, &next).await?;
        sleep(self.pace.loss(10, 60)).await;
        self.revoke_successors(&next).await?;
        let issued = self.served(from..self.now(), |o| o.class == Class::Issue);
        self.observed.criteria.push(Criterion::at_least("issuance", issued, SERVED_MIN));
        Ok(())
    }

    /// Checks what services, other regions and auditors see after the revocation.
    async fn judge_successor(
        &mut self,
        stolen: &SignedToken,
        next: &SignedToken,
    ) -> Result<(), LabError> {
        let is_active = self.first_answer(HOME, &next.text).await == Some(true);
        self.require("new_tokens_are_active", is_active);

        let set = self.clients.document(HOME, "/jwks").await?;
        self.require("key_set_is_renewed", set.contains(&next.kid) && !set.contains(&stolen.kid));

        let is_known_abroad = eventually(async || {
            let has = |state, kid: &String| {
                self.token_keys(ABROAD, state).is_ok_and(|keys| keys.contains(kid))
            };
            has("revoked", &stolen.kid) && has("active", &next.kid)
        })
        .await;
        self.require("keys_are_known_abroad", is_known_abroad);

        let records: Vec<Value> = self.lab.audit_records(HOME, &[])?;
        let has_reason =
            |shown: &Value| shown.pointer("/record/reason").is_some_and(|reason| reason == REASON);
        self.require("reason_is_recorded", records.iter().any(has_reason));
        Ok(())
    }

    /// Rotates the key, and then revokes a waiting key and the one that signs. The region must have
    /// a key that takes over each time.
    async fn revoke_successors(&mut self, next: &SignedToken) -> Result<(), LabError> {
        self.begins("the key is rotated, and two more keys are revoked".to_owned());
        let before = self.token_keys(HOME, "published")?;
        self.run(HOME, &["keys", "rotate", "access_token"])?;
        let mut rotated = None;
        let is_published = eventually(async || {
            let at_home = self.token_keys(HOME, "published").unwrap_or_default();
            let abroad = self.token_keys(ABROAD, "published").unwrap_or_default();
            rotated = at_home.into_iter().find(|kid| !before.contains(kid) && abroad.contains(kid));
            rotated.is_some()
        })
        .await;
        // Services may not have fetched the new key yet, so a rotation changes nothing at once.
        let is_unchanged = self.signed_token().await?.kid == next.kid;
        self.require("rotated_key_waits", is_published && is_unchanged);

        let mut has_issued = true;
        for kid in rotated.iter().chain([&next.kid]) {
            self.revoke_key(kid)?;
            has_issued &= self.clients.new_token(HOME).await.is_ok();
        }
        self.ends();
        let is_refused = self.first_answer(HOME, &next.text).await == Some(false);
        self.require("a_key_always_takes_over", has_issued && is_refused);
        Ok(())
    }

    fn revoke_key(&self, kid: &str) -> Result<(), LabError> {
        // A key id may begin with a hyphen.
        self.run(HOME, &["keys", "revoke", "--reason", REASON, "--", kid]).map(drop)
    }

    async fn signed_token(&self) -> Result<SignedToken, LabError> {
        let text = self.until_issued(HOME).await?;
        let kid = UnverifiedJws::parse(&text)?.kid().ok_or("a token names no key")?.to_owned();
        Ok(SignedToken { text, kid })
    }

    /// Returns the ids of the home region's keys for tokens that a node lists in this state.
    fn token_keys(&self, node: usize, state: &str) -> Result<Vec<String>, LabError> {
        let keys: Vec<Key> = self.lab.ask(node, &["keys", "list"])?;
        let is_wanted = |key: &Key| {
            key.region == self.name(HOME) && key.purpose == "access_token" && key.state == state
        };
        Ok(keys.into_iter().filter(is_wanted).map(|key| key.kid).collect())
    }
}
