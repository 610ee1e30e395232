use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, Cause,
    model::{ApplyRequest, Source},
};
use exequatur_audit::Action;
use exequatur_policy::{
    guarantee::weakenings, operator::Operator, revision::WeakeningConsent, rollout::StopLimits,
};
use exequatur_store::{NoteRow, NoteStore as _};

use super::{
    Consent, OfflinePlan,
    bundle_test::{in_force, install, standing},
    tests::{faults, head, shadow, watch_rounds},
};
use crate::bench::{CI, LEAD, Machine, ROLES, Region, service, socket, until};

const OFFICER: &str = "spiffe://example/privacy";
const AGE: &str = "{ coarsen = 'age-over', years = 18 }";
const NEVER: &str = "[[never]]\nclaims = ['/birthdate']\noutside = ['EU']\nexcept = ['age-over']\n";
const ALL_FLAGS: Consent =
    Consent { overwrite: true, restore_credentials: true, allow_irreversible: true };

/// Returns a border of what is derived from `/birthdate` to a server in the US.
fn border(id: &str) -> String {
    format!(
        "[[border]]\nid = '{id}'\nto = 'https://{id}.example'\njurisdiction = 'US'\n\
         clients.gateway = 'ours'\npurposes = ['support']\nlegal_basis.code = 'contract'\n\
         claims = ['age']\nlimits.expires = 2099-12-31\nowner = 'privacy-office'\n"
    )
}

fn unguarded() -> String {
    format!(
        "{ROLES}'{OFFICER}' = 'privacy'\n\
         [[claim]]\nfrom = '/birthdate'\nclass = 'identity'\naction = {AGE}\nto = 'age'\n{}",
        border("partner")
    )
}

fn guarded() -> String {
    unguarded() + NEVER
}

fn with_year(tables: &str) -> String {
    tables.replace(AGE, "{ coarsen = 'year' }")
}

fn with_other_age(tables: &str) -> String {
    tables.replace("years = 18", "years = 21")
}

/// Returns a request with every flag of `apply`.
fn forced(source: Source) -> ApplyRequest {
    ApplyRequest {
        overwrite: true,
        restore_credentials: true,
        allow_irreversible: true,
        ..ApplyRequest::new(source)
    }
}

fn share(source: Source) -> ApplyRequest {
    let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
    ApplyRequest { trial: Some((500, limits)), ..forced(source) }
}

async fn refusal(machine: &Machine, operator: &Operator, request: ApplyRequest) -> String {
    let error = Box::pin(machine.send(operator, request)).await.unwrap_err();
    assert_eq!(error.cause, Cause::Refused, "{error}");
    error.message
}

async fn weaken(
    region: &Region,
    machine: &Machine,
    operator: &Operator,
    seen: u64,
    weakenings: Vec<String>,
) -> Result<WeakeningConsent, AdminError> {
    let weaken =
        |action| async move { machine.revisions().weaken(&action, seen, weakenings).await };
    Box::pin(region.act(operator, Action::WeakenGuarantee, weaken)).await
}

/// Consents to what files with these tables weaken, by the plan that a viewer's program makes.
async fn consent(region: &Region, machine: &Machine, operator: &Operator, tables: &str) {
    let basis = machine.revisions().plan_basis().await.unwrap();
    let plan = basis.plan(region.compile(tables).content, region.document.clone(), &[]).unwrap();
    assert!(!plan.weakens.is_empty());
    weaken(region, machine, operator, plan.revision.unwrap(), plan.weakens).await.unwrap();
}

/// Gives the database an earlier revision pointer back, once the ledger knows the revision in force.
async fn restore(region: &Region, machine: &Machine, earlier: NoteRow) {
    until("the revision in the ledger", || region.announced() == machine.serves()).await;
    let present = head(region).await.revision;
    let restored = NoteRow { revision: present + 1, ..earlier };
    assert!(region.store.replace_note(restored, present).await.unwrap());
    until("the refusal of clients", || machine.serves().is_none()).await;
}

