//! Closes an exit that breaks a guarantee, as if the files did not have it.

use crate::{config::CompiledConfig, flows::Exit};

/// Removes an exit from the policy, and from what the region tells the others of itself.
pub(crate) fn close(compiled: &mut CompiledConfig, exit: &Exit) {
    let CompiledConfig { policy, description, .. } = compiled;
    match exit {
        // The rule stays without clients, so that operators can still suspend it for earlier grants.
        Exit::Border(id) => {
            if let Some(rule) = policy.borders.get_mut(id) {
                rule.clients.clear();
                rule.claims.clear();
            }
        }
        Exit::Introspection { resource, region } => {
            if let Some(resource) = policy.resources.get_mut(resource) {
                resource.introspect_in.retain(|reader| reader != region);
            }
        }
        Exit::StandIn(region) => {
            policy.stand_ins.remove(region);
            policy.stand_in_addresses.remove(region);
            description.roles.stand_ins.remove(region);
        }
        Exit::Forwarder(region) => {
            for gateway in policy.gateway.iter_mut().chain(&mut description.roles.gateway) {
                gateway.forwarded_by.remove(region);
            }
        }
        Exit::Logouts { provider: name, region } => {
            for provider in policy.providers.values_mut().filter(|one| one.name == *name) {
                provider.forward_logouts.remove(region);
            }
        }
        // These carry no claim, and their jurisdictions are always known, so they break no guarantee.
        Exit::Archive(_) | Exit::Stream(_) | Exit::Membership => {}
    }
}
