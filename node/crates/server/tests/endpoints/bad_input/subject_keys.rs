//! Tokens that do not name their key. A region tries a few keys only, so that no token costs it many
//! verifications.

use exequatur_testkit::{
    Lab,
    case::{granted, refused},
    keys::Key,
    region::Variation,
};
use serde_json::json;

#[test]
fn a_token_without_a_kid_needs_a_provider_with_few_keys() {
    let mut lab = Lab::prepare(Variation::default());
    let others = (1..=4).map(|number| Key::ec().published(&number.to_string(), "ES256"));
    let keys = others.chain([lab.keys.partner_es.published("partner-es", "ES256")]);
    lab.pages.publish("/partner", &keys.collect::<Vec<_>>());
    lab.initialise();
    lab.run();
    let nameless = lab.partner().headed(&json!({ "kid": null })).sign(&lab.keys.partner_es);
    let named = lab.partner().sign(&lab.keys.partner_es);
    let cases = [
        granted("a token that names its key", lab.exchange(&named)),
        refused(
            "a token that does not, after four others",
            lab.exchange(&nameless),
            "subject_token_key_ambiguous",
        ),
    ];
    lab.judge(&cases, 0);
}
