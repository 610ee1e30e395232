//! The part of the register that says what regions do with records of each other's users.

use std::io::{self, Write};

use exequatur_core::region::RegionId;
use exequatur_policy::{
    agreement::{Keeping, OnwardTransfer},
    config::CompiledConfig,
};

/// Writes the section. `transfers` is `None` if no node was asked.
pub(super) fn write_onward(
    transfers: Option<&[OnwardTransfer]>,
    compiled: &CompiledConfig,
    out: &mut dyn Write,
) -> io::Result<()> {
    writeln!(out, "\n## Records in other regions than the user's\n")?;
    let Some(transfers) = transfers else {
        return writeln!(out, "Unknown: only a running node has the approvals.");
    };
    if transfers.is_empty() {
        return writeln!(out, "No terms are agreed. They begin with a border or a stand-in.");
    }
    let label = |region: &RegionId| match compiled.policy.region_jurisdictions.get(region) {
        Some(jurisdiction) => format!("{region} ({jurisdiction})"),
        None => region.to_string(),
    };
    writeln!(
        out,
        "A legal hold of the region that keeps the records wins over these periods, and needs no approval."
    )?;
    for OnwardTransfer { home, host, in_force, unapproved, is_rejected, is_open } in transfers {
        writeln!(out, "\n### Users of {}, in {}\n", label(home), label(host))?;
        if !is_open {
            writeln!(out, "No border or stand-in is agreed now. Earlier records may remain.\n")?;
        }
        write_terms("In force", in_force, out)?;
        if let Some(terms) = unapproved {
            let state = if *is_rejected { "Rejected" } else { "Proposed, and not approved" };
            write_terms(&format!("\n{state} by {home}"), terms, out)?;
        }
    }
    Ok(())
}

fn write_terms(heading: &str, terms: &Keeping, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{heading}:\n")?;
    terms.describe().iter().try_for_each(|line| writeln!(out, "- {line}"))
}
