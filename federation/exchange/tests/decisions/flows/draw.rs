//! Draws federations, and changes of them.

use super::{
    dice::Dice,
    model::{
        Action, Border, Condition, Federation, HOME, HOME_JURISDICTION, Home, Never, Profile,
        Region, Rule, SERVERS, Shared,
    },
    users::{
        BIRTHDATE, CLAIMS, COUNTRY, EMAIL, GROUPS, ORGANIZATION, POSTAL_CODE, TEXTS, USERNAME,
    },
};

const REGIONS: [&str; 4] = ["east", "north", "south", "west"];
const JURISDICTIONS: [&str; 5] = ["CH", "EU", "EU", "US", "US"];
const CLASSES: [&str; 6] =
    ["contact", "entitlement", "identity", "location", "organisation", "technical"];
const ACTIONS: [Action; 13] = [
    Action::AgeOver,
    Action::Constant,
    Action::Country,
    Action::Each,
    Action::EmailDomain,
    Action::Keep,
    Action::Keys,
    Action::Map,
    Action::PostalPrefix,
    Action::Pseudonymise,
    Action::Rename,
    Action::Split,
    Action::Year,
];
/// The positions of the rules.
const RULES: [usize; 3] = [0, 1, 2];
/// The share of files with a condition. It is small, because Cedar takes longer than all else.
const CONDITION_PERCENT: usize = 4;

impl Federation {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let mut federation = Self { tiebreaker: dice.maybe(25, &JURISDICTIONS), ..Self::default() };
        let names = &REGIONS[..=dice.below(REGIONS.len())];
        for &name in names {
            let stand_in =
                dice.maybe(40, &[names, &[HOME]].concat()).filter(|other| *other != name);
            let region = Region { jurisdiction: dice.one_of(&JURISDICTIONS), stand_in };
            federation.regions.insert(name, region);
        }
        federation.home = Home {
            rules: RULES.iter().map(|position| rule(dice, *position)).collect(),
            dropped: dropped(dice),
            profile: profile(dice),
            condition: dice.maybe(CONDITION_PERCENT, &[Condition::Class, Condition::FirstRule]),
            shared: shared(dice, names),
            has_calls: dice.chance(40),
            stand_in: federation.entry(dice, 30),
            forwarder: federation.entry(dice, 25),
            logouts: dice.maybe(25, names),
            archive: dice.maybe(20, &JURISDICTIONS),
            stream: dice.maybe(20, &JURISDICTIONS),
            ..Home::default()
        };
        for to in [dice.maybe(85, names), dice.maybe(20, names), dice.maybe(40, &SERVERS)] {
            federation.home.borders.extend(to.map(|to| (to, border(dice, to))));
        }
        for _ in 0..dice.one_of(&[0, 1, 1, 1, 1, 2]) {
            let guarantee = never(dice, &federation.home);
            federation.home.guarantees.push(guarantee);
        }
        federation
    }

    /// Changes the document, as another region does.
    pub(super) fn change_document(&mut self, dice: &mut Dice) {
        let names = self.names();
        let name = dice.one_of(&names);
        let region = self.regions.get_mut(name).unwrap();
        let others: Vec<&str> = names.into_iter().filter(|other| *other != name).collect();
        if others.is_empty() || dice.chance(50) {
            region.jurisdiction = if region.jurisdiction == "US" { "EU" } else { "US" };
        } else {
            region.stand_in = Some(dice.one_of(&others));
        }
    }

    /// Changes one part of the home region's file, as a deployer does.
    pub(super) fn edit(&mut self, dice: &mut Dice) {
        let names = self.names();
        let entry = self.entry(dice, 80);
        let home = &mut self.home;
        let position = dice.one_of(&RULES);
        match dice.below(16) {
            0..=2 => home.rules[position] = rule(dice, position),
            3 => home.rules[position].class = dice.one_of(&CLASSES),
            4 => home.dropped = dropped(dice),
            5 | 6 => home.profile = profile(dice),
            7 | 8 => {
                let to = dice.maybe(70, &names).unwrap_or_else(|| dice.one_of(&SERVERS));
                home.borders.insert(to, border(dice, to));
            }
            9 => home.shared = shared(dice, &names),
            10 => home.stand_in = entry,
            11 => home.forwarder = entry,
            12 => home.logouts = dice.maybe(80, &names),
            13 => {
                home.condition = dice.maybe(20, &[Condition::Class, Condition::FirstRule]);
                home.archive = dice.maybe(20, &JURISDICTIONS);
            }
            14 => {
                let guarantee = never(dice, home);
                home.guarantees.push(guarantee);
            }
            _ => loosen(dice, home),
        }
    }

    fn names(&self) -> Vec<&'static str> {
        self.regions.keys().copied().collect()
    }

    /// Draws a region with the jurisdiction that the file gives it. That is sometimes a false one.
    fn entry(&self, dice: &mut Dice, percent: usize) -> Option<(&'static str, &'static str)> {
        let name = dice.maybe(percent, &self.names())?;
        let is_honest = dice.chance(90);
        Some((name, if is_honest { self.regions[name].jurisdiction } else { HOME_JURISDICTION }))
    }
}

