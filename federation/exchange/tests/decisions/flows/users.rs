//! Users with a planted value in each claim, and users who differ from them in single claims.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::model::HOME;
use crate::decisions::world::{GLOBAL, NOW};

pub(super) const BIRTHDATE: &str = "/birthdate";
pub(super) const COUNTRY: &str = "/address/country";
pub(super) const EMAIL: &str = "/email";
pub(super) const EMAIL_VERIFIED: &str = "/email_verified";
pub(super) const GROUPS: &str = "/groups";
pub(super) const ORGANIZATION: &str = "/organization";
pub(super) const POSTAL_CODE: &str = "/address/postal_code";
/// The claim that can be the subject. No user has another value in it, because that would change every
/// pseudonym.
pub(super) const USERNAME: &str = "/preferred_username";

/// The claims whose values are texts that any rule can read.
pub(super) const TEXTS: [&str; 6] =
    [BIRTHDATE, COUNTRY, "/department", EMAIL, "/phone_number", POSTAL_CODE];

pub(super) struct Claim {
    pub(super) pointer: &'static str,
    /// Its class in OpenID Connect, if it is a standard claim.
    pub(super) class: Option<&'static str>,
    pub(super) planted: &'static str,
    /// A value that every drawn rule tells from the planted one.
    pub(super) other: &'static str,
}

pub(super) static CLAIMS: [Claim; 10] = [
    Claim::new(BIRTHDATE, Some("identity"), "1984-03-17", "2020-11-05"),
    Claim::new(COUNTRY, Some("location"), "DE", "FR"),
    Claim::new("/department", None, "department-Zq7planted", "sales"),
    Claim::new(EMAIL, Some("contact"), "ada.Zq7planted@example.com", "bob@other.example"),
    Claim::new(EMAIL_VERIFIED, None, "true", "false"),
    Claim::new(GROUPS, None, "group-Zq7planted", "guests"),
    Claim::new(ORGANIZATION, None, "organization-Zq7planted", "acme"),
    Claim::new("/phone_number", Some("contact"), "phone-Zq7planted", "555-0100"),
    Claim::new(POSTAL_CODE, Some("location"), "10115-Zq7planted", "80331"),
    Claim::new(USERNAME, Some("identity"), "user-Zq7planted", "bob"),
];

impl Claim {
    const fn new(
        pointer: &'static str,
        class: Option<&'static str>,
        planted: &'static str,
        other: &'static str,
    ) -> Self {
        Self { pointer, class, planted, other }
    }

    pub(super) fn at(pointer: &str) -> &'static Self {
        CLAIMS.iter().find(|claim| claim.pointer == pointer).unwrap()
    }

    /// Returns whether a text has the planted value. A short value could be in a digest by chance, so only a
    /// comparison of two users finds it.
    pub(super) fn is_in(&self, text: &str) -> bool {
        self.planted.len() >= 10 && text.contains(self.planted)
    }

    fn value(&self, text: &str) -> Value {
        match self.pointer {
            EMAIL_VERIFIED => json!(text == "true"),
            GROUPS => json!([{ "name": text }]),
            ORGANIZATION => json!({ text: {} }),
            _ => json!(text),
        }
    }
}

/// Returns whether the claim at `inner` is the one at `outer`, or a member of it.
pub(super) fn is_within(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Deviation {
    Absent,
    Other,
}

/// A user, by the claims that lack their planted values. The default has all of them.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct User(BTreeMap<&'static str, Deviation>);

impl User {
    /// Returns the payload of the user's global token.
    pub(super) fn payload(&self) -> Value {
        let mut payload = json!({
            "iss": GLOBAL, "sub": "ada", "aud": "gateway", "azp": "gateway", "typ": "Bearer",
            "scope": "read write", "acr": "pwd", "sid": "session-1", "home_region": HOME,
            "auth_time": NOW - 130, "iat": NOW - 100, "exp": NOW + 3_500, "jti": "token-1",
        });
        for claim in &CLAIMS {
            let text = match self.0.get(claim.pointer) {
                None => claim.planted,
                Some(Deviation::Other) => claim.other,
                Some(Deviation::Absent) => continue,
            };
            let members = claim.pointer.split('/').skip(1);
            *members.fold(&mut payload, |object, member| &mut object[member]) = claim.value(text);
        }
        payload
    }

    fn with(&self, pointer: &'static str, deviation: Deviation) -> Self {
        let mut user = self.clone();
        user.0.insert(pointer, deviation);
        user
    }

    fn differences(&self, other: &Self) -> Vec<&'static str> {
        let all = CLAIMS.iter().map(|claim| claim.pointer);
        all.filter(|pointer| self.0.get(pointer) != other.0.get(pointer)).collect()
    }
}

/// The users who send the same requests.
pub(super) struct Crowd {
    /// The first one has all planted values.
    pub(super) users: Vec<User>,
    /// The positions of two users, and the claims in which they differ.
    pub(super) pairs: Vec<(usize, usize, Vec<&'static str>)>,
}

impl Crowd {
    /// Returns users who tell apart the claims that some files name. Each element of `lists` has the
    /// locations of one `first_of`, or a single location.
    ///
    /// One further user differs in all other claims at once. That is cheaper than a user for each, and
    /// whatever it changes counts for all of them.
    pub(super) fn new(lists: &[Vec<&'static str>]) -> Self {
        let planted = User::default();
        let mut users = BTreeSet::from([planted.clone()]);
        let mut rest = planted.clone();
        let mut vary = |user: &User, pointer: &'static str| {
            users.extend([Deviation::Absent, Deviation::Other].map(|how| user.with(pointer, how)));
        };
        for claim in CLAIMS.iter().filter(|claim| claim.pointer != USERNAME) {
            if lists.iter().flatten().any(|named| is_within(claim.pointer, named)) {
                vary(&planted, claim.pointer);
            } else {
                rest = rest.with(claim.pointer, Deviation::Other);
            }
        }
        for list in lists {
            // The second location counts only for a user without the first.
            if let &[first, second] = list.as_slice() {
                vary(&planted.with(first, Deviation::Absent), second);
            }
        }
        let mut users = Vec::from_iter(users);
        let mut pairs = vec![(0, users.len(), planted.differences(&rest))];
        for (later, user) in users.iter().enumerate() {
            let all = (0..later).map(|earlier| (earlier, later, users[earlier].differences(user)));
            pairs.extend(all.filter(|(_, _, claims)| claims.len() == 1));
        }
        users.push(rest);
        Self { users, pairs }
    }
}
