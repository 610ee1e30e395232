//! Fuzzes the readers of the columns of segments and tiles, which a writer of the database controls.
//! What a reader accepts must be written and read again without a change.

#![no_main]

use exequatur_store::format;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|column: &[u8]| {
    check(column);
    // A changed input has a wrong checksum, so it would never reach the readers of bundles.
    if let [0, bundle @ .., _, _, _, _] = column {
        let mut crc = flate2::Crc::new();
        crc.update(bundle);
        check(&[&[0], bundle, &crc.sum().to_be_bytes()].concat());
    }
});

fn check(column: &[u8]) {
    if let Some(records) = format::read_entries(column) {
        assert!(records.iter().all(|record| record.verify().is_ok()));
        let written = format::write_entries(&records.iter().collect::<Vec<_>>());
        assert_eq!(written.and_then(|column| format::read_entries(&column)), Some(records));
    }
    if let Some(parts) = format::read_personal(column) {
        let written = format::write_personal(&parts.iter().map(Option::as_ref).collect::<Vec<_>>());
        assert_eq!(written.and_then(|column| format::read_personal(&column)), Some(parts));
    }
    if let Some(tokens) = format::read_tokens(column) {
        tokens.iter().for_each(|token| drop(token.search_keys()));
        let written = format::write_tokens(&tokens.iter().collect::<Vec<_>>());
        assert_eq!(written.and_then(|column| format::read_tokens(&column)), Some(tokens));
    }
    if let Some(hashes) = format::read_hashes(column) {
        assert_eq!(format::read_hashes(&format::write_hashes(&hashes)), Some(hashes));
    }
    if let Some(times) = format::read_times(column) {
        assert_eq!(format::write_times(&times), column);
    }
}
