//! The HSM's key store before SoftHSM: conformance, then what goes wrong with an HSM.

use std::{fs, os::unix::fs::PermissionsExt as _};

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use exequatur_core::{region::RegionId, slot::SlotName};
use exequatur_keystore::{
    Defect, KeyStore, KeyStoreError, KeyStoreExt as _, Outage, Purpose, RemoteStore as _, Secrets,
    SignError, Signer,
    pkcs11::{Pkcs11Config, Pkcs11OpenError},
};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey, from_base64url};

use super::{
    conformance::{MADE_AT, SECRET, conforms, signs},
    softhsm::{Lab, PIN, SLOT, softhsm_test},
};

/// Of a key that was made at [`MADE_AT`].
const LABEL: &str = "exequatur eu-central access_token ES256 2026-06-15T12:00:00Z";

fn found(store: &dyn KeyStore) -> Result<Option<KeyId>, KeyStoreError> {
    let key = store.find(Purpose::AccessToken, Algorithm::Es256)?;
    Ok(key.map(|key| key.key_id().clone()))
}

pub(crate) fn outcome(signer: &dyn Signer) -> Result<Vec<u8>, SignError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(signer.sign(b"message"))
}

/// A key made outside: PKCS#8, and the bytes of its thumbprint.
fn outside_key() -> (Vec<u8>, Vec<u8>) {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let public = PublicKey::p256_from_point(pair.public_key().as_ref()).unwrap();
    let id = from_base64url(public.thumbprint().as_str()).unwrap();
    (pair.to_pkcs8v1().unwrap().as_ref().to_vec(), id)
}

pub(crate) fn refusal(lab: &Lab, config: Pkcs11Config) -> Pkcs11OpenError {
    match lab.try_open(config) {
        Ok(_) => panic!("it opened"),
        Err(error) => error,
    }
}

softhsm_test!(key_store_passes_the_conformance_suite, |lab| {
    conforms(&|| Box::new(lab.open()), &Algorithm::ALL);
});

softhsm_test!(
    keys_and_secrets_outlive_the_process_that_made_them,
    |lab| {
        let store = lab.open();
        let key = store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
        let wrapped = store.wrapper().wrap_secret(&SECRET).unwrap();
        fs::write(lab.path("kid"), key.key_id().as_str()).unwrap();
        fs::write(lab.path("wrapped"), wrapped).unwrap();
    },
    |lab| {
        let store = lab.open();
        let key = store.find(Purpose::AccessToken, Algorithm::Es256).unwrap().unwrap();
        assert_eq!(key.key_id().as_str(), fs::read_to_string(lab.path("kid")).unwrap());
        signs(&*key, b"message");
        let wrapped = fs::read(lab.path("wrapped")).unwrap();
        let secret = store.wrapper().unwrap_secret(&wrapped).unwrap().unwrap();
        assert_eq!(secret.expose(), SECRET.expose());
        store.check().unwrap();
    },
);

softhsm_test!(sessions_sign_with_copies_of_their_own, |lab| {
    let config = Pkcs11Config { session_copies: true, ..lab.config() };
    let store = lab.try_open(config).unwrap();
    for algorithm in Algorithm::ALL {
        let key = store.create(Purpose::AccessToken, algorithm, MADE_AT).unwrap();
        for _ in 0..9 {
            signs(&*key, b"message");
        }
    }
    // Copies are in no file: they end with their sessions.
    assert_eq!(lab.objects().len(), 2 * Algorithm::ALL.len());
    store.check().unwrap();
});

