//! `exequatur subject`: lists or erases what all regions have of one person. The id comes from a file or
//! standard input, never from an argument.

mod erase;
pub(crate) mod ids;
mod map;
mod print;
mod report;
mod search;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use exequatur_core::region::RegionId;

use crate::{
    CliError, Output,
    connection::{Connection, region},
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Run `report` and `erase` in the person's home region, and in each former one: another region finds
the person only as a guest. Both ask all other regions, which get a pseudonym, never the id. Each
region records the request, without the person.

The file has the value of the claim that `subject` of the `[[provider]]` names, as for `exequatur
revoke subject`, or with `--pseudonym` the `sub` that a service got. An e-mail address or a name
matches no person.

The search covers every issuer that the provider has had, also after its removal. It compares each
personal part with the digest in its record, but no record with the log's anchor. So a writer of the
database can hide or change records: run `exequatur audit verify` in each region too.

Exit codes: 0 done in every region that was asked, 1 error here, 2 the node cannot be reached or
cannot do it now, 3 refused, 4 nothing was found, a region has not answered or cannot tell everything,
the person's data may be under an issuer or id that was not searched, a hold or `audit.minimum` has
kept records, or the erasure is not in the ledger yet. A report only notes a region that has not
answered, if no agreement with it is known and nothing else points to it.

Examples:
  exequatur subject report --provider global --from person.txt
  exequatur subject report --pseudonym --from sub.txt
  exequatur subject erase --provider global --from person.txt")]
pub(super) enum Subject {
    /// Write a copy of a person's data, for that person to read.
    Report(Person),
    /// Erase the personal parts of a person's audit records, and their stored logins and claims.
    Erase(Person),
    /// Convert a file of users' ids at the provider to the pseudonyms that a service gets.
    #[command(after_help = map::HELP)]
    Map(map::Map),
}

#[derive(Debug, Args)]
pub(super) struct Person {
    /// Name of the `[[provider]]`.
    #[arg(long, value_name = "NAME", required_unless_present_any = ["issuers", "pseudonym"])]
    provider: Option<String>,
    /// Search under this issuer too, such as that of a provider which this one has replaced. The id
    /// must belong to the same person there. Can be repeated.
    #[arg(long = "issuer", value_name = "ISSUER")]
    issuers: Vec<String>,
    /// Tenant at the provider, if it has several.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// File with the person's id at the provider, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// The file has the `sub` that a service got. A record must still link it to the person.
    #[arg(long, conflicts_with_all = ["provider", "tenant"])]
    pseudonym: bool,
    /// Count a report as incomplete without the answer of these regions, even if no agreement with them
    /// is known. All regions are asked in any case.
    #[arg(long, value_name = "REGION", value_delimiter = ',', value_parser = region)]
    also: Vec<RegionId>,
    #[command(flatten)]
    node: Connection,
}

impl Subject {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Report(person) => report::run(person, output),
            Self::Erase(person) => erase::run(person, output),
            Self::Map(map) => map.run(output),
        }
    }
}