#[tokio::test]
async fn no_plan_apply_or_trial_breaks_a_guarantee() {
    let region = Region::new().await;
    let machine = region.start(&guarded()).await;
    let tables = with_year(&guarded());
    let files = || region.files(&tables);
    let basis = machine.revisions().plan_basis().await.unwrap();
    let of_viewer = basis.plan(region.compile(&tables).content, region.document.clone(), &[]);
    let mut messages =
        vec![of_viewer.unwrap_err().message, machine.plan(files()).await.unwrap_err().message];
    for request in [forced(files()), shadow(files()), share(files())] {
        messages.push(refusal(&machine, &socket(), request).await);
    }
    for message in messages {
        for words in ["https://partner.example (US)", "breaks the guarantee", "do not send `age`"] {
            assert!(message.contains(words), "{words}: {message}");
        }
    }
    assert_eq!(machine.serves(), Some(1));
}

#[tokio::test]
async fn a_closed_path_shows_in_the_health_check_and_delays_no_other_change() {
    let region = Region::new().await;
    let tables = with_year(&guarded());
    let machine = region.start(&tables).await;
    assert!(faults(&machine).contains("a path is closed"), "{}", faults(&machine));
    assert_eq!(machine.apply(&socket(), &(tables + &service("urgent"))).await.unwrap().revision, 2);
}

#[tokio::test]
async fn a_weakening_needs_the_consent_of_another_operator_which_all_machines_see() {
    let region = Region::new().await;
    let first = region.start(&guarded()).await;
    let second = region.start(&guarded()).await;
    let [lead, ci, officer] = [LEAD, CI, OFFICER].map(|uri| first.operator(uri).unwrap());
    let tables = with_other_age(&guarded());
    let files = || region.files(&tables);
    for request in [forced(files()), shadow(files()), share(files())] {
        let message = refusal(&first, &socket(), request).await;
        assert!(message.contains("`exequatur config weaken --reason TEXT`"), "{message}");
    }
    let reviewed = first.plan(files()).await.unwrap();
    let stale = weaken(&region, &first, &officer, 7, reviewed.weakens.clone()).await.unwrap_err();
    assert!(stale.message.contains("but revision 1 is in force"), "{stale}");

    consent(&region, &first, &lead, &tables).await;
    assert_eq!(second.send(&lead, forced(files())).await.unwrap_err().cause, Cause::NotPermitted);

    consent(&region, &first, &officer, &tables).await;
    let more = forced(region.files(&(tables.clone() + &border("other"))));
    assert!(refusal(&second, &ci, more).await.contains("no consent covers"));
    let request = ApplyRequest { plan: Some(reviewed.id), ..ApplyRequest::new(files()) };
    assert_eq!(second.send(&ci, request).await.unwrap().revision, 2);

    let sentence = format!("weakens a guarantee: {}", reviewed.weakens[0]);
    let mut described = Vec::new();
    for operator in [OFFICER, CI] {
        let records =
            region.records(&[("operator", operator), ("action", "describe_change")]).await;
        let mut reasons = records.iter().filter_map(|record| record["reason"].as_str());
        described.push(reasons.find(|reason| reason.contains(&sentence)).unwrap().to_owned());
    }
    assert!(described[1].contains(&format!("by {OFFICER} at ")), "{described:?}");
}

#[tokio::test]
async fn a_consent_outlasts_a_trial_and_ends_with_the_next_revision() {
    let region = Region::new().await;
    let machine = region.start(&guarded()).await;
    let operator = socket();
    let tables = with_other_age(&guarded());
    consent(&region, &machine, &operator, &tables).await;
    machine.send(&operator, share(region.files(&tables))).await.unwrap();
    assert!(machine.revisions().overview().weakening_consent.is_some());
    assert!(machine.plan(region.files(&tables)).await.unwrap().weakening_consent.is_some());

    machine.apply(&operator, &(guarded() + &service("unrelated"))).await.unwrap();
    assert!(machine.revisions().overview().weakening_consent.is_none());
    let message = refusal(&machine, &operator, forced(region.files(&tables))).await;
    assert!(message.contains("no consent covers"), "{message}");
}

