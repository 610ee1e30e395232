use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::{
    identity::sign_for_ledger,
    peer::transport::{PeerConnectError, SecuredConnection},
};
use exequatur_core::{
    fixed::FixedBytes,
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_ledger::{
    Command, Outcome, RegionState, RevokeRegion, SetRegionState,
    membership::{CertifiedNode, Inquiry, InquiryRefusal, InviteProof, NewRegion, NodeId},
};
use exequatur_platform::sync::lock;
use exequatur_policy::revision::Fingerprint;
use exequatur_verify::jose::base64url;
use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    task::JoinSet,
};

use super::{RegionObserver, ServedRevision as _, copies_test::Pair};
use crate::{
    Inquirer, NodeFault, RegionAnswer, RegionReport, ReportedMember, RevisionBundle,
    SealedRevision,
    bench::{Machine, Region, node_id, service, until},
    recovery::inquiry::{InquiryAnswer, compare_reports},
};

const CHANNEL: FixedBytes<32> = FixedBytes([7; 32]);
const FAR: UnixTime = UnixTime::from_seconds(1 << 40);

/// A node with a quorum, which hears no member of the region that asks.
struct Observer;

impl RegionObserver for Observer {
    fn is_fresh(&self) -> bool {
        true
    }

    fn ask_member(&self, _: RegionNumber, node: NodeId) -> BoxFuture<'_, ReportedMember> {
        Box::pin(async move { ReportedMember { node, name: None, is_heard: false } })
    }
}

/// Lets the home region ask its stand-in, with the identity key of `signer`. With `is_silent`, the stand-in
/// accepts the connection and never answers.
async fn ask(pair: &Pair, signer: &Region, is_silent: bool) -> RegionAnswer {
    let nodes = [pair.us.registration().await];
    let inquirer = Inquirer {
        region: pair.eu.number,
        document: &pair.eu.document,
        nodes: &nodes,
        identity: Some(signer.identity.as_ref()),
        invite: None,
        limit: Duration::from_millis(if is_silent { 50 } else { 60_000 }),
    };
    let servers = Mutex::new(JoinSet::new());
    let connect = |node: NodeId| {
        let (io, mut theirs) = duplex(4_096);
        let keeper = Arc::clone(pair.stand_in.control.agreements());
        lock(&servers).spawn(async move {
            if is_silent {
                std::future::pending::<()>().await;
            }
            let mut request = Vec::new();
            theirs.read_to_end(&mut request).await.unwrap();
            let answer = keeper.answer_inquiry(&Observer, &request, CHANNEL).await;
            theirs.write_all(&answer).await.unwrap();
        });
        let certified = CertifiedNode { region: pair.us.number, node };
        let secured: Result<SecuredConnection<DuplexStream>, PeerConnectError> =
            Ok(SecuredConnection { io, certified, channel: CHANNEL });
        std::future::ready(secured)
    };
    let mut answers = inquirer.ask_all(&inquirer.directory(), &connect).await;
    assert_eq!(answers.len(), 1);
    answers.remove(&pair.us.name).unwrap()
}

/// Sends a request to a machine, and returns the report or the reason of the refusal.
async fn send(machine: &Machine, inquiry: &Inquiry) -> Result<RegionReport, String> {
    let request = serde_json::to_vec(inquiry).unwrap();
    let answer = machine.control.agreements().answer_inquiry(&Observer, &request, CHANNEL).await;
    match serde_json::from_slice::<InquiryAnswer>(&answer).unwrap() {
        InquiryAnswer::Report(report) => Ok(*report),
        InquiryAnswer::Refused(reason) | InquiryAnswer::Unavailable(reason) => Err(reason),
    }
}

async fn signed(region: &Region, node: NodeId, channel: FixedBytes<32>) -> Inquiry {
    let message = Inquiry::signing_bytes(region.number, node, channel);
    let signature = sign_for_ledger(region.identity.as_ref(), &message).await.unwrap();
    Inquiry { region: region.number, signature: Some(signature), invite: None }
}

/// Returns a request with an invite that `host` has signed for the home region. With `is_open`, the
/// stand-in has it among its open ones.
async fn invited(pair: &Pair, host: &Region, expires_at: UnixTime, is_open: bool) -> Inquiry {
    let region = NewRegion {
        name: pair.eu.name.to_string(),
        number: pair.eu.number,
        jurisdiction: "EU".to_owned(),
        issuer: "https://eu-central.id.example".to_owned(),
        users: "eu-central".to_owned(),
    };
    if is_open {
        let kept = pair.stand_in.control.agreements().change(|agreements, _| {
            agreements.invite(&pair.eu.name, region.clone(), expires_at);
            Ok(())
        });
        Box::pin(kept).await.unwrap();
    }
    let approved = region.approval_bytes(host.ledger().id().unwrap(), expires_at);
    let approval = sign_for_ledger(host.identity.as_ref(), &approved).await.unwrap();
    let invite = InviteProof { region, expires_at, identity: host.identity_key(), approval };
    Inquiry { region: pair.eu.number, signature: None, invite: Some(invite) }
}

