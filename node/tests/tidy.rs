//! Keeps the house in order: what may depend on what, where names may appear, how large a file may
//! grow, and that what is written about the code still holds. Each checker is a function from text
//! to violations. A planted violation next to it proves that the checker finds one.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::string_slice,
    clippy::unwrap_used,
    reason = "this test reads the repository, and what it cannot read should fail it"
)]

mod tidy {
    mod files;
    mod idioms;
    mod layers;
    mod lexer;
    mod links;
    mod manifests;
    mod names;
    mod refusals;
    #[path = "../harness/repository.rs"]
    mod repository;
    mod tree;
}
