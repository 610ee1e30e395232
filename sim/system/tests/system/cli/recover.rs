//! `recover` in a region without others: whole recoveries, on SQLite and on PostgreSQL.

use std::{collections::BTreeSet, fs, process::Command};

use exequatur_lab::harness::{
    cli::{
        recovery::{
            RECOVER, Saved, assert_changes_nothing, initialised, lose_database, names, recovered,
            used,
        },
        region::{Region, SECOND_CLIENT},
    },
    postgres::{database, relayed_database},
    region::REGION,
    site,
};
use exequatur_platform::failpoints::RECOVERY_STEPS;
use exequatur_testkit::wait::wait_until;
use serde_json::json;

fn on(url: &str) -> String {
    REGION.replace("sqlite:region.db", url)
}

#[test]
fn what_cannot_be_read_is_not_lost() {
    let (url, mut relay) = relayed_database("unread");
    let region = initialised(&on(&url));
    let saved = Saved::new(&region);
    relay.close();
    assert!(saved.run(&region, &["recover", "--yes"]).failed(1).contains("nothing listens"));
    relay.open().unwrap();
    fs::remove_file(region.path("passphrase")).unwrap();
    assert!(saved.run(&region, &["recover", "--yes"]).failed(1).contains("passphrase"));
    assert!(!region.path("state/recovery.json").exists());
}

mod long {
    use exequatur_lab::harness::cli::running::{OLD, Running, with_provider};
    use exequatur_testkit::keys::Key;

    use super::*;

    const ERASED: &str = "erased-person";
    const KEPT: &str = "kept-person";

    /// Returns a stopped region that has erased one of its two users after its backup.
    fn erased_after_backup(key: &Key) -> (Region, Saved) {
        let mut lab = Running::start_in(with_provider(key));
        for person in [ERASED, KEPT] {
            assert_eq!(lab.exchange(key, OLD, person).status, 200);
        }
        let saved = Saved::new(&lab.region);
        assert!(personal_parts(&lab.region).contains(ERASED));
        let person = lab.region.file("person", ERASED);
        lab.run(&["subject", "erase", "--provider", "global", "--from", &person]).done();
        lab.node.terminate();
        (lab.region, saved)
    }

    /// Searches all logs, because a recovered node begins a new one.
    fn personal_parts(region: &Region) -> String {
        let show =
            ["audit", "show", "--event", "token_authorized", "--personal", "--output", "json"];
        region.run(&show).out
    }

    fn assert_erases_again(region: &Region, saved: &Saved, command: &[&str]) {
        let result = recovered(&saved.run(region, command));
        assert!(result["plan"]["steps"].to_string().contains("were found (1)"), "{result}");
        assert!(personal_parts(region).contains(ERASED), "the backup lacks the person");
        let mut node = region.serve();
        wait_until("the repeated erasure", || {
            let parts = personal_parts(region);
            parts.contains(KEPT) && !parts.contains(ERASED)
        });
        node.terminate();
    }

    #[test]
    fn an_erasure_is_repeated_from_a_later_backup() {
        let key = Key::ec();
        let (lost, saved) = erased_after_backup(&key);
        let later = lost.path("later").display().to_string();
        lost.run(&["backup", &later]).done();
        let next = with_provider(&key);
        let unknown = saved.run(&next, &["recover", "--dry-run"]).done();
        assert!(
            unknown.contains("--erasures-from") && !unknown.contains("were found"),
            "{unknown}"
        );
        let named = [&RECOVER[..], &["--erasures-from", &later]].concat();
        assert_erases_again(&next, &saved, &named);

        fs::copy(&later, format!("{}.later", saved.arguments()[0])).unwrap();
        assert_erases_again(&with_provider(&key), &saved, &RECOVER);
    }

    #[test]
    fn an_erasure_is_repeated_from_the_ledger_of_a_node_without_its_keys() {
        let (region, saved) = erased_after_backup(&Key::ec());
        lose_database(&region);
        // The copy of the orders has an erasure only for some days.
        for name in ["keys.sealed", "passphrase", "cluster/erasures"] {
            fs::remove_file(region.path(name)).unwrap();
        }
        assert_erases_again(&region, &saved, &RECOVER);
    }

    /// Loses everything, and recovers on a machine whose files have removed a client after the backup.
    fn recovers_from_a_backup(lost_url: &str, next_url: &str) {
        let saved = Saved::new(&used(&format!("{}{SECOND_CLIENT}", on(lost_url))));
        let next = Region::with(&on(next_url));
        let flags = [RECOVER.as_slice(), &["--allow-irreversible"]].concat();
        let result = recovered(&saved.run(&next, &flags));
        assert_eq!(result["plan"]["lost"], json!(["machines", "database", "key_store", "ledger"]));
        assert_eq!(result["revision"]["number"], 2, "{result}");
        assert!(saved.run(&next, &["recover", "--yes"]).done().starts_with("nothing is lost"));
        let mut node = next.serve();
        assert!(saved.run(&next, &RECOVER).failed(3).contains("runs: stop it"));
        let shown = next.run(&["config", "show"]).done();
        assert!(shown.contains("orders-gateway") && !shown.contains("orders-batch"), "{shown}");
        node.terminate();
        saved.assert_fits(&next);
        assert!(next.run(&["recover"]).done().starts_with("nothing is lost"));
    }