/// Returns the encrypted revision in the package that the stand-in has received last.
fn kept(pair: &Pair) -> Option<SealedRevision> {
    let approvals = Arc::clone(&pair.stand_in.node.approvals().borrow());
    let package = approvals.get(&pair.eu.name)?.1.as_ref()?;
    package.stand_in.as_ref()?.revision.clone()
}

#[tokio::test]
async fn a_report_has_the_newest_revision_which_only_the_home_region_opens() {
    let pair = Box::pin(Pair::new()).await;
    assert_eq!(pair.apply(&service("new")).await.warnings, [""; 0]);
    pair.evacuate().await;
    let report = Box::pin(ask(&pair, &pair.eu, false)).await.unwrap();
    assert_eq!(report.document, pair.eu.document);
    assert_eq!(Some(report.ledger()), pair.eu.ledger().id());
    assert_eq!(report.standing.served_by.as_ref(), Some(&pair.us.name));
    assert_eq!(report.standing.minimum_revision, Some(2));
    assert_eq!(report.members[0].node, node_id(pair.eu.number, 0));

    let sealed = report.revision.unwrap();
    sealed.open(&pair.eu.name, &pair.us.secrets).unwrap_err();
    sealed.open(&pair.us.name, &pair.eu.secrets).unwrap_err();
    let bundle = sealed.open(&pair.eu.name, &pair.eu.secrets).unwrap();
    assert_eq!(RevisionBundle::read(&pair.eu.sealed()).await, Ok(Some(bundle.clone())));
    let checked = bundle.check(&pair.eu.name, &[pair.eu.identity_key()]).unwrap();
    let announced = report.standing.revision.unwrap();
    assert_eq!(checked.is_announced(&pair.eu.compile(""), announced), Ok(true));
}

#[tokio::test]
async fn all_machines_make_the_same_package() {
    let pair = Box::pin(Pair::new()).await;
    let second = pair.eu.start(&service("old")).await;
    let package = |machine: &Machine| {
        let keeper = machine.control.agreements();
        let agreements = keeper.agreements();
        let link = agreements.links.get(&pair.us.name)?;
        let outgoing = keeper.outgoing(&keeper.in_force()?, &pair.us.name, link)?;
        outgoing.package.sealed_revision().is_some().then_some(outgoing.id)
    };
    until("the second machine's package", || package(&second).is_some()).await;
    assert_eq!(package(&second), package(&pair.home));
    assert!(kept(&pair).is_some());
}

#[tokio::test]
async fn a_refusal_and_silence_are_told_apart() {
    let pair = Box::pin(Pair::new()).await;
    let node = node_id(pair.us.number, 0);
    let faults = Box::pin(ask(&pair, &pair.us, false)).await.unwrap_err();
    assert_eq!(faults[&node], NodeFault::Refused(InquiryRefusal::Unproven.to_string()));
    let faults = Box::pin(ask(&pair, &pair.eu, true)).await.unwrap_err();
    assert_eq!(faults[&node], NodeFault::Silent { seconds: 0 });
}

#[tokio::test]
async fn a_signature_counts_only_on_its_connection_and_until_the_region_is_revoked() {
    let pair = Box::pin(Pair::new()).await;
    let node = node_id(pair.us.number, 0);
    let right = signed(&pair.eu, node, CHANNEL).await;
    send(&pair.stand_in, &right).await.unwrap();
    let replayed = signed(&pair.eu, node, FixedBytes([8; 32])).await;
    let for_other_node = signed(&pair.eu, node_id(pair.us.number, 1), CHANNEL).await;
    for wrong in [replayed, for_other_node, Inquiry { signature: None, ..right.clone() }] {
        let refusal = send(&pair.stand_in, &wrong).await.unwrap_err();
        assert_eq!(refusal, InquiryRefusal::Unproven.to_string());
    }
    let revoke = Command::RevokeRegion(RevokeRegion { region: pair.eu.number });
    assert_eq!(pair.us.propose(revoke).await, Outcome::Applied);
    let refusal = send(&pair.stand_in, &right).await.unwrap_err();
    assert_eq!(refusal, InquiryRefusal::Revoked.to_string());
}

