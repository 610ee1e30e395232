//! Presets for platforms that give each workload a token: Kubernetes, GitHub Actions, GitLab CI, SPIFFE
//! and others. The tokens belong to services, never to people, and `sub` is the name of the service.

use exequatur_verify::jose::VerifiableAlgorithm;

use super::{Preset, Product, all_present, at, personal, rs256, starts_with, texts};
use crate::trust::{Marker, Profile, ScopeRule};

const GITHUB: &str = "https://token.actions.githubusercontent.com";
const GITLAB: &str = "https://gitlab.com";

/// The API server signs by the type of its key: RSA, or EC on P-256, P-384 or P-521.
const KUBERNETES_ALGORITHMS: [VerifiableAlgorithm; 4] = [
    VerifiableAlgorithm::Rs256,
    VerifiableAlgorithm::Es256,
    VerifiableAlgorithm::Es384,
    VerifiableAlgorithm::Es512,
];
/// The algorithms of the JWT-SVID standard (section 2.1).
const SPIFFE_ALGORITHMS: [VerifiableAlgorithm; 9] = [
    VerifiableAlgorithm::Es256,
    VerifiableAlgorithm::Rs256,
    VerifiableAlgorithm::Rs384,
    VerifiableAlgorithm::Rs512,
    VerifiableAlgorithm::Es384,
    VerifiableAlgorithm::Es512,
    VerifiableAlgorithm::Ps256,
    VerifiableAlgorithm::Ps384,
    VerifiableAlgorithm::Ps512,
];

/// Tokens of service accounts (`TokenRequest` API). They have no `typ`. Tokens from Secrets have no
/// object `kubernetes.io` and no `exp`, and are refused.
pub(super) fn kubernetes() -> Preset {
    let account = all_present(&["/kubernetes.io/serviceaccount/uid"]);
    let preset = workload([starts_with("/sub", "system:serviceaccount:"), account].concat());
    Preset { algorithms: KUBERNETES_ALGORITHMS.to_vec(), ..preset }
}

/// Tokens of jobs. Administrators can change the parts of `sub`, but no other claim.
///
/// A workflow for a pull request can run code from a fork, and its token names the base repository.
/// No claim names the fork. `head_ref` and, in some events, the workflow are the choice of the
/// person who opens the pull request.
pub(super) fn github_actions() -> Preset {
    let preset = workload(all_present(&["/repository_id", "/repository_owner_id"]));
    let event = at(&["/event_name"]).into_iter();
    let event = event.map(|event| Marker::StartsOtherwise(event, "pull_request".to_owned()));
    Preset { required_claims: event.collect(), ..preset }
}

/// ID tokens of jobs. GitLab signs the ID tokens of people with the same keys, but they name no job.
/// `project_id` of a merge request from a fork is the fork's.
pub(super) fn gitlab_ci() -> Preset {
    workload(all_present(&["/project_id", "/job_id"]))
}

/// JWT-SVIDs. `iss` is optional in the standard, but needed here to find the provider: SPIRE adds it
/// if `jwt_issuer` is set.
pub(super) fn spiffe() -> Preset {
    let preset = workload(starts_with("/sub", "spiffe://"));
    // The standard allows both values of `typ`.
    let profile = Profile { access_typ: texts(&["jwt", "jose"]), ..preset.profile };
    Preset { algorithms: SPIFFE_ALGORITHMS.to_vec(), profile, ..preset }
}

/// Tokens of any other platform whose issuer signs only for jobs, such as Buildkite, CircleCI, Azure
/// DevOps, Bitbucket Pipelines and HCP Terraform. A token with a mark of a person is refused.
pub(super) fn other_platform() -> Preset {
    let preset = workload(all_present(&["/sub"]));
    let profile = Profile { person: personal(&["/scp", "/preferred_username"]), ..preset.profile };
    Preset {
        algorithms: vec![VerifiableAlgorithm::Rs256, VerifiableAlgorithm::Es256],
        profile,
        ..preset
    }
}

/// Returns the preset for a platform. A token that meets all `markers` is accepted under every token
/// type, because the platform issues only one kind.
fn workload(markers: Vec<Marker>) -> Preset {
    let profile = Profile {
        access_typ: texts(&["jwt"]),
        access_typ_absent: true,
        id_typ: texts(&["jwt"]),
        access_markers: markers.clone(),
        id_markers: markers.clone(),
        audience: at(&["/aud"]),
        client: at(&["/sub"]),
        subject: at(&["/sub"]),
        service: vec![Marker::All(markers)],
        ..Profile::default()
    };
    Preset { scopes: ScopeRule::ByPolicy, ..rs256(profile) }
}

/// Returns the claims that identify the owner of a job, the most useful one first, for platforms
/// where other owners can get tokens with the same `iss` and `aud`. Names are not among them,
/// because a name can get another owner.
pub(in crate::config) fn owner_claims(
    preset: Option<Product>,
    issuer: &str,
) -> &'static [&'static str] {
    match (preset, issuer) {
        (Some(Product::GithubActions), _) | (_, GITHUB) => {
            &["/repository_owner_id", "/repository_id", "/enterprise_id"]
        }
        (Some(Product::GitlabCi), _) | (_, GITLAB) => &["/project_id", "/namespace_id"],
        (_, "https://agent.buildkite.com") => &["/organization_id", "/pipeline_id"],
        (_, "https://app.terraform.io" | "https://app.eu.terraform.io") => {
            &["/terraform_organization_id", "/terraform_project_id", "/terraform_workspace_id"]
        }
        // The jobs of a fork have the id of the organisation that it was forked from.
        (_, "https://oidc.circleci.com") => {
            &["/oidc.circleci.com~1project-id", "/oidc.circleci.com~1org-id"]
        }
        (Some(Product::Google), _) | (_, "https://accounts.google.com") => {
            &["/sub", "/email", "/google/compute_engine/project_number"]
        }
        _ => &[],
    }
}

impl Product {
    /// Returns whether a provider with this preset and issuer must name the owner of jobs itself.
    /// Otherwise a client's exact `subject` may name the owner.
    pub(in crate::config) fn needs_owner(preset: Option<Self>, issuer: &str) -> bool {
        matches!(preset, Some(Self::GithubActions | Self::GitlabCi | Self::Workload))
            || [GITHUB, GITLAB].contains(&issuer)
    }
}
