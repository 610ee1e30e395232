//! Properties of the admin API that concern several routes.

use exequatur_admin_api::RecordedRequest;
use exequatur_audit::{AuditRecord, Event, ExportedEvent, PublicRecord};
use exequatur_core::{region::RegionId, time::UnixTime};
use serde_json::{Value, json};

use super::{
    agreements::{DecideProposal, InviteRegion, WithdrawInvite},
    holds::{AddHold, ReleaseHold},
    pseudonyms::{LiftPseudonymBlock, RevokePseudonym},
    regions::SetRegionState,
    revocations::{LiftBlock, RevokeSubject},
};

/// Returns the activity and the entity in the OCSF event of a request with this body.
fn meaning<R: RecordedRequest>(body: &str) -> Value {
    let request: R = serde_json::from_str(body).unwrap();
    let event = Event::OperatorActing {
        operator: "unix:0".to_owned(),
        action: R::ACTION,
        target: request.audit_target(),
        reason: None,
    };
    let json = AuditRecord::new(UnixTime::from_seconds(1), None, event).to_json().unwrap();
    let record = PublicRecord { log: 1, seq: 0, leaf: [0; 32], json };
    let event = ExportedEvent::from_record(&RegionId::new("eu-central").unwrap(), &record).unwrap();
    let ocsf: Value = serde_json::from_str(&event.to_ocsf()).unwrap();
    json!([ocsf["activity_name"], ocsf["entity"]["type"], ocsf["entity"]["name"]])
}

fn example<R: RecordedRequest>() -> Value {
    meaning::<R>(R::EXAMPLE)
}

/// Some actions share their name with their opposite, and OCSF tells them apart by the words of their
/// targets. This test fails if a request changes those words.
#[test]
fn opposite_requests_have_different_ocsf_activities() {
    assert_eq!(example::<AddHold>(), json!(["Create", "legal hold", "case-4711"]));
    assert_eq!(example::<ReleaseHold>(), json!(["Delete", "legal hold", "case-4711"]));

    assert_eq!(example::<InviteRegion>(), json!(["Create", "invite", "ap-south"]));
    assert_eq!(example::<WithdrawInvite>(), json!(["Delete", "invite", "ap-south"]));

    assert_eq!(example::<RevokeSubject>(), json!(["Revoke", "access", "subject"]));
    assert_eq!(example::<LiftBlock>(), json!(["Enable", "access", "subject"]));
    assert_eq!(example::<RevokePseudonym>(), example::<RevokeSubject>());
    assert_eq!(example::<LiftPseudonymBlock>(), example::<LiftBlock>());

    let rejection = DecideProposal::EXAMPLE.replace("true", "false");
    assert_eq!(example::<DecideProposal>()[0], "Approve");
    assert_eq!(meaning::<DecideProposal>(&rejection)[0], "Reject");

    let back = r#"{"region": "ap-south", "state": "active"}"#;
    assert_eq!(example::<SetRegionState>(), json!(["Deactivate", "region", "ap-south"]));
    assert_eq!(meaning::<SetRegionState>(back), json!(["Activate", "region", "ap-south"]));
}

/// Everyone who can open a pull request may be a viewer, and a small region file can cost a lot of memory. So
/// a further body for that role needs a reason why the node's work on it is bounded.
#[test]
fn the_only_body_that_a_viewer_may_send_is_that_of_a_drills_plan() {
    let document = super::openapi();
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for operation in methods.as_object().unwrap().values() {
            if operation["x-role"] == "viewer" && operation.get("requestBody").is_some() {
                routes.push(path.as_str());
            }
        }
    }
    assert_eq!(routes, ["/v1/drills/plan"]);
}
