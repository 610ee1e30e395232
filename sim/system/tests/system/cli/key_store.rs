//! `init` with SoftHSM.

use std::process::Command;

use exequatur_lab::harness::{
    cli::region::Region,
    region::REGION,
    site,
    softhsm::{MODULE, SLOT, SoftHsm},
};

#[test]
fn an_init_that_fails_after_the_ceremony_names_its_record() {
    let software = r#"software = { file = "keys.sealed", passphrase_file = "passphrase" }"#;
    let slot = format!("pkcs11 = {{ module = '{MODULE}', slot = '{SLOT}', pin_file = 'pin' }}");
    let region = Region::with(&REGION.replace(software, &slot).replace("software", "pkcs11"));
    let hsm = SoftHsm::make(&region.path(""));
    std::fs::create_dir(region.path("cluster")).unwrap();
    region.file("cluster/foreign", "");
    let mut init = Command::new(site::program());
    init.args(["init", "--config", &region.config()]).env("SOFTHSM2_CONF", hsm.configuration());
    let ended = init.output().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{said}");
    let (_, rest) = said.split_once("ceremony is recorded in ").unwrap_or_else(|| panic!("{said}"));
    let (record, _) = rest.split_once("; its SHA-256").unwrap();
    assert!(std::fs::read_to_string(record).unwrap().contains("\"made_now\": true"));
}
