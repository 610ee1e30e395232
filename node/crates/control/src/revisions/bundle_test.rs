use std::sync::Arc;

use exequatur_admin_api::model::ApplyRequest;
use exequatur_core::time::UnixTime;
use exequatur_ledger::{CopyVersion, RegionState};
use exequatur_policy::{
    change::{ActiveBlocks, IrreversibleChange},
    revision::{Fingerprint, RevisionPointer},
};
use exequatur_store::Note as _;

use super::{
    BundleError, CheckedRevision, Consent, Installation, OfflinePlan, RevisionBundle,
    SavedRevision,
    bundle::{HeadNote, pointer_note},
};
use crate::{
    RegionStanding,
    bench::{Region, service, socket, until},
};

/// A client whose key is removed with it.
const CLIENT: &str = r#"
[[client]]
id        = "batch"
auth      = { private_key_jwt = "gateway.jwks" }
grants    = ["token-exchange"]
resources = ["https://api.eu-central.example/orders"]
"#;
const AS_THEY_ARE: Installation = Installation::Installed { is_signed_again: false };
const SIGNED_AGAIN: Installation = Installation::Installed { is_signed_again: true };

pub(super) async fn in_force(region: &Region) -> CheckedRevision {
    let bundle = RevisionBundle::read(&region.sealed()).await.unwrap().unwrap();
    bundle.check(&region.name, &[region.identity_key()]).unwrap()
}

/// Returns a region whose machine has stopped, with its three revisions. The second removes a client, and
/// the third adds a service.
async fn stopped() -> (Arc<Region>, [CheckedRevision; 3]) {
    let region = Region::new().await;
    let machine = region.start(CLIENT).await;
    let first = in_force(&region).await;
    let request = ApplyRequest { allow_irreversible: true, ..ApplyRequest::new(region.files("")) };
    machine.send(&socket(), request).await.unwrap();
    let second = in_force(&region).await;
    machine.apply(&socket(), &service("new")).await.unwrap();
    until("revision 3 in the ledger", || region.announced() == Some(3)).await;
    let third = in_force(&region).await;
    let saved = RevisionBundle::from(SavedRevision::read(machine.state()).unwrap());
    assert_eq!(saved, *third.bundle());
    (region, [first, second, third])
}

pub(super) fn standing(region: &Region) -> RegionStanding {
    RegionStanding {
        state: RegionState::Evacuated,
        is_revoked: false,
        served_by: None,
        revision: region.ledger().config(region.number).unwrap().own,
        minimum_revision: None,
        blocks: ActiveBlocks::default(),
    }
}

pub(super) async fn install(
    region: &Region,
    plan: &OfflinePlan,
    consent: Consent,
) -> Result<Installation, BundleError> {
    Box::pin(plan.install(&region.sealed(), consent, "recover", "root", UnixTime::default())).await
}

#[tokio::test]
async fn a_bundle_that_was_changed_anywhere_is_refused() {
    let (region, [first, _, third]) = Box::pin(stopped()).await;
    let check = |change: &dyn Fn(&mut RevisionBundle)| {
        let mut bundle = third.bundle().clone();
        change(&mut bundle);
        bundle.check(&region.name, &[region.identity_key()]).map(drop)
    };
    let is_damaged =
        |result: Result<(), BundleError>| matches!(result, Err(BundleError::Damaged(_)));
    assert_eq!(check(&|_| ()), Ok(()));
    assert!(is_damaged(check(&|bundle| bundle.content = first.bundle().content.clone())));
    assert!(is_damaged(check(&|bundle| drop(bundle.headers.remove(1)))));
    assert!(is_damaged(check(&|bundle| bundle.headers[2].push(' '))));
    assert!(is_damaged(check(&|bundle| bundle.headers.clear())));
    let unsigned = Err(BundleError::Unsigned { number: 3 });
    assert_eq!(check(&|bundle| bundle.headers[0].push(' ')), unsigned);
    assert_eq!(third.bundle().clone().check(&region.name, &[]).map(drop), unsigned);
}

