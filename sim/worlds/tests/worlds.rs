//! Worlds of whole regions under faults, as `exequatur-sim run` runs them.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

use std::{
    ops::RangeInclusive,
    process::{Command, Output},
};

use exequatur_lab::built;
use serde_json::Value;

/// Returns a command of the simulator. `make worlds` has an optimised build in `EXEQUATUR_PROGRAMS`.
fn program() -> Command {
    Command::new(built::program("exequatur-sim").unwrap())
}

fn simulator(arguments: &[&str]) -> Output {
    program().args(arguments).output().unwrap()
}

/// Runs worlds of `seconds` each, and requires that they keep every invariant. `seeds` is a range or
/// one seed. Returns the summary.
fn run(kind: &str, seeds: &str, seconds: u32) -> Value {
    let length = seconds.to_string();
    let option = if seeds.contains("..") { "--seeds" } else { "--seed" };
    let worlds = ["run", "--world", kind, option, seeds, "--seconds", &length];
    let output = simulator(&[&worlds[..], &["--jobs", "1", "--output", "json"]].concat());
    let said = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{errors}");
    serde_json::from_str(said.lines().last().unwrap()).unwrap()
}

/// Runs worlds under random faults, and requires that they contain enough operations.
fn require(seeds: &str, seconds: u32) {
    let summary = run("faults", seeds, seconds);
    let worlds = summary["seeds"].as_u64().unwrap();
    let simulated = summary["simulated_seconds"].as_f64().unwrap();
    assert!(simulated >= f64::from(seconds) * worlds as f64, "{summary}");
    for (what, least) in [("issued", 40), ("introspection", 100), ("revocation", 5)] {
        let done = summary["operations"][what].as_u64().unwrap_or_default();
        assert!(60 * done >= least * worlds * u64::from(seconds), "{done} {what}: {summary}");
    }
}

macro_rules! worlds {
    ($seconds:literal: $($name:ident: $seeds:literal,)+) => {
        $(#[test]
        fn $name() {
            require($seeds, $seconds);
        })+
    };
}

/// Defines tests that run worlds of one kind, in which a fault or an operation must occur.
macro_rules! kinds {
    ($($name:ident: $kind:literal, $seeds:literal, $seconds:literal, $occurs:literal;)+) => {
        $(#[test]
        fn $name() {
            let summary = run($kind, $seeds, $seconds);
            let times = summary.pointer($occurs).and_then(Value::as_u64);
            assert!(times >= Some(1), "{summary}");
        })+
    };
}

kinds! {
    lying_leader_expires_nothing_early:
        "lying-leader", "1", 20, "/faults/leader lies";
    a_leader_is_elected_while_no_hsm_answers:
        "hung-hsms", "1", 20, "/faults/HSM hangs";
    three_machines_serve_one_region:
        "one-region", "1", 20, "/operations/issued";
    a_region_joins_while_another_is_cut_off:
        "new-region", "1", 20, "/operations/region joined";
    records_that_a_failover_has_lost_are_saved_again:
        "database-failovers", "1", 20, "/operations/record saved again";
    a_region_continues_after_its_database_was_down:
        "faults", "9", 20, "/faults/database down";
    regions_continue_after_the_provider_was_down:
        "faults", "11", 20, "/faults/provider down";
    survivors_of_a_lost_majority_continue_as_one_federation:
        "majority-lost", "1", 60, "/faults/crash";
}

// With the worlds 9, 11 and 16, these contain every kind of fault and every hard case of the first
// 17 worlds. `make sim-campaign` runs thousands.
worlds! { 20:
    worlds_3_to_7_keep_every_invariant: "3..7",
    worlds_14_to_15_keep_every_invariant: "14..15",
}

/// `make worlds` runs only the module `long`, so a kind without a test there would fail unnoticed.
#[test]
fn every_kind_of_world_has_a_test() {
    let output = simulator(&["run", "--world", "volcano"]);
    let said = String::from_utf8_lossy(&output.stderr);
    let (_, listed) = said.split_once("[possible values: ").unwrap();
    let (listed, _) = listed.split_once(']').unwrap();
    let (_, tests) = include_str!("worlds.rs").split_once("\nmod long {").unwrap();
    let (tests, _) = tests.split_once("\n}\n").unwrap();
    for kind in listed.split(',').map(str::trim) {
        assert!(tests.contains(&format!("\"{kind}\", ")), "no test runs `{kind}`");
    }
}

