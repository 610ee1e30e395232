//! What every form of the register says.

use exequatur_core::time::UnixTime;
use exequatur_policy::{
    flows::{BasisAnswer, ClaimAnswer, ClaimQuestion, Register, RegisterEntry, provider_servers},
    guarantee::{Breach, Guarantee},
    residency::LegalBasisCode,
};

use super::details::Details;
use crate::output::count_with_noun;

/// The register, or its answer to one question.
pub(super) struct Report<'a> {
    pub(super) register: &'a Register<'a>,
    pub(super) subject: Subject<'a>,
    /// The revision in force, or `None` if the rules are those of a file and no node was asked.
    pub(super) revision: Option<u64>,
    /// The version of the federation document, if there is one.
    pub(super) federation_version: Option<u64>,
    pub(super) at: UnixTime,
}

/// What the reader has asked for.
pub(super) enum Subject<'a> {
    All(Details<'a>),
    Claim(&'a ClaimQuestion, ClaimAnswer<'a>),
    Basis(LegalBasisCode, BasisAnswer<'a>),
}

impl<'a> Report<'a> {
    /// Returns the flows that the subject concerns.
    pub(super) fn entries(&self) -> Vec<&'a RegisterEntry> {
        match &self.subject {
            Subject::All(_) => self.register.entries.iter().collect(),
            Subject::Claim(_, answer) => answer.entries.clone(),
            Subject::Basis(_, answer) => answer.entries.clone(),
        }
    }

    /// Returns the answer to the question in one sentence, if there is a question.
    pub(super) fn answer(&self) -> Option<String> {
        let answer = match &self.subject {
            Subject::All(_) => return None,
            Subject::Claim(_, answer) => answer.sentence.clone(),
            Subject::Basis(code, answer) if answer.dependents.is_empty() => {
                format!("no open path depends on `{}`.", code.as_str())
            }
            Subject::Basis(code, answer) => format!(
                "{} must stop if `{}` falls; that takes an operator, because no node learns of it.",
                count_with_noun(answer.dependents.len(), "path"),
                code.as_str()
            ),
        };
        let reach = match self.federation_version {
            Some(_) => "As far as this register reaches",
            None => "As far as the region file alone shows",
        };
        Some(format!("{reach}, {answer}"))
    }

    /// Returns one breach for each exit that a guarantee has closed.
    pub(super) fn closed_by(&self, guarantee: &Guarantee) -> Vec<&'a Breach> {
        let all = self.register.breaches.iter().copied();
        let mut breaches: Vec<&Breach> =
            all.filter(|breach| breach.guarantee == *guarantee).collect();
        // The flows of an exit follow each other.
        breaches.dedup_by(|next, first| next.flow.exit == first.flow.exit);
        breaches
    }

    /// Describes the servers that get data as the provider's. No guarantee covers them.
    pub(super) fn provider_servers(&self) -> Vec<String> {
        let servers = provider_servers(self.register.compiled).into_iter();
        servers
            .map(|server| format!("Check that this is the provider's or your own: {server}."))
            .collect()
    }

    /// Returns what the command could not find out, each with the way to find it out.
    pub(super) fn unknown(&self) -> Vec<&'static str> {
        let of_document = "Unknown without the federation document: the other regions and their \
            jurisdictions, and thus whether a guarantee closes a path to one; their stand-ins; who gets the \
            ledger and requests about a person; and whom this region stands in for. Add --address or \
            --federation.";
        let of_node = "Unknown without a running node: how long other regions keep records of this region's \
            users, and which of their archives and streams get them. Run the command on a node's machine or \
            with --address, and without --from-file and --federation.";
        let of_document = self.federation_version.is_none().then_some(of_document);
        of_document.into_iter().chain(self.revision.is_none().then_some(of_node)).collect()
    }
}
