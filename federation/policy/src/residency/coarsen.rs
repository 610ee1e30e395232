//! Makes claim values less precise. Each function takes a value of the global token and returns the
//! value to release, or the reason why nothing may be released.
//!
//! Dates follow OpenID Connect Core section 5.1 (`birthdate`: `YYYY-MM-DD`, `YYYY`, or `0000-MM-DD`
//! for a withheld year). Addresses follow section 5.1.1.

use exequatur_core::time::UnixTime;
use jiff::{Timestamp, civil::Date, tz::TimeZone};
use serde_json::{Map, Value, json};

use super::{Coarsening, DropCause};

/// The result for a value that is not in the list.
const OTHER: &str = "other";

/// The date of birth, without the day.
#[derive(Clone, Copy)]
struct BirthMonth {
    year: i16,
    /// The month, or 12 if only the year is known.
    month: i8,
}

/// Makes `value` less precise. `claims` is the payload that contains it.
pub(super) fn coarsen_value(
    coarsening: &Coarsening,
    value: &Value,
    claims: &Map<String, Value>,
    now: UnixTime,
) -> Result<Value, DropCause> {
    // Providers send an empty text for a field that the user has not filled in.
    if value.as_str().is_some_and(is_blank) {
        return Err(DropCause::Absent);
    }
    match coarsening {
        Coarsening::AgeOver { years } => age_over(value, *years, now),
        Coarsening::Country { countries } => country(value, countries),
        Coarsening::EmailDomain { domains } => email_domain(value, domains, claims),
        Coarsening::PostalPrefix { prefixes } => postal_prefix(value, prefixes),
        Coarsening::Year => birth(value).map(|b| json!(b.year)),
    }
}

fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

fn birth(value: &Value) -> Result<BirthMonth, DropCause> {
    let text = value.as_str().ok_or(DropCause::WrongType)?;
    // The user has withheld the year, which is all that a rule reads.
    if text == "0000" || text.starts_with("0000-") {
        return Err(DropCause::Absent);
    }
    if text.len() == 4 {
        let year = text.parse().map_err(|_| DropCause::Unreadable)?;
        // December is the latest possible month, so that no age is reached too early.
        return if year > 0 {
            Ok(BirthMonth { year, month: 12 })
        } else {
            Err(DropCause::Unreadable)
        };
    }
    // jiff also accepts `20080615`, but the claim has only one form.
    if text.len() != 10 {
        return Err(DropCause::Unreadable);
    }
    let date: Date = text.parse().map_err(|_| DropCause::Unreadable)?;
    if date.year() > 0 {
        Ok(BirthMonth { year: date.year(), month: date.month() })
    } else {
        Err(DropCause::Unreadable)
    }
}

/// Returns whether the user has reached an age. A birthday counts from the first day of the next
/// month, so the answer never changes within a month and is never true too early.
fn age_over(value: &Value, years: u16, now: UnixTime) -> Result<Value, DropCause> {
    let birth = birth(value)?;
    let seconds = i64::try_from(now.seconds()).map_err(|_| DropCause::Unreadable)?;
    let now = Timestamp::from_second(seconds).map_err(|_| DropCause::Unreadable)?;
    let today = TimeZone::UTC.to_datetime(now).date();
    let years = i32::from(years);
    let comes_of_age = (i32::from(birth.year) + years, birth.month);
    Ok(json!(comes_of_age < (i32::from(today.year()), today.month())))
}

fn email_domain(
    value: &Value,
    domains: &[String],
    claims: &Map<String, Value>,
) -> Result<Value, DropCause> {
    // A user can enter any address, so only a verified one says something about its domain.
    match claims.get("email_verified") {
        Some(Value::Bool(true)) => {}
        None | Some(Value::Bool(false) | Value::Null) => return Err(DropCause::Unverified),
        Some(Value::Array(_) | Value::Number(_) | Value::Object(_) | Value::String(_)) => {
            return Err(DropCause::VerifiedType);
        }
    }
    let address = value.as_str().ok_or(DropCause::WrongType)?;
    let (local, domain) = address.split_once('@').ok_or(DropCause::Unreadable)?;
    // With a second `@`, it is unclear which domain the provider has verified.
    if local.is_empty() || domain.is_empty() || domain.contains('@') {
        return Err(DropCause::Unreadable);
    }
    // Only listed domains are released, because a rare one can identify a person.
    let listed = domains.iter().find(|d| d.eq_ignore_ascii_case(domain));
    Ok(json!(listed.map_or(OTHER, String::as_str)))
}

fn country(value: &Value, countries: &[String]) -> Result<Value, DropCause> {
    let code = member_or_text(value, "country")?.trim().to_ascii_uppercase();
    if code.len() != 2 || !code.bytes().all(|b| b.is_ascii_uppercase()) {
        return Err(DropCause::Unreadable);
    }
    if countries.is_empty() || countries.contains(&code) {
        return Ok(json!(code));
    }
    Ok(json!(OTHER))
}