#[tokio::test]
async fn a_short_chain_says_what_it_lacks_and_is_completed_from_an_older_bundle() {
    let (region, [_, second, third]) = Box::pin(stopped()).await;
    let mut short = third.bundle().clone();
    short.headers.truncate(1);
    let checked = short.clone().check(&region.name, &[region.identity_key()]).unwrap();
    let lines = checked.changes_since(1);
    assert_eq!(lines[0], "revision 2: unknown");
    assert!(lines[1].starts_with("revision 3 by ") && lines[1].contains("api.example/new"));
    assert!(third.changes_since(1)[0].contains("batch") && third.changes_since(3).is_empty());
    short.complete_from(second.bundle());
    assert_eq!(short, *third.bundle());
}

#[tokio::test]
async fn an_installation_can_be_repeated_and_never_goes_back() {
    let (region, [first, second, third]) = Box::pin(stopped()).await;
    let region = region.with_empty_database().await;
    let sealed = region.sealed();
    assert_eq!(RevisionBundle::read(&sealed).await, Ok(None));
    assert_eq!(first.install(&sealed).await, Ok(AS_THEY_ARE));
    assert_eq!(third.install(&sealed).await, Ok(AS_THEY_ARE));
    assert_eq!(third.install(&sealed).await, Ok(Installation::Unchanged));
    assert_eq!(second.install(&sealed).await, Ok(Installation::Superseded { by: 3 }));
    let other = OfflinePlan::new(&second, &region.compile(&service("other")), None).unwrap();
    let forked = install(&region, &other, Consent::default()).await;
    assert_eq!(forked, Err(BundleError::Forked { number: 3 }));
    assert_eq!(in_force(&region).await.bundle(), third.bundle());
    assert_eq!(region.start(CLIENT).await.serves(), Some(3));
}

#[tokio::test]
async fn a_pointer_to_a_lost_revision_gives_way_to_the_last_announced_one() {
    let (region, [_, second, third]) = Box::pin(stopped()).await;
    assert_eq!(second.replace_lost(&region.sealed()).await, Err(BundleError::Outrun));
    let region = region.with_empty_database().await;
    let sealed = region.sealed();
    let lost = RevisionPointer::new(4, Fingerprint::new(b"lost"));
    let note = pointer_note(0, &lost);
    assert!(HeadNote::of_region(&*sealed.store).replace(0, &note).await.unwrap());
    assert_eq!(third.install(&sealed).await, Err(BundleError::Missing { number: 4 }));
    assert_eq!(third.replace_lost(&sealed).await, Ok(AS_THEY_ARE));

    let machine = region.start(CLIENT).await;
    assert_eq!(machine.serves(), Some(3));
    for (name, number) in [("new", 3), ("next", 4)] {
        let request = ApplyRequest::new(region.files(&service(name)));
        let request = ApplyRequest { allow_irreversible: true, ..request };
        assert_eq!(machine.send(&socket(), request).await.unwrap().revision, number);
    }
}

#[tokio::test]
async fn a_new_identity_key_signs_the_chain_again_and_its_guards_hold() {
    let (region, [_, _, third]) = Box::pin(stopped()).await;
    let region = region.with_empty_database().await;
    // The bench's key plays the new one, so the database first gets the revision under another key.
    let earlier = region.sealed_with_other_identity();
    assert_eq!(third.install(&earlier).await, Ok(SIGNED_AGAIN));
    let found = RevisionBundle::read(&region.sealed()).await.unwrap().unwrap();
    let refused = found.clone().check(&region.name, &[region.identity_key()]).map(drop);
    assert_eq!(refused, Err(BundleError::Unsigned { number: 3 }));
    // The earlier headers come from the database.
    let mut newest = found;
    newest.headers.truncate(1);
    let newest = newest.check(&region.name, &[earlier.identity().unwrap()]).unwrap();
    assert_eq!(newest.install(&region.sealed()).await, Ok(SIGNED_AGAIN));
    assert_eq!(newest.install(&region.sealed()).await, Ok(Installation::Unchanged));

    let announced = standing(&region).revision.unwrap();
    assert_eq!(in_force(&region).await.is_announced(&region.compile(""), announced), Ok(true));
    let machine = region.start(CLIENT).await;
    assert_eq!(machine.serves(), Some(3));
    let own = machine.node.announcement.borrow().unwrap();
    let copy = CopyVersion { digest: own.digest, revision: own.revision };
    assert!(region.ledger().is_current_copy(region.number, copy));
    assert_eq!(own.label.unwrap().minimum_revision, third.header().minimum_revision());
    let plan = machine.plan(region.files(CLIENT)).await.unwrap();
    assert_eq!(plan.restores, [("a key of `batch`".to_owned(), 2)]);
    assert_eq!(plan.overwrites, [2, 3]);
}

