//! An approval binds what a claim is made of, and not its name.

use super::*;

const FROM: &str = "from   = \"/realm_access/roles\"";

#[test]
fn claim_of_another_source_crosses_only_after_both_regions_have_approved_it() {
    let condition = format!("{FROM}\nwhen = {{ at = '/gender', equals = 'f' }}");
    for (from, to, shown) in [
        (FROM, "from = '/email'", "`roles` is made of `/email` of `https://login.example.com/"),
        ("{ map = { reader = \"reader\" } }", "'rename'", "action `keep`, class `entitlement`"),
        ("reader = \"reader\"", "diabetic = \"reader\"", "action `map`"),
        (FROM, condition.as_str(), "`roles` is made of `/gender` of"),
        (PROVIDER, "https://id.partner.example", "of `https://id.partner.example`"),
    ] {
        let mut world = World::with_border();
        let before = world.compiled(EU);
        world.regions[EU].edit(from, to);
        let claims = world.open_rule().unwrap().claims;
        assert_eq!(claims, [""; 0], "{to}: also before the approvals follow the revision");
        let plan = Terms::proposed(&before, &world.compiled(EU)).concat();
        assert!(plan.contains(shown), "{plan}");
        for (at, other) in [(EU, US), (US, EU)] {
            assert_eq!(world.sent_claims().unwrap(), [""; 0], "{to}");
            let words = world.proposal(at, other).unwrap().words.concat();
            assert!(words.contains(shown), "{words}");
            world.approve(at, other).unwrap();
        }
        assert_eq!(world.sent_claims().unwrap(), ["roles"], "{to}");
    }
}

#[test]
fn rule_of_a_claim_that_does_not_cross_needs_no_approval() {
    let mut world = World::with_border();
    world.regions[EU].edit("domains = [", "domains = [\"other.example\", ");
    assert_eq!(world.sent_claims().unwrap(), ["roles"]);
    assert_eq!((world.proposal(EU, US), world.proposal(US, EU)), (None, None));
}

#[test]
fn offer_names_a_provider_once_and_no_value_of_a_rule() {
    let mut world = World::new();
    world.regions[EU].text += &BORDER.replace("[\"roles\"]", "[\"roles\", \"domain\"]");
    let terms = Terms::from_config(&world.compiled(EU), &world.name(US));
    let text = serde_json::to_string(&terms).unwrap();
    assert_eq!(text.matches(PROVIDER).count(), 1, "{text}");
    assert!(text.contains("/email") && !text.contains("reader"), "{text}");
}

#[test]
fn sources_from_another_region_are_escaped() {
    let mut world = World::with_border();
    let mut statement = world.statement(EU, US).unwrap().statement().clone();
    let text = "`\n";
    let source = SourceTerms {
        from: Some(text.to_owned()),
        action: text.to_owned(),
        class: Some(text.to_owned()),
        definition: crate::content::Fingerprint([0; 32]),
    };
    statement.offers.borders.values_mut().next().unwrap().claims.insert(text, text, source);
    statement.sequence += 1;
    world.deliver(EU, US, &world.regions[EU].sign(statement)).unwrap();
    let words = world.proposal(US, EU).unwrap().words.concat();
    assert!(!words.contains('\n') && words.contains(r"made of `\u{60}\u{a}`"), "{words}");
}
