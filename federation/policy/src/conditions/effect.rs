//! The effect of a condition, which the annotations of its policy set.

use std::collections::BTreeSet;

use exequatur_core::time::Ttl;

/// The restriction that a condition makes. A condition without any of these refuses the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect {
    /// The maximum lifetime of the token (`@lifetime`).
    pub lifetime: Option<Ttl>,
    /// The scopes that are removed from the token (`@drop`).
    pub dropped: BTreeSet<String>,
    /// The weakest accepted authentication context class (`@acr`).
    pub acr: Option<String>,
    /// The maximum age of the login (`@max_age`).
    pub max_age: Option<Ttl>,
}

impl Effect {
    /// Returns whether the condition refuses the request.
    #[must_use]
    pub fn refuses(&self) -> bool {
        *self == Self::default()
    }

    /// Describes the effect in words.
    #[must_use]
    pub fn describe(&self) -> String {
        if self.refuses() {
            return "refuses the request".to_owned();
        }
        let lifetime = self.lifetime.map(|ttl| format!("limits the lifetime to {ttl}"));
        let dropped = self.dropped.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
        let dropped = (!dropped.is_empty()).then(|| format!("removes `{dropped}`"));
        let acr = self.acr.as_ref().map(|acr| format!("requires a login of class `{acr}`"));
        let age = self.max_age.map(|age| format!("requires a login of the last {age}"));
        let all: Vec<String> = [lifetime, dropped, acr, age].into_iter().flatten().collect();
        all.join(", ")
    }
}
