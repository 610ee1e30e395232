//! The rollback guard in the slot of an HSM: it is there for the next process, and it is compared.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use exequatur_consensus::identity::{
    DirectoryFacts, DirectoryState, FileRollbackGuard, RollbackGuardChange,
    RollbackGuardStore as _, RollbackGuards, SlotRollbackGuard, StartRefusal,
};
use exequatur_control::setup::{NewPairwise, initialise_key_store};
use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_keystore::{KeyStore as _, Purpose, RemoteStore as _};
use exequatur_ledger::{LogId, Vote, membership::NodeId};
use exequatur_membership::{
    Folders, LoadedConfig, Membership, initialise_identity, open_identity, open_key_store,
};
use exequatur_platform::seams::Seams;
use exequatur_policy::config::{SourceFile, compile};
use exequatur_verify::jose::Algorithm;

use super::softhsm::{Lab, softhsm_test};

fn facts(starts: u64, index: u64) -> DirectoryFacts {
    let node = NodeId::new(7).unwrap();
    DirectoryFacts {
        node,
        starts,
        genesis: Some(FixedBytes([3; 32])),
        vote: Some(Vote { term: starts, node, committed: true }),
        last: Some(LogId { term: starts, leader: node, index }),
    }
}

fn slot(lab: &Lab, bits: u64) -> SlotRollbackGuard {
    SlotRollbackGuard::new(lab.open().records().unwrap(), NodeId::new(bits).unwrap())
}

fn guards(lab: &Lab) -> RollbackGuards {
    let file = FileRollbackGuard::new(lab.path("guard"), &lab.path("cluster")).unwrap();
    RollbackGuards::new(vec![Box::new(file), Box::new(slot(lab, 7))])
}

softhsm_test!(
    slot_guard_persists_as_one_object_per_node,
    |lab| {
        assert_eq!(slot(lab, 7).read().unwrap(), None);
        for starts in 1..=5 {
            guards(lab).remember(&facts(starts, 9), RollbackGuardChange::Promise).unwrap();
        }
        assert_eq!(lab.objects().len(), 1);
    },
    |lab| {
        let found = slot(lab, 7).read().unwrap().unwrap();
        assert_eq!((found.starts, found.vote), (5, facts(5, 9).vote));
        assert_eq!(slot(lab, 8).read().unwrap(), None);
        guards(lab).examine(&DirectoryState::Present(facts(5, 9))).unwrap();
    },
);

softhsm_test!(slot_detects_a_disk_restored_with_its_guard, |lab| {
    let guards = guards(lab);
    guards.remember(&facts(1, 9), RollbackGuardChange::Promise).unwrap();
    let backup = std::fs::read(lab.path("guard")).unwrap();
    guards.remember(&facts(2, 9), RollbackGuardChange::Promise).unwrap();
    std::fs::write(lab.path("guard"), backup).unwrap();
    let refused = guards.examine(&DirectoryState::Present(facts(1, 9))).unwrap_err();
    assert!(matches!(refused, StartRefusal::Rejoin { .. }), "{refused}");
    let error = refused.to_string();
    assert!(
        error.contains("rolled back: the directory has recorded 1 starts, its rollback guard 2"),
        "{error}"
    );
    assert!(error.contains("`exequatur-guard-0000000000000007` in slot `eu-central`"), "{error}");
});

softhsm_test!(log_progress_is_not_written_to_the_slot, |lab| {
    let guards = guards(lab);
    guards.remember(&facts(1, 9), RollbackGuardChange::Promise).unwrap();
    let before = lab.objects();
    for index in 10..20 {
        guards.remember(&facts(1, index), RollbackGuardChange::Progress).unwrap();
    }
    // Each write makes a new object, so the same one was written once.
    assert_eq!(lab.objects(), before);
    assert_eq!(slot(lab, 7).read().unwrap().unwrap().flushed, None);
    guards.examine(&DirectoryState::Present(facts(1, 19))).unwrap();
});