#[tokio::test]
async fn an_open_invite_counts_and_gets_no_revision_once_the_stand_in_is_ended() {
    let pair = Box::pin(Pair::new()).await;
    let refusal = async |inquiry: Inquiry| send(&pair.stand_in, &inquiry).await.unwrap_err();
    let ended = InquiryRefusal::InviteEnded.to_string();
    assert_eq!(refusal(invited(&pair, &pair.us, FAR, false).await).await, ended);
    let open = invited(&pair, &pair.us, FAR, true).await;
    assert_eq!(refusal(open.clone()).await, InquiryRefusal::InService.to_string());
    pair.evacuate().await;
    let by_itself = invited(&pair, &pair.eu, FAR, false).await;
    assert_eq!(refusal(by_itself).await, InquiryRefusal::Unproven.to_string());

    let revoke = Command::RevokeRegion(RevokeRegion { region: pair.eu.number });
    assert_eq!(pair.us.propose(revoke).await, Outcome::Applied);
    let report = send(&pair.stand_in, &open).await.unwrap();
    assert!(report.standing.is_revoked && report.revision.is_some());
    let end =
        SetRegionState { region: pair.eu.number, state: RegionState::Evacuated, stand_in: None };
    assert_eq!(pair.us.propose(Command::SetRegionState(end)).await, Outcome::Applied);
    let report = send(&pair.stand_in, &open).await.unwrap();
    assert!(report.revision.is_none() && report.withholds_revision);
}

/// Returns what remains of the stand-in's report and of that of a third region, in this order.
fn compared(pair: &Pair, honest: &RegionReport, third: RegionReport) -> [RegionAnswer; 2] {
    let name = RegionId::new("ap-south").unwrap();
    let mut answers =
        BTreeMap::from([(pair.us.name.clone(), Ok(honest.clone())), (name.clone(), Ok(third))]);
    compare_reports(&mut answers, [honest.node]);
    [&pair.us.name, &name].map(|region| answers.remove(region).unwrap())
}

#[tokio::test]
async fn one_region_cannot_outbid_the_document_or_the_ledger_of_another() {
    let pair = Box::pin(Pair::new()).await;
    let honest = Box::pin(ask(&pair, &pair.eu, false)).await.unwrap();
    assert!(compared(&pair, &honest, honest.clone()).iter().all(Result::is_ok));

    let mut forged = honest.clone();
    forged.document.version += 1;
    let later_epoch = RegionReport { epoch: honest.epoch + 1, ..honest.clone() };
    for lie in [forged.clone(), later_epoch] {
        for answer in compared(&pair, &honest, lie) {
            let faults = answer.unwrap_err();
            assert!(matches!(faults[&honest.node], NodeFault::Contradicted { .. }), "{faults:?}");
        }
    }
    // A region that is cut off may have another document, and a fresh report comes before its one.
    let stale = RegionReport { is_fresh: false, ..forged };
    assert!(compared(&pair, &honest, stale).iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_node_of_another_region_cannot_be_reported_as_a_lost_member() {
    let pair = Box::pin(Pair::new()).await;
    let honest = Box::pin(ask(&pair, &pair.eu, false)).await.unwrap();
    for is_heard in [false, true] {
        let mut lie = honest.clone();
        lie.members.push(ReportedMember { node: honest.node, name: None, is_heard });
        let expected = if is_heard { lie.members.clone() } else { honest.members.clone() };
        let [_, third] = compared(&pair, &honest, lie);
        assert_eq!(third.unwrap().members, expected);
    }
}

mod long {
    use super::*;

    /// Returns text that cannot be compressed to less than 32 bytes for each of its `lines`.
    fn noise(lines: u32) -> String {
        let line =
            |number: u32| format!("# {}\n", base64url(&Fingerprint::new(&number.to_be_bytes()).0));
        (0..lines).map(line).collect()
    }

    #[tokio::test]
    #[ignore = "slow: make test-long"]
    async fn a_revision_that_is_too_large_is_left_out_with_a_warning_and_the_copy_arrives() {
        let pair = Box::pin(Pair::new()).await;
        let outcome = pair.apply(&format!("{}{}", service("new"), noise(34_000))).await;
        assert_eq!(outcome.copied_to, std::slice::from_ref(&pair.us.name));
        assert!(outcome.warnings.iter().any(|text| text.contains("too large")), "{outcome:?}");
        assert_eq!(kept(&pair), None);
    }
}
