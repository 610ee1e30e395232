//! The proxies of the documentation, configured with the files that it gives to operators.
//!
//! Tests and drills run what an operator would copy, so a recipe that no longer works fails them.

mod balancer;
mod gateway;

use std::{fs, path::Path};

use exequatur_dev::kit::KitError;

pub use self::{
    balancer::{BALANCED_HOST, Balancer, BalancerSetup, Machine, Route, Serving},
    gateway::{GatewayFiles, Issuer, SYSTEM_AUTHORITIES, nginx_including},
};

/// The guides in the source tree from which this program was built.
const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../node/docs");

/// Returns the text of a page in `node/docs`, such as `operate/machines.md`.
///
/// # Errors
/// The source tree of this program no longer has the page.
pub fn read_page(name: &str) -> Result<String, KitError> {
    let path = Path::new(DOCS).join(name);
    fs::read_to_string(&path).map_err(KitError::at(&path))
}

/// Returns the first fenced block of a page in this language.
///
/// # Errors
/// The page has no such block.
pub fn block_in<'a>(page: &'a str, language: &str) -> Result<&'a str, KitError> {
    let fence = format!("```{language}\n");
    let block = page.split_once(&fence).and_then(|(_, rest)| rest.split_once("```"));
    block.map(|(block, _)| block).ok_or_else(|| lacks(page, &fence))
}

/// Returns the part of a text from `start` until after the next `end`.
///
/// # Errors
/// The text lacks one of them.
pub fn part<'a>(text: &'a str, start: &str, end: &str) -> Result<&'a str, KitError> {
    let (_, rest) = text.split_at(text.find(start).ok_or_else(|| lacks(text, start))?);
    let length = rest.find(end).ok_or_else(|| lacks(rest, end))? + end.len();
    Ok(rest.split_at(length).0)
}

/// Returns a text after replacements, each a pair of the text that is shown and the real one.
///
/// # Errors
/// A replacement finds nothing, as after a change of the recipe.
pub fn replaced(text: &str, replacements: &[(&str, String)]) -> Result<String, KitError> {
    replacements.iter().try_fold(text.to_owned(), |text, (shown, real)| {
        if text.contains(shown) { Ok(text.replace(shown, real)) } else { Err(lacks(&text, shown)) }
    })
}

fn lacks(text: &str, expected: &str) -> KitError {
    KitError::Recipe { expected: expected.to_owned(), text: text.to_owned() }
}
