//! One run of `bench verify`: measures the answers to gateways, compared with introspection in the
//! same run, and the libraries for services with tokens of the same region. Windows of each kind
//! alternate, so that the ratios do not depend on the speed of the machine.

use serde::Serialize;

use super::{
    driven::Binaries,
    error::RunError,
    exchange::{Plan, until_interrupted},
    libraries::{self, Ratios},
    load,
    region::{Keys, Parties},
    report::{median, number, rounded},
    rows::{Generator, PAIRS, Server},
    site::{warn_if_busy, write_region},
};

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Report {
    /// Responses of `/verify` per second, divided by those of `/introspect`.
    verify_to_introspect: f64,
    /// Responses of `/verify` per second for global tokens that were exchanged before, divided by
    /// those for regional tokens.
    swap_to_verify: f64,
    #[serde(flatten)]
    libraries: Ratios,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: &Plan) -> Result<Report, RunError> {
    until_interrupted(measure(plan))
}

async fn measure(plan: &Plan) -> Result<Report, RunError> {
    warn_if_busy().await;
    let binaries = Binaries::product()?;
    let directory = binaries.directory(plan.keep_dir)?;
    let parties = Parties::generate()?;
    let region = write_region(directory.path(), "region", Keys::Software, &parties)?;
    region.init(&binaries.exequatur)?;
    let mut program = region.start(&binaries.exequatur)?;
    program.ready(region.operations()).await?;

    let node = Server::node(&region, &program);
    let generator = Generator::without_floor(plan, &parties).short();
    let loads = [
        ("introspect", generator.introspections(&node).await?),
        ("verify", generator.verifications(&node, false).await?),
        ("swap", generator.verifications(&node, true).await?),
    ];
    let (mut to_introspect, mut to_verify) = (Vec::new(), Vec::new());
    for _ in 0..PAIRS {
        let mut rates = [1.0; 3];
        for ((kind, load), rate) in loads.iter().zip(&mut rates) {
            let measured = load::run(load).await;
            let measured = measured.map_err(|cause| RunError::window(kind, cause, &program))?;
            eprintln!("{kind}: {}/s", measured.per_second);
            *rate = number(measured.per_second.max(1));
        }
        let [introspect, verify, swap] = rates;
        to_introspect.push(verify / introspect);
        to_verify.push(swap / verify);
    }
    let tokens = generator.tokens(&node).await?;
    Ok(Report {
        verify_to_introspect: rounded(median(to_introspect)),
        swap_to_verify: rounded(median(to_verify)),
        libraries: libraries::measure(&node, &tokens, directory.path()).await?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let libraries = Ratios {
            new_to_jsonwebtoken: 1.1,
            new_to_jose: 1.2,
            new_to_joserfc: 1.3,
            seen_to_jsonwebtoken: 0.1,
        };
        let report = Report { verify_to_introspect: 0.95, swap_to_verify: 1.0, libraries };
        let expected = "{\"verify_to_introspect\":0.95,\"swap_to_verify\":1.0,\
                        \"new_to_jsonwebtoken\":1.1,\"new_to_jose\":1.2,\"new_to_joserfc\":1.3,\
                        \"seen_to_jsonwebtoken\":0.1}";
        assert_eq!(serde_json::to_string(&report).unwrap(), expected);
    }
}
