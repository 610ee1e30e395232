use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    Cause,
    model::{ApplyRequest, Source},
};
use exequatur_audit::Action;
use exequatur_ledger::KeyPurpose;
use exequatur_platform::sync::lock;
use exequatur_policy::{config::StandInCopy, operator::Permission, rollout::StopLimits};
use exequatur_store::{NoteKind, NoteQuery, NoteRow, NoteStore as _};

use super::Revisions;
use crate::{
    ServedRevision as _,
    bench::{CI, LEAD, Machine, ROLES, Region, SLOW, service, socket, until},
};

const HELP_DESK: &str = "spiffe://example/help-desk";

fn with_help_desk() -> String {
    format!("{ROLES}'{HELP_DESK}' = ['responder', 'privacy']\n")
}

fn rollback() -> ApplyRequest {
    ApplyRequest::new(Source::Revision(None))
}

pub(super) fn shadow(source: Source) -> ApplyRequest {
    let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
    ApplyRequest { trial: Some((0, limits)), ..ApplyRequest::new(source) }
}

pub(super) async fn head(region: &Region) -> NoteRow {
    region
        .store
        .notes(NoteQuery::All)
        .await
        .unwrap()
        .into_iter()
        .find(|note| note.name == NoteKind::Head.name())
        .unwrap()
}

#[tokio::test]
async fn all_machines_serve_a_revision_when_its_apply_returns_and_the_log_had_it_first() {
    let region = Region::new().await;
    let first = region.start("").await;
    let second = region.start(&service("never-applied")).await;
    assert_eq!([first.serves(), second.serves()], [Some(1); 2]);
    assert!(!second.revisions().show(None).await.unwrap().content.region.contains("never-applied"));

    let outcome = first.apply(&socket(), &service("new")).await.unwrap();
    assert_eq!((outcome.revision, outcome.confirmed, outcome.machines), (2, 2, 2));
    assert_eq!(outcome.pending, [""; 0]);
    assert_eq!([first.serves(), second.serves()], [Some(2); 2]);

    let records = region.records(&[]).await;
    let names_it = |record: &serde_json::Value| {
        record["target"].as_str().is_some_and(|target| target.starts_with("revision 2 "))
    };
    let described = records.iter().position(names_it).unwrap();
    let loaded = records.iter().position(|record| record["revision"] == 2).unwrap();
    let acted = records.iter().rfind(|record| record["event"] == "operator_acted").unwrap();
    assert!(described < loaded && names_it(acted), "{records:#?}");
    assert!(records[described]["reason"].as_str().unwrap().contains("api.example/new"));
    assert_eq!(records[described]["request_id"], acted["request_id"]);
}

#[tokio::test]
async fn machines_with_other_limits_agree_on_each_new_revision() {
    let region = Region::new().await;
    let plain = region.start("").await;
    until("the first revision in the ledger", || region.announced() == Some(1)).await;
    let limited = region.start("\n[limits]\nconnections = 777\n").await;
    assert_eq!([plain.serves(), limited.serves()], [Some(1); 2]);
    let copy = |machine: &Machine| {
        let digest = machine.node.announcement.borrow().unwrap().digest;
        let configured = Arc::clone(&machine.node.configured().borrow());
        let copy =
            StandInCopy::new(&configured.content).with_digest(&configured.compiled, &digest.0);
        (digest, serde_json::to_string(&copy).unwrap())
    };
    assert_eq!(copy(&plain), copy(&limited));
    // The machines' own digests differ, so the same files make a new revision.
    plain.apply(&socket(), "").await.unwrap();
    assert_eq!([plain.serves(), limited.serves()], [Some(2); 2]);
    let outcome = limited.apply(&socket(), &service("new")).await.unwrap();
    assert_eq!((outcome.revision, outcome.confirmed), (3, 2));
    let digests =
        [plain, limited].map(|machine| machine.node.announcement.borrow().unwrap().digest);
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test]
async fn one_machine_that_cannot_serve_a_revision_stops_it() {
    let region = Region::new().await;
    let first = region.start("").await;
    let second = region.start("").await;
    let before = head(&region).await.revision;
    for (machine, words) in [(&first, "this machine cannot"), (&second, "nothing was changed: ")] {
        *lock(&machine.node.lacks) = Some("partner");
        let error = first.apply(&socket(), &service("partner")).await.unwrap_err();
        assert_eq!(error.cause, Cause::Refused);
        assert!(error.message.contains(words) && error.message.contains("is missing"), "{error}");
        *lock(&machine.node.lacks) = None;
    }
    assert_eq!(head(&region).await.revision, before);
}