#[tokio::test]
async fn files_that_equal_a_lost_revision_get_its_number() {
    let (region, [first, _, _]) = Box::pin(stopped()).await;
    let region = region.with_empty_database().await;
    let files = region.compile(&service("new"));
    let plan = OfflinePlan::new(&first, &files, Some(&standing(&region))).unwrap();
    assert!(plan.is_announced && plan.number == 3);
    assert_eq!(plan.plan.removed_clients, ["batch"]);
    assert_eq!(install(&region, &plan, Consent::default()).await, Ok(AS_THEY_ARE));

    let installed = in_force(&region).await;
    assert_eq!(installed.header().removed.len(), 1);
    let again = OfflinePlan::new(&installed, &files, Some(&standing(&region))).unwrap();
    assert_eq!(install(&region, &again, Consent::default()).await, Ok(Installation::Unchanged));
    assert_eq!(region.start(CLIENT).await.serves(), Some(3));
}

#[tokio::test]
async fn other_files_need_the_consent_that_an_apply_needs() {
    let (region, [first, _, third]) = Box::pin(stopped()).await;
    let region = region.with_empty_database().await;
    let files = region.compile(CLIENT);
    let standing = standing(&region);

    // The files equal the backup, but the ledger shows that two revisions have followed it.
    let blind = OfflinePlan::new(&first, &files, Some(&standing)).unwrap();
    assert!(!blind.is_announced && blind.number == 4);
    assert_eq!(blind.plan.irreversible, [IrreversibleChange::unknown()]);
    let irreversible = Consent { allow_irreversible: true, ..Consent::default() };
    let refusal = blind.check(irreversible, "recover").unwrap_err();
    for words in ["those of revision 1; what revisions up to 3", "--restore-credentials"] {
        assert!(refusal.contains(words), "{refusal}");
    }
    let restoring = Consent { restore_credentials: true, ..Consent::default() };
    let refusal = blind.check(restoring, "recover").unwrap_err();
    assert!(refusal.contains("`exequatur recover --allow-irreversible`"), "{refusal}");

    let plan = OfflinePlan::new(&third, &files, Some(&standing)).unwrap();
    let mut consent = Consent::default();
    assert!(plan.check(consent, "recover").unwrap_err().contains("--overwrite"));
    consent.overwrite = true;
    let refusal = install(&region, &plan, consent).await.unwrap_err().to_string();
    assert!(refusal.contains("--restore-credentials"), "{refusal}");
    assert_eq!(RevisionBundle::read(&region.sealed()).await, Ok(None));
    consent.restore_credentials = true;
    assert_eq!(install(&region, &plan, consent).await, Ok(AS_THEY_ARE));
    assert_eq!(region.start("").await.serves(), Some(4));
}

#[tokio::test]
async fn unknown_files_may_restore_credentials_if_a_lost_revision_has_withdrawn_something() {
    let (region, [first, _, _]) = Box::pin(stopped()).await;
    let undoes = |tables: &str, minimum| {
        let standing = RegionStanding { minimum_revision: Some(minimum), ..standing(&region) };
        let offline = OfflinePlan::new(&first, &region.compile(tables), Some(&standing)).unwrap();
        offline.plan.undoes_lost.map(|lost| (lost.equals, lost.last))
    };
    let edited = format!("{CLIENT}{}", service("other"));
    assert_eq!(undoes(&edited, 2), Some((None, 3)));
    assert_eq!(undoes(&edited, 1), None);
    assert_eq!(undoes(&service("new"), 2), None, "these files are the lost revision");
}