/// What `make worlds` runs.
mod long {
    use super::*;

    /// The number of worlds that [`require_events`] runs even if all events have occurred.
    const WORLDS_MIN: usize = 28;

    /// Runs worlds until each of the events has occurred. Each change of the code draws other worlds,
    /// and some events occur in only one of ten.
    fn require_events(kind: &str, seeds: RangeInclusive<u32>, events: &[&str]) {
        let mut missing = events.to_vec();
        for (number, seed) in (1..).zip(seeds) {
            let summary = run(kind, &seed.to_string(), 60);
            missing.retain(|what| summary["operations"][what].is_null());
            if missing.is_empty() && number >= WORLDS_MIN {
                break;
            }
        }
        assert_eq!(missing, [""; 0], "these never occurred");
    }

    worlds! { 60:
        worlds_1_to_20_keep_every_invariant: "1..20",
        worlds_21_to_40_keep_every_invariant: "21..40",
        worlds_41_to_60_keep_every_invariant: "41..60",
    }

    kinds! {
        logouts_at_the_provider_end_logins_everywhere:
            "logouts", "1..10", 60, "/operations/logout";
        regions_return_from_drills_while_other_parts_fail:
            "drills", "1..10", 60, "/operations/issued by a stand-in";
        a_rejected_change_does_not_come_into_force_in_a_drill:
            "change-rejected", "1..8", 60, "/operations/change rejected";
        one_machine_serves_one_region:
            "one-machine", "1..10", 60, "/operations/issued";
        machines_of_one_region_keep_every_invariant:
            "one-region", "1..10", 60, "/operations/issued";
        two_regions_keep_every_invariant:
            "two-regions", "1..10", 60, "/operations/issued";
        a_new_region_signs_only_with_keys_that_all_know:
            "new-region", "1..10", 30, "/operations/region joined";
        a_login_ends_if_two_machines_have_accepted_its_refresh_token:
            "late-machine", "1..8", 60, "/operations/value worked twice";
        a_machine_that_was_replaced_confirms_no_view_and_ends:
            "machine-replaced", "1..8", 60, "/operations/epoch founded";
        witnesses_confirm_audit_logs_after_a_leader_has_lied:
            "lying-leader", "1..8", 60, "/faults/leader lies";
        leaders_are_replaced_while_no_hsm_answers:
            "hung-hsms", "1..8", 60, "/faults/leader deposed";
        a_deposed_leader_can_start_at_any_time:
            "deposed-leader", "1..10", 60, "/operations/written alone";
        survivors_continue_as_one_federation_whatever_their_operators_try_first:
            "majority-lost", "1..10", 60, "/operations/epoch founded";
    }

    kinds! {
        a_stand_in_serves_through_applies_in_its_evacuated_region:
            "apply-while-evacuated", "1..8", 10, "/operations/I-O1: refused by a stand-in";
        the_stand_in_of_the_deciding_region_is_not_called_ready:
            "decider-lost", "1..8", 10, "/operations/I-O3: not ready";
        a_logout_between_loss_and_evacuation_holds:
            "logout-in-gap", "1..8", 10, "/operations/I-O4: refused at home, which had missed the logout";
        one_region_cannot_evacuate_another:
            "one-sided-evacuation", "1..8", 10, "/faults/regions severed";
        a_request_for_an_evacuation_ends_with_its_command:
            "forgotten-request", "1..8", 10, "/faults/region lost";
        the_evacuation_of_a_stand_in_names_the_users_that_it_leaves:
            "stand-in-evacuated", "1..8", 10, "/operations/evacuation";
        a_stand_in_without_the_next_copy_serves_only_by_its_operators_choice:
            "copy-not-delivered", "1..8", 10, "/operations/older copy accepted";
        a_region_that_is_cut_off_acknowledges_no_logout:
            "logout-cut-off", "1..8", 10, "/operations/logout not acknowledged";
        the_leadership_moves_around_a_broken_link:
            "broken-link", "1..8", 10, "/operations/broken link bridged";
        two_regions_serve_after_the_third_was_removed:
            "region-removed", "1..8", 10, "/operations/region removed";
    }