#[tokio::test]
async fn a_plan_applies_only_to_the_head_that_it_was_made_for() {
    let region = Region::new().await;
    let machine = region.start("").await;
    let source = region.files(&service("reviewed"));
    let plan = machine.plan(source.clone()).await.unwrap();
    machine.apply(&socket(), &service("other")).await.unwrap();
    let request = ApplyRequest { plan: Some(plan.id), ..ApplyRequest::new(source) };
    let error = machine.send(&socket(), request).await.unwrap_err();
    assert!(error.message.contains("have changed since the plan"), "{error}");
    assert_eq!(machine.serves(), Some(2));
}

#[tokio::test]
async fn of_two_racing_applies_one_wins_and_the_other_changes_nothing() {
    let region = Region::new().await;
    let machines = [region.start("").await, region.start("").await];
    let tables = [0, 1].map(|number| service(&format!("{SLOW}-{number}")));
    let operator = socket();
    // Both have compared with revision 1 before either goes on.
    let start = async {
        for machine in &machines {
            machine.node.has_at_gate(1).await;
        }
        machines.iter().for_each(|machine| machine.node.open_gate());
    };
    let (first, second, ()) = tokio::join!(
        machines[0].apply(&operator, &tables[0]),
        machines[1].apply(&operator, &tables[1]),
        start
    );
    let (winner, error) = match (first, second) {
        (Ok(_), Err(error)) => (0, error),
        (Err(error), Ok(_)) => (1, error),
        both => panic!("{both:?}"),
    };
    assert!(error.message.contains("another operator has just changed"), "{error}");
    for machine in &machines {
        let shown = machine.revisions().show(None).await.unwrap();
        assert!(shown.revision == 2 && shown.content.region.contains(&tables[winner]));
    }
}

#[tokio::test]
async fn a_machine_whose_database_has_lost_the_head_refuses_clients_and_certificates() {
    let region = Region::new().await;
    let machine = region.start(&with_help_desk()).await;
    let old = head(&region).await;
    assert_eq!(machine.apply(&socket(), ROLES).await.unwrap().pending, [""; 0]);
    let present = head(&region).await.revision;
    assert!(
        region.store.replace_note(NoteRow { revision: present + 1, ..old }, present).await.unwrap()
    );

    until("the refusal of clients", || machine.serves().is_none()).await;
    let error = machine.revisions().roles().unwrap_err();
    assert!(error.message.contains("lacks the revision in force"), "{error}");

    // The files of revision 1 would bring back whatever the lost one has removed.
    let stale = ApplyRequest::new(region.files(&with_help_desk()));
    let stale = ApplyRequest { allow_irreversible: true, ..stale };
    let error = machine.send(&socket(), stale).await.unwrap_err();
    for words in ["those of revision 1; what revisions up to 2", "--restore-credentials"] {
        assert!(error.message.contains(words), "{error}");
    }

    // The ledger has the number 2 already.
    assert_eq!(machine.apply(&socket(), ROLES).await.unwrap().revision, 3);
    assert!(machine.operator(LEAD).is_some() && machine.operator(HELP_DESK).is_none());
}

#[tokio::test]
async fn a_rollback_waits_for_no_plan_and_no_apply_on_any_machine() {
    let region = Region::new().await;
    let first = region.start("").await;
    let second = region.start("").await;
    let operator = socket();
    first.apply(&operator, &service("mistake")).await.unwrap();
    let slow = service(SLOW);
    let roll_back = async {
        first.node.has_at_gate(1).await;
        second.node.has_at_gate(1).await;
        let plan = first.plan(Source::Revision(None)).await.unwrap();
        let request = ApplyRequest { plan: Some(plan.id), ..rollback() };
        let outcome = first.send(&operator, request).await.unwrap();
        assert_eq!((outcome.revision, outcome.equals, outcome.confirmed), (3, Some(1), 2));
        second.node.open_gate();
    };
    let (overtaken, plan, ()) =
        tokio::join!(first.apply(&operator, &slow), second.plan(region.files(&slow)), roll_back);
    assert_eq!(overtaken.unwrap_err().cause, Cause::InProgress);
    assert!(plan.unwrap().has_changes);
    assert_eq!([first.serves(), second.serves()], [Some(3); 2]);
}

#[tokio::test]
async fn a_plan_that_gives_way_to_a_withdrawal_is_made_again() {
    let region = Region::new().await;
    let machine = region.start("").await;
    let operator = socket();
    machine.send(&operator, shadow(region.files(&service("tried")))).await.unwrap();
    let withdraw = async {
        machine.node.has_at_gate(1).await;
        let revisions = machine.revisions();
        let withdraw = |action| async move { revisions.withdraw(&action, None).await };
        assert!(region.act(&operator, Action::Apply, withdraw).await.unwrap().is_some());
        machine.node.open_gate();
    };
    let (plan, ()) = tokio::join!(machine.plan(region.files(&service(SLOW))), withdraw);
    assert!(!plan.unwrap().ends_trial, "the plan is of the head after the withdrawal");
}