fn postal_prefix(value: &Value, prefixes: &[String]) -> Result<Value, DropCause> {
    let compact = |text: &str| text.replace([' ', '-'], "").to_ascii_uppercase();
    let code = compact(member_or_text(value, "postal_code")?);
    if code.is_empty() {
        return Err(DropCause::Unreadable);
    }
    let listed = prefixes.iter().filter(|p| code.starts_with(&compact(p)));
    Ok(json!(listed.max_by_key(|p| p.len()).map_or(OTHER, String::as_str)))
}

/// Returns the text itself, or the given member of an OpenID Connect address.
fn member_or_text<'v>(value: &'v Value, member: &str) -> Result<&'v str, DropCause> {
    match value {
        Value::Object(address) => match address.get(member) {
            None | Some(Value::Null) => Err(DropCause::Absent),
            Some(Value::String(part)) if is_blank(part) => Err(DropCause::Absent),
            Some(part) => part.as_str().ok_or(DropCause::WrongType),
        },
        Value::String(text) => Ok(text),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) => {
            Err(DropCause::WrongType)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-06-20T00:00:00Z.
    const JUNE_20: u64 = 1_781_913_600;
    /// 2026-07-01T00:00:00Z.
    const JULY_1: u64 = 1_782_864_000;

    fn age_18(birthdate: &str, now: u64) -> Result<Value, DropCause> {
        age_over(&json!(birthdate), 18, UnixTime::from_seconds(now))
    }

    #[test]
    fn a_birthday_counts_from_the_first_of_the_next_month() {
        assert_eq!(age_18("2008-06-15", JUNE_20), Ok(json!(false)));
        assert_eq!(age_18("2008-06-15", JULY_1 - 1), Ok(json!(false)));
        assert_eq!(age_18("2008-06-15", JULY_1), Ok(json!(true)));
        assert_eq!(age_18("2008-06-01", JUNE_20), Ok(json!(false)));
        assert_eq!(age_18("2008-05-31", JUNE_20), Ok(json!(true)));
    }

    #[test]
    fn an_age_is_never_reached_too_early() {
        assert_eq!(age_18("2008-06-30", JUNE_20), Ok(json!(false)));
        assert_eq!(age_18("2008", JULY_1), Ok(json!(false)));
        assert_eq!(age_18("2007", JULY_1), Ok(json!(true)));
        assert_eq!(age_18("2008-02-29", JUNE_20), Ok(json!(true)));
    }

    #[test]
    fn withheld_year_or_invalid_date_gives_no_age() {
        for text in ["0000-06-15", "0000"] {
            assert_eq!(age_18(text, JULY_1), Err(DropCause::Absent), "{text}");
        }
        for text in ["2007-02-29", "20080615", "15.06.2008", "", "2008-06", "٢٠٠٨"] {
            assert_eq!(age_18(text, JULY_1), Err(DropCause::Unreadable), "{text}");
        }
        assert_eq!(birth(&json!(2008)).map(|b| b.year), Err(DropCause::WrongType));
    }

    #[test]
    fn an_unverified_address_has_no_domain() {
        let domains = ["example.com".to_owned()];
        let domain = |address: &str, verified: Value| {
            let claims = Map::from_iter([("email_verified".to_owned(), verified)]);
            email_domain(&json!(address), &domains, &claims)
        };
        assert_eq!(domain("ada@Example.com", json!(true)), Ok(json!("example.com")));
        assert_eq!(domain("ada@other.example", json!(true)), Ok(json!("other")));
        assert_eq!(domain("ada@sub.example.com", json!(true)), Ok(json!("other")));
        assert_eq!(domain("ada@example.com", json!(false)), Err(DropCause::Unverified));
        assert_eq!(domain("ada@example.com", json!("true")), Err(DropCause::VerifiedType));
        for text in ["ada", "@example.com", "ada@", "a@b@example.com"] {
            assert_eq!(domain(text, json!(true)), Err(DropCause::Unreadable), "{text}");
        }
    }

    #[test]
    fn a_country_is_read_from_an_address_or_a_code() {
        let listed = ["DE".to_owned()];
        assert_eq!(country(&json!({"country": "de", "locality": "X"}), &listed), Ok(json!("DE")));
        assert_eq!(country(&json!("FR"), &listed), Ok(json!("other")));
        assert_eq!(country(&json!("FR"), &[]), Ok(json!("FR")));
        assert_eq!(country(&json!("Germany"), &[]), Err(DropCause::Unreadable));
        assert_eq!(country(&json!({"locality": "X"}), &[]), Err(DropCause::Absent));
        assert_eq!(country(&json!(["DE"]), &[]), Err(DropCause::WrongType));
    }

    #[test]
    fn a_postal_code_becomes_its_longest_listed_prefix() {
        let listed = ["1".to_owned(), "10".to_owned(), "SW1".to_owned()];
        assert_eq!(postal_prefix(&json!("10115"), &listed), Ok(json!("10")));
        assert_eq!(postal_prefix(&json!({"postal_code": "sw1a 1aa"}), &listed), Ok(json!("SW1")));
        assert_eq!(postal_prefix(&json!("80331"), &listed), Ok(json!("other")));
        assert_eq!(postal_prefix(&json!(" "), &listed), Err(DropCause::Unreadable));
    }
}
