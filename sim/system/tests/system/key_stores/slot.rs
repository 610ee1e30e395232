//! The slot of SoftHSM that the demo creates.

use exequatur_dev::kit::Slot;

#[test]
fn a_slot_has_its_token_and_its_pin_in_its_directory() {
    let outer = tempfile::tempdir().unwrap();
    let slot = Slot::create(outer.path(), "eu-central").unwrap();
    assert!(slot.module.exists());
    assert_eq!(std::fs::read_to_string(&slot.pin_file).unwrap().len(), 16);
    let tokens = std::fs::read_dir(outer.path().join("softhsm2-tokens")).unwrap().count();
    assert_eq!(tokens, 1);
}
