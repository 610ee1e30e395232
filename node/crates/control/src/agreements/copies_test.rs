use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, Cause,
    model::{ApplyOutcome, ApplyRequest, CopyOverview, CopyState, Decision, Source, Subject},
};
use exequatur_audit::Action;
use exequatur_ledger::{
    AnnounceConfig, Command, ConfigScope, NoStandIn, Outcome, PENDING_WAIT, PolicyVersion,
    RegionState, RequestPart, RequestRegionState, SetRegionState, Tick,
};
use exequatur_platform::sync::lock;

use super::{
    Approvals, ServedRevision as _, expected_homes,
    tests::{decide, proposal},
};
use crate::bench::{Machine, Region, STAND_IN_LINE, service, socket, until};

const CONSENT: &str = "[[stand_in]]\nregion = 'eu-central'\n";
/// A service with a claim of a class that the stand-in has not approved.
const WIDER: &str = r#"
[[claim]]
from   = "/email"
class  = "contact"
action = { coarsen = "email-domain", domains = ["example.com"] }
to     = "domain"
[[resource]]
id     = "https://api.example/mail"
claims = ["domain"]
"#;

/// A region with a service that it can withdraw, and its stand-in, which has the copy of revision 1.
pub(super) struct Pair {
    pub(super) eu: Arc<Region>,
    pub(super) us: Arc<Region>,
    pub(super) home: Machine,
    pub(super) stand_in: Machine,
}

impl Pair {
    pub(super) async fn new() -> Self {
        let [eu, us] = Box::pin(Region::with_stand_in()).await;
        let home = eu.start(&service("old")).await;
        let stand_in = us.start(CONSENT).await;
        decide(&eu, &home, &us, proposal(&home).await.id).await.unwrap();
        let pair = Self { eu, us, home, stand_in };
        pair.approve().await;
        until("the first copy", || pair.verdict(&pair.stand_in) == Some(Err(NoStandIn::NotAsked)))
            .await;
        until("the first minimum", || pair.minimum() == Some(1)).await;
        pair
    }

    async fn approve(&self) {
        let id = proposal(&self.stand_in).await.id;
        decide(&self.us, &self.stand_in, &self.eu, id).await.unwrap();
    }

    async fn set_state(&self, by: &Region, state: RegionState) -> Outcome {
        let stand_in = (state == RegionState::Evacuated).then_some(self.us.number);
        let change = SetRegionState { region: self.eu.number, state, stand_in };
        let command = if state == RegionState::Active {
            Command::RequestRegionState(RequestRegionState {
                change,
                part: RequestPart::Operator(PENDING_WAIT),
            })
        } else {
            Command::SetRegionState(change)
        };
        by.propose(command).await
    }

    pub(super) async fn evacuate(&self) {
        assert_eq!(self.set_state(&self.eu, RegionState::Evacuated).await, Outcome::Applied);
    }

    pub(super) async fn apply(&self, tables: &str) -> ApplyOutcome {
        let request = ApplyRequest::new(self.eu.files(tables));
        let request = ApplyRequest { overwrite: true, allow_irreversible: true, ..request };
        self.home.send(&socket(), request).await.unwrap()
    }

    async fn accept(&self) -> Result<CopyOverview, AdminError> {
        let agreements = self.stand_in.control.agreements();
        let accept =
            |action| async move { agreements.accept_older_copy(&action, &self.eu.name).await };
        self.us.act(&socket(), Action::AcceptOlderCopy, accept).await
    }

    fn cut(&self, is_cut_off: bool) {
        self.home.node.is_cut_off.store(is_cut_off, Ordering::SeqCst);
    }

    /// Gives the stand-in a second node, and says whether that answers the home region.
    fn set_second_node(&self, answers: bool) {
        *lock(&self.home.node.second_node_answers) = Some(answers);
    }

    /// Returns whether some nodes of the stand-in have confirmed the latest statement, but not all.
    fn is_partly_confirmed(&self) -> bool {
        let keeper = self.home.control.agreements();
        let agreements = keeper.agreements();
        let link = agreements.links.get(&self.us.name);
        let confirmation = link.and_then(|link| keeper.confirmation(&self.us.name, link));
        confirmation.is_some_and(|confirmed| !confirmed.is_from_all_nodes)
    }

    fn minimum(&self) -> Option<u64> {
        self.eu.ledger().minimum_revision(self.eu.number)
    }

    /// Returns the revision of the copy that the stand-in holds.
    fn held(&self) -> Option<u64> {
        let approvals = self.stand_in.node.approvals().borrow();
        approvals.copies.get(&self.eu.name).map(|(held, _)| held.label.revision)
    }