fn rule(dice: &mut Dice, position: usize) -> Rule {
    let mut action = dice.one_of(&ACTIONS);
    // A kept claim has its own name, so two rules could write the same one.
    if action == Action::Keep && position != 1 {
        action = Action::Rename;
    }
    let from = match action {
        Action::AgeOver | Action::Year => vec![BIRTHDATE],
        Action::Constant if dice.chance(30) => Vec::new(),
        Action::Country => vec![dice.one_of(&["/address", COUNTRY])],
        Action::Each => vec![GROUPS],
        Action::EmailDomain => vec![EMAIL],
        Action::Keys => vec![ORGANIZATION],
        Action::PostalPrefix => vec![dice.one_of(&["/address", POSTAL_CODE])],
        Action::Constant
        | Action::Keep
        | Action::Map
        | Action::Pseudonymise
        | Action::Rename
        | Action::Split => {
            let mut from = vec![dice.one_of(&TEXTS)];
            from.extend(dice.maybe(40, &TEXTS));
            from.dedup();
            from
        }
    };
    let standard = CLAIMS.iter().find(|claim| from.first() == Some(&claim.pointer));
    let honest = standard.and_then(|claim| claim.class).unwrap_or("organisation");
    let class = dice.maybe(40, &CLASSES).unwrap_or(honest);
    // With `when` on the first of two locations, no user could show the second.
    let when = dice.maybe(20, &TEXTS).filter(|pointer| !from.contains(pointer));
    Rule { from, action, class, when }
}

fn dropped(dice: &mut Dice) -> Option<(&'static str, &'static str)> {
    Some((dice.maybe(25, &TEXTS)?, dice.one_of(&CLASSES)))
}

fn profile(dice: &mut Dice) -> Profile {
    let client = dice.maybe(30, &TEXTS);
    Profile {
        acr: dice.maybe(25, &TEXTS),
        client,
        scope: dice.maybe(20, &TEXTS),
        subject: dice.maybe(20, &[USERNAME]),
        has_only_services: client.is_some() && dice.chance(20),
    }
}

fn border(dice: &mut Dice, to: &str) -> Border {
    Border {
        rules: dice.some_of(60, &RULES),
        jurisdiction: dice.maybe(85, &JURISDICTIONS).filter(|_| SERVERS.contains(&to)),
        has_acr: dice.chance(20),
        has_scopes: dice.chance(70),
    }
}

fn shared(dice: &mut Dice, regions: &[&'static str]) -> Shared {
    Shared {
        readers: dice.some_of(25, regions),
        has_acr: dice.chance(40),
        has_azp: dice.chance(50),
        is_wrapped: dice.chance(50),
    }
}

/// Draws a guarantee. It is mostly about what the file reads, because others are easy to keep.
fn never(dice: &mut Dice, home: &Home) -> Never {
    let mut named = home.locations().concat();
    named.extend(["/address", EMAIL, USERNAME]);
    let rule = &home.rules[dice.one_of(&RULES)];
    let mut never = Never { outside: vec![HOME_JURISDICTION], ..Never::default() };
    never.outside.extend(dice.maybe(20, &["CH"]));
    if dice.chance(35) {
        never
            .classes
            .push(dice.one_of(&[rule.class, rule.class, "contact", "identity", "location"]));
    }
    never.claims.extend(rule.from.first().copied().filter(|_| dice.chance(60)));
    if never.classes.is_empty() && (never.claims.is_empty() || dice.chance(30)) {
        never.claims.push(dice.one_of(&named));
        never.claims.dedup();
    }
    if dice.chance(65) {
        let mut kinds =
            Vec::from_iter(home.rules.iter().filter_map(|rule| rule.action.derivation()));
        kinds.extend(["condition", "map"]);
        kinds.sort_unstable();
        kinds.dedup();
        never.except = dice.some_of(75, &kinds);
    }
    never
}

/// Tries to make the last guarantee say less.
fn loosen(dice: &mut Dice, home: &mut Home) {
    let drawn = never(dice, home);
    let Some(last) = home.guarantees.pop() else { return };
    home.guarantees.extend(match dice.below(4) {
        0 => None,
        1 => Some(Never { except: drawn.except, ..last }),
        2 => Some(Never { outside: vec![HOME_JURISDICTION, "US"], ..last }),
        _ => Some(Never { claims: drawn.claims, classes: drawn.classes, ..last }),
    });
}
