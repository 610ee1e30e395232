//! What a report and an erasure share: who the person is, where to search, and the connection.

use std::time::Duration;

use exequatur_admin_api::{AdminClient, AdminRequest, PersonalText};
use exequatur_core::region::RegionId;
use exequatur_policy::revision::SearchScope;
use exequatur_privacy::{Processing, SubjectCursor, SubjectStep};
use exequatur_server::admin::subjects::{
    GetProcessing, Identification, IdentifySubject, ListProviders,
};
use indicatif::{ProgressBar, ProgressFinish};
use tokio::time::sleep;

use super::{Person, ids::read_id};
use crate::{CliError, Exit, connection::within_rate, outcome::call_error, run::runtime};

/// The number of regions that search at the same time.
pub(super) const REGIONS_AT_ONCE: usize = 4;
/// The time after which a terminal shows that the command still works.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);

/// A search for one person, over one connection.
pub(super) struct Search {
    client: AdminClient,
    /// The person's id at the issuers.
    pub(super) id: PersonalText,
    pub(super) scope: SearchScope,
    pub(super) processing: Processing,
    /// The person's home, if a pseudonym has led to a user of another region.
    pub(super) guest_of: Option<RegionId>,
}

impl Search {
    /// Runs a command about a person. Only single requests have a deadline.
    pub(super) fn run<T>(
        person: &Person,
        doing: &'static str,
        command: impl AsyncFnOnce(&Self) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let given = read_id(&person.from)?;
        let work = Box::pin(async {
            let search = Self::begin(person, given).await?;
            command(&search).await
        });
        runtime()?.block_on(async {
            tokio::select! {
                result = work => result,
                never = show_progress(doing) => match never {},
            }
        })
    }

    async fn begin(person: &Person, given: PersonalText) -> Result<Self, CliError> {
        let client = person.node.connect().await?;
        let history = send(&client, &ListProviders {}).await?;
        let processing = send(&client, &GetProcessing {}).await?;
        let unknown = person.also.iter().find(|region| !processing.regions.contains_key(*region));
        if let Some(unknown) = unknown {
            let text = format!(
                "`--also` takes regions, and the federation has no `{unknown}`: `exequatur status` lists them"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        if person.pseudonym {
            let mut request = IdentifySubject { pseudonym: given, search: None };
            let found = loop {
                match send(&client, &request).await? {
                    Identification::Searching(search) => request.search = Some(search),
                    Identification::Found(found) => break found,
                }
            };
            let scope = history.scope_from(&found.issuer, &person.issuers);
            return Ok(Self { client, id: found.value, scope, processing, guest_of: found.home });
        }
        let scope =
            history.scope(person.provider.as_deref(), person.tenant.as_deref(), &person.issuers);
        if scope.issuers.is_empty() {
            let text = "the region has no such provider or tenant, and no revision that can be read had \
                one: `[[provider]]` of the region file lists them. For a lost revision, use --issuer";
            return Err(CliError::new(Exit::Refused, text));
        }
        Ok(Self { client, id: given, scope, processing, guest_of: None })
    }

    pub(super) async fn send<R: AdminRequest>(&self, request: &R) -> Result<R::Reply, CliError> {
        send(&self.client, request).await
    }

    /// Returns a step of the search in a region, which may be the node's own.
    pub(super) fn step(&self, region: &RegionId, after: Option<SubjectCursor>) -> SubjectStep {
        SubjectStep {
            issuers: self.scope.issuers.iter().cloned().collect(),
            value: self.id.clone(),
            region: (*region != self.processing.home).then(|| region.clone()),
            after,
        }
    }
}

async fn send<R: AdminRequest>(client: &AdminClient, request: &R) -> Result<R::Reply, CliError> {
    let reply = within_rate(async || client.send(request).await).await;
    reply.map_err(|error| call_error(&error, None))
}

/// Shows a spinner on standard error, if that is a terminal, until the future is dropped.
async fn show_progress(doing: &'static str) -> std::convert::Infallible {
    sleep(PROGRESS_AFTER).await;
    let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
    loop {
        let seconds = (PROGRESS_AFTER + spinner.elapsed()).as_secs();
        spinner.set_message(format!("{doing}, {seconds} s so far"));
        spinner.tick();
        sleep(Duration::from_millis(100)).await;
    }
}
