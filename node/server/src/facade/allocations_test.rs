//! Counts the memory allocations of each kind of request, so that a change that makes requests
//! slower is noticed. Only the thread of the request counts: the writer of the audit log and the
//! database run on others.

use allocation_counter::measure;
use exequatur_core::oauth::{GRANT_TOKEN_EXCHANGE, TokenType};
use exequatur_platform::telemetry::metrics::Endpoint;
use tokio::runtime::{Builder, Runtime};

use super::{
    freshness_test::{Lab, ORDERS, PAYROLL, request},
    pipeline::serve,
};

/// The largest number of allocations for each kind of request: two or three above the real number,
/// because threads do not always hand values over in the same way. Lower a limit when a request needs
/// fewer. Raise it only with a reason in the commit.
const LIMITS: [(&str, u64); 6] = [
    ("exchange of a new token", 120),
    ("exchange of a known token", 76),
    ("exchange for an opaque token", 114),
    ("refused exchange", 38),
    ("introspection", 58),
    ("introspection of a malformed token", 24),
];

/// Requests of each kind. The smallest count is compared, because maps and queues sometimes grow.
const ROUNDS: usize = 8;

/// Returns the number of allocations of one request.
fn count(runtime: &Runtime, lab: &Lab, endpoint: Endpoint, form: &[(&str, &str)]) -> u64 {
    let mut request = Some(request(form));
    let info = measure(|| {
        let response = request.take().map(|request| serve(&lab.facade, endpoint, request));
        drop(runtime.block_on(response.unwrap()));
    });
    info.count_total
}

fn exchange<'a>(subject_token: &'a str, resource: &'a str) -> [(&'static str, &'a str); 4] {
    [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", subject_token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", resource),
    ]
}

#[test]
fn no_kind_of_request_allocates_more_than_before() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let lab = runtime.block_on(Lab::start());
    lab.confirm();
    let issued = runtime.block_on(lab.token(ORDERS));
    let known = lab.provider_token("known");
    let mut found = [u64::MAX; LIMITS.len()];
    for round in 0..ROUNDS {
        let new = lab.provider_token(&format!("new-{round}"));
        let counts = [
            count(&runtime, &lab, Endpoint::Token, &exchange(&new, ORDERS)),
            count(&runtime, &lab, Endpoint::Token, &exchange(&known, ORDERS)),
            count(&runtime, &lab, Endpoint::Token, &exchange(&known, PAYROLL)),
            count(&runtime, &lab, Endpoint::Token, &exchange("x", ORDERS)),
            count(&runtime, &lab, Endpoint::Introspect, &[("token", &issued)]),
            count(&runtime, &lab, Endpoint::Introspect, &[("token", "x")]),
        ];
        for (least, count) in found.iter_mut().zip(counts) {
            *least = count.min(*least);
        }
    }
    let more: Vec<String> = LIMITS
        .iter()
        .zip(found)
        .filter(|((_, limit), count)| count > limit)
        .map(|((kind, limit), count)| format!("{kind}: {count} allocations, at most {limit}"))
        .collect();
    assert!(more.is_empty(), "{}", more.join("\n"));
}
