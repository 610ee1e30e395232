//! Changes of `home_region` in a federation: none leaves users without a home by accident.

use exequatur_admin_api::{
    Cause,
    model::{ApplyRequest, Source},
};
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    change::{ActiveBlocks, Difference, IrreversibleChange},
    revision::RevisionContent,
};

use crate::bench::{Region, socket};

const RULE: &str = r#"{ from = "/home_region", values = ["eu-central"] }"#;
const ISSUER: &str = "https://login.example.com/realms/global";
const OTHER_CLAIM_FIRST: &str = "{ from = '/region', values = ['eu'], \
    otherwise = [{ from = '/home_region', values = ['eu-central'] }] }";
const RENAMED_VALUE: &str = "{ from = '/home_region', values = ['europe'] }";
const FURTHER_VALUE: &str = "{ from = '/home_region', values = ['eu-central', 'europe'] }";
const NO_VALUE: &str = "{ from = '/home_region', values = [] }";

fn content(region: &Region, from: &str, to: &str) -> RevisionContent {
    let mut content = region.compile("").content;
    assert!(content.region.contains(from), "{from}");
    content.region = content.region.replace(from, to);
    content
}

fn files(region: &Region, from: &str, to: &str) -> Source {
    Source::Files { content: content(region, from, to), path: None }
}

fn compiled(region: &Region, from: &str, to: &str) -> LoadedConfig {
    region.compile("").with_revision(&content(region, from, to)).unwrap()
}

fn forced(source: Source) -> ApplyRequest {
    ApplyRequest { allow_irreversible: true, overwrite: true, ..ApplyRequest::new(source) }
}

#[tokio::test]
async fn a_change_whose_other_half_waits_or_cannot_be_approved_is_refused() {
    let [region, _other] = Region::pair().await;
    let machine = region.start("").await;
    for (from, to, step) in [
        (RULE, OTHER_CLAIM_FIRST, "at the end of `otherwise`"),
        (RULE, "{ from = '/country', values = ['DE'] }", "keep `/home_region`"),
        (RULE, RENAMED_VALUE, "in two steps"),
        (
            RULE,
            "{ from = '/home_region', values = [], otherwise = [{ from = '/c', values = ['DE'] }] }",
            "in two steps",
        ),
        (ISSUER, "https://sso.example.com/realms/global", "`issuer_aliases`"),
        (
            RULE,
            "{ from = '/home_region', values = ['eu-central', 'us-east'] }",
            "`us-east` must give them up first",
        ),
    ] {
        let planned = machine.plan(files(&region, from, to)).await.unwrap_err();
        let applied = machine.send(&socket(), forced(files(&region, from, to))).await.unwrap_err();
        for error in [planned, applied] {
            assert_eq!(error.cause, Cause::Refused, "{error}");
            assert!(error.message.contains(step), "{to}: {error}");
        }
        // `config check` reports it, and a stored revision with it still loads.
        let objections = compiled(&region, from, to).compiled.objections;
        let hints = Vec::from_iter(objections.into_iter().filter_map(|found| found.hint));
        assert!(hints.concat().contains(step), "{to}: {hints:?}");
    }
    assert_eq!(machine.serves(), Some(1));
}

#[tokio::test]
async fn the_steps_that_the_refusals_name_are_accepted() {
    let [region, _other] = Region::pair().await;
    let machine = region.start("").await;
    let last = "{ from = '/home_region', values = ['eu-central'], \
        otherwise = [{ from = '/region', values = ['eu'] }] }";
    let alias = format!("{RULE}\nissuer_aliases = ['https://sso.example.com/realms/global']");
    for rule in [last, FURTHER_VALUE, &alias] {
        let request = ApplyRequest::new(files(&region, RULE, rule));
        machine.send(&socket(), request).await.unwrap();
    }
}

#[tokio::test]
async fn a_plan_says_that_users_are_served_only_if_they_are() {
    let [region, _other] = Region::pair().await;
    let old = region.compile("").compiled;
    let serves = |permits: &[exequatur_policy::change::Permit]| {
        permits.iter().filter(|permit| permit.text.starts_with("this region serves")).count()
    };
    let further = Difference::between(Some(&old), &compiled(&region, RULE, FURTHER_VALUE).compiled);
    assert_eq!([serves(&further.permits), serves(&further.forbids)], [0, 0], "{further:?}");
    assert!(further.permits[0].text.starts_with("once every region has approved it, "));
    let new = compiled(&region, RULE, OTHER_CLAIM_FIRST).compiled;
    let stranded = Difference::between(Some(&old), &new);
    assert_eq!([serves(&stranded.permits), serves(&stranded.forbids)], [0, 1], "{stranded:?}");
}

#[tokio::test]
async fn giving_up_every_user_needs_consent_and_the_way_back_needs_none() {
    let [region, _other] = Region::pair().await;
    let machine = region.start("").await;
    let plain = ApplyRequest::new(files(&region, RULE, NO_VALUE));
    let error = machine.send(&socket(), plain).await.unwrap_err();
    assert!(error.message.contains("home_region_unknown"), "{error}");
    machine.send(&socket(), forced(files(&region, RULE, NO_VALUE))).await.unwrap();
    machine.send(&socket(), ApplyRequest::new(Source::Revision(None))).await.unwrap();
}

#[tokio::test]
async fn the_way_back_from_a_stored_lockout_is_not_irreversible() {
    let [region, _other] = Region::pair().await;
    let earlier = region.compile("").compiled;
    let blocks = ActiveBlocks { has_subjects: true, ..ActiveBlocks::default() };
    for (from, to) in [
        (RULE, OTHER_CLAIM_FIRST),
        (RULE, RENAMED_VALUE),
        (RULE, FURTHER_VALUE),
        (ISSUER, "https://sso.example.com/realms/global"),
    ] {
        let stored = compiled(&region, from, to).compiled;
        assert_eq!(IrreversibleChange::between(&stored, &earlier, &blocks), [], "{to}");
    }
}
