use exequatur_core::time::UnixTime;
use exequatur_ledger::membership::NodeId;

use super::*;
use crate::recovery::{
    LostPart::{self, Database, KeyStore, Ledger, Machines},
    Recovery, RevisionOrigin,
};

type Change = fn(&mut RegionFacts);

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

/// Returns a stopped machine of a region without others, after these changes.
fn facts(changes: &[Change]) -> RegionFacts {
    let mut facts = RegionFacts {
        region: "eu".to_owned(),
        node: NodeFact::Stopped,
        own_node: Some(node(1)),
        has_peers: true,
        has_database: true,
        has_identity: true,
        has_secrets: true,
        knows_federation: true,
        revision: Some(RevisionFacts {
            number: 3,
            origin: RevisionOrigin::Backup,
            is_confirmed: false,
            since_backup: Vec::new(),
            files: None,
        }),
        ..RegionFacts::default()
    };
    for change in changes {
        change(&mut facts);
    }
    facts
}

const RUNS: Change = |facts| facts.node = NodeFact::Running;
const WIPED: Change = |facts| facts.node = NodeFact::Refused;
const NEW_MACHINE: Change = |facts| {
    facts.node = NodeFact::Missing;
    facts.other_nodes.extend(facts.own_node.take());
};
const SEVERAL: Change = |facts| facts.other_nodes.extend([node(2)]);
const IN_USE: Change = |facts| facts.is_database_in_use = true;
const ANSWERS: Change = |facts| facts.answering.extend([node(2)]);
const EMPTY: Change = |facts| facts.has_database = false;
const RESTORED: Change = |facts| facts.database_claim = DatabaseClaim::Restored;
const INTACT: Change = |facts| facts.database_claim = DatabaseClaim::Intact;
const NO_SECRETS: Change = |facts| facts.has_secrets = false;
const UNREADABLE: Change = |facts| facts.has_unreadable_secrets = true;
const NO_IDENTITY: Change = |facts| facts.has_identity = false;
const BACKUP: Change = |facts| facts.backup = Some(BackupFacts::default());
const INVITE: Change = |facts| facts.has_invite = true;
const RECOVERED: Change = |facts| facts.awaits_first_start = true;
const SILENT: Change = |facts| facts.federation = Some(FederationFacts::default());
const FEDERATED: Change = |facts| {
    let reported = FederationFacts { has_report: true, has_quorum: true, ..Default::default() };
    facts.federation = Some(reported);
};
const LEADERLESS: Change = |facts| facts.federation.as_mut().unwrap().has_quorum = false;
const REVOKED: Change = |facts| facts.federation.as_mut().unwrap().is_revoked = true;
const FOREIGN: Change = |facts| facts.backup.as_mut().unwrap().foreign = Some("so".to_owned());
const INTERRUPTED: Change = |facts| {
    facts.node = NodeFact::New;
    facts.unfinished = Some(Recovery {
        operator: "login:alice".to_owned(),
        at: UnixTime::from_seconds(1),
        lost: [Machines, Database].into(),
        backup: None,
        revision: None,
        lost_nodes: [node(9)].into(),
        lost_machines: None,
        next: Vec::new(),
        ends_tokens: true,
        log_sizes: std::collections::BTreeMap::new(),
    });
};
const OTHER_FILES: Change = |facts| {
    facts.revision.as_mut().unwrap().files = Some(FilesFacts { number: 4, ..Default::default() });
};
const OLD_FILES: Change = |facts| files(facts).is_earlier = true;
const NO_CONSENT: Change = |facts| files(facts).objection = Some("add --overwrite".to_owned());
const LATER_ANNOUNCED: Change = |facts| facts.lost_revision = Some(5);

fn files(facts: &mut RegionFacts) -> &mut FilesFacts {
    facts.revision.as_mut().unwrap().files.as_mut().unwrap()
}

#[test]
fn the_losses_decide_the_action_and_whether_tokens_end() {
    use RecoveryAction::{CheckQuorum, Nothing, Rejoin, Reseal, Restore};
    type Case = (&'static [Change], RecoveryAction, &'static [LostPart], bool);
    let cases: [Case; 20] = [
        (&[], CheckQuorum, &[], false),
        (&[RECOVERED, RESTORED], Nothing, &[], false),
        (&[RECOVERED, BACKUP], Nothing, &[], false),
        (&[RESTORED], Restore, &[Database], true),
        (&[EMPTY, INTACT], Restore, &[Database], true),
        (&[WIPED], Restore, &[Machines, Ledger], false),
        (&[WIPED, SILENT], Restore, &[Machines], false),
        (&[WIPED, SEVERAL, IN_USE], Rejoin, &[Machines], false),
        (&[WIPED, SEVERAL], Restore, &[Machines, Database, Ledger], true),
        (&[NEW_MACHINE, INTACT], Restore, &[Machines, Ledger], false),
        (&[NEW_MACHINE, FEDERATED], Restore, &[Machines, Database], true),
        (&[NO_SECRETS, BACKUP, RUNS], Reseal, &[KeyStore], false),
        (&[NO_SECRETS, BACKUP, IN_USE], Reseal, &[KeyStore], false),
        (&[NO_SECRETS, BACKUP], Restore, &[KeyStore], false),
        (&[NO_SECRETS, BACKUP, EMPTY], Restore, &[Database], true),
        (&[NO_SECRETS, BACKUP, RESTORED], Restore, &[Database], true),
        (&[NO_SECRETS, UNREADABLE, BACKUP, RESTORED], Restore, &[Database, KeyStore], true),
        (&[NO_IDENTITY, BACKUP, INTACT], Restore, &[Machines, KeyStore, Ledger], true),
        (&[NO_IDENTITY, BACKUP, FEDERATED, INVITE], Restore, &[Machines, Database, KeyStore], true),
        (&[INTERRUPTED], Restore, &[Machines, Database, Ledger], true),
    ];
    for (row, (changes, action, lost, ends_tokens)) in cases.into_iter().enumerate() {
        let plan = decide(&facts(changes)).unwrap();
        let found: Vec<LostPart> = plan.lost.into_iter().collect();
        assert_eq!(
            (plan.action, &*found, plan.ends_tokens),
            (action, lost, ends_tokens),
            "row {row}"
        );
    }
    assert!(decide(&facts(&[RESTORED, SEVERAL])).unwrap().lost_nodes.is_empty());
}