    /// Returns whether a machine of the stand-in serves, or `None` if it has no copy.
    fn verdict(&self, machine: &Machine) -> Option<Result<(), NoStandIn>> {
        let approvals = Arc::clone(&machine.node.approvals().borrow());
        let (package, is_accepted) = match approvals.copies.get(&self.eu.name) {
            Some((held, package)) => {
                let counts = |minimum| self.eu.ledger().acceptance_counts(self.eu.number, minimum);
                (package, held.acceptance.is_some_and(|made| counts(made.minimum_revision)))
            }
            None => (approvals.get(&self.eu.name)?.1.as_ref()?, false),
        };
        let copy = package.copy_version()?;
        Some(self.eu.ledger().stands_in(self.us.number, self.eu.number, copy, is_accepted))
    }

    /// Runs `work`, and fails if the stand-in stops serving meanwhile.
    async fn without_a_gap<T>(&self, work: impl Future<Output = T>) -> T {
        let stopped = until("a gap", || self.verdict(&self.stand_in) != Some(Ok(())));
        tokio::select! {
            biased;
            () = stopped => panic!("stopped at {:?} with {:?}", self.minimum(), self.held()),
            result = work => result,
        }
    }
}

#[tokio::test]
async fn the_minimum_rises_with_withdrawals_only_and_after_the_copy() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    let added = pair.without_a_gap(Box::pin(pair.apply(&(service("old") + &service("new"))))).await;
    assert_eq!((added.pending, added.copied_to), (vec![], vec![pair.us.name.clone()]));
    assert_eq!((pair.minimum(), pair.held()), (Some(1), Some(2)));

    let rollback = ApplyRequest::new(Source::Revision(None));
    let back = pair.without_a_gap(Box::pin(pair.home.send(&socket(), rollback))).await.unwrap();
    assert_eq!(back.pending, Vec::<String>::new());
    assert_eq!((pair.minimum(), pair.held()), (Some(3), Some(3)));

    // The stand-in cannot be reached at first, and the minimum waits for it.
    pair.cut(true);
    let mended = async {
        until("revision 4", || pair.eu.announced() == Some(4)).await;
        pair.cut(false);
    };
    let (late, ()) =
        pair.without_a_gap(Box::pin(async { tokio::join!(pair.apply(""), mended) })).await;
    assert_eq!((late.pending, pair.minimum()), (vec![], Some(4)));
}

#[tokio::test]
async fn the_minimum_waits_for_a_serving_stand_in_whose_approval_is_on_its_way() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    // As after a new identity key, the home region has no statement of its stand-in.
    pair.stand_in.node.is_cut_off.store(true, Ordering::SeqCst);
    let forgotten = pair.home.control.agreements().change(|agreements, _| {
        agreements.links.get_mut(&pair.us.name).unwrap().received = None;
        Ok(())
    });
    Box::pin(forgotten).await.unwrap();
    let renewed = async {
        until("revision 2", || pair.eu.announced() == Some(2)).await;
        pair.stand_in.node.is_cut_off.store(false, Ordering::SeqCst);
        pair.stand_in.control.agreements().tell_again(&pair.eu.name);
    };
    let (outcome, ()) =
        pair.without_a_gap(Box::pin(async { tokio::join!(pair.apply(""), renewed) })).await;
    assert_eq!(outcome.pending, Vec::<String>::new());
    assert_eq!((pair.minimum(), pair.held()), (Some(2), Some(2)));
}

#[tokio::test]
async fn a_machine_that_still_joins_does_not_begin_to_raise_the_minimum() {
    let pair = Box::pin(Pair::new()).await;
    pair.cut(true);
    let agreements = pair.home.control.agreements();
    let joins = async {
        until("a due minimum", || agreements.next_announcement().is_some()).await;
        pair.home.node.is_joining.store(true, Ordering::SeqCst);
        assert!(agreements.next_announcement().is_none());
        pair.home.node.is_joining.store(false, Ordering::SeqCst);
        pair.cut(false);
    };
    Box::pin(async { tokio::join!(pair.apply(""), joins) }).await;
    until("the minimum", || pair.minimum() == Some(2)).await;
}

#[tokio::test]
async fn a_node_of_a_serving_stand_in_that_misses_a_withdrawal_is_asked_again() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    pair.set_second_node(false);
    let mended = async {
        until("a missed question", || pair.held() == Some(2) && pair.is_partly_confirmed()).await;
        assert_eq!(pair.minimum(), Some(1));
        pair.set_second_node(true);
    };
    let (outcome, ()) = Box::pin(async { tokio::join!(pair.apply(""), mended) }).await;
    assert_eq!(outcome.pending, Vec::<String>::new());
    assert_eq!(pair.minimum(), Some(2));
}