#[tokio::test]
async fn a_removed_operator_is_gone_on_all_machines_and_no_rollback_brings_them_back() {
    let region = Region::new().await;
    let first = region.start(&with_help_desk()).await;
    let second = region.start(&with_help_desk()).await;
    assert!(second.operator(HELP_DESK).unwrap().may(Permission::Respond));
    let lead = first.operator(LEAD).unwrap();
    first.apply(&lead, &format!("{ROLES}{}", service("mistake"))).await.unwrap();
    assert!(first.operator(HELP_DESK).is_none() && second.operator(HELP_DESK).is_none());

    let plan = second.plan(Source::Revision(None)).await.unwrap();
    assert!(plan.keeps_roles && plan.needs_admin.is_empty(), "{plan:?}");
    let outcome = second.send(&second.operator(CI).unwrap(), rollback()).await.unwrap();
    assert_eq!((outcome.revision, outcome.equals), (3, None));
    assert!(!first.revisions().show(None).await.unwrap().content.region.contains("mistake"));
    assert!(first.operator(HELP_DESK).is_none() && second.operator(HELP_DESK).is_none());
}

#[tokio::test]
async fn a_rollback_of_roles_alone_is_refused_and_one_that_names_a_revision_goes_further() {
    let region = Region::new().await;
    let machine = region.start(&with_help_desk()).await;
    machine.apply(&socket(), &(with_help_desk() + &service("mistake"))).await.unwrap();
    machine.apply(&socket(), &format!("{ROLES}{}", service("mistake"))).await.unwrap();
    let error = machine.send(&socket(), rollback()).await.unwrap_err();
    assert!(error.message.contains("has changed only roles"), "{error}");
    let named = ApplyRequest::new(Source::Revision(Some(1)));
    assert_eq!(machine.send(&socket(), named).await.unwrap().revision, 4);
    assert!(machine.operator(HELP_DESK).is_none());
}