#[test]
fn the_nodes_of_interrupted_attempts_are_no_lost_machines() {
    let mut facts = facts(&[INTERRUPTED]);
    facts.interim_nodes.insert(node(5));
    let plan = decide(&facts).unwrap();
    assert_eq!(plan.lost_nodes, [node(9)].into());
    assert_eq!(plan.interim_nodes, [node(1), node(5)].into());

    // This attempt was interrupted before it had moved the former node.
    facts.own_node = Some(node(9));
    let plan = decide(&facts).unwrap();
    assert_eq!(plan.lost_nodes, [node(9)].into());
    assert_eq!(plan.interim_nodes, [node(5)].into());
}

#[test]
fn the_plan_names_the_end_of_tokens_that_an_earlier_recovery_demands() {
    let cases: [(&[Change], EarlierCutoff, bool); 4] = [
        (&[NEW_MACHINE, INTACT], EarlierCutoff::None, false),
        (&[NEW_MACHINE, INTACT], EarlierCutoff::InLedger, true),
        (&[NEW_MACHINE, INTACT, FEDERATED], EarlierCutoff::InLedger, false),
        (&[NEW_MACHINE, INTACT, FEDERATED], EarlierCutoff::Pending, true),
    ];
    for (changes, earlier_cutoff, ends) in cases {
        let plan = decide(&RegionFacts { earlier_cutoff, ..facts(changes) }).unwrap();
        assert_eq!(plan.ends_tokens, ends, "{plan:?}");
        assert_eq!(plan.costs.concat().contains("all tokens"), ends, "{plan:?}");
    }
}

#[test]
fn a_database_that_lacks_commits_is_not_taken_as_intact() {
    const STALE: Change = |facts| facts.missing_commits.push("it lacks `digest2`".to_owned());
    let machines: [Change; 3] = [|_| {}, WIPED, NEW_MACHINE];
    for machine in machines {
        let refusal = decide(&facts(&[machine, INTACT, STALE])).unwrap_err().to_string();
        assert!(
            refusal.contains("`digest2`") && refusal.contains("--database-restored"),
            "{refusal}"
        );
        assert!(decide(&facts(&[machine, RESTORED, STALE])).unwrap().ends_tokens);
        let plan = decide(&facts(&[machine, STALE])).unwrap();
        assert!(plan.ends_tokens && plan.losses.concat().contains("`digest2`"), "{plan:?}");
    }
    assert!(!decide(&facts(&[STALE])).unwrap().replaces_node);
    assert!(decide(&facts(&[INTERRUPTED, INTACT, STALE])).unwrap().ends_tokens);
}

#[test]
fn only_a_machine_with_an_old_node_keeps_one() {
    let keeps =
        |changes: &[Change]| decide(&facts(changes)).unwrap().steps.concat().contains("before-N");
    assert!(keeps(&[WIPED]) && keeps(&[WIPED, SEVERAL, IN_USE]));
    assert!(!keeps(&[NEW_MACHINE]) && !keeps(&[NEW_MACHINE, IN_USE]));
}

