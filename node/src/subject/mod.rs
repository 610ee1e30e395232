//! `exequatur subject`: lists or erases what all regions have of one person. The id comes from a file or
//! standard input, never from an argument.

mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use exequatur_audit::{SubjectPage, SubjectQuery};
use exequatur_core::region::RegionId;
use exequatur_operator::model::SubjectAnswer;
use exequatur_policy::revision::{ProviderHistory, SearchScope, SearchedIssuer};
use exequatur_server::admin::subjects::{EraseSubject, ListProviders, ReportSubject, SubjectStep};
use indicatif::ProgressBar;
use zeroize::Zeroizing;

use self::report::{Reason, RegionReport, Report};
use crate::{
    CliError, Exit, Output,
    connection::{Connection, region},
    revoke::value,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Run the command in the person's home region. It also asks the regions to which this region's records
say that the person went, and all stand-ins. They get a pseudonym, never the id. Each region records
the request, without the person. The output ends with what the command does not reach.

The file has the value of the claim that `subject` of the `[[upstream]]` names, as for `exequatur
revoke subject`. An e-mail address or a name matches nobody.

The search covers every issuer that the upstream has had, also after its removal. It compares each
personal part with the digest in its record, but no record with the log's anchor. So a writer of the
database can hide or change records: run `exequatur audit verify` in each region too.

Exit codes: 0 done in every region that was asked, 1 error here, 2 the node cannot be reached or
cannot do it now, 3 refused, 4 nothing was found, a region has not answered, the person's data may be
under an issuer or id that was not searched, or a hold or `audit.minimum` has prevented an erasure.

Examples:
  exequatur subject report --upstream global --from person.txt
  exequatur subject erase --upstream global --from person.txt")]
pub(super) enum Subject {
    /// List a person's tokens, stored logins and border crossings.
    Report(Person),
    /// Erase the personal parts of a person's audit records, and their stored logins and claims.
    Erase(Person),
}

#[derive(Debug, Args)]
pub(super) struct Person {
    /// Name of the `[[upstream]]`.
    #[arg(long, value_name = "NAME", required_unless_present = "issuers")]
    upstream: Option<String>,
    /// Search under this issuer too, such as that of a provider which the upstream has replaced. The id
    /// must belong to the same person there. Can be repeated.
    #[arg(long = "issuer", value_name = "ISSUER")]
    issuers: Vec<String>,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// File with the person's id at the provider, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// Also ask these regions, such as a former stand-in.
    #[arg(long, value_name = "REGION", value_delimiter = ',', value_parser = region)]
    also: Vec<RegionId>,
    #[command(flatten)]
    node: Connection,
}

impl Subject {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let (Self::Report(person) | Self::Erase(person)) = self;
        let mut text = Zeroizing::new(String::new());
        let report =
            person.ask_all(value(&person.from, &mut text)?, matches!(self, Self::Erase(_)))?;
        output.result(&report, |out| report.write(out))?;
        report.check()
    }
}

impl Person {
    /// Asks the home region where the person went, and then those regions. The home region erases last,
    /// and keeps what leads to regions that have not finished.
    fn ask_all(&self, id: &str, erases: bool) -> Result<Report, CliError> {
        let search = self.search_scope()?;
        let id = (id, &search.issuers);
        let mut home = RegionReport::new(Reason::Home);
        let scope = self.ask(id, None, &SubjectQuery::default(), &mut home.found)?;
        if let Some(unknown) = self.also.iter().find(|region| !scope.regions.contains(*region)) {
            let text = format_args!(
                "`--also` takes regions, and the federation has no `{unknown}`: `exequatur status` lists them"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let mut others = BTreeMap::new();
        others.extend(self.also.iter().map(|region| (region.clone(), Reason::Named)));
        others.extend(scope.stand_ins.iter().map(|region| (region.clone(), Reason::StandIn)));
        others.extend(home.crossings().filter_map(|(_, it)| Some((it.region()?, Reason::Visited))));
        others.remove(&scope.home);
        let (mut regions, mut unfinished) = (BTreeMap::new(), BTreeSet::new());
        for (region, reason) in others {
            let mut other = RegionReport::new(reason);
            if !scope.regions.contains(&region) {
                other.has_left = true;
            } else {
                let query = SubjectQuery { erases, ..SubjectQuery::default() };
                other.fault = self
                    .ask(id, Some(&region), &query, &mut other.found)
                    .err()
                    .map(|it| it.to_string());
            }
            unfinished.extend((!other.is_finished(erases)).then(|| region.clone()));
            regions.insert(region, other);
        }
        if erases {
            home.found = SubjectPage::default();
            let query = SubjectQuery { after: None, erases, unfinished };
            home.fault = self.ask(id, None, &query, &mut home.found).err().map(|it| it.to_string());
        }
        regions.insert(scope.home.clone(), home);
        Ok(Report::new(erases, &scope, &search, regions))
    }

    fn search_scope(&self) -> Result<SearchScope, CliError> {
        let history: ProviderHistory = self.node.send(&ListProviders {})?;
        Ok(history.scope(self.upstream.as_deref(), self.tenant.as_deref(), &self.issuers))
    }

    /// Searches one region under each issuer. `found` has the results of the steps before a failure.
    fn ask(
        &self,
        (id, issuers): (&str, &BTreeSet<SearchedIssuer>),
        region: Option<&RegionId>,
        query: &SubjectQuery,
        found: &mut SubjectPage,
    ) -> Result<SubjectAnswer, CliError> {
        let mut answer = None;
        for issuer in issuers {
            // Each search meets the same unreadable rows.
            let unreadable = std::mem::take(&mut found.unreadable);
            let searched = self.ask_under(id, issuer, region, query.clone(), found);
            found.unreadable = found.unreadable.max(unreadable);
            answer = Some(searched?);
        }
        let unknown = "the region has no such upstream or tenant, and no revision that can be read had \
            one: `[[upstream]]` of the region file lists them. For a lost revision, use --issuer";
        answer.ok_or_else(|| CliError::new(Exit::Refused, unknown))
    }

    /// Runs all steps of one search.
    fn ask_under(
        &self,
        id: &str,
        SearchedIssuer { issuer, tenant }: &SearchedIssuer,
        region: Option<&RegionId>,
        mut query: SubjectQuery,
        found: &mut SubjectPage,
    ) -> Result<SubjectAnswer, CliError> {
        let progress = ProgressBar::new_spinner().with_message("searching");
        loop {
            let step = SubjectStep {
                issuer: issuer.clone(),
                tenant: tenant.clone(),
                value: id.to_owned().try_into()?,
                region: region.cloned(),
                after: query.after,
                unfinished: query.unfinished.clone(),
            };
            let mut answer = if query.erases {
                self.node.send(&EraseSubject(step))?
            } else {
                self.node.send(&ReportSubject(step))?
            };
            found.extend(std::mem::take(&mut answer.page));
            query.after = found.next.take();
            if query.after.is_none() {
                return Ok(answer);
            }
            progress.tick();
        }
    }
}