    #[test]
    fn operators_run_every_command_and_meet_the_premise_of_every_invariant() {
        let events = [
            "apply",
            "rollback",
            "approval",
            "evacuation",
            "return",
            "drill",
            "silent drill",
            "key rotated",
            "key ended",
            "I-O1: refused at home",
            "I-O1: refused by a stand-in",
            "I-O2: command judged",
            "I-O2: applied client served",
            "I-O3: served after a command",
            "I-O3: served without a command",
            "I-O3: not ready",
            "I-O4: refused at home",
            "I-O4: refused at home, which had missed the logout",
            "I-O4: refused by a stand-in",
            "I-O5: advised command run",
            "I-O5: healthy",
            "evacuated automatically",
            "evacuated after a confirmed loss",
            "evacuated by its own operator",
            "evacuated by operators elsewhere",
        ];
        require_events("operators", 1..=80, &events);
    }

    #[test]
    fn each_invariant_about_operators_detects_its_mutant() {
        for (mutant, invariant) in [
            ("copy-not-awaited", "I-O1"),
            ("outage-not-reported", "I-O2"),
            ("stand-in-always-ready", "I-O3"),
            ("logout-answered-early", "I-O4"),
            ("logout-left-to-home", "I-O4"),
            ("return-not-advised", "I-O5"),
            ("loss-confirmed-unseen", "I-O6"),
            ("request-not-withdrawn", "I-O6"),
        ] {
            let limits = ["--worlds", "2", "--seconds", "10", "--output", "json"];
            let output = simulator(&[&["mutants", "--only", mutant][..], &limits].concat());
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(report["mutants"][0]["noticed"], invariant, "{report}");
        }
    }

    #[test]
    fn the_invariant_about_absence_detects_its_mutant() {
        let output = simulator(&["mutants", "--only", "change-without-absent", "--output", "json"]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report["mutants"][0]["noticed"], "I-D3", "{report}");
    }

