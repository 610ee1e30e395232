//! The cost of conditions and of a next version of the rules. Four nodes of the same
//! region file run on one core: one without conditions, two with them, and one that also decides
//! every request by another version. They are measured at the same time, so that a change of
//! the machine's speed affects all of them alike.

use std::{fmt::Write as _, path::Path};

use super::{
    driven::Binaries,
    error::RunError,
    issuer::SCOPE,
    program::Program,
    region::{Keys, Parties, Region},
    report::{Report, median, number, rounded},
    rows::{Generator, Server},
    site::write_region,
};

/// Number of windows. Odd, so that the median is one of them.
const ROUNDS: usize = 9;
/// Number of policies.
const POLICIES: usize = 20;
/// A claim that all users of the run have in common, and one that differs for each.
const COMMON: &str = "roles";
const UNIQUE: &str = "user";
/// The rule that releases [`UNIQUE`].
const UNIQUE_RULE: &str = r#"
[[claim]]
from   = "/preferred_username"
class  = "identity"
action = "pseudonymise"
to     = "user"
"#;

/// Measures the rows, and adds them to the report.
pub(crate) async fn measure(
    binaries: &Binaries,
    directory: &Path,
    parties: &Parties,
    generator: &Generator<'_>,
    report: &mut Report,
) -> Result<(), RunError> {
    let region = |name| write_region(directory, name, Keys::Software, parties);
    let (plain, compared) = (region("plain")?, region("shadow")?);
    let (bound, unique) = (region("conditions")?, region("unique")?);
    for (region, added) in
        [(&bound, conditions(COMMON)), (&unique, conditions(UNIQUE) + UNIQUE_RULE)]
    {
        std::fs::write(region.file(), std::fs::read_to_string(region.file())? + &added)?;
    }
    stage(&compared)?;
    let programs = [
        start(binaries, &plain).await?,
        start(binaries, &bound).await?,
        start(binaries, &unique).await?,
        start(binaries, &compared).await?,
    ];
    let [first, second, third, fourth] = &programs;
    let nodes = [
        ("without policies", Server::node(&plain, first)),
        ("twenty policies", Server::node(&bound, second)),
        ("unique facts", Server::node(&unique, third)),
        ("shadow", Server::node(&compared, fourth)),
    ];
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push(generator.core_us_together(&nodes).await?);
    }
    let ratio = |node: usize| {
        let ratio = |costs: &Vec<u64>| Some(number(*costs.first()?) / number(*costs.get(node)?));
        Some(rounded(median(rounds.iter().filter_map(ratio))))
    };
    [report.policy_ratio, report.policy_unique_ratio, report.shadow_ratio] = [1, 2, 3].map(ratio);
    Ok(())
}

/// Creates the keys and the database of a region, and starts its node.
async fn start(binaries: &Binaries, region: &Region) -> Result<Program, RunError> {
    region.init(&binaries.exequatur)?;
    let mut program = region.start(&binaries.exequatur)?;
    program.ready(region.operations()).await?;
    Ok(program)
}

/// Writes a next version of the region's rules.
fn stage(region: &Region) -> Result<(), RunError> {
    let next = std::fs::read_to_string(region.file())?.replace("years = 18", "years = 21");
    std::fs::write(region.file().with_extension("next.toml"), next)?;
    Ok(())
}

/// Returns policies that read each kind of fact and apply to no request of the run. Some of
/// them read `claim`.
fn conditions(claim: &str) -> String {
    let mut text = "\n[[condition]]\nid = \"bench\"\npolicies = '''\n".to_owned();
    let has_scope = format!("context.scopes.contains(Scope::\"{SCOPE}\")");
    for number in 0..POLICIES {
        let condition = match number % 5 {
            0 => format!("context.time.hour > {}", 24 + number),
            1 => format!("context.network.isInRange(ip(\"192.0.2.{number}/32\"))"),
            2 => format!("principal has {claim} && principal.{claim}.contains(\"role-{number}\")"),
            3 => format!("{has_scope} && context.time.unix < {number}"),
            _ => format!("principal has email_domain && principal.email_domain == \"{number}\""),
        };
        let scope = "principal is Person, action, resource";
        // Writing to a text cannot fail.
        writeln!(text, "@lifetime(\"1m\") forbid ({scope}) when {{ {condition} }};").ok();
    }
    text + "'''\n"
}

#[cfg(test)]
mod tests {
    use exequatur_policy::config::{Compiled, SourceFile, compile};

    use super::*;

    #[test]
    fn the_policies_belong_to_the_region() {
        let directory = tempfile::tempdir().unwrap();
        let parties = Parties::generate().unwrap();
        let region = Region::write(directory.path(), Keys::Software, &parties).unwrap();
        let read = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        let source = |name: &str, text| SourceFile { name: name.to_owned(), text };
        let load = |path: &str| std::fs::read(path).map_err(|error| error.to_string());
        let federation = source("federation.toml", read("federation.toml"));
        for added in [conditions(COMMON), conditions(UNIQUE) + UNIQUE_RULE] {
            let text = read("region.toml") + &added;
            let Compiled { policy, warnings, .. } =
                compile(&source("region.toml", text), &federation, &load).unwrap();
            assert_eq!((policy.conditions.policies().len(), warnings), (POLICIES, Vec::new()));
        }
        stage(&region).unwrap();
        assert!(read("region.next.toml").contains("years = 21"));
    }
}
