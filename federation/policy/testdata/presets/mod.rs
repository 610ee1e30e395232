//! The example tokens of every preset: the preset, the case and the document.

macro_rules! examples {
    ($($preset:literal: $($case:literal),+;)+) => {
        [$($(($preset, $case, include_str!(concat!($preset, "/", $case, ".json")))),+),+]
    };
}

pub(crate) const EXAMPLES: [(&str, &str, &str); 53] = examples! {
    "adfs": "access_person", "access_service", "id_person";
    "auth0": "access_person", "access_person_rfc9068", "access_person_without_scope",
        "access_service", "access_service_without_scope", "id_person";
    "cognito": "access_person", "access_person_multi_region", "access_service", "id_person";
    "dex": "person";
    "entra": "access_person", "access_person_external_id", "access_person_group_overage",
        "access_person_v1", "access_service", "access_service_agent", "access_service_v1",
        "id_person", "id_person_v1";
    "entra-b2c": "access_person", "access_person_legacy", "access_service", "id_person";
    "github-actions": "service", "service_immutable_subject";
    "gitlab-ci": "service";
    "google": "id_person", "id_person_issuer_without_scheme", "id_service";
    "hydra": "access_person", "access_service", "id_person";
    "keycloak": "access_person", "access_person_dpop", "access_person_named_like_a_service",
        "access_service", "id_person";
    "kubernetes": "service";
    "okta": "access_person", "access_person_own_domain", "access_service", "id_person";
    "spiffe": "service";
    "vault": "id_person", "service";
    "workload": "azure_devops", "buildkite", "circleci", "terraform";
};
