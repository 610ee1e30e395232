//! Fuzzes the verifier of audit bundles, whose files come from the party under audit. The input is the
//! path and the content of each file, and the list of keys, separated by `=====`.

#![no_main]

use std::collections::BTreeMap;

use exequatur_archive::{KeyList, Keys, PeriodCheck, Verifier, claimed_period};
use libfuzzer_sys::fuzz_target;

const SEPARATOR: &[u8] = b"=====";

fuzz_target!(|input: &[u8]| {
    let mut parts = Vec::new();
    let mut rest = input;
    while let Some(at) = rest.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&rest[..at]);
        rest = &rest[at + SEPARATOR.len()..];
    }
    let file = |[path, bytes]: &[&[u8]; 2]| (String::from_utf8_lossy(path).into(), bytes.to_vec());
    let files: BTreeMap<String, Vec<u8>> = parts.as_chunks().0.iter().map(file).collect();
    let earlier = files.get("earlier").map(|note| String::from_utf8_lossy(note).into_owned());
    // Without keys, changed checkpoints reach the readers of tiles.
    let keys =
        serde_json::from_slice::<KeyList>(rest).ok().and_then(|list| Keys::new(list.keys).ok());
    let verifier = Verifier { keys: keys.as_ref(), quorum: None, earlier: earlier.as_slice() };
    // A period without a length reaches the rule too.
    let period = claimed_period(&files).ok().and_then(|claimed| claimed.period);
    let mut check = PeriodCheck::new(period.unwrap_or_default());
    if let Ok(findings) = verifier.verify(&files, &mut |record| check.note(record)) {
        assert!(!check.decide(&findings, keys.as_ref()).regions.is_empty());
        for log in findings.logs {
            assert!(log.proven.iter().chain(&log.absent).all(|range| range.end <= log.size));
        }
    }
});