    #[test]
    fn invariants_about_storage_detect_their_mutants() {
        for (mutant, invariant) in [
            ("log-not-cut", "I-C8"),
            ("guard-not-lowered", "I-C8"),
            ("vote-not-saved", "I-C15"),
            ("reuse-not-ended", "I-S7"),
        ] {
            let output = simulator(&["mutants", "--only", mutant, "--output", "json"]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(report["mutants"][0]["noticed"], invariant, "{report}");
        }
    }

    /// Any seven consecutive seeds have every kind of loss.
    #[test]
    fn regions_are_recovered_from_every_kind_of_loss() {
        let summary = run("losses", "1..7", 60);
        for loss in [
            "database",
            "last commits",
            "key store",
            "one disk",
            "all disks",
            "region",
            "region and key store",
        ] {
            assert_eq!(summary["faults"][format!("destroyed: {loss}")], 1, "{summary}");
            assert_eq!(summary["operations"][format!("recovered: {loss}")], 1, "{summary}");
        }
    }

    #[test]
    fn recoveries_meet_the_premise_of_every_invariant() {
        let events = [
            "recover interrupted",
            "new identity key admitted",
            "lost records acknowledged",
            "I-L1: a refused start names recover",
            "I-L1: status names recover",
            "I-L1: shares replaced",
            "I-L2: served during a recovery",
            "I-L3: sub kept",
            "I-L4: refused after a recovery",
            "I-L5: earlier token refused",
            "I-L6: revision kept",
            "I-L8: keys kept",
        ];
        require_events("losses", 8..=35, &events);
    }

    /// These seeds destroy a region's machines and its database. Not each has a backup that is out of date.
    #[test]
    fn invariants_about_recovery_detect_their_mutants() {
        for (mutant, invariant) in
            [("recovery-ends-no-tokens", "I-L5"), ("recovery-keeps-backup", "I-L6")]
        {
            let is_detected = ["5", "12", "19", "26", "33", "40"].into_iter().any(|seed| {
                let world = ["run", "--world", "losses", "--mutant", mutant, "--seed", seed];
                let options = ["--seconds", "40", "--jobs", "1", "--output", "json"];
                let output = simulator(&[&world[..], &options].concat());
                let said = String::from_utf8_lossy(&output.stdout);
                let summary: Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
                let violations = summary["violations"].as_array().unwrap();
                violations.iter().any(|found| found["invariant"] == invariant)
            });
            assert!(is_detected, "{invariant} has missed `{mutant}`");
        }
    }

    /// Any seven consecutive seeds have every turn of a failover. The other events are drawn.
    #[test]
    fn failovers_behind_one_address_meet_the_premise_of_every_invariant() {
        let events = [
            "drill",
            "silent drill",
            "stand-in changed",
            "evacuated again",
            "recover",
            "region revoked by itself",
            "region revoked by itself, with its stand-in",
            "region revoked by others",
            "region revoked by others, with its stand-in",
            "I-F1: forwarded in a duty",
            "I-F1: not served without a duty",
            "I-F2: signs in its window",
            "I-F2: another key signs for another home",
            "I-F2: listed in its window",
            "I-F2: not in home's other sets",
            "I-F2: forgery accepted in its window",
            "I-F2: forgery refused after its window",
            "I-F2: gone after its window",
            "I-F3: same key set",
            "I-F3: a stand-in's token is accepted after a timer",
            "I-F3: a stand-in's token is accepted for its unknown kid",
            "I-F4: a stand-in's token is active at home",
            "I-F4: home's token is active at a stand-in",
            "I-F4: an earlier stand-in's token is active",
            "I-F4: a stand-in's token is accepted by the library",
            "I-F5: refused by its signer",
            "I-F5: refused by the other side",
            "I-F5: refused by the library",
            "I-F7: home's token has ended at home",
            "I-F7: home's token has ended at a stand-in",
            "I-F7: a stand-in's token stays active",
            "I-F7: a stand-in's token has ended",
            "I-F7: serves with a restored key store",
            "I-F8: repetition refused at home",
            "I-F8: repetition refused by a stand-in",
            "I-F8: refresh left to home",
            "I-F8: login outlives a failover",
            "I-F9: recorded at home",
            "I-F9: recorded by a stand-in",
            "I-F10: served in the overlap",
            "I-F10: served at home",
        ];
        require_events("one-address", 1..=35, &events);
    }

    kinds! {
        a_region_signs_with_a_later_key_after_each_window:
            "key-after-window", "1..4", 10, "/operations/I-F6: a later key signs";
    }

    /// The second seed is the first with `--end-stand-in`.
    #[test]
    fn each_invariant_about_one_address_detects_its_mutant() {
        for (mutant, invariant) in [
            ("in-service-unasked", "I-F1"),
            ("window-ignored", "I-F2"),
            ("stand-in-omits-home-keys", "I-F3"),
            ("other-side-refused", "I-F4"),
            ("other-side-not-revoked", "I-F5"),
            ("window-starts-no-rotation", "I-F6"),
            ("stand-in-not-ended", "I-F7"),
            ("stand-in-forgets-values", "I-F8"),
            ("stand-in-not-recorded", "I-F9"),
            ("return-without-overlap", "I-F10"),
        ] {
            let limits = ["--worlds", "3", "--seconds", "10", "--output", "json"];
            let output = simulator(&[&["mutants", "--only", mutant][..], &limits].concat());
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(report["mutants"][0]["noticed"], invariant, "{report}");
        }
    }

    /// I-G2 requires of each world that it has tried every change, and taken every permitted path.
    #[test]
    fn no_operator_gets_a_guaranteed_claim_abroad() {
        let summary = run("guarantees", "1..8", 60);
        for what in [
            "I-G1: searched abroad",
            "I-G1: found within the EU",
            "I-G2: change refused",
            "I-G2: approval refused",
            "I-G2: the neighbour has moved",
            "I-G2: the US answers for the neighbour",
        ] {
            assert!(summary["operations"][what].as_u64() >= Some(1), "{what}: {summary}");
        }
    }

    #[test]
    fn a_guarantee_that_overlooks_one_path_is_detected_on_that_path() {
        for (mutant, path) in [
            ("never-omits-assertion", "identity assertion"),
            ("never-omits-border", "border grant"),
            ("never-omits-gateway", "gateway"),
            ("never-omits-introspection", "introspection"),
            ("never-omits-logout", "forwarded logout"),
            ("never-omits-onward", "stand-in of a receiver"),
            ("never-omits-stand-in", "stand-in"),
        ] {
            let world = ["run", "--world", "guarantees", "--mutant", mutant, "--seed", "1"];
            let options = ["--seconds", "10", "--jobs", "1", "--output", "json"];
            let output = simulator(&[&world[..], &options].concat());
            let said = String::from_utf8_lossy(&output.stdout);
            let summary: Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
            let first = &summary["violations"][0];
            assert_eq!(first["invariant"], "I-G1", "{mutant}: {summary}");
            let seen = first["seen"].as_str().unwrap();
            assert!(seen.ends_with(&format!("by the path `{path}`")), "{mutant}: {seen}");
        }
    }

    #[test]
    fn database_failover_loses_only_logged_records() {
        let summary = run("database-failovers", "1..20", 60);
        let faults = ["commits lost", "database read-only", "answers to commits lost", "crash"];
        for fault in faults {
            assert!(summary["faults"][fault].as_u64() >= Some(1), "{fault}: {summary}");
        }
        for what in ["record saved again", "record lost", "loss recorded", "value worked twice"] {
            assert!(summary["operations"][what].as_u64() >= Some(1), "{what}: {summary}");
        }
    }

    #[test]
    fn each_seed_is_deterministic() {
        for (kind, seeds) in [
            ("faults", "1..5"),
            ("operators", "1..2"),
            ("losses", "5..6"),
            ("one-address", "3..3"),
            ("guarantees", "1..1"),
        ] {
            let output = simulator(&["meta", "--world", kind, "--seeds", seeds, "--seconds", "20"]);
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }

    /// In the hour after an incident, each region logs out 230 users a second.
    #[test]
    fn thirty_regions_get_a_logout_storm_within_the_bound() {
        let load = ["--regions", "30", "--per-second", "7000", "--seconds", "3", "--logouts"];
        let output = simulator(&[&["scale", "--output", "json"][..], &load].concat());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        let measured: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(measured["refused"], 0, "{measured}");
        assert!(measured["per_second"].as_f64() > Some(6_000.0), "{measured}");
        let late = measured["visible_max_ms"].as_f64().unwrap();
        assert!(late < 10_000.0, "{measured}");
        assert_eq!(measured["missing"], 0, "{measured}");
        assert!(measured["fullest_table_percent"].as_u64().unwrap() < 100, "{measured}");
    }
}

/// All machines lose power in this world, and one starts with an old disk.
#[test]
fn same_seed_gives_the_same_history() {
    let [first, second] = ["16"; 2].map(|seed| run("faults", seed, 20));
    assert!(first["trace_sha256"].is_string(), "{first}");
    assert_eq!(first["trace_sha256"], second["trace_sha256"]);
}

/// A mutant that does not exist ends each world with an error before it begins.
#[test]
fn a_campaign_records_a_world_that_fails_and_continues() {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("campaign.jsonl");
    let worlds = ["run", "--world", "one-machine", "--mutant", "unknown", "--seeds", "1..2"];
    let options = ["--jobs", "1", "--output", "json", "--journal", journal.to_str().unwrap()];
    // The second run finds both failures in the journal, and adds no line.
    for _ in 0..2 {
        let output = simulator(&[&worlds[..], &options].concat());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(errors.contains("0 violations, 2 failed worlds"), "{errors}");
        assert!(errors.contains("exequatur-sim replay --seed 1 "), "{errors}");
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(summary["seeds"], 2, "{summary}");
        for (place, seed) in [1_u64, 2].into_iter().enumerate() {
            let failure = &summary["failures"][place];
            assert_eq!(failure["seed"], seed, "{summary}");
            assert!(failure["error"].as_str().unwrap().contains("unknown mutant"), "{summary}");
        }
        // The first line is the journal's title.
        assert_eq!(std::fs::read_to_string(&journal).unwrap().lines().count(), 3);
    }
}

#[test]
fn invalid_arguments_are_reported() {
    for (arguments, said) in [
        (["run", "--seeds", "5..2"], "the first seed is greater than the last"),
        (["run", "--seeds", "5"], "write two numbers as `1..60`"),
        (["run", "--seconds", "1"], "1 is not in 10..=3600"),
    ] {
        let output = simulator(&arguments);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.code() == Some(2) && errors.contains(said), "{errors}");
    }
}