#[tokio::test]
async fn a_node_that_stays_silent_is_reported_and_does_not_stop_the_minimum() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    pair.set_second_node(false);
    let said = pair.apply("").await.pending.concat();
    assert!(said.contains("a node of us-east does not answer"), "{said}");
    until("the minimum", || pair.minimum() == Some(2)).await;
}

#[tokio::test]
async fn a_withdrawal_that_no_machine_has_announced_counts_with_the_next_revision() {
    let pair = Box::pin(Pair::new()).await;
    // This machine's apply ends with the commit, as if it had crashed. The next one only adds.
    pair.cut(true);
    for tables in [String::new(), service("new")] {
        let request = ApplyRequest::new(pair.eu.files(&tables));
        let request = ApplyRequest { overwrite: true, allow_irreversible: true, ..request };
        let revisions = pair.home.revisions();
        let apply = |action| async move { revisions.apply(&action, request).await };
        pair.eu.act(&socket(), Action::Apply, apply).await.unwrap();
    }
    let header = pair.home.revisions().overview().revision.unwrap();
    assert_eq!((header.number, header.minimum_revision()), (3, 2));
    let Pair { eu, home, .. } = pair;
    drop(home);
    let _next = eu.start("").await;
    until("the minimum", || eu.ledger().minimum_revision(eu.number) == Some(2)).await;
}

#[tokio::test]
async fn an_operator_accepts_an_older_copy_for_one_outage() {
    let pair = Box::pin(Pair::new()).await;
    pair.cut(true);
    let said = pair.apply("").await.pending.concat();
    assert!(said.contains("no failover is possible") && said.contains("--older-copy"), "{said}");
    assert_eq!((pair.minimum(), pair.held()), (Some(2), Some(1)));
    assert_eq!(pair.accept().await.unwrap_err().cause, Cause::Refused, "the region is in service");

    pair.evacuate().await;
    assert_eq!(pair.verdict(&pair.stand_in), Some(Err(NoStandIn::Outdated)));
    let copy = pair.accept().await.unwrap();
    assert_eq!(
        (copy.revision, copy.minimum_revision, copy.state),
        (1, 2, CopyState::OlderAccepted)
    );
    let words = pair.us.records(&[("action", "describe_change")]).await;
    assert!(words.iter().any(|record| record.to_string().contains("was applied")), "{words:?}");
    let restarted = pair.us.start(CONSENT).await;
    for machine in [&pair.stand_in, &restarted] {
        until("the service of both machines", || pair.verdict(machine) == Some(Ok(()))).await;
    }

    pair.set_state(&pair.us, RegionState::Active).await;
    assert_eq!(pair.set_state(&pair.eu, RegionState::Active).await, Outcome::Applied);
    let is_accepted = || {
        let approvals = pair.stand_in.node.approvals().borrow();
        approvals.copies.values().any(|(held, _)| held.acceptance.is_some())
    };
    // Regions report their time every few seconds.
    while is_accepted() {
        for region in [&pair.eu, &pair.us] {
            region.propose(Command::Tick(Tick {})).await;
        }
        pair.stand_in.control.agreements().change(|_, _| Ok(())).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    pair.evacuate().await;
    assert_eq!(pair.verdict(&pair.stand_in), Some(Err(NoStandIn::Outdated)));

    // The decision does not cover what the region withdraws after it.
    pair.accept().await.unwrap();
    assert_eq!(pair.verdict(&pair.stand_in), Some(Ok(())));
    pair.apply("[limits]\naccess_token_ttl = '1m'\n").await;
    assert_eq!(pair.verdict(&pair.stand_in), Some(Err(NoStandIn::Outdated)));
    assert_eq!(pair.accept().await.unwrap().minimum_revision, 3);
    assert_eq!(pair.verdict(&pair.stand_in), Some(Ok(())));

    pair.cut(false);
    until("the current copy", || pair.held() == Some(3)).await;
    assert!(!is_accepted());
    assert_eq!(pair.accept().await.unwrap().state, CopyState::Current);
}

#[tokio::test]
async fn terms_that_await_approval_stop_no_stand_in() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    let wider = pair.without_a_gap(Box::pin(pair.apply(&(service("old") + WIDER)))).await;
    assert_eq!((&wider.pending, &wider.copied_to), (&vec![], &vec![]));
    assert!(wider.warnings.concat().contains("us-east stands in with revision 1"), "{wider:?}");
    assert_eq!(pair.held(), Some(1));

    // The earlier copy is forbidden now, so the stand-in serves what it has approved of the new one.
    let plan = pair.home.plan(pair.eu.files(WIDER)).await.unwrap();
    assert!(plan.warnings.concat().contains("us-east serves this region's users now"), "{plan:?}");
    let said = pair.without_a_gap(Box::pin(pair.apply(WIDER))).await.pending.concat();
    assert!(said.contains("mail\" is not served") && said.contains("exequatur approve"), "{said}");
    assert_eq!((pair.minimum(), pair.held()), (Some(3), Some(3)));

    pair.approve().await;
    let again = pair.apply(WIDER).await;
    assert_eq!((again.pending, again.copied_to), (vec![], vec![pair.us.name.clone()]));
}

