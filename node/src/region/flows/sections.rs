//! The order of the register, and its sections other than the table and the details.

use exequatur_platform::clock::rfc3339;
use exequatur_policy::flows::{BasisDependent, NOT_COVERED};

use super::{
    document::{Block, Document},
    report::{Report, Subject},
    table,
};

pub(super) fn document(report: &Report<'_>) -> Document {
    let policy = &report.register.compiled.policy;
    let region = format!("{} ({})", policy.region, policy.jurisdiction);
    let mut blocks = Vec::from_iter(report.answer().map(Block::Answer));
    let title = match &report.subject {
        Subject::All(details) => {
            blocks.push(origin(report));
            blocks.extend(guarantees(report));
            blocks.extend(flows("All that can leave", report));
            blocks.extend(details.blocks(report.register.compiled));
            format!("What can leave {region}")
        }
        Subject::Claim(claim, answer) => {
            blocks.extend(answer.notes.iter().cloned().map(Block::Text));
            blocks.push(origin(report));
            blocks.extend(flows("Paths that can carry it", report));
            blocks.extend(guarantees(report));
            format!("Where `{}` can go from {region}", claim.as_str())
        }
        Subject::Basis(code, answer) => {
            blocks.push(origin(report));
            blocks.extend(answer.dependents.iter().flat_map(dependent));
            blocks.extend(flows("What leaves on this basis", report));
            blocks.extend(guarantees(report));
            format!("What stops in {region} if `{}` falls", code.as_str())
        }
    };
    let servers = report.provider_servers();
    if !servers.is_empty() {
        blocks
            .extend([Block::heading("Servers that count as the provider's"), Block::List(servers)]);
    }
    blocks.extend([Block::heading("What this register does not cover"), Block::list(NOT_COVERED)]);
    Document { title, blocks }
}

/// Says which rules the register is about.
fn origin(report: &Report<'_>) -> Block {
    let rules = match report.revision {
        Some(number) => format!("revision {number}, which is in force"),
        None => "the region file, which may differ from the revision in force".to_owned(),
    };
    let document = match report.federation_version {
        Some(version) => format!("with version {version} of the federation document"),
        None => "without the federation document".to_owned(),
    };
    Block::Text(format!("These are the rules of {rules}, {document}, at {}.", rfc3339(report.at)))
}

fn guarantees(report: &Report<'_>) -> Vec<Block> {
    let compiled = report.register.compiled;
    let mut blocks = vec![Block::heading("Guarantees")];
    if compiled.guarantees.is_empty() {
        blocks.push(Block::Text(format!(
            "This region gives no guarantee, so a change of its files can send any claim elsewhere. To give \
             one, add a table `[[never]]` to the region file, such as one with `claims = [\"/email\"]` and \
             `outside = [\"{}\"]`, and run `exequatur apply`.",
            compiled.policy.jurisdiction
        )));
        return blocks;
    }
    let described = compiled.guarantees.iter().zip(1_usize..).map(|(guarantee, number)| {
        let mut sentences = vec![format!("Guarantee {number}: {guarantee} ({}).", guarantee.place)];
        if !guarantee.classified.is_empty() {
            let claims: Vec<String> =
                guarantee.classified.iter().map(|claim| format!("`{claim}`")).collect();
            sentences.push(format!("By class, it covers {}.", claims.join(", ")));
        } else if !guarantee.classes.is_empty() {
            sentences.push("By class, it covers no claim of the provider yet.".to_owned());
        }
        let closed = report.closed_by(guarantee);
        if closed.is_empty() && report.federation_version.is_some() {
            sentences.push("No path is closed because of it.".to_owned());
        }
        let closed = closed
            .iter()
            .map(|breach| format!("It has closed a path, which would send {}.", breach.flow));
        sentences.extend(closed);
        sentences.join(" ")
    });
    blocks.push(Block::List(described.collect()));
    blocks
}

/// Returns the table, and what it lacks.
fn flows(heading: &str, report: &Report<'_>) -> Vec<Block> {
    let entries = report.entries();
    let mut blocks = vec![Block::heading(heading)];
    if entries.is_empty() {
        blocks.push(Block::text("This register knows of no such path."));
    } else {
        blocks.extend([
            Block::text(
                "Receivers in other jurisdictions come first. The table shows what the rules permit, also if \
                 it still waits for an approval: `exequatur approve` lists those.",
            ),
            table::flows(report.register, &entries),
            Block::Diagram,
            Block::Subheading("How to read the table".to_owned()),
            table::legend(&entries),
        ]);
    }
    let unknown = report.unknown();
    if !unknown.is_empty() {
        blocks.extend([Block::heading("What is unknown"), Block::list(unknown)]);
    }
    blocks
}

fn dependent(dependent: &BasisDependent) -> [Block; 3] {
    [
        Block::heading(&dependent.name),
        Block::List(dependent.effects.clone()),
        Block::Text(format!("How to stop it: {}", dependent.step)),
    ]
}