    #[test]
    fn a_region_on_sqlite_returns_from_a_backup() {
        recovers_from_a_backup("sqlite:region.db", "sqlite:region.db");
    }

    #[test]
    fn a_region_on_postgresql_returns_from_a_backup() {
        recovers_from_a_backup(&database("recover_lost"), &database("recover_next"));
    }

    #[test]
    fn an_empty_database_needs_no_backup_on_a_machine_that_has_run() {
        let region = used(&on(&database("recover_full")));
        let saved = Saved::new(&region);
        region.file("region.toml", &on(&database("recover_empty")));
        assert!(region.run(&["init"]).failed(1).contains("`exequatur recover`"));
        let result = recovered(&region.run(&RECOVER));
        assert_eq!(result["plan"]["lost"], json!(["database"]));
        assert_eq!(result["revision"]["origin"], "state_copy");
        region.serve().terminate();
        saved.assert_fits(&region);
    }

    #[test]
    fn a_restored_database_ends_the_tokens_once() {
        let region = used(REGION);
        assert!(region.run(&["recover"]).done().contains("add --database-restored"));
        let flags = [RECOVER.as_slice(), &["--database-restored"]].concat();
        let plan = recovered(&region.run(&flags))["plan"].clone();
        assert_eq!((&plan["ends_tokens"], &plan["replaces_node"]), (&json!(true), &json!(false)));
        assert_eq!(region.run(&flags).json()["recovered"], false);
        region.serve().terminate();
    }

    #[test]
    fn a_machine_sees_that_its_database_was_restored() {
        let region = initialised(REGION);
        let names = ["region.db", "region.db-wal", "region.db-shm"];
        let dump = names.map(|name| fs::read(region.path(name)).ok());
        let mut node = region.serve();
        let copies = ["cluster/head", "state/revision.json"];
        wait_until("the copies", || copies.iter().all(|copy| region.path(copy).exists()));
        node.terminate();
        for (name, bytes) in names.into_iter().zip(dump) {
            match bytes {
                Some(bytes) => fs::write(region.path(name), bytes).unwrap(),
                None => drop(fs::remove_file(region.path(name))),
            }
        }
        let plan = recovered(&region.run(&RECOVER))["plan"].clone();
        assert_eq!(plan["ends_tokens"], true);
        assert!(plan["losses"].to_string().contains("later copy of its note `head`"), "{plan}");
        assert_eq!(region.run(&RECOVER).json()["recovered"], false);
        region.serve().terminate();
        assert!(region.run(&["recover"]).done().starts_with("nothing is lost"));
    }

    #[test]
    fn a_wiped_directory_ends_nothing() {
        let region = used(REGION);
        fs::remove_dir_all(region.path("cluster")).unwrap();
        assert!(region.run(&["init"]).failed(1).contains("`exequatur recover`"));
        assert_eq!(recovered(&region.run(&RECOVER))["plan"]["ends_tokens"], false);
        region.serve().terminate();
    }

    #[test]
    fn nothing_changes_beside_a_node_that_runs() {
        let region = used(REGION);
        let saved = Saved::new(&region);
        let mut node = region.serve();
        // The node itself must not write meanwhile, and its threads stop a moment after the signal.
        node.pause();
        wait_until("all threads to stop", || {
            let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
            threads.map(|thread| thread.unwrap().path().join("status")).all(|status| {
                fs::read_to_string(status).is_ok_and(|text| text.contains("T (stopped)"))
            })
        });
        assert_changes_nothing(&region, &[], 3, "runs: stop it");
        assert_changes_nothing(&region, &saved.arguments(), 3, "runs: stop it");
        node.resume();
        node.terminate();
    }

    #[test]
    fn a_machine_that_runs_keeps_its_database() {
        let text = on(&database("recover_running"));
        let region = used(&text);
        let saved = Saved::new(&region);
        let next = Region::with(&text);
        let mut node = region.serve();
        assert_changes_nothing(&next, &saved.arguments(), 3, "still runs");
        node.terminate();
        recovered(&saved.run(&next, &RECOVER));
        next.serve().terminate();
    }

    #[test]
    fn a_missing_region_file_is_written_from_the_backup() {
        let saved = Saved::new(&used(REGION));
        let next = Region::new();
        fs::remove_file(next.path("region.toml")).unwrap();
        saved.run(&next, &["recover", "--dry-run"]).done();
        assert!(names(&next).is_empty());
        recovered(&saved.run(&next, &RECOVER));
        assert_eq!(fs::read_to_string(next.path("region.toml")).unwrap(), REGION);
        next.serve().terminate();
    }

