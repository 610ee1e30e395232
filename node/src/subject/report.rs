//! `exequatur subject report`: gathers a copy of one person's data (GDPR Article 15).
//!
//! Standard output is for that person. Whatever the operator should do goes to standard error.

use exequatur_audit::SubjectPage;
use exequatur_core::region::RegionId;
use exequatur_privacy::{Accounts, RegionAnswer, Report, ReportDraft};
use exequatur_server::admin::{agreements::ListOnwardTransfers, subjects::ReportSubject};
use futures_util::{StreamExt as _, stream};

use super::{
    Person,
    print::{degraded_by, write_lines},
    search::{REGIONS_AT_ONCE, Search},
};
use crate::{CliError, Output, operator::note};

pub(super) fn run(person: &Person, output: &mut Output<'_>) -> Result<(), CliError> {
    let report = Search::run(person, "the regions search", async |search: &Search| {
        gather(search, &person.also).await
    })?;
    output.result(&report, |out| write_lines(out, &report.lines()))?;
    for text in report.notes() {
        note(&text);
    }
    degraded_by(&report.faults())
}

/// Asks this region, and then the others.
async fn gather(search: &Search, also: &[RegionId]) -> Result<Report, CliError> {
    let mut found = SubjectPage::default();
    let accounts = ask(search, &search.processing.home, &mut found).await?;
    let draft = ReportDraft {
        id: search.id.expose().to_owned(),
        scope: search.scope.clone(),
        is_of_guest: search.guest_of.is_some(),
        also: also.to_vec(),
        processing: search.processing.clone(),
        transfers: search.send(&ListOnwardTransfers {}).await?,
        found,
        accounts,
    };
    let asked = draft.hosts().into_iter().map(|region| ask_host(search, region));
    let answers = stream::iter(asked).buffer_unordered(REGIONS_AT_ONCE).collect().await;
    Ok(draft.finish(answers))
}

async fn ask_host(search: &Search, region: RegionId) -> (RegionId, RegionAnswer) {
    let mut found = SubjectPage::default();
    let fault = ask(search, &region, &mut found).await.err().map(|error| error.to_string());
    (region, RegionAnswer { found, fault })
}

/// Runs all steps in one region. `found` has the results of the steps before a failure.
async fn ask(
    search: &Search,
    region: &RegionId,
    found: &mut SubjectPage,
) -> Result<Accounts, CliError> {
    let first = search.send(&ReportSubject(search.step(region, None))).await?;
    found.extend(first.page);
    let mut after = first.next;
    while after.is_some() {
        let answer = search.send(&ReportSubject(search.step(region, after))).await?;
        found.extend(answer.page);
        after = answer.next;
    }
    Ok(Accounts {
        services: first.services,
        blocks: first.blocks,
        served_blocks: first.served_blocks,
        erasures: first.erasures,
    })
}
