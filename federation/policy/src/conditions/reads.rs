//! The facts that policies read, from their JSON form.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// The members that follow from the time, and the seconds for which their values stay the same.
const CONSTANT_SECONDS: [(&str, u64); 5] =
    [("time", 1), ("unix", 1), ("minute", 60), ("hour", 3_600), ("weekday", 86_400)];

/// The names of attributes and context members that policies read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reads {
    /// True for a name whose value is used, and not only a member of it.
    names: BTreeMap<String, bool>,
    /// True if a policy uses the context as a whole.
    whole_context: bool,
}

impl Reads {
    /// Adds what a policy reads.
    pub(super) fn add(&mut self, policy: &Value) {
        self.add_part(policy, true);
    }

    /// Returns whether a policy reads an attribute of the subject or a member of the context.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.whole_context || self.names.contains_key(name)
    }

    /// Returns the seconds for which policies see the same time, or `None` if they do not read it.
    pub(super) fn time_step(&self) -> Option<u64> {
        let used = CONSTANT_SECONDS.iter().filter(|(name, _)| self.uses(name));
        used.map(|(_, seconds)| *seconds).min()
    }

    /// Returns whether a policy reads the age of the login.
    pub(super) fn has_login_age(&self) -> bool {
        self.contains("age") || self.uses("authentication")
    }

    /// Returns whether a policy uses the value of a member, and not only a member of it.
    fn uses(&self, name: &str) -> bool {
        self.whole_context || self.names.get(name) == Some(&true)
    }

    fn add_part(&mut self, part: &Value, is_used: bool) {
        match part {
            Value::Array(items) => items.iter().for_each(|item| self.add(item)),
            Value::Object(members) => self.add_members(members, is_used),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    fn add_members(&mut self, members: &Map<String, Value>, is_used: bool) {
        for (operator, argument) in members {
            // `left.attr`, `left has attr` and `left has a.b`. A member of a record can have the
            // name of an operator, but its value has no `attr`.
            let accessed = matches!(operator.as_str(), "." | "has");
            let access = argument.as_object().filter(|of| accessed && of.contains_key("attr"));
            let Some(access) = access else {
                self.whole_context |= operator == "Var" && argument == "context";
                self.add(argument);
                continue;
            };
            match access.get("attr") {
                Some(Value::Array(path)) => {
                    let names = path.iter().filter_map(Value::as_str);
                    self.names.extend(names.map(|name| (name.to_owned(), true)));
                }
                Some(Value::String(name)) => {
                    *self.names.entry(name.clone()).or_default() |= is_used;
                }
                _ => {}
            }
            let left = access.get("left").unwrap_or(&Value::Null);
            if left.get("Var").is_none() {
                self.add_part(left, false);
            }
        }
    }
}