softhsm_test!(a_slot_that_is_missing_is_named_and_the_others_are_listed, |lab| {
    let slot = SlotName::new("us-east").unwrap();
    let error = refusal(lab, Pkcs11Config { slot, ..lab.config() });
    assert!(matches!(error, Pkcs11OpenError::SlotMissing { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains("`us-east`") && text.contains("`eu-central`"), "{text}");
});

softhsm_test!(ambiguous_label_error_lists_working_uris, |lab| {
    lab.make_slot(SLOT);
    let error = refusal(lab, lab.config());
    let text = error.to_string();
    let Pkcs11OpenError::SlotAmbiguous { choices, .. } = error else { panic!("{text}") };
    assert_eq!(choices.len(), 2);
    for uri in choices {
        assert!(text.contains(&format!("`{uri}`")), "{text}");
        let store =
            lab.try_open(Pkcs11Config { slot: SlotName::new(&uri).unwrap(), ..lab.config() });
        let store = store.unwrap();
        assert_eq!(found(&store).unwrap(), None);
        store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
    }
});

softhsm_test!(nss_is_refused_because_it_does_not_report_where_a_key_was_made, |lab| {
    let module = lab.path("libsoftokn3.so");
    fs::write(&module, "").unwrap();
    let error = refusal(lab, Pkcs11Config { module, ..lab.config() });
    assert!(matches!(error, Pkcs11OpenError::ModuleUnsupported { .. }), "{error}");
});

softhsm_test!(a_library_that_does_not_load_is_named, |lab| {
    for module in [lab.path("no.so"), lab.path("pin")] {
        let error = refusal(lab, Pkcs11Config { module: module.clone(), ..lab.config() });
        assert!(matches!(error, Pkcs11OpenError::Module { .. }), "{error}");
        assert!(error.to_string().contains(&module.display().to_string()), "{error}");
    }
});

softhsm_test!(
    a_wrong_pin_is_refused_until_its_file_changes,
    |lab| {
        lab.write_pin("wrong-pin");
        let error = refusal(lab, lab.config());
        assert!(matches!(error, Pkcs11OpenError::PinRefused { .. }), "{error}");
        assert!(!error.to_string().contains("wrong-pin"), "{error}");
        assert!(matches!(refusal(lab, lab.config()), Pkcs11OpenError::PinRefused { .. }));
        lab.write_pin(PIN);
        drop(lab.open());
    },
    |lab| drop(lab.open()),
);

softhsm_test!(a_pin_that_others_may_read_is_not_used, |lab| {
    fs::set_permissions(lab.path("pin"), fs::Permissions::from_mode(0o644)).unwrap();
    let error = refusal(lab, lab.config());
    assert!(matches!(error, Pkcs11OpenError::PinFile(_)), "{error}");
    lab.write_pin(PIN);
    drop(lab.open());
});

softhsm_test!(
    the_slot_of_another_region_is_refused,
    |lab| drop(lab.open().create(Purpose::Audit, Algorithm::Es256, MADE_AT).unwrap()),
    |lab| {
        let region = RegionId::new("us-east").unwrap();
        let error = refusal(lab, Pkcs11Config { region, ..lab.config() });
        let text = error.to_string();
        assert!(matches!(error, Pkcs11OpenError::ForeignKeys { .. }), "{text}");
        assert!(text.contains("`us-east`") && text.contains("`eu-central`"), "{text}");
    },
);

softhsm_test!(imported_key_is_refused, |lab| {
    let (pkcs8, id) = outside_key();
    lab.import(&pkcs8, LABEL, &id);
    let error = found(&lab.open()).unwrap_err();
    assert!(matches!(error, KeyStoreError::Exposed { .. }), "{error}");
    assert!(error.to_string().contains(LABEL), "{error}");
});

softhsm_test!(a_key_under_an_id_that_is_not_its_thumbprint_is_refused, |lab| {
    let (pkcs8, _) = outside_key();
    lab.import(&pkcs8, LABEL, &[7; 32]);
    let error = found(&lab.open()).unwrap_err();
    assert!(matches!(error, KeyStoreError::NotItself { .. }), "{error}");
});

softhsm_test!(
    two_keys_of_one_id_are_refused,
    |lab| {
        let key = lab.open().create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
        let id = from_base64url(key.key_id().as_str()).unwrap();
        lab.import(&outside_key().0, "another label", &id);
    },
    |lab| {
        let error = found(&lab.open()).unwrap_err();
        assert!(matches!(error, KeyStoreError::Ambiguous { count: 2, .. }), "{error}");
    },
);

softhsm_test!(
    substituted_key_is_never_used_to_sign,
    |lab| {
        let store = lab.open();
        let key = store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
        signs(&*key, b"before");
        let id = from_base64url(key.key_id().as_str()).unwrap();
        lab.delete_objects();
        lab.import(&outside_key().0, LABEL, &id);
        for _ in 0..3 {
            let outcome = outcome(&*key);
            assert_eq!(outcome, Err(SignError::Unusable(Defect::KeyExposed)));
        }
        assert!(store.check().is_err());
    },
    |lab| {
        let error = found(&lab.open()).unwrap_err();
        assert!(matches!(error, KeyStoreError::NotItself { .. }), "{error}");
    },
);

softhsm_test!(recreated_key_with_same_label_is_not_used, |lab| {
    let store = lab.open();
    let key = store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
    lab.delete_objects();
    let second = lab.open().create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
    assert_ne!(second.key_id(), key.key_id());
    signs(&*second, b"message");
    assert_eq!(outcome(&*key), Err(SignError::Unavailable(Outage::KeyAbsent)));
    // Another node may have replaced it.
    store.check().unwrap();
});

softhsm_test!(a_lost_wrapping_key_is_reported_and_not_replaced, |lab| {
    let store = lab.open();
    let region = lab.config().region;
    let sealed = Secrets::default().seal(store.wrapper(), &region, 1, &*Lab::entropy()).unwrap();
    let open = || Secrets::open(store.wrapper(), &region, 1, &sealed).unwrap();
    let secrets = open().unwrap();
    lab.delete_objects();
    assert!(matches!(secrets.check(store.wrapper()), Err(KeyStoreError::WrappingKeyLost)));
    assert!(open().is_none() && lab.objects().is_empty());
});

softhsm_test!(a_key_that_another_machine_has_destroyed_is_no_fault, |lab| {
    let store = lab.open();
    let [retired, _] =
        [(); 2].map(|()| store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap());
    let last = store.create(Purpose::AccessTokenRs256, Algorithm::Rs256, MADE_AT).unwrap();
    let other = lab.open();
    for key in [&retired, &last] {
        other.destroy(key.key_id()).unwrap();
    }
    while outcome(&*retired).unwrap_err() != SignError::Unavailable(Outage::BreakerOpen) {}
    assert!(store.health().available && store.failing().is_empty());
    assert_eq!(store.failure(), None);
    store.check().unwrap();
    // A purpose that every region needs is missed.
    let only = store.create(Purpose::Response, Algorithm::Es256, MADE_AT).unwrap();
    other.destroy(only.key_id()).unwrap();
    assert!(matches!(store.check(), Err(KeyStoreError::KeyAbsent { .. })));
});
