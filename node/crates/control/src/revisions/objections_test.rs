//! What an earlier release has accepted, and this one refuses in new files.

use exequatur_admin_api::model::{ApplyRequest, Source};

use crate::bench::{Region, service, socket, until};

const MISSPELT: &str = "[[condition]]\nid = 'c'\npolicies = \
    'forbid (principal, action, resource) when { principal has contry && principal.contry == \"KP\" };'\n";
const OBJECTION: &str = "impossible";

#[tokio::test]
async fn a_stored_revision_serves_and_returns_but_no_new_one_is_like_it() {
    let region = Region::new().await;
    let machine = region.start(MISSPELT).await;
    assert_eq!(machine.serves(), Some(1));
    let is_warned_of = || machine.revisions().overview().objections.concat().contains(OBJECTION);
    until("the warning", is_warned_of).await;

    let changed = format!("{MISSPELT}{}", service("new"));
    let refusal = machine.apply(&socket(), &changed).await.unwrap_err();
    assert!(refusal.message.contains(OBJECTION), "{refusal:?}");

    let request = |source| ApplyRequest { allow_irreversible: true, ..ApplyRequest::new(source) };
    machine.send(&socket(), request(region.files(""))).await.unwrap();
    until("the end of the warning", || !is_warned_of()).await;
    machine.send(&socket(), request(Source::Revision(Some(1)))).await.unwrap();
    until("the warning after the rollback", is_warned_of).await;
}
