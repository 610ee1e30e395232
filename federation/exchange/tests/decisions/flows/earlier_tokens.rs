//! Tests edits that a drawn case meets too rarely: the first file lets a token depend on a claim while nothing
//! leaves, and the second opens a path without that dependency. A token from before must not use the path.

use super::{
    check,
    files::Stage,
    judge::Promises,
    model::{Action, Border, Condition, Federation, Home, Region, Rule, Shared},
    observe::{Observer, Way},
    users::EMAIL,
};

/// Returns a federation whose home region reads no email address. It has a border to `west`, which also
/// introspects tokens.
fn harmless() -> Federation {
    let rule = Rule {
        from: vec!["/department"],
        action: Action::Rename,
        class: "organisation",
        when: None,
    };
    let border = Border { rules: vec![0], has_scopes: true, ..Border::default() };
    let home = Home {
        rules: vec![rule; 3],
        borders: [("west", border)].into(),
        shared: Shared { readers: vec!["west"], has_acr: true, has_azp: true, is_wrapped: false },
        has_calls: true,
        ..Home::default()
    };
    let regions = [("west", Region { jurisdiction: "US", stand_in: None })].into();
    Federation { home, regions, tiebreaker: None }
}

#[test]
fn an_earlier_token_takes_nothing_of_a_former_source_abroad() {
    let edits: [fn(&mut Home); 6] = [
        |home| home.profile.client = Some(EMAIL),
        |home| home.profile.scope = Some(EMAIL),
        |home| {
            home.profile.client = Some(EMAIL);
            home.profile.has_only_services = true;
        },
        |home| home.rules[0].from = vec![EMAIL],
        |home| home.rules[0].when = Some(EMAIL),
        |home| {
            home.rules[0].when = Some(EMAIL);
            home.condition = Some(Condition::FirstRule);
        },
    ];
    let observer = Observer::new();
    let stage = Stage::new(harmless());
    let promises = Promises::new(&stage.federation);
    // Without an edit, the earlier token does leave.
    assert!(observer.observe(&stage, Some(&stage)).ways.contains(&Way::CallWithEarlierToken));
    for edit in edits {
        let mut earlier = harmless();
        edit(&mut earlier.home);
        check(&observer, &stage, Some(&Stage::new(earlier)), &promises);
    }
}

#[test]
fn a_condition_on_the_class_of_a_login_is_a_flow_of_its_claim() {
    let mut federation = harmless();
    federation.home.shared = Shared::default();
    federation.home.profile.acr = Some(EMAIL);
    federation.home.condition = Some(Condition::Class);
    let stage = Stage::new(federation);
    check(&Observer::new(), &stage, None, &Promises::new(&stage.federation));
    let mut flows = stage.compiled.flows.iter().map(|flow| flow.data.to_string());
    assert!(flows.any(|data| data.starts_with("`/email` (condition on")));
}
