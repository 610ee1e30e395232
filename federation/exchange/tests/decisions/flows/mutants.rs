//! Shows that the oracle would notice a mistake in the function that derives the flows. Each mutant is that
//! function without some of its results.

use exequatur_policy::{
    flows::{Data, Flow, FlowPath, Source},
    guarantee::breaches,
};

use super::{
    dice::Dice,
    files::Stage,
    judge::{Promises, unlisted},
    model::{Federation, HOME_JURISDICTION, Home, Never},
    observe::{Item, Observation, Observations, Observer},
};

/// The number of federations after which a mutant counts as undetected. The search ends with the last mutant.
const SEEDS: u64 = 10_000;

/// What a mutant forgets.
#[derive(Clone, Copy, Debug)]
enum Mutant {
    /// The sources with this name, which no rule makes.
    Field(&'static str),
    /// The locations of `first_of` after the first.
    FirstOf,
    /// The locations inside an object.
    InnerPointer,
    /// The objects of which a rule reads a member.
    OuterPointer,
    Path(FlowPath),
    When,
}

impl Mutant {
    fn all() -> Vec<Self> {
        let fields = ["acr", "azp", "scope", "scope and lifetime", "sub of a service"];
        let mut all = vec![Self::FirstOf, Self::InnerPointer, Self::OuterPointer, Self::When];
        all.extend(fields.map(Self::Field));
        all.extend(FlowPath::ALL.map(Self::Path));
        all
    }

    fn forgets(self, home: &Home, flow: &Flow) -> bool {
        let source: Option<&Source> =
            if let Data::Claim(source) = &flow.data { Some(source) } else { None };
        let name = source.map_or("", |source| source.name.as_str());
        let claim =
            source.and_then(|source| source.claim.as_ref()).map_or("", |claim| claim.as_str());
        match self {
            Self::Field(field) => name == field,
            Self::FirstOf => {
                home.rule_of(name).is_some_and(|rule| rule.from.get(1) == Some(&claim))
            }
            Self::InnerPointer => claim.starts_with("/address/"),
            Self::OuterPointer => claim == "/address",
            Self::Path(path) => flow.path == path,
            Self::When => source.is_some_and(|source| source.action == "when"),
        }
    }

    /// Returns whether it forgets claims. The other mutants break no guarantee.
    const fn loses_claims(self) -> bool {
        !matches!(
            self,
            Self::Path(FlowPath::AuditCopy | FlowPath::Ledger | FlowPath::SubjectRequest)
        )
    }

    fn flows(self, stage: &Stage) -> Vec<&Flow> {
        let all = stage.compiled.flows.iter();
        all.filter(|flow| !self.forgets(&stage.federation.home, flow)).collect()
    }

    /// Returns whether a federation without guarantees exposes it: a request shows what its flows lack, and a
    /// guarantee for that claim would be broken unnoticed.
    fn is_exposed(self, open: &Stage, observed: &Observations) -> bool {
        let federation = &open.federation;
        let missed = unlisted(federation, &self.flows(open), observed);
        if !self.loses_claims() {
            return !missed.is_empty();
        }
        let claim_abroad = |seen: &Observation| {
            let Item::Claim { pointer, .. } = seen.item else { return None };
            (federation.jurisdiction(&seen.receiver) != Some(HOME_JURISDICTION)).then_some(pointer)
        };
        let Some(claim) = missed.into_iter().find_map(claim_abroad) else { return false };
        let mut guarded = federation.clone();
        let never =
            Never { claims: vec![claim], outside: vec![HOME_JURISDICTION], ..Never::default() };
        guarded.home.guarantees.push(never);
        let guarded = Stage::new(guarded);
        assert!(
            !guarded.compiled.breaches.is_empty(),
            "{self:?}:\n{}",
            guarded.federation.home.file()
        );
        // A mutant that finds no breach closes no exit, so the region serves the policy that was observed.
        let flows: Vec<Flow> = self.flows(&guarded).into_iter().cloned().collect();
        let verdict = Promises::new(&guarded.federation).judge(federation, observed);
        breaches(&guarded.compiled.guarantees, &flows).is_empty() && !verdict.forbidden.is_empty()
    }
}

#[test]
fn every_mutant_of_the_flows_is_detected() {
    let observer = Observer::new();
    let mut alive = Mutant::all();
    for seed in 0..SEEDS {
        let mut federation = Federation::draw(&mut Dice(seed));
        federation.home.guarantees.clear();
        let open = Stage::new(federation);
        let differs = |mutant: &Mutant| mutant.flows(&open).len() < open.compiled.flows.len();
        if !alive.iter().any(differs) {
            continue;
        }
        let observed = observer.observe(&open, None);
        // Otherwise the oracle would blame a mutant for what the function itself lacks.
        let missed =
            unlisted(&open.federation, &Vec::from_iter(open.compiled.open_flows()), &observed);
        assert!(missed.is_empty(), "seed {seed}: {missed:#?}\n{}", open.federation.home.file());
        alive.retain(|mutant| !(differs(mutant) && mutant.is_exposed(&open, &observed)));
        if alive.is_empty() {
            return;
        }
    }
    panic!("{SEEDS} federations have not exposed the mutants {alive:?}");
}
