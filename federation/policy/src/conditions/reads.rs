//! The facts that policies read, from their JSON form.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

/// The members that follow from the time, and the seconds for which their values stay the same.
const CONSTANT_SECONDS: [(&str, u64); 5] =
    [("time", 1), ("unix", 1), ("minute", 60), ("hour", 3_600), ("weekday", 86_400)];

/// The operators that compare two numbers.
const COMPARISONS: [&str; 6] = ["<", "<=", ">", ">=", "==", "!="];

/// The names of attributes and context members that policies read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reads {
    /// True for a name whose value is used, and not only a member of it.
    names: BTreeMap<String, bool>,
    /// True if a policy uses the context as a whole.
    whole_context: bool,
    /// The ages of the login at which its comparison with a number can get another result.
    age_limits: BTreeSet<u64>,
    /// True if a policy may use the age of the login in another way.
    computes_with_age: bool,
}

/// A fact that changes so often that a gateway can hardly use a token twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FleetingFact {
    /// The age of the login, other than in a comparison with a number.
    LoginAge,
    /// The minute of the time.
    Minute,
    /// The time to the second.
    Second,
    /// The age of the view of revocations.
    ViewAge,
}

impl Reads {
    /// Adds what a policy reads.
    pub(super) fn add(&mut self, policy: &Value) {
        self.add_part(policy, true);
        self.add_age_limits(policy);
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

    /// Returns the seconds for which the passing of time changes no result, apart from the
    /// [limits of the login's age](Self::next_age_limit). `None` means that it never does.
    pub(super) fn constant_seconds(&self) -> Option<u64> {
        if self.has_unbounded_age() { Some(1) } else { self.time_step() }
    }

    /// Returns the next age of the login at which a comparison with a number can get another result.
    pub(super) fn next_age_limit(&self, age: u64) -> Option<u64> {
        self.age_limits.iter().copied().find(|limit| *limit > age)
    }

    /// Returns the fact that limits the use of a cached token to a minute or less, if one is read.
    pub(super) fn fleeting_fact(&self) -> Option<FleetingFact> {
        match self.time_step() {
            Some(1) => Some(FleetingFact::Second),
            _ if self.has_unbounded_age() => Some(FleetingFact::LoginAge),
            Some(60) => Some(FleetingFact::Minute),
            _ => self.contains("view_age").then_some(FleetingFact::ViewAge),
        }
    }

    /// Returns whether a result can change at any age of the login.
    fn has_unbounded_age(&self) -> bool {
        self.computes_with_age || self.uses("authentication")
    }

    fn add_age_limits(&mut self, part: &Value) {
        if let Some(number) = compared_age(part) {
            // `age < n` changes at n, `age > n` a second later, and `age == n` at both.
            self.age_limits.extend([number, number.saturating_add(1)]);
            return;
        }
        // An attribute of the subject is a claim, which does not change with the time.
        self.computes_with_age |=
            owner(part, "age").is_some_and(|of| !is_variable(of, "principal"));
        match part {
            Value::Array(items) => items.iter().for_each(|item| self.add_age_limits(item)),
            Value::Object(members) => members.values().for_each(|item| self.add_age_limits(item)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    /// Returns whether a policy uses the value of a member, and not only a member of it.
    fn uses(&self, name: &str) -> bool {
        self.whole_context || self.names.get(name) == Some(&true)
    }

    fn add_part(&mut self, part: &Value, is_used: bool) {
        match part {
            Value::Array(items) => items.iter().for_each(|item| self.add_part(item, true)),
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
                self.add_part(argument, true);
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

/// Returns the number with which an expression compares `context.authentication.age`, if it does only that.
fn compared_age(expression: &Value) -> Option<u64> {
    let sides = COMPARISONS.iter().find_map(|operator| expression.get(*operator))?;
    let left = sides.get("left")?;
    let right = sides.get("right")?;
    let number = |age: &Value, literal: &Value| {
        let context = owner(owner(age, "age")?, "authentication")?;
        literal.get("Value")?.as_u64().filter(|_| is_variable(context, "context"))
    };
    number(left, right).or_else(|| number(right, left))
}

/// Returns `left` of the expression `left.name`.
fn owner<'v>(expression: &'v Value, name: &str) -> Option<&'v Value> {
    let access = expression.get(".")?;
    access.get("left").filter(|_| access.get("attr").and_then(Value::as_str) == Some(name))
}

fn is_variable(expression: &Value, name: &str) -> bool {
    expression.get("Var").and_then(Value::as_str) == Some(name)
}
