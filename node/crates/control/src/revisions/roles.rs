//! The roles of operators, which follow the revision in force.
//! [`Succession`] has the rules for changing them.

use std::sync::Arc;

use exequatur_admin_api::{AdminError, Cause, model::Source};
use exequatur_policy::{
    operator::{Operator, Roles},
    revision::{Author, AuthorRefusal, Fingerprint, Succession},
};

use super::{Revisions, plan::ComparedPlan, watch::WATCH, weakening::next_step};

/// Returns the error of a machine that does not know the roles in force. The roles that it knew last
/// may name an operator who was removed since.
pub(super) fn unknown_roles() -> AdminError {
    AdminError::local(
        "this machine lacks the revision in force, and so does not know your roles: use --address of \
         another machine of the region, or run the command on this machine without --address",
    )
}

pub(super) fn refusal_error(refusal: &AuthorRefusal) -> AdminError {
    let cause = match refusal {
        AuthorRefusal::NeedsAdmin(_) | AuthorRefusal::NoDeployer | AuthorRefusal::OwnConsent => {
            Cause::NotPermitted
        }
        AuthorRefusal::Breaks { .. }
        | AuthorRefusal::DropsRoles
        | AuthorRefusal::GrantByWatch
        | AuthorRefusal::LastAdmin
        | AuthorRefusal::Weakens { .. } => Cause::Refused,
    };
    AdminError::new(cause, refusal)
}

/// Forgets the path in a source unless its operator is on this machine. With the path of the node's own
/// region file, a request from the network could open the peer port with settings of its choice.
pub(super) fn without_foreign_path(mut source: Source, operator: &Operator) -> Source {
    if let Source::Files { path, .. } = &mut source
        && !operator.is_local()
    {
        *path = None;
    }
    source
}

impl Revisions {
    /// Sets the roles of operators on other machines, or with `None`, refuses them all.
    pub(super) fn publish_roles(&self, roles: Option<Roles>) {
        if self.roles.borrow().as_deref() != roles.as_ref() {
            self.roles.send_replace(roles.map(Arc::new));
        }
    }

    /// Returns the roles of a revision that this machine cannot serve, for example because a secret is
    /// missing here. An operator needs them to apply a revision that works.
    pub(super) async fn read_roles(&mut self, header: Fingerprint) -> Option<Roles> {
        let header = self.archive.header(header).await.ok()?;
        let content = self.archive.content(header.content).await.ok()?;
        Some(self.compile(content).await.ok()?.compiled.settings.effective_roles())
    }

    /// Checks that an operator may put a plan in force, or try it.
    pub(super) fn check_author(
        &self,
        operator: &Operator,
        compared: &ComparedPlan,
    ) -> Result<(), AdminError> {
        let author = match operator.account() {
            _ if operator.is_local() => Author::Socket,
            // No URI in a table of roles has this form.
            WATCH => Author::Watch,
            // The machine's copy may be from before a role was removed, or a guarantee was given.
            _ if self.roles.borrow().is_none() || compared.in_force.is_none() => {
                return Err(unknown_roles());
            }
            uri => Author::Certified(uri),
        };
        let old = compared.in_force.as_ref().unwrap_or(self.served.prepared.configured());
        let succession = Succession { old: &old.compiled, new: &compared.configured.compiled };
        succession.check_author(author).map_err(|refusal| refusal_error(&refusal))?;
        let plan = &compared.plan;
        author.check_weakenings(&plan.weakens, plan.weakening_consent.as_ref()).map_err(|refusal| {
            let mut error = refusal_error(&refusal);
            if matches!(refusal, AuthorRefusal::Weakens { .. }) {
                error.message = format!("{refusal}. {}", next_step(compared));
            }
            error
        })
    }
}
