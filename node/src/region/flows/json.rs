//! The register for programs. Unlike the table, it has one entry for each flow.

use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_platform::clock::rfc3339;
use exequatur_policy::{
    flows::{BasisDependent, Data, Flow, NOT_COVERED, RegisterEntry},
    guarantee::Guarantee,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    details::Details,
    report::{Report, Subject},
};

/// The members are in the order of the document.
#[derive(Serialize)]
pub(super) struct ReportJson<'a> {
    region: &'a RegionId,
    jurisdiction: &'a Jurisdiction,
    revision: Option<u64>,
    federation_version: Option<u64>,
    at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<Value>,
    guarantees: Vec<Value>,
    flows: Vec<Value>,
    unknown: Vec<&'static str>,
    #[serde(flatten)]
    details: Option<&'a Details<'a>>,
    provider_servers: Vec<String>,
    not_covered: Vec<&'static str>,
}

impl<'a> ReportJson<'a> {
    pub(super) fn new(report: &'a Report<'a>) -> Self {
        let compiled = report.register.compiled;
        let sentence = report.answer();
        let (answer, details) = match &report.subject {
            Subject::All(details) => (None, Some(details)),
            Subject::Claim(claim, answer) => {
                let claim = claim.as_str();
                (Some(json!({ "claim": claim, "sentence": sentence, "notes": answer.notes })), None)
            }
            Subject::Basis(code, answer) => {
                let stops: Vec<Value> = answer.dependents.iter().map(dependent).collect();
                let code = code.as_str();
                (Some(json!({ "legal_basis": code, "sentence": sentence, "stops": stops })), None)
            }
        };
        Self {
            region: &compiled.policy.region,
            jurisdiction: &compiled.policy.jurisdiction,
            revision: report.revision,
            federation_version: report.federation_version,
            at: rfc3339(report.at),
            answer,
            guarantees: compiled.guarantees.iter().map(|one| guarantee(one, report)).collect(),
            flows: report.entries().into_iter().map(flow).collect(),
            unknown: report.unknown(),
            details,
            provider_servers: report.provider_servers(),
            not_covered: NOT_COVERED.to_vec(),
        }
    }
}

fn dependent(dependent: &BasisDependent) -> Value {
    json!({ "name": dependent.name, "effects": dependent.effects, "step": dependent.step })
}

fn guarantee(guarantee: &Guarantee, report: &Report<'_>) -> Value {
    let closed = report.closed_by(guarantee).into_iter().map(|breach| breach.flow.to_string());
    json!({
        "sentence": guarantee.to_string(),
        "line": guarantee.place.line,
        "claims": guarantee.covered_claims().map(|claim| claim.as_str()).collect::<Value>(),
        "classes": guarantee.classes.iter().map(|class| class.as_str()).collect::<Value>(),
        "outside": guarantee.outside,
        "except": guarantee.except.iter().map(|kind| kind.as_str()).collect::<Value>(),
        "closes": closed.collect::<Value>(),
    })
}

fn flow(entry: &RegisterEntry) -> Value {
    let Flow { data, path, receiver, place, basis, .. } = &entry.flow;
    let (kind, source) = match data {
        Data::Claim(source) => ("claim", Some(source)),
        Data::GlobalToken => ("global-token", None),
        Data::ProviderNotice => ("provider-notice", None),
        Data::Pseudonym => ("pseudonym", None),
        Data::Records => ("records", None),
        Data::Digests => ("digests", None),
        Data::Secrets => ("secrets", None),
    };
    let claim = source.map(|source| {
        json!({
            "name": source.name,
            "source": source.claim.as_ref().map(|claim| claim.as_str()),
            "action": source.action,
            "class": source.class.map(|class| class.as_str()),
            "provider": source.provider,
        })
    });
    let basis = basis.as_ref();
    json!({
        "data": kind,
        "claim": claim,
        "path": path.as_str(),
        "receiver": receiver.name,
        "via": receiver.via,
        "address": receiver.address,
        "jurisdiction": receiver.jurisdiction,
        "legal_basis": basis.map(|basis| basis.legal.code.as_str()),
        "note": basis.and_then(|basis| basis.legal.note.as_deref()),
        "owner": basis.and_then(|basis| basis.owner.as_deref()),
        "last_day": basis.and_then(|basis| basis.last_day()),
        "file": place.file,
        "line": place.line,
        "state": entry.state.as_str(),
    })
}