#[tokio::test]
async fn neither_region_removes_a_stand_in_that_serves_without_consent() {
    let pair = Box::pin(Pair::new()).await;
    let Source::Files { mut content, path } = pair.eu.files(&service("old")) else { panic!() };
    content.region = content.region.replace(STAND_IN_LINE, "");
    let removals = [
        (&pair.home, Source::Files { content, path }, "region.stand_ins.us-east"),
        (&pair.stand_in, pair.us.files(""), "stand_in[\"eu-central\"]"),
    ];
    for (machine, source, _) in &removals {
        let plan = machine.plan(source.clone()).await.unwrap();
        assert!(plan.has_changes && plan.irreversible.is_empty(), "{plan:?}");
    }

    // The evacuation comes after those plans, so the apply must judge again.
    pair.evacuate().await;
    for (machine, source, key) in &removals {
        let plan = machine.plan(source.clone()).await.unwrap();
        assert_eq!(plan.irreversible[0].key, *key);
        let refusal = machine.send(&socket(), ApplyRequest::new(source.clone())).await.unwrap_err();
        assert_eq!(refusal.cause, Cause::Refused);
        for words in ["no region serves the users of eu-central", "apply --allow-irreversible"] {
            assert!(refusal.message.contains(words), "{refusal}");
        }
        assert_eq!(machine.serves(), Some(1));
    }
    assert_eq!(pair.verdict(&pair.stand_in), Some(Ok(())));

    let request = ApplyRequest { allow_irreversible: true, ..ApplyRequest::new(pair.us.files("")) };
    assert_eq!(pair.stand_in.send(&socket(), request).await.unwrap().revision, 2);
}

#[tokio::test]
async fn neither_region_changes_its_jurisdiction_without_consent_while_the_stand_in_serves() {
    let pair = Box::pin(Pair::new()).await;
    let moved = |source: Source, from: &str| {
        let Source::Files { mut content, path } = source else { panic!() };
        let line = format!("jurisdiction = \"{from}\"");
        content.region = content.region.replace(&line, "jurisdiction = \"CH\"");
        Source::Files { content, path }
    };
    let moves = [
        (&pair.home, moved(pair.eu.files(&service("old")), "EU")),
        (&pair.stand_in, moved(pair.us.files(CONSENT), "US")),
    ];
    for (machine, source) in &moves {
        let plan = machine.plan(source.clone()).await.unwrap();
        assert!(plan.has_changes && plan.irreversible.is_empty(), "{plan:?}");
    }

    pair.evacuate().await;
    for (machine, source) in &moves {
        let refusal = machine.send(&socket(), ApplyRequest::new(source.clone())).await.unwrap_err();
        assert_eq!(refusal.cause, Cause::Refused);
        for words in ["region.jurisdiction: us-east stands in", "apply --allow-irreversible"] {
            assert!(refusal.message.contains(words), "{refusal}");
        }
        assert_eq!(machine.serves(), Some(1));
    }
}