#[test]
fn each_refusal_names_its_next_step() {
    let cases: [(&[Change], &str); 15] = [
        (&[NEW_MACHINE, IN_USE, BACKUP], "has the lock"),
        (&[NEW_MACHINE, IN_USE, INTACT], "has the lock"),
        (&[NO_SECRETS, NO_IDENTITY, BACKUP, IN_USE], "has the lock"),
        (&[NO_SECRETS, BACKUP, FOREIGN, IN_USE], "another installation"),
        (&[BACKUP, RUNS], "runs: stop it"),
        (&[RESTORED, IN_USE], "has the lock"),
        (&[NEW_MACHINE, EMPTY, BACKUP, ANSWERS], "answer: 0000000000000002"),
        (&[INTERRUPTED, IN_USE], "`recovery.json`"),
        (&[BACKUP, FOREIGN], "another installation"),
        (&[NO_SECRETS], "`exequatur recover FILE --shares"),
        (&[NO_IDENTITY, BACKUP, SILENT], "`exequatur region invite eu`"),
        (&[NEW_MACHINE, SILENT], "no other region answers"),
        (&[NEW_MACHINE, FEDERATED, LEADERLESS], "no quorum"),
        (&[NEW_MACHINE, FEDERATED, REVOKED], "an empty key store"),
        (&[NEW_MACHINE, OTHER_FILES, NO_CONSENT], "add --overwrite"),
    ];
    for (changes, expected) in cases {
        let refusal = decide(&facts(changes)).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn the_plan_names_only_the_erasures_that_no_source_can_have() {
    let found: Change = |facts| {
        let unread = vec!["`raft.redb`: it is locked".to_owned()];
        facts.erasures = ErasureFacts { count: 7, backup_age: Some(3_600), unread };
    };
    let all_later = "nothing shows the erasures after the newest backup";
    let not_in_ledger = "had not reached the ledger";
    let cases: [(&[Change], &str, Option<&str>); 3] = [
        (&[RESTORED, found], "erasures that the ledger has", None),
        (&[NEW_MACHINE, FEDERATED, found], "erasures that the ledger has", Some(not_in_ledger)),
        (&[NEW_MACHINE, found], "erasures that were found (7)", Some(all_later)),
    ];
    for (changes, step, cost) in cases {
        let plan = decide(&facts(changes)).unwrap();
        let costs = plan.costs.concat();
        assert!(plan.steps.concat().contains(step), "{plan:?}");
        assert!(costs.contains("may be missed in `raft.redb`"), "{costs}");
        for text in [all_later, not_in_ledger] {
            assert_eq!(costs.contains(text), cost == Some(text), "{costs}");
        }
    }
}

#[test]
fn the_files_count_only_if_a_later_revision_may_be_lost() {
    use RevisionChoice::{Files, Found};
    let cases: [(&[Change], RevisionChoice, &str); 6] = [
        (&[NEW_MACHINE, OTHER_FILES], Files, "is served again"),
        (&[NEW_MACHINE, OTHER_FILES, OLD_FILES], Found, "is served again"),
        (&[NEW_MACHINE, FEDERATED, OTHER_FILES], Found, "stay in the ledger"),
        (&[RESTORED, OTHER_FILES], Found, "stay in the ledger"),
        (&[RESTORED, OTHER_FILES, LATER_ANNOUNCED], Files, "stay in the ledger"),
        (&[RESTORED, OTHER_FILES, LATER_ANNOUNCED, NO_CONSENT], Found, "until `exequatur apply`"),
    ];
    for (row, (changes, choice, cost)) in cases.into_iter().enumerate() {
        let plan = decide(&facts(changes)).unwrap();
        assert_eq!(plan.revision, choice, "row {row}");
        assert!(plan.costs.concat().contains(cost), "row {row}: {:?}", plan.costs);
    }
}

#[test]
fn a_region_in_service_is_advised_to_evacuate_and_any_other_to_return() {
    let mut facts = facts(&[NEW_MACHINE, FEDERATED]);
    assert!(decide(&facts).unwrap().next.concat().contains("`exequatur region return eu`"));
    let federation = facts.federation.as_mut().unwrap();
    federation.is_in_service = true;
    federation.stand_in = Some("us".to_owned());
    assert!(decide(&facts).unwrap().advice.concat().contains("`exequatur region evacuate eu`"));
}

#[test]
fn a_lost_revision_leaves_an_apply_that_a_repetition_names_again() {
    let mut first = facts(&[RESTORED, FEDERATED, OTHER_FILES, LATER_ANNOUNCED, NO_CONSENT]);
    files(&mut first).flags = vec!["--restore-credentials", "--allow-irreversible"];
    let next = decide(&first).unwrap().next;
    assert!(next[1].contains("need --restore-credentials --allow-irreversible"), "{next:?}");

    let mut repeated = facts(&[RECOVERED, SILENT]);
    repeated.remaining.clone_from(&next);
    assert_eq!(decide(&repeated).unwrap().next, next);

    // A node has run since, so its ledger shows what remains.
    let mut later = facts(&[SILENT, LATER_ANNOUNCED]);
    later.was_out_of_service = true;
    let plan = decide(&later).unwrap();
    assert!(plan.losses.concat().contains("revision 5"), "{plan:?}");
    assert!(plan.next[1].contains("exequatur apply") && plan.next[2].contains("region return eu"));
}

#[test]
fn without_addresses_only_a_node_that_stays_can_wait_for_calls() {
    const UNKNOWN: Change = |facts| facts.lacks_addresses = true;
    let advice = decide(&facts(&[EMPTY, SILENT, UNKNOWN])).unwrap().advice.concat();
    assert!(advice.contains("former address") && advice.contains("--invite"), "{advice}");
    let new = decide(&facts(&[WIPED, EMPTY, SILENT, UNKNOWN]));
    assert!(matches!(new, Err(PlanRefusal::NoAddress { .. })), "{new:?}");
}
