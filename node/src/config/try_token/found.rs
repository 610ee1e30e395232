//! Shows the members of a token that led to a refusal. The cause itself comes from the decision.

use exequatur_core::{refusal::RefusalCause, time::UnixTime};
use exequatur_policy::claims::Pointer;
use exequatur_verify::jose::{UnverifiedJws, numeric_date};
use serde_json::{Map, Value};

/// The members that are times.
const TIMES: [&str; 3] = ["/exp", "/iat", "/nbf"];
/// The maximum length of a value in the text. Issuers are shorter.
const SHOWN_CHARS_MAX: usize = 200;

/// Returns the members that a cause names, with their values in the token.
pub(super) fn members(cause: &RefusalCause, token: &UnverifiedJws) -> Map<String, Value> {
    let value = |name: &str| match name {
        "alg" => Some(token.claimed_algorithm().as_str().into()),
        "kid" => token.kid().map(Value::from),
        "typ" => token.typ().map(Value::from),
        pointer => Pointer::new(pointer).ok()?.select(token.payload()).cloned(),
    };
    let members = cause.members().iter();
    let mut found: Map<_, _> =
        members.filter_map(|name| Some((name.clone(), value(name)?))).collect();
    found.sort_keys();
    found
}

/// Formats members for a person. A time is followed by its distance from `now`.
pub(super) fn format_members(members: &Map<String, Value>, now: UnixTime) -> String {
    let shown = |(name, value): (&String, &Value)| {
        let text = value.to_string();
        // A control character could change the colour or the title of a terminal.
        let plain = |c: char| if c.is_control() { ' ' } else { c };
        let text: String = text.chars().take(SHOWN_CHARS_MAX).map(plain).collect();
        match numeric_date(value).filter(|_| TIMES.contains(&name.as_str())) {
            Some(time) if time > now => format!("{name} = {text} (in {})", length(time.since(now))),
            Some(time) => format!("{name} = {text} ({} ago)", length(now.since(time))),
            None => format!("{name} = {text}"),
        }
    };
    members.iter().map(shown).collect::<Vec<_>>().join(", ")
}

/// Formats a length of time in the largest unit that still has two or more.
fn length(seconds: u64) -> String {
    let units = [("days", 86_400), ("hours", 3_600), ("minutes", 60)];
    let unit = units.into_iter().find(|(_, unit)| seconds >= 2 * unit);
    unit.map_or_else(|| format!("{seconds} s"), |(name, unit)| format!("{} {name}", seconds / unit))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_are_shown_with_their_distance_from_now() {
        let shown = |name: &str, value: Value| {
            let members = Map::from_iter([(name.to_owned(), value)]);
            format_members(&members, UnixTime::from_seconds(1_000_000))
        };
        for (name, value, text) in [
            ("/exp", json!(997_600), "/exp = 997600 (40 minutes ago)"),
            ("/exp", json!(1_000_000), "/exp = 1000000 (0 s ago)"),
            ("/iat", json!(1_000_178.5), "/iat = 1000178.5 (in 2 minutes)"),
            ("/iat", json!(1_000_059), "/iat = 1000059 (in 59 s)"),
            ("/exp", json!(31_000_000), "/exp = 31000000 (in 347 days)"),
            ("/exp", json!("soon"), "/exp = \"soon\""),
            ("/aud", json!([7, "\u{1b}]x\u{9b}"]), "/aud = [7,\"\\u001b]x \"]"),
        ] {
            assert_eq!(shown(name, value), text);
        }
    }
}