#[tokio::test]
async fn a_watch_weakens_a_guarantee_only_after_the_consent_and_never_breaks_one() {
    let region = Region::new().await;
    let (machine, mut revisions) = region.prepare(&guarded(), true).await;
    for (tables, words) in
        [(with_year(&guarded()), "breaks the guarantee"), (unguarded(), "config weaken")]
    {
        machine.write_files(&tables);
        watch_rounds(&mut revisions, 3).await;
        assert!(faults(&machine).contains(words), "{}", faults(&machine));
        assert_eq!(machine.serves(), Some(1));
    }
    let sentences =
        weakenings(&region.compile(&guarded()).compiled, &region.compile(&unguarded()).compiled);
    let task = &mut *revisions;
    let weaken = |action| async move { task.weaken(&action, 1, &sentences).await };
    region.act(&socket(), Action::WeakenGuarantee, weaken).await.unwrap();
    watch_rounds(&mut revisions, 2).await;
    assert_eq!(machine.serves(), Some(2));
}

#[tokio::test]
async fn a_rollback_keeps_the_guarantees_and_breaks_none() {
    let region = Region::new().await;
    let machine = region.start(&with_year(&unguarded())).await;
    let operator = socket();
    for tables in [unguarded(), unguarded() + &service("mistake"), guarded() + &service("mistake")]
    {
        machine.apply(&operator, &tables).await.unwrap();
    }
    let back_to = |number| forced(Source::Revision(number));
    let message = refusal(&machine, &operator, back_to(None)).await;
    assert!(message.contains("has changed only guarantees"), "{message}");
    let message = refusal(&machine, &operator, back_to(Some(1))).await;
    assert!(message.contains("breaks the guarantee"), "{message}");

    let plan = machine.plan(Source::Revision(Some(2))).await.unwrap();
    assert!(plan.keeps_guarantees && plan.weakens.is_empty(), "{plan:?}");
    let outcome = machine.send(&operator, back_to(Some(2))).await.unwrap();
    assert_eq!((outcome.revision, outcome.equals), (5, None));
    let text = machine.revisions().show(None).await.unwrap().content.region;
    assert!(text.contains(NEVER) && !text.contains("mistake"), "{text}");
}

#[tokio::test]
async fn a_rollback_to_an_earlier_destination_needs_the_consent_that_its_refusal_names() {
    let region = Region::new().await;
    let machine = region.start(&(unguarded() + &border("former"))).await;
    let operator = socket();
    machine.send(&operator, forced(region.files(&guarded()))).await.unwrap();
    let rollback = || forced(Source::Revision(None));
    let message = refusal(&machine, &operator, rollback()).await;
    assert!(message.contains("`exequatur config weaken --rollback 1 --reason TEXT`"), "{message}");

    let earlier = machine.revisions().show(Some(1)).await.unwrap().content;
    let basis = machine.revisions().plan_basis().await.unwrap();
    let plan = basis.plan_rollback(earlier, region.document.clone(), &[]).unwrap();
    weaken(&region, &machine, &operator, 2, plan.weakens).await.unwrap();
    assert_eq!(machine.send(&operator, rollback()).await.unwrap().revision, 3);
    assert!(machine.revisions().show(None).await.unwrap().content.region.contains(NEVER));
}

#[tokio::test]
async fn a_rollback_brings_a_service_with_a_guaranteed_claim_back_only_with_consent() {
    let region = Region::new().await;
    let strict = guarded()
        + "[[claim]]\nfrom = '/email'\nclass = 'contact'\naction = 'keep'\n\
           [[never]]\nclaims = ['/email']\noutside = ['EU']\n";
    let reading = strict.clone() + &service("mail") + "claims = ['email']\n";
    let machine = region.start(&reading).await;
    let operator = socket();
    let back_to = |number| forced(Source::Revision(Some(number)));
    machine.apply(&operator, &(reading.clone() + &service("mistake"))).await.unwrap();
    assert_eq!(machine.send(&operator, back_to(1)).await.unwrap().revision, 3);

    machine.send(&operator, forced(region.files(&strict))).await.unwrap();
    let message = refusal(&machine, &operator, forced(region.files(&reading))).await;
    assert!(message.contains("`https://api.example/mail` newly gets `/email`"), "{message}");
    let message = refusal(&machine, &operator, back_to(1)).await;
    assert!(message.contains("`exequatur config weaken --rollback 1 --reason TEXT`"), "{message}");

    let plan = machine.plan(Source::Revision(Some(1))).await.unwrap();
    weaken(&region, &machine, &operator, 4, plan.weakens).await.unwrap();
    assert_eq!(machine.send(&operator, back_to(1)).await.unwrap().revision, 5);
}

