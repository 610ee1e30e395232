//! The [mutants](exequatur_platform::failpoints::MUTANTS) of guarantees. Each makes a node overlook one
//! way out of its region. Only builds with debug assertions have this module.

use exequatur_platform::failpoint;
use exequatur_policy::{
    config::{CompiledConfig, SourceFile},
    flows::FlowPath,
    region_policy::RegionPolicy,
};

fn overlooked_path() -> Option<FlowPath> {
    failpoint!("never-omits-assertion", Some(FlowPath::IdentityAssertion));
    failpoint!("never-omits-border", Some(FlowPath::BorderGrant));
    failpoint!("never-omits-gateway", Some(FlowPath::Gateway));
    failpoint!("never-omits-introspection", Some(FlowPath::Introspection));
    failpoint!("never-omits-logout", Some(FlowPath::ForwardedLogout));
    failpoint!("never-omits-onward", Some(FlowPath::ReceiverStandIn));
    failpoint!("never-omits-stand-in", Some(FlowPath::StandIn));
    None
}

/// Forgets the flows that break a guarantee, and opens their exits, if all take the path of the active mutant.
/// The guarantees stay, so that a change by any other path is still refused.
pub(crate) fn overlook_breaches(
    compiled: &mut CompiledConfig,
    region: &SourceFile,
    compile: impl Fn(&SourceFile) -> Option<CompiledConfig>,
) {
    let Some(path) = overlooked_path().filter(|_| !compiled.breaches.is_empty()) else { return };
    if compiled.breaches.iter().any(|breach| breach.flow.path != path) {
        return;
    }
    let text = without_guarantees(&region.text);
    let Some(open) = compile(&SourceFile { text, ..region.clone() }) else { return };
    let breaches = std::mem::take(&mut compiled.breaches);
    let others = compiled.flows.iter().filter(|flow| breaches.iter().all(|one| one.flow != **flow));
    compiled.flows = others.cloned().collect();
    compiled.breach_errors.clear();
    compiled.description = open.description;
    // The digests and the values still identify the real file.
    let RegionPolicy { own_digest, rules_digest, digest, values, .. } = compiled.policy.clone();
    compiled.policy = RegionPolicy { own_digest, rules_digest, digest, values, ..open.policy };
}

/// Returns a file with empty lines in place of its `[[never]]` tables.
fn without_guarantees(text: &str) -> String {
    let mut is_inside = false;
    let lines = text.lines().map(|line| {
        if line.starts_with('[') {
            is_inside = line.starts_with("[[never]]");
        }
        if is_inside { "" } else { line }
    });
    lines.collect::<Vec<_>>().join("\n")
}
