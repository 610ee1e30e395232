//! `exequatur keys doctor` before SoftHSM, and before a library that fails on demand.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use exequatur_core::{slot::SlotName, time::UnixTime};
use exequatur_keystore::{
    KeyStore as _, Purpose,
    doctor::{Check, DoctorReport},
    pkcs11::Pkcs11Config,
};
use exequatur_platform::clock::Clock;
use exequatur_verify::jose::Algorithm;

use super::{
    conformance::MADE_AT,
    softhsm::{Lab, softhsm_test},
};

/// The keys of a node in a federation.
const EXPECTED: [(Purpose, Algorithm); 3] = [
    (Purpose::AccessToken, Algorithm::Es256),
    (Purpose::Response, Algorithm::Es256),
    (Purpose::Identity, Algorithm::Es256),
];

/// A clock that goes forward by some milliseconds at each reading, so that the number of signatures
/// in a measurement does not depend on the machine.
struct TickingClock(AtomicU64, u64);

impl Clock for TickingClock {
    fn now(&self) -> UnixTime {
        MADE_AT
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.fetch_add(self.1, Relaxed))
    }
}

fn ticking(milliseconds: u64) -> Arc<dyn Clock> {
    Arc::new(TickingClock(AtomicU64::new(0), milliseconds))
}

fn examined(config: &Pkcs11Config) -> DoctorReport {
    Lab::examined(config, &EXPECTED, &ticking(10), &mut |_| {})
}

fn names(report: &DoctorReport) -> Vec<(&str, bool)> {
    report.checks.iter().map(|check| (check.name.as_str(), check.ok)).collect()
}

softhsm_test!(
    the_doctor_says_what_works_and_what_is_missing,
    |lab| {
        let store = lab.open();
        store.create(Purpose::AccessToken, Algorithm::Es256, MADE_AT).unwrap();
        store.create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
    },
    |lab| {
        let objects = lab.objects();
        let report = examined(&lab.config());
        let expected = [
            ("library", true),
            ("slot", true),
            ("login", true),
            ("mechanisms", true),
            ("key store", true),
            ("trial key ES256", true),
            ("trial secret", true),
            ("trial record", true),
            ("key access_token ES256", true),
            ("key response ES256", false),
            ("key identity ES256", true),
            ("speed with 1 session", true),
            ("speed with 2 sessions", true),
            ("speed with 4 sessions", true),
            ("speed with 1 session and copies", true),
            ("speed with 2 sessions and copies", true),
            ("speed with 4 sessions and copies", true),
            ("advice", true),
        ];
        assert_eq!(names(&report), expected, "{report:?}");
        assert!(report.advice.is_some());
        assert_eq!(lab.objects(), objects, "everything that was made is destroyed");
    },
    |lab| {
        let report =
            examined(&Pkcs11Config { slot: SlotName::new("us-east").unwrap(), ..lab.config() });
        assert_eq!(names(&report), [("library", true), ("slot", false)]);
        assert!(!report.is_healthy());
    },
);

softhsm_test!(an_empty_slot_is_tried_and_measured_before_there_are_keys, |lab| {
    let report = examined(&lab.config());
    let missing: Vec<_> = names(&report).into_iter().filter(|(_, ok)| !ok).collect();
    let expected = ["key access_token ES256", "key response ES256", "key identity ES256"];
    assert_eq!(missing, expected.map(|name| (name, false)), "{report:?}");
    assert_eq!(report.speeds.len(), 6);
    assert!(lab.objects().is_empty());
});

