//! Rules of the repository that the compiler cannot check: dependencies, layers, links, quotes, and
//! a test for each refusal and each claim. Each checker is a function from text to violations. A
//! planted violation next to it proves that the checker finds one.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "this test reads the repository, and what it cannot read should fail it"
)]

mod tidy {
    mod claims;
    mod index;
    mod layers;
    mod links;
    mod manifests;
    mod quotes;
    mod refusals;
    mod region_configs;
    mod slow_tests;
    mod tree;
}