softhsm_test!(a_vote_needs_no_hsm_and_a_start_does, |lab| {
    let store = lab.try_open(lab.faulty()).unwrap();
    let slot = || SlotRollbackGuard::new(store.records().unwrap(), NodeId::new(7).unwrap());
    let file = FileRollbackGuard::new(lab.path("guard"), &lab.path("cluster")).unwrap();
    let guards = RollbackGuards::new(vec![Box::new(file.clone()), Box::new(slot())]);
    guards.remember(&facts(1, 9), RollbackGuardChange::Promise).unwrap();
    let cast = |term| {
        let vote = facts(1, 9).vote.map(|vote| Vote { term, ..vote });
        let voted = DirectoryFacts { vote, ..facts(1, 9) };
        guards.remember(&voted, RollbackGuardChange::Vote).unwrap();
        assert_eq!(file.read().unwrap().unwrap().vote, vote);
        voted
    };
    let examine = |voted| guards.examine(&DirectoryState::Present(voted)).unwrap();
    // Another thread writes the vote. The slot must not be read while it replaces the record, and
    // the process must not exit while it is in SoftHSM2.
    let until_behind = |is_behind: bool| {
        while guards.lagging_rollback_guard().is_some() != is_behind {
            thread::yield_now();
        }
    };
    lab.break_calls("C_CreateObject return=CKR_DEVICE_ERROR");
    let second = cast(2);
    until_behind(true);
    examine(second);
    lab.break_calls("");
    let third = cast(3);
    let saved = third.vote;
    until_behind(false);
    examine(third);
    lab.break_calls("C_CreateObject delay_ms=300000");
    examine(cast(4));
    assert_eq!(slot().read().unwrap().unwrap().vote, saved, "it is behind");
    lab.break_calls("C_CreateObject return=CKR_DEVICE_ERROR");
    guards.remember(&facts(2, 9), RollbackGuardChange::Promise).unwrap_err();
    until_behind(true);
});

softhsm_test!(slot_without_the_guard_is_refused, |lab| {
    let guards = guards(lab);
    guards.remember(&facts(1, 9), RollbackGuardChange::Promise).unwrap();
    lab.delete_objects();
    let error = guards.examine(&DirectoryState::Present(facts(1, 9))).unwrap_err().to_string();
    assert!(error.starts_with("the rollback guard of node 0000000000000007 is missing"), "{error}");
    assert!(error.contains("in slot `eu-central`"), "{error}");
    assert_eq!(guards.missing().unwrap().len(), 1);
});

softhsm_test!(a_guard_is_written_while_others_look_for_keys_in_the_slot, |lab| {
    let store = lab.open();
    store.create(Purpose::AccessToken, Algorithm::Es256, UnixTime::from_seconds(1)).unwrap();
    let guards = guards(lab);
    let written = AtomicBool::new(false);
    thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                while !written.load(Relaxed) {
                    drop(store.held(Purpose::AccessToken));
                }
            });
        }
        let kept =
            (1..=300).try_for_each(|n| guards.remember(&facts(n, 9), RollbackGuardChange::Promise));
        written.store(true, Relaxed);
        kept.unwrap();
    });
    assert_eq!(slot(lab, 7).read().unwrap().unwrap().starts, 300);
});

fn configured(lab: &Lab) -> LoadedConfig {
    let config = lab.config();
    let region = format!(
        r#"
        [region]
        name         = "eu-central"
        jurisdiction = "EU"
        issuer       = "https://eu-central.id.example"
        [listen]
        plain_http = true
        peer       = "127.0.0.1:8445"
        [cluster]
        directory = "cluster"
        rollback_guard = "guard"
        [keys]
        store = "pkcs11"
        pkcs11   = {{ module = "{}", slot = "{}", pin_file = "pin" }}
        [store]
        url = "sqlite:region.db"
        "#,
        config.module.display(),
        config.slot
    );
    let nothing = |_: &str| Err("no such file".to_owned());
    let compiled =
        compile(&SourceFile { name: "r".to_owned(), text: region }, None, &nothing).unwrap();
    LoadedConfig {
        folders: Folders::new(&compiled.settings.folders, &lab.path("")),
        compiled,
        directory: lab.path(""),
        state: lab.path("state"),
        content: Default::default(),
        source: None,
    }
}

fn seams() -> Seams {
    Seams::with_clock(Lab::clock())
}

softhsm_test!(
    init_stores_identity_and_guard_in_the_slot,
    |lab| {
        let configured = configured(lab);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let made = runtime.block_on(initialise_key_store(
            &configured,
            NewPairwise::RenamesEverySubject,
            &seams(),
        ));
        assert!(made.unwrap().iter().any(|key| key.starts_with("identity ES256 ")));
        let membership = Membership::from_config(&configured).unwrap();
        let keys = open_key_store(&configured, &seams()).unwrap();
        let entropy = seams().entropy;
        let made = initialise_identity(&membership, keys.as_ref(), entropy.as_ref());
        let made = runtime.block_on(made).unwrap();
        assert!(made.made && made.ticket.verify(&made.region));
    },
    |lab| {
        let configured = configured(lab);
        let membership = Membership::from_config(&configured).unwrap();
        let open = open_identity(&membership, &seams()).unwrap();
        open.guards.examine(&DirectoryState::Present(open.unstarted(None))).unwrap();
        let id = open.node.ticket.description.node;
        let remembered = slot(lab, id.bits()).read().unwrap().unwrap();
        assert_eq!((remembered.node, remembered.starts), (id, 0));
    },
);