softhsm_test!(doctor_names_unsupported_operations, |lab| {
    let faults = [
        ("C_GenerateKeyPair return=CKR_MECHANISM_INVALID", "trial key ES256", "make a key pair"),
        ("C_SetAttributeValue return=CKR_DEVICE_ERROR", "trial key ES256", "set the id"),
        ("C_Sign return=CKR_DEVICE_ERROR", "trial key ES256", "cannot sign"),
        ("C_Sign wrong", "trial key ES256", "does not verify"),
        ("C_GenerateKey return=CKR_DEVICE_MEMORY", "trial secret", "make a key that seals"),
        ("C_CreateObject return=CKR_DEVICE_ERROR", "trial record", "store a data object"),
    ];
    for (fault, name, expected) in faults {
        // The device fails only after the check before: each check is passed on at once.
        let mut progress = |check: &Check| {
            if check.name == "key store" {
                lab.break_calls(fault);
            }
        };
        let report = Lab::examined(&lab.faulty(), &EXPECTED, &ticking(10), &mut progress);
        lab.break_calls("");
        let check = report.checks.iter().find(|check| check.name == name).unwrap();
        assert!(!check.ok && check.detail.contains(expected), "{fault}: {check:?}");
        assert!(lab.objects().is_empty(), "{fault}");
    }
});

softhsm_test!(a_key_for_audit_logs_needs_no_ed25519, |lab| {
    let expected = [EXPECTED[2], (Purpose::Audit, Algorithm::EdDsa)];
    let store = lab.open();
    for fault in ["", "C_GenerateKeyPair return=CKR_CURVE_NOT_SUPPORTED"] {
        // The device refuses Ed25519 alone: the other algorithm was tried before.
        let mut progress = |check: &Check| {
            if check.name == "trial record" {
                lab.break_calls(fault);
            }
        };
        let report = Lab::examined(&lab.faulty(), &expected, &ticking(10), &mut progress);
        lab.break_calls("");
        let check = report.checks.iter().find(|check| check.name == "trial key EdDSA").unwrap();
        assert!(check.ok, "{check:?}");
        assert_eq!(check.detail.contains("other programs cannot verify"), !fault.is_empty());
    }
    store.create(Purpose::Audit, Algorithm::Es256, MADE_AT).unwrap();
    let report = Lab::examined(&lab.config(), &expected, &ticking(10), &mut |_| {});
    assert!(names(&report).contains(&("key audit ES256", true)), "{report:?}");
});

softhsm_test!(an_object_that_cannot_be_destroyed_is_named, |lab| {
    lab.break_calls("C_DestroyObject return=CKR_DEVICE_ERROR");
    let report = examined(&lab.faulty());
    for name in ["trial secret", "trial objects"] {
        let check = report.checks.iter().find(|check| check.name == name).unwrap();
        let label = "cannot destroy the objects labelled `exequatur-doctor-";
        assert!(!check.ok && check.detail.contains(label), "{check:?}");
    }
    assert!(!lab.objects().is_empty());
});

softhsm_test!(an_object_that_is_busy_at_first_is_destroyed, |lab| {
    let mut progress = |check: &Check| {
        if check.name == "advice" {
            // The code is CKR_FUNCTION_FAILED.
            lab.break_calls("C_DestroyObject return=0x6 until=C_Initialize");
        }
    };
    let report = Lab::examined(&lab.faulty(), &EXPECTED, &ticking(10), &mut progress);
    assert!(names(&report).contains(&("advice", true)), "{report:?}");
    assert!(report.checks.iter().all(|check| !check.detail.contains("destroy")), "{report:?}");
    assert!(lab.objects().is_empty());
});

softhsm_test!(a_slow_device_is_measured_with_few_signatures, |lab| {
    // The examination would fail at this signature.
    lab.break_calls("C_Sign return=CKR_DEVICE_ERROR every=1000");
    let report = examined(&lab.faulty());
    assert_eq!(report.speeds.len(), 6, "{report:?}");
    lab.break_calls("");
    let report = Lab::examined(&lab.faulty(), &EXPECTED, &ticking(1_000), &mut |_| {});
    let slow = report.checks.iter().find(|check| check.name == "speed").unwrap();
    assert!(slow.detail.contains("too slow to measure every setting"), "{slow:?}");
    assert!(report.speeds.len() < 6 && lab.objects().is_empty());
});
