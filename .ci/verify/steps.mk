# The steps of a release, for the Makefile. The target verify/STEP runs one command, and records its result in
# target/verify/STEP.json. node/docs/internals/verification.md says when a result counts.

# $(call variants,ENUM,FILE) gives the variants as the command line spells them. The lists come from the sources, so that
# a new world, drill or trial is a step at once, and so that no build is needed to tell which results are missing.
variants = $(or $(shell sed -nE '/enum $(1) \{/,/^\}/ s/^    ([A-Z]\w*).*/\1/p' $(2) | sed -E 's/\B[A-Z]/-&/g' | tr A-Z a-z),\
	$(error found no enum $(1) in $(2): name its file in .ci/verify/steps.mk))
WORLD_STEPS = $(addprefix worlds/,$(call variants,Kind,sim/worlds/src/world/kind.rs))
DRILL_STEPS = $(addprefix drills/,$(call variants,Name,sim/drills/src/name.rs))
TRIAL_STEPS = $(addprefix interop/,$(sort $(basename $(notdir $(wildcard sim/interop/*/*.py)))))
BENCH_STEPS = $(addprefix bench/,exchange gateway traces keycloak verifiers audit store apply keys federation federation-wan)

# What each release's commit needs. The steps that find most faults for their time come first. The first world also
# builds the libraries of the profile `sim`, for which the 90 minutes of `test-long` have no room.
COMMIT_TRIALS = $(addprefix interop/,tutorial keycloak gateway_recipes nginx haproxy envoy tinyproxy)
COMMIT_STEPS = advisories check book test $(WORLD_STEPS) test-long test-interop $(COMMIT_TRIALS) test-release
# What runs once in a series.
SERIES_STEPS = $(filter-out $(COMMIT_TRIALS),$(TRIAL_STEPS)) sim-mutants $(DRILL_STEPS) $(BENCH_STEPS) test-reproducible

VERIFY = python3 .ci/verify --commit-steps '$(COMMIT_STEPS)' --series-steps '$(SERIES_STEPS)'
# The commands below say `make`: with $(MAKE), `make --dry-run` would run them.
RECORD = @exec $(VERIFY) record $(if $(filter-out no,$(AGAIN)),--again) $(@:verify/%=%)
# A folder that is empty when the step's command starts.
WORK = target/$@

# Steps that share the cores miss their deadlines, and distort each other's figures.
.NOTPARALLEL:

# The database changes without a commit, so an earlier result never saves the run.
verify/advisories: AGAIN = yes
verify/advisories:
	$(RECORD) .ci/advisories.sh

verify/check verify/book verify/test-long verify/test-release verify/test-reproducible:
	$(RECORD) make $(@F)

verify/test:
	$(RECORD) make test ARGS=--no-fail-fast

verify/test-interop:
	$(RECORD) .ci/test.sh --interop

verify/interop/%:
	$(RECORD) make interop ARGS=$*

# The tests of worlds use the first seeds. The kinds with the most ways to differ get more worlds. `losses` and
# `one-address` need a multiple of 7, because the seed selects one of seven events.
verify/worlds/%: override LAST_SEED = 1008
verify/worlds/faults verify/worlds/operators: override LAST_SEED = 1060
verify/worlds/losses: override LAST_SEED = 1056
verify/worlds/one-address: override LAST_SEED = 1028
verify/worlds/key-after-window: override LAST_SEED = 1004
verify/worlds/%:
	$(RECORD) make sim-campaign WORLD=$* SEEDS=1001..$(LAST_SEED) DURATION=60 JOURNAL=$(WORK)/worlds.jsonl ARGS='--output json'

verify/sim-mutants:
	$(RECORD) make sim-mutants ARGS='--output json'

verify/drills/%:
	$(RECORD) make drill NAME=$* ARGS='--full --out $(abspath $(WORK))'

verify/bench/traces:
	$(RECORD) make bench-traces ARGS='--pairs 151'

verify/bench/audit:
	$(RECORD) make bench-audit ARGS=--only=postgres,map

verify/bench/federation-wan:
	$(RECORD) make bench-federation ARGS=--wan

verify/bench/%:
	$(RECORD) make bench-$*
