use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{AdminError, Cause, model::Decision};
use exequatur_audit::Action;
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{IdentityKey, membership::fingerprint};
use exequatur_policy::{agreement::Proposal, revision::Fingerprint};
use exequatur_store::{NoteKind, NoteQuery, NoteRow, NoteStore as _, StoreError};

use super::{
    AgreementKeeper, AgreementParts, RenewalError, ServedRevision as _, note_id,
    renew_own_agreements,
};
use crate::bench::{CI, LEAD, Machine, ROLES, Region, service, socket, until};

const BORDER: &str = r#"
[[border]]
to          = "us-east"
clients     = { gateway = "gateway" }
purposes    = ["support"]
legal_basis = { code = "adequacy-decision" }
claims      = ["roles"]
scopes      = ["orders:read"]
limits      = { expires = 2099-12-31 }
owner       = "privacy"
"#;
const INBOUND_BORDER: &str = r#"
[[inbound_border]]
from     = "eu-central"
purposes = ["support"]
claims   = ["roles"]
scopes   = ["orders:read"]
"#;

/// Two regions. The second one would accept users of the first.
struct Border {
    eu: Arc<Region>,
    us: Arc<Region>,
    sender: Machine,
    receiver: Machine,
}

impl Border {
    async fn closed() -> Self {
        let [eu, us] = Box::pin(Region::pair()).await;
        let sender = eu.start(ROLES).await;
        let receiver = us.start(INBOUND_BORDER).await;
        Self { eu, us, sender, receiver }
    }

    async fn apply(&self, uri: &str, tables: &str) -> Vec<String> {
        let operator = self.sender.operator(uri).unwrap();
        self.sender.apply(&operator, &format!("{ROLES}{tables}")).await.unwrap().warnings
    }

    async fn open(&self) {
        self.apply(LEAD, BORDER).await;
        let id = proposal(&self.receiver).await.id;
        decide(&self.us, &self.receiver, &self.eu, id).await.unwrap();
        until("the keys at both ends", || self.is_open(&self.sender)).await;
    }

    /// Returns whether a machine of the first region has a key for the second, and that one has it too.
    fn is_open(&self, sender: &Machine) -> bool {
        let here = Arc::clone(&sender.node.approvals().borrow());
        let there = Arc::clone(&self.receiver.node.approvals().borrow());
        let sends = here.get(&self.us.name).map(|(approved, _)| approved);
        sends.is_some_and(|approved| approved.sends.has_border() && approved.key.is_some())
            && there.get(&self.eu.name).is_some_and(|(_, package)| package.is_some())
    }
}

async fn waiting(machine: &Machine) -> Option<Proposal> {
    let open = machine.control.agreements().open_agreements().await;
    open.iter().find_map(|open| open.unapproved().cloned())
}