#[tokio::test]
async fn a_restored_database_loses_no_guarantee_that_the_machine_knows() {
    let region = Region::new().await;
    let machine = region.start(&unguarded()).await;
    let operator = socket();
    let earlier = head(&region).await;
    machine.apply(&operator, &guarded()).await.unwrap();
    restore(&region, &machine, earlier).await;

    let files = || forced(region.files(&unguarded()));
    let message = refusal(&machine, &operator, files()).await;
    assert!(message.contains("ends or says less"), "{message}");
    consent(&region, &machine, &operator, &unguarded()).await;
    assert_eq!(machine.send(&operator, files()).await.unwrap().revision, 3);
}

#[tokio::test]
async fn a_restored_database_brings_no_used_consent_back() {
    let region = Region::new().await;
    let machine = region.start(&guarded()).await;
    let operator = socket();
    consent(&region, &machine, &operator, &unguarded()).await;
    let with_consent = head(&region).await;
    for tables in [unguarded(), guarded()] {
        machine.send(&operator, forced(region.files(&tables))).await.unwrap();
    }
    restore(&region, &machine, with_consent).await;
    let message = refusal(&machine, &operator, forced(region.files(&unguarded()))).await;
    assert!(message.contains("no consent covers"), "{message}");
}

#[tokio::test]
async fn files_that_weaken_the_machines_copy_become_no_first_revision() {
    let region = Region::new().await;
    let (_machine, mut revisions) = region.prepare(&guarded(), false).await;
    revisions.started = Arc::new(region.compile(&unguarded()));
    let fault = Box::pin(revisions.make_first_revision()).await.unwrap_err();
    assert!(fault.contains("weaken a guarantee of this machine's copy"), "{fault}");
}

#[tokio::test]
async fn a_recovery_gives_files_their_guarantees_back_and_closes_what_breaks_them() {
    let region = Region::new().await;
    drop(region.start(&guarded()).await);
    let base = in_force(&region).await;
    let region = region.with_empty_database().await;
    let plan = |tables: &str| OfflinePlan::new(&base, &region.compile(tables), None).unwrap();

    let weaker = plan(&with_other_age(&unguarded()));
    let refusal = install(&region, &weaker, ALL_FLAGS).await.unwrap_err().to_string();
    assert!(refusal.contains("newly leaves") && refusal.contains("config weaken"), "{refusal}");

    let tables = with_year(&unguarded()) + &border("other");
    let breaking = plan(&tables);
    assert_eq!(breaking.kept_guarantees, ["`/birthdate` never leaves EU, except as `age-over`"]);
    install(&region, &breaking, Consent::default()).await.unwrap();
    let installed = in_force(&region).await;
    let compiled = region.compile("").with_revision(&installed.bundle().content).unwrap().compiled;
    assert_eq!(compiled.describe_closed_exits().count(), 2);
    let again = OfflinePlan::new(&installed, &region.compile(&tables), None).unwrap();
    assert!(!again.plan.has_changes);
}

#[tokio::test]
async fn a_recovery_takes_files_that_the_ledger_vouches_for_as_they_are() {
    let region = Region::new().await;
    let machine = region.start(&guarded()).await;
    let base = in_force(&region).await;
    consent(&region, &machine, &socket(), &unguarded()).await;
    machine.apply(&socket(), &unguarded()).await.unwrap();
    until("revision 2 in the ledger", || region.announced() == Some(2)).await;

    let files = region.compile(&unguarded());
    let offline = OfflinePlan::new(&base, &files, Some(&standing(&region))).unwrap();
    assert!(offline.is_announced && offline.configured().compiled.guarantees.is_empty());
    assert_eq!(offline.check(Consent::default(), "recover"), Ok(()));
}