#[tokio::test]
async fn no_request_gains_a_role_or_removes_the_last_admin() {
    let region = Region::new().await;
    let machine = region.start(ROLES).await;
    let lead = machine.operator(LEAD).unwrap();
    let ci = machine.operator(CI).unwrap();
    let promotion = region.files(&ROLES.replace("'deployer'", "'admin'"));
    assert_eq!(machine.plan(promotion.clone()).await.unwrap().needs_admin, ["`[roles]`"]);
    for request in [ApplyRequest::new(promotion.clone()), shadow(promotion.clone())] {
        assert_eq!(machine.send(&ci, request).await.unwrap_err().cause, Cause::NotPermitted);
    }
    machine.send(&lead, shadow(promotion)).await.unwrap();
    assert!(
        !machine.operator(CI).unwrap().may(Permission::Administer),
        "a candidate gives no role"
    );

    let without_admin = ROLES.replace("'admin'", "'viewer'");
    for (tables, words) in [("", "these files do not"), (&without_admin, "leaves no operator")] {
        let error = machine.apply(&lead, tables).await.unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
    machine.apply(&socket(), &without_admin).await.unwrap();
    // This request began while its operator was still an admin.
    let request = ApplyRequest { overwrite: true, ..ApplyRequest::new(region.files(ROLES)) };
    assert_eq!(machine.send(&lead, request).await.unwrap_err().cause, Cause::NotPermitted);
}

#[tokio::test]
async fn a_machine_that_cannot_serve_the_revision_in_force_has_its_roles() {
    let region = Region::new().await;
    let (late, mut revisions) = region.prepare(&with_help_desk(), false).await;
    *lock(&late.node.lacks) = Some("partner");
    // Its note says that it has stopped long ago, so the apply does not wait for it.
    let note = region.store.notes(NoteQuery::All).await.unwrap();
    let note = note.into_iter().find(|note| note.name.starts_with(b"machine ")).unwrap();
    let stopped = NoteRow { revision: note.revision + 1, value: b"{}".to_vec(), ..note };
    assert!(region.store.replace_note(stopped, note.revision).await.unwrap());
    let machine = region.start(ROLES).await;
    machine.apply(&socket(), &format!("{ROLES}{}", service("partner"))).await.unwrap();

    Box::pin(revisions.poll()).await.unwrap();
    assert_eq!(late.serves(), None);
    assert!(late.operator(LEAD).is_some() && late.operator(HELP_DESK).is_none());
}

fn service_with_rsa() -> String {
    format!("{}algorithm = 'RS256'\n", service("mail"))
}

#[tokio::test]
async fn a_plan_for_another_algorithm_names_the_machines_without_a_key() {
    let region = Region::new().await;
    let first = region.start("").await;
    let second = region.start("").await;
    // An apply waits until the first machine has the second one's notes, and these answer a check.
    let warnings = async |name: &str| {
        first.apply(&socket(), &service(name)).await.unwrap();
        first.plan(region.files(&service_with_rsa())).await.unwrap().warnings.concat()
    };
    lock(&first.node.key_purposes).push(KeyPurpose::AccessTokenRs256);
    let early = warnings("one").await;
    assert!(early.contains("do not apply yet: there is no key for RS256 on "), "{early}");
    lock(&second.node.key_purposes).push(KeyPurpose::AccessTokenRs256);
    let later = warnings("two").await;
    assert!(later.contains("do not apply yet: the ledger has no key for RS256"), "{later}");
}

#[tokio::test]
async fn a_refusal_for_another_algorithm_names_the_services_and_the_order() {
    let [region, _] = Box::pin(Region::with_stand_in::<2>()).await;
    let machine = region.start("").await;
    *lock(&machine.node.lacks) = Some("api.example/mail");
    let planned = machine.plan(region.files(&service_with_rsa())).await.unwrap_err();
    let applied = machine.apply(&socket(), &service_with_rsa()).await.unwrap_err();
    for error in [planned, applied] {
        for part in [
            "is missing",
            "the tokens for https://api.example/mail get keys for RS256",
            "`exequatur init` on every machine, with the new file",
            "us-east cannot serve these resources until `exequatur approve` has run there",
        ] {
            assert!(error.message.contains(part), "{part}: {error}");
        }
    }
}

#[tokio::test]
async fn a_plan_names_the_former_provider_to_a_service_that_begins_to_get_ids() {
    let region = Region::alone().await;
    let machine = region.start("").await;
    let mut source = region.files(&format!("{}subject = 'provider'\n", service("legacy")));
    let Source::Files { content, .. } = &mut source else { panic!("expected files") };
    content.region = content.region.replace("login.example.com", "next.example.com");
    let changes = machine.plan(source).await.unwrap().irreversible;
    let of_service = changes.iter().find(|change| change.key.contains("legacy"));
    assert!(
        of_service.is_some_and(|change| change.effect.contains("login.example.com")),
        "{changes:?}"
    );
}

#[tokio::test]
async fn the_providers_ids_cannot_stay_beside_pseudonyms_for_ever() {
    let [region, _] = Box::pin(Region::pair()).await;
    let keys = "sector = 'own'\nprovider_subject_until = 9999-12-31\n";
    let tables = format!("{}{keys}", service("legacy"));
    let error = region.start("").await.apply(&socket(), &tables).await.unwrap_err();
    assert!(error.message.contains("more than two years ahead"), "{error}");
}

/// Runs rounds of the watch, with so much time between them that each may apply.
pub(super) async fn watch_rounds(revisions: &mut Revisions, rounds: usize) {
    for _ in 0..rounds {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(11)).await;
        tokio::time::resume();
        Box::pin(revisions.poll()).await.unwrap();
        Box::pin(revisions.apply_watched_files()).await;
    }
    Box::pin(revisions.poll()).await.unwrap();
}

pub(super) fn faults(machine: &Machine) -> String {
    format!("{:?}", machine.health.faults())
}

#[tokio::test]
async fn a_watch_records_one_refusal_and_applies_the_files_once_its_cause_is_gone() {
    let region = Region::new().await;
    let (machine, mut revisions) = region.prepare("", true).await;
    *lock(&machine.node.lacks) = Some("partner");
    machine.write_files(&service("partner"));
    watch_rounds(&mut revisions, 6).await;
    assert!(faults(&machine).contains("is missing"), "{}", faults(&machine));
    let acted = [("operator", "watch"), ("event", "operator_acted")];
    assert_eq!(region.records(&acted).await.len(), 1);

    *lock(&machine.node.lacks) = None;
    watch_rounds(&mut revisions, 1).await;
    assert_eq!(machine.serves(), Some(2));
    let outcomes = region.records(&acted).await.into_iter().map(|record| record["outcome"].clone());
    assert_eq!(outcomes.collect::<Vec<_>>(), ["refused", "done"]);
}

#[tokio::test]
async fn a_watch_removes_an_operator_but_adds_none() {
    let region = Region::new().await;
    let (machine, mut revisions) = region.prepare(&with_help_desk(), true).await;
    machine.write_files(ROLES);
    watch_rounds(&mut revisions, 2).await;
    assert!(machine.serves() == Some(2) && machine.operator(HELP_DESK).is_none());
    machine.write_files(&(with_help_desk() + &service("other")));
    watch_rounds(&mut revisions, 3).await;
    assert!(faults(&machine).contains("a watch or SIGHUP never does"), "{}", faults(&machine));
    assert!(machine.serves() == Some(2) && machine.operator(HELP_DESK).is_none());
}