pub(super) async fn proposal(machine: &Machine) -> Proposal {
    for _ in 0..6_000 {
        if let Some(proposal) = waiting(machine).await {
            return proposal;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("no proposal has arrived");
}

pub(super) async fn decide(
    region: &Region,
    machine: &Machine,
    about: &Region,
    id: Fingerprint,
) -> Result<(), AdminError> {
    let decision = Decision {
        region: about.name.clone(),
        id,
        approves: true,
        allow_irreversible: false,
        fingerprint: None,
        without_renewal: false,
    };
    let agreements = machine.control.agreements();
    let decide = |action| async move { agreements.decide(&action, &decision).await };
    region.act(&socket(), Action::Approve, decide).await
}

#[tokio::test]
async fn a_key_crosses_only_after_both_regions_have_approved_what_they_saw() {
    let border = Box::pin(Border::closed()).await;
    let Border { eu, us, sender, receiver } = &border;
    border.apply(LEAD, BORDER).await;
    let offer = eu.records(&[("action", "approve"), ("event", "operator_acted")]).await;
    assert!(offer[0]["target"].as_str().unwrap().starts_with("offer "), "{offer:?}");
    let seen = proposal(receiver).await;
    let other = decide(us, receiver, eu, Fingerprint::new(b"another proposal")).await;
    assert_eq!(other.unwrap_err().cause, Cause::Refused);
    assert!(eu.records(&[("action", "share_key")]).await.is_empty() && !border.is_open(sender));

    decide(us, receiver, eu, seen.id).await.unwrap();
    until("the keys at both ends", || border.is_open(sender)).await;
    assert_eq!(eu.records(&[("action", "share_key")]).await.len(), 1);
    assert_eq!(us.records(&[("action", "take_key")]).await.len(), 1);
    let words = us.records(&[("action", "describe_change")]).await;
    assert!(words[0]["reason"].as_str().unwrap().contains(seen.words[0].trim()), "{words:?}");
}

#[tokio::test]
async fn the_apply_of_a_deployer_approves_nothing_and_neither_does_the_next_one_of_an_admin() {
    let border = Box::pin(Border::closed()).await;
    let Border { eu, us, sender, receiver } = &border;
    let warnings = border.apply(CI, BORDER).await.concat();
    assert!(warnings.contains("`admin` must run `exequatur approve us-east`"), "{warnings}");
    border.apply(LEAD, &format!("{BORDER}{}", service("unrelated"))).await;
    let own = waiting(sender).await.unwrap();
    assert!(eu.records(&[("action", "approve")]).await.is_empty());
    assert_eq!(waiting(receiver).await, None);

    decide(eu, sender, us, own.id).await.unwrap();
    assert!(proposal(receiver).await.incoming.is_some());
}

#[tokio::test]
async fn another_machine_serves_by_the_approvals_and_a_deployer_can_end_them() {
    let border = Box::pin(Border::closed()).await;
    Box::pin(border.open()).await;
    let second = border.eu.start(ROLES).await;
    until("the approvals on the second machine", || border.is_open(&second)).await;
    border.apply(CI, &service("instead")).await;
    until("the end of the border", || !border.is_open(&border.sender) && !border.is_open(&second))
        .await;
}

#[tokio::test]
async fn a_forged_note_is_replaced_by_what_the_machine_knows() {
    let border = Box::pin(Border::closed()).await;
    Box::pin(border.open()).await;
    let store = &border.eu.store;
    let stored = || async {
        store
            .notes(NoteQuery::All)
            .await
            .unwrap()
            .into_iter()
            .find(|note| note.name == NoteKind::Agreements.name())
            .unwrap()
    };
    let forged = loop {
        let note = stored().await;
        let before = note.revision;
        if store.replace_note(NoteRow { revision: before + 1, ..note }, before).await.unwrap() {
            break before + 1;
        }
    };
    border.sender.control.agreements().change(|_, _| Ok(())).await.unwrap();
    assert!(stored().await.revision > forged);
    let second = border.eu.start(ROLES).await;
    until("the approvals on a new machine", || border.is_open(&second)).await;
}

#[tokio::test]
async fn a_recovery_marks_the_stored_approvals_for_the_new_key_once() {
    let border = Box::pin(Border::closed()).await;
    Box::pin(border.open()).await;
    let Border { eu, us, sender, .. } = border;
    let keeper = Arc::clone(sender.control.agreements());
    drop(sender);
    // The lock waits for a change in progress, and keeps the other region's statements out.
    let _stopped = keeper.revision.lock().await;
    let stored = || async {
        let notes = eu.store.notes(NoteQuery::All).await.unwrap();
        notes.into_iter().find(|note| note.name == NoteKind::Agreements.name()).unwrap()
    };
    let old = keeper.sealed.identity().unwrap();
    let new = IdentityKey::Ed25519(FixedBytes([7; 32]));
    let renew = || renew_own_agreements(&keeper.sealed, &eu.name, old, new);
    assert_eq!(renew().await.unwrap(), std::slice::from_ref(&us.name));
    let note = stored().await;
    let text = keeper.sealed.open(note_id(note.revision), &note.value).unwrap();
    assert!(String::from_utf8_lossy(&text).contains(&fingerprint(&new)));
    renew().await.unwrap();
    assert_eq!(stored().await.revision, note.revision);

    let before = note.revision;
    assert!(eu.store.replace_note(NoteRow { revision: before + 1, ..note }, before).await.unwrap());
    assert!(matches!(renew().await, Err(RenewalError::Unreadable)));
}

#[tokio::test]
async fn an_approved_stream_holds_on_all_machines_and_after_a_start_whose_first_read_fails() {
    let tables = format!("{INBOUND_BORDER}[[audit.stream]]\nname = 'soc'\nto = 'stdout'\n");
    let [eu, us] = Box::pin(Region::pair()).await;
    let sender = eu.start(ROLES).await;
    let receiver = us.start(&tables).await;
    let border = Border { eu, us, sender, receiver };
    Box::pin(border.open()).await;
    let Border { eu, us, sender, receiver } = border;
    let second = us.start(&tables).await;
    let streams = |machine: &Machine| {
        let approvals = Arc::clone(&machine.node.approvals().borrow());
        approvals.hosted.get(&eu.name).map(|approved| approved.streams.len())
    };
    let both_have = |count| [&receiver, &second].map(streams) == [Some(count); 2];
    until("the terms without the stream", || both_have(0)).await;
    let id = proposal(&sender).await.id;
    decide(&eu, &sender, &us, id).await.unwrap();
    until("the approval on both machines", || both_have(1)).await;

    // The lock stops the machine's keeper, whose place a new one takes.
    let old = second.control.agreements();
    let _stopped = old.revision.lock().await;
    second.node.approvals().send_replace(Arc::default());
    let restarted = AgreementKeeper::new(AgreementParts {
        served: Arc::clone(&old.served),
        federation: Arc::clone(&old.federation),
        sealed: us.sealed(),
        secrets: Arc::clone(&old.secrets),
        audit: us.audit.clone(),
        recorder: us.recorder(),
        seams: old.seams.clone(),
    });
    us.store.fail_notes_once(StoreError::Unavailable { code: "timeout".to_owned() });
    Box::pin(restarted.begin()).await;
    assert!(restarted.is_unread() && restarted.onward_transfers().is_err());
    tokio::select! {
        never = Box::pin(Arc::clone(&restarted).run()) => match never {},
        () = until("the second read", || !restarted.is_unread()) => {}
    }
    assert_eq!(streams(&second), Some(1));
    assert_eq!(restarted.onward_transfers().unwrap()[0].unapproved, None);
}
