//! Fuzzes the strict parser of OAuth request bodies, and compares it with a lenient one (WHATWG URL
//! section 5). Both must read the bodies that the strict parser accepts alike, and the strict
//! parser must accept what the lenient one serialises.

#![no_main]

use std::{collections::BTreeMap, sync::LazyLock};

use exequatur_core::refusal;
use exequatur_server::facade::form::Form;
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use libfuzzer_sys::fuzz_target;

/// The number of parameters that is certainly accepted. `NAME_BYTES_ACCEPTED` is the length of a
/// name that is certainly accepted.
const PARAMETERS_ACCEPTED: usize = 64;
const NAME_BYTES_ACCEPTED: usize = 64;

static HEADERS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let form = HeaderValue::from_static("application/x-www-form-urlencoded");
    HeaderMap::from_iter([(CONTENT_TYPE, form)])
});

fuzz_target!(|body: &[u8]| {
    let pairs: Vec<(String, String)> = form_urlencoded::parse(body).into_owned().collect();
    match Form::parse(&HEADERS, body) {
        Ok(form) => check_agreement(&form, &pairs),
        Err(id) => {
            assert_eq!(id, refusal::REQUEST_MALFORMED);
            assert!(!certainly_acceptable(&pairs, body), "a canonical form was refused");
        }
    }
    check_rewritten(&pairs);
});

/// Checks that every name has the values that the lenient parser found, except empty ones.
fn check_agreement(form: &Form, pairs: &[(String, String)]) {
    let mut expected: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in pairs {
        let values = expected.entry(name).or_default();
        if !value.is_empty() {
            values.push(value);
        }
    }
    for (name, values) in expected {
        assert_eq!(form.all(name).collect::<Vec<_>>(), values, "the values of `{name}`");
        match values.as_slice() {
            [] => {
                assert_eq!(form.optional(name), Ok(None));
                let missing = refusal::PARAMETER_MISSING.for_parameter(name);
                assert_eq!(form.required(name), Err(missing));
            }
            [only] => assert_eq!(form.required(name), Ok(*only)),
            [_, _, ..] => {
                let repeated = refusal::PARAMETER_REPEATED.for_parameter(name);
                assert_eq!(form.required(name), Err(repeated));
            }
        }
    }
}

/// Serialises the pairs that the lenient parser found, and checks that the strict parser reads the
/// same.
fn check_rewritten(pairs: &[(String, String)]) {
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    if certainly_acceptable(pairs, body.as_bytes()) {
        let form = Form::parse(&HEADERS, body.as_bytes());
        check_agreement(&form.unwrap_or_else(|id| panic!("`{body}` was refused: {id:?}")), pairs);
    }
}

/// Returns whether the body is the serialisation of its own pairs, small, and without NUL.
fn certainly_acceptable(pairs: &[(String, String)], body: &[u8]) -> bool {
    let plain = |text: &str| !text.contains('\0');
    let small = |name: &str| name.len() <= NAME_BYTES_ACCEPTED;
    pairs.len() <= PARAMETERS_ACCEPTED
        && pairs.iter().all(|(name, value)| small(name) && plain(name) && plain(value))
        && form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish().as_bytes()
            == body
}