#[tokio::test]
async fn an_approval_that_ends_a_serving_stand_in_needs_consent() {
    let pair = Box::pin(Pair::new()).await;
    let Source::Files { mut content, path } = pair.us.files(CONSENT) else { panic!() };
    content.region = content.region.replace("jurisdiction = \"US\"", "jurisdiction = \"CH\"");
    let request = ApplyRequest::new(Source::Files { content, path });
    pair.stand_in.send(&socket(), request).await.unwrap();
    let agreements = pair.stand_in.control.agreements();
    let waiting_move = || async move {
        let mut open = agreements.open_agreements().await.into_iter();
        open.find(|open| open.subject == Subject::Document).unwrap()
    };
    assert!(waiting_move().await.ends_service_of.is_empty());

    pair.evacuate().await;
    let open = waiting_move().await;
    assert!(open.ends_service_of.contains(&pair.eu.name), "{open:?}");
    let proposal = open.proposal.unwrap();
    assert!(proposal.words.concat().contains("eu-central LOSE SERVICE"), "{proposal:?}");
    for (approves, allow_irreversible) in [(false, false), (true, false), (true, true)] {
        let decision = Decision {
            region: pair.us.name.clone(),
            id: proposal.id,
            approves,
            allow_irreversible,
            fingerprint: None,
            without_renewal: false,
        };
        let decide = |action| async move { agreements.decide(&action, &decision).await };
        let decided = pair.us.act(&socket(), Action::Approve, decide).await;
        if approves && !allow_irreversible {
            let refusal = decided.unwrap_err();
            assert_eq!(refusal.cause, Cause::Refused);
            assert!(refusal.message.contains("--allow-irreversible"), "{refusal}");
        } else {
            decided.unwrap();
        }
        assert_eq!(waiting_move().await.unapproved().is_none(), allow_irreversible);
    }
}

#[tokio::test]
async fn a_machine_that_is_behind_or_still_joins_changes_no_agreement() {
    let pair = Box::pin(Pair::new()).await;
    let agreements = pair.home.control.agreements();
    pair.home.node.is_joining.store(true, Ordering::SeqCst);
    assert!(agreements.change(|_, _| Ok(())).await.is_err());
    pair.home.node.is_joining.store(false, Ordering::SeqCst);

    // This machine does not poll, so it has not noticed yet that the ledger knows of a later revision.
    let (behind, _revisions) = Box::pin(pair.eu.prepare(&service("old"), false)).await;
    assert!(behind.control.agreements().in_force().is_some());
    let policy = PolicyVersion { version: 2, ..pair.eu.ledger().policy() };
    let scope = ConfigScope::Region;
    pair.eu.propose(Command::AnnounceConfig(AnnounceConfig { policy, scope })).await;
    assert_eq!(behind.serves(), Some(1));
    assert!(behind.control.agreements().in_force().is_none());
}

#[tokio::test]
async fn another_authority_of_a_provider_is_another_copy() {
    let pair = Box::pin(Pair::new()).await;
    pair.evacuate().await;
    for authority in ["first", "second"] {
        let Source::Files { mut content, path } = pair.eu.files("") else { panic!() };
        content.region = content.region.replace("preset ", "ca_file = 'ca.pem'\npreset ");
        content
            .files
            .insert("ca.pem".to_owned(), format!("-----BEGIN CERTIFICATE-----\n{authority}"));
        let request = ApplyRequest::new(Source::Files { content, path });
        let request = ApplyRequest { allow_irreversible: true, ..request };
        let outcome = pair.home.send(&socket(), request).await.unwrap();
        assert_eq!(outcome.copied_to, std::slice::from_ref(&pair.us.name), "{outcome:?}");
        let approvals = Arc::clone(&pair.stand_in.node.approvals().borrow());
        let package = approvals.get(&pair.eu.name).unwrap().1.as_ref().unwrap().encode();
        let package = String::from_utf8_lossy(&package);
        assert!(package.contains(&format!("\\n{authority}")), "{authority}");
        assert!(package.contains("\"label\""));
        assert_eq!(pair.verdict(&pair.stand_in), Some(Ok(())));
    }
    assert_eq!(pair.minimum(), Some(3));
}

#[tokio::test]
async fn a_region_expects_its_role_as_a_stand_in_until_the_home_region_says_that_it_has_ended() {
    let pair = Box::pin(Pair::new()).await;
    let configured = Arc::clone(&pair.stand_in.node.configured().borrow());
    let compiled = &configured.compiled;
    let is_expected =
        |approvals: &Approvals| expected_homes(compiled, approvals).contains(&pair.eu.name);
    let present = || Arc::clone(&pair.stand_in.node.approvals().borrow());
    assert!(is_expected(&present()));
    assert!(is_expected(&Approvals::default()), "a lost database has no agreements");

    let Source::Files { mut content, path } = pair.eu.files(&service("old")) else { panic!() };
    content.region = content.region.replace(STAND_IN_LINE, "");
    let request = ApplyRequest::new(Source::Files { content, path });
    pair.home.send(&socket(), ApplyRequest { allow_irreversible: true, ..request }).await.unwrap();
    until("the statement of the home region", || !is_expected(&present())).await;
}