    #[test]
    fn replaced_shares_do_not_return_with_an_older_backup() {
        let region = used(REGION);
        let older = Saved::new(&region);
        let newer = Saved::new(&region);
        lose_database(&region);
        recovered(&older.run(&region, &RECOVER));
        region.serve().terminate();
        fs::remove_file(&newer.arguments[0]).unwrap();
        region.run(&["backup", &newer.arguments[0]]).done();
        newer.assert_fits(&region);
    }

    #[test]
    fn a_recovery_from_a_file_asks_for_new_shares_and_the_timer_goes_on() {
        const ASKS: &str = "`exequatur backup FILE --shares FIRST SECOND`";
        const WARNS: &str = "the shares that the recovery has used";
        let saved = Saved::new(&used(REGION));
        let next = Region::new();
        assert!(
            recovered(&saved.run(&next, &RECOVER))["plan"]["advice"].to_string().contains(ASKS)
        );
        next.run(&["backup", &next.path("timer").display().to_string()]).done();
        let _node = next.serve();
        wait_until("the warning", || next.run(&["status"]).out.contains(WARNS));
        Saved::new(&next);
        wait_until("its end", || !next.run(&["status"]).out.contains(WARNS));
    }

    #[test]
    fn a_block_survives_the_loss_of_the_database_and_then_of_the_machine() {
        let region = used(REGION);
        let mut node = region.serve();
        region
            .run(&["revoke", "client", "orders-gateway", "--mode", "block", "--for", "30d"])
            .done();
        node.terminate();
        lose_database(&region);
        recovered(&region.run(&RECOVER));
        let mut node = region.serve();
        wait_until("the end of the recovery", || {
            let note = fs::read(region.path("cluster/last-recovery")).unwrap_or_default();
            String::from_utf8_lossy(&note).contains("finished")
        });
        node.terminate();
        let next = Region::new();
        recovered(&Saved::new(&region).run(&next, &RECOVER));
        let _node = next.serve();
        wait_until("the block", || next.run(&["revoke", "show"]).out.contains("orders-gateway"));
    }

    #[test]
    fn no_earlier_key_for_tokens_returns_with_a_copy_of_the_key_store() {
        let kids = |region: &Region, purpose: &str| -> BTreeSet<String> {
            let listed = region.run(&["keys", "list"]).done();
            let rows = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
            let rows = rows.filter(|row| row.get(1) == Some(&purpose));
            rows.map(|row| row[2].to_owned()).collect()
        };
        let region = used(REGION);
        let saved = Saved::new(&region);
        let next = Region::new();
        for name in ["keys.sealed", "passphrase"] {
            fs::copy(region.path(name), next.path(name)).unwrap();
        }
        let mut node = region.serve();
        wait_until("the keys", || !kids(&region, "audit").is_empty());
        let [tokens, audit] = ["access_token", "audit"].map(|purpose| kids(&region, purpose));
        node.terminate();
        let plan = recovered(&saved.run(&next, &RECOVER))["plan"].clone();
        assert_eq!(plan["replaces_identity"], false);
        assert!(plan["costs"].to_string().contains("which keys were revoked"), "{plan}");
        let _node = next.serve();
        wait_until("the same key for audit logs", || kids(&next, "audit") == audit);
        let new = kids(&next, "access_token");
        assert!(!tokens.is_empty() && !new.is_empty() && new.is_disjoint(&tokens), "{new:?}");
    }

    #[test]
    fn the_number_of_a_lost_secret_is_not_used_again() {
        let region = used(REGION);
        let saved = Saved::new(&region);
        assert!(region.run(&["keys", "rotate", "digest"]).done().contains("digest2"));
        fs::remove_file(region.path("keys.sealed")).unwrap();
        let costs = recovered(&saved.run(&region, &RECOVER))["plan"]["costs"].to_string();
        assert!(costs.contains("secrets digest2") && costs.contains("have no effect"), "{costs}");
        assert!(region.run(&["keys", "rotate", "digest"]).done().contains("digest3"));
    }

    /// The failpoints exist only in debug builds.
    #[cfg(debug_assertions)]
    #[test]
    fn a_recovery_that_crashes_at_any_step_is_finished_by_the_next() {
        let on_sqlite = Saved::new(&used(REGION));
        let on_postgresql = Saved::new(&used(&on(&database("recover_crashed"))));
        for (number, step) in RECOVERY_STEPS.iter().enumerate() {
            let url = database(&format!("recover_step_{number}"));
            for (saved, text) in [(&on_sqlite, REGION.to_owned()), (&on_postgresql, on(&url))] {
                let next = Region::with(&text);
                let mut command = Command::new(site::program());
                command.args(RECOVER).args(saved.arguments()).args(["--config", &next.config()]);
                let crashed = command.env("FAILPOINTS", format!("{step}=panic")).output().unwrap();
                assert!(!crashed.status.success(), "{step}");
                assert!(next.run(&["run"]).failed(1).contains("is not finished"), "{step}");
                let result = recovered(&saved.run(&next, &RECOVER));
                assert_eq!(result["plan"]["ends_tokens"], true, "{step}");
                assert_eq!(result["revision"]["number"], 1, "{step}");
                next.serve().terminate();
            }
        }
    }
}
