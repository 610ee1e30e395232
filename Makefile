# The project's commands. `make check` reads only; `make fix` is its writing twin.
# Longer logic is in .ci.

.DEFAULT_GOAL := help
BENCHMARKS := bench-apply bench-audit bench-exchange bench-federation bench-gateway bench-keycloak bench-keys bench-store bench-traces
.PHONY: help book demo screenshot sdk test test-long check fix fuzz $(BENCHMARKS) bench-setup bench-verifiers cluster-campaign release test-release test-reproducible keep-release sim-campaign sim-mutants sim-scale drill drills interop
.PHONY: ci version sign push announce mutants advisories bench-build
.PHONY: verify verify-series worlds short-drills full-drills test-interop test-install bench-federation-wan

# Targets that share the cores miss their deadlines, and distort each other's figures.
.NOTPARALLEL:

# The parts of `make test-long`, as filters of nextest. Each takes at most 20 minutes. `federation` and `other` have
# what no part names, so every test is in exactly one.
LONG_PARTS := database failover machines federation commands properties other
LONG_database := test(/^(cluster::long::database|postgres|store)::/)
LONG_failover := test(/^cluster::(long::)?(copies|drills|failover|failover_keys|gateways|logouts_in_failover|lost_region|onward|stand_in)::/)
LONG_machines := test(/^cluster::(long::)?(disk_full|diverged|growth|killed|lost_disk|machines|members|moved|recover|replaced|rolling|update_under_load|updates)::/)
LONG_federation := test(/^cluster::/) - $(LONG_database) - $(LONG_failover) - $(LONG_machines)
LONG_commands := test(/^(cli|readme)::/)
LONG_properties := (binary(periods) + test(/^decisions::flows::long::/))
LONG_other := all() - test(/^cluster::/) - $(LONG_database) - $(LONG_commands) - $(LONG_properties)

RELEASE_TRIALS := $(addprefix interop/,keycloak gateway_recipes nginx haproxy envoy tinyproxy)
TRIALS := $(addprefix interop/,$(sort $(basename $(notdir $(wildcard sim/interop/*/*.py)))))
# `test-install` runs the trial of the tutorial.
OTHER_TRIALS := $(filter-out $(RELEASE_TRIALS) interop/tutorial,$(TRIALS))

# What a release needs. The targets that find most faults for their time come first.
VERIFY := advisories check book test worlds $(addprefix test-long/,$(LONG_PARTS)) short-drills test-interop \
	$(RELEASE_TRIALS) test-install test-release
# What runs once in a series.
VERIFY_SERIES := $(OTHER_TRIALS) sim-mutants full-drills $(BENCHMARKS) bench-federation-wan bench-verifiers test-reproducible
# With these variables, a target would test another program than the one that this checkout builds.
WITH_OWN_BUILDS := env --unset=EXEQUATUR_PROGRAMS --unset=RUSTFLAGS

help: ## this list
	@grep -hE '^[a-z-]+: .*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+): .*## /\1\t/' | expand -t 19

demo: ## three regions on loopback: an unchanged service, a guarantee, a border, a revocation, a failover
	cargo build --profile demo -p exequatur -p exequatur-dev
	target/demo/exequatur-dev demo $(ARGS)

book: ## the documentation as a book with search in target/book; checks its links
	.ci/book.sh

screenshot: ## renews the picture of the status page in the README
	cargo build --profile demo -p exequatur -p exequatur-dev
	.ci/screenshot.sh

test: ## the tests of a change; installs what is missing and starts a PostgreSQL of its own
	.ci/test.sh $(ARGS)

test-long: ## the slow tests of real processes; `make test-long/failover` runs one part, ARGS=logout those with that word (needs root)
	.ci/test.sh --long $(ARGS)

test-long/%:
	$(if $(filter $*,$(LONG_PARTS)),,$(error the long tests have no part `$*`: choose one of $(LONG_PARTS)))
	.ci/test.sh --long --filterset '$(LONG_$*)' $(ARGS)

worlds: ## simulated worlds of every kind; ARGS=logout runs the tests with that word
	.ci/test.sh --worlds $(ARGS)

short-drills: ## every drill in its short form, without time limits; ARGS=hsm runs the tests with that word (needs root)
	.ci/test.sh --drills $(ARGS)

test-interop: ## the tests with programs that Debian does not have (needs micromamba)
	.ci/test.sh --interop $(ARGS)

check: ## the gate that changes no source: format, lints, tidy, documentation, dependencies, scripts; installs missing linters
	.ci/install.sh rust-linters shellcheck nextest deny interpreters java go
	.ci/version.py
	cargo fmt --all --check
	cargo fmt --check --manifest-path sim/fuzz/Cargo.toml
	cargo lint
	cargo tidy
	RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
	@# `make advisories` is separate: its database cannot be reached from every machine, and changes without a commit.
	cargo deny --locked check bans licenses sources
	shellcheck .ci/run .ci/*.sh .ci/apt/*.sh node/packaging/*.sh sim/findings/*.sh
	target/go/bin/go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
	.ci/lint-scripts.sh
	.ci/lint-sdk.sh

ci: ## `make check` and `make test`, with the settings for a clean clone
	.ci/run

advisories: ## known vulnerabilities and yanked versions of dependencies; without GitHub, ADVISORY_DB=CLONE
	.ci/advisories.sh

verify: ## all that a release needs; it continues after a target that fails (needs root and micromamba)
	@$(WITH_OWN_BUILDS) $(MAKE) --no-print-directory --keep-going $(VERIFY)

verify-series: ## what runs once in a series: other trials, mutants, full drills, benchmarks, a second build
	@$(WITH_OWN_BUILDS) $(MAKE) --no-print-directory --keep-going $(VERIFY_SERIES)

fix: ## format, and what clippy can repair by itself
	cargo fmt --all
	cargo fmt --manifest-path sim/fuzz/Cargo.toml
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	.ci/lint-scripts.sh --fix
	.ci/lint-sdk.sh --fix

interop: ## real providers, gateways and HSMs with the built program; `make interop/nginx` tries one (needs root and micromamba)
	$(if $(ARGS),,.ci/test.sh --interop)
	.ci/install.sh packages python
	@# This builds the program as `make test` does. `cargo build` would compile it again, with other features.
	cargo test --workspace --no-run --test tidy
	.venv/bin/python sim/interop $(ARGS)

interop/%:
	$(if $(filter $@,$(TRIALS)),,$(error there is no trial `$*`: choose one of $(notdir $(TRIALS))))
	@$(MAKE) --no-print-directory interop ARGS=$*

cluster-campaign: ## the tests of faults on three processes, ROUNDS times each (needs root)
	.ci/test.sh --long --ignore-default-filter --stress-count $(or $(ROUNDS),10) $(or $(ARGS),-E 'binary(system) and test(/^cluster::/) and not test(interop::)')

release: ## packages for this machine's architecture in target/packages, with checksums and a bill of materials
	.ci/release.sh

version: ## writes VERSION=1.2.3 into Cargo.toml, and into its copies in manifests and pages
	.ci/version.py "$(VERSION)"

sign: ## signs the checksums in target/packages; this and the next two are for the workflow of a tag
push: ## pushes the image and the chart to REGISTRY, and signs both
announce: ## creates the release on GitHub, with the files in target/packages
sign push announce:
	@.ci/publish.sh $@

sdk: ## the SDK for Python, TypeScript, Java and Go in target/packages; after `make release`, it joins the checksums
	.ci/sdk.sh

test-install: ## installs the program with both commands of cargo, and runs the tutorial's region outside the checkout
	.ci/test-install.sh $(ARGS)

test-release: ## builds a release, and runs the commands of node/docs/operate/install.md in a new system (needs root and micromamba)
	.ci/test-release.sh $(ARGS)

test-reproducible: ## builds a release in two folders, and requires the same bytes
	.ci/test-reproducible.sh $(ARGS)

keep-release: ## keeps a federation of this release, which later programs must open; after `make release`
	.ci/install.sh packages python
	.venv/bin/python -B sim/system/releases/keeper keep target/packages-build/release/exequatur sim/system/releases

fuzz: ## every fuzz target for one minute (needs a nightly toolchain)
	.ci/fuzz.sh

mutants: ## changes the code that verifies tokens in 200 places, and checks that a test notices each change
	.ci/mutants.sh $(ARGS)

sim-campaign: ## simulated worlds under faults, SEEDS=1..10000 WORLD=faults DURATION=120; it continues where it was interrupted
	.ci/build-sim.sh exequatur-sim
	target/sim/exequatur-sim run --world $(or $(WORLD),faults) --seeds $(or $(SEEDS),1..10000) --seconds $(or $(DURATION),120) --journal $(or $(JOURNAL),target/sim/campaign-$(or $(WORLD),faults).jsonl) $(ARGS)

sim-mutants: ## injects known defects into nodes, and checks that a world detects each
	.ci/build-sim.sh exequatur-sim
	target/sim/exequatur-sim mutants $(ARGS)

drill: ## loses a part of a real federation, NAME=leader-loss; the report is in target/drills (needs root)
	.ci/install.sh drills
	$(if $(filter failover region-loss,$(NAME)),.ci/install.sh interpreters python javascript)
	$(if $(filter failover stand-in,$(NAME)),.ci/install.sh proxies)
	$(if $(filter database-failover,$(NAME)),.ci/install.sh postgresql)
	$(if $(filter region-loss evacuated-apply routine region-recovery services,$(NAME)),.ci/install.sh postgresql proxies)
	$(if $(filter region-loss services,$(NAME)),.ci/examples.sh)
	.ci/build-sim.sh exequatur exequatur-drills
	target/sim/exequatur-drills $(or $(NAME),leader-loss) $(ARGS)

drills: ## every drill, one after the other; the reports are in target/drills (needs root)
	.ci/install.sh drills interpreters python javascript postgresql proxies
	.ci/examples.sh
	.ci/build-sim.sh exequatur exequatur-drills
	target/sim/exequatur-drills all $(ARGS)

full-drills: ## the same in their long form, with time limits; over three hours
	@$(MAKE) --no-print-directory drills ARGS='--full $(ARGS)'

sim-scale: ## what more regions cost, from 3 to 30: a table and charts in target/sim/scale
	cargo build -p exequatur-sim
	target/debug/exequatur-sim scale --out target/sim/scale $(ARGS)

# The last line is one JSON object.
$(BENCHMARKS): bench-%:
	.ci/bench.sh $* "$(BASE)" $(ARGS)

bench-exchange: ## one node: exchanges, introspections, start, memory; BASE=COMMIT, here and below, compares with that commit
bench-apply: ## three machines on PostgreSQL under load: failed requests during 100 applies, and how long a change takes
bench-audit: ## what archive and retention cost, ten million records verified, one person's found and erased; 40 minutes
bench-federation: ## three regions: revocations a second, when others refuse, and the loss of the leader
bench-gateway: ## a gateway's checks for 100,000 users, beside 0.4.0 and oauth2-proxy; half an hour (needs micromamba)
bench-gateway: BASE ?= 63dc1cb46
bench-keycloak: ## exchanges and memory beside Keycloak's, and refreshes with its user API; 10 minutes (needs Maven)
bench-keys: ## keys in PKCS#11 modules and in Vault: sessions, batches, a key that ends under load, a seal (needs micromamba)
bench-store: ## PostgreSQL 2 ms away, and SQLite: exchanges a second, and bytes, WAL and CPU time for a token
bench-traces: ## exchanges a second with traces off, for one request in a hundred, for all, and with a collector that hangs
# The differences are a few percent, which fewer pairs do not resolve.
bench-traces: ARGS ?= --pairs 151

bench-federation-wan: ## `make bench-federation` with the round trips between continents
	.ci/bench.sh federation "$(BASE)" --wan $(ARGS)

bench-verifiers: ## the time for a token in Java and Go, beside Spring's decoder and go-oidc; without BASE
	.ci/bench-verifiers.sh "$(BASE)" $(ARGS)

bench-build: ## from a clean clone: the time and size of a release build, `cargo test` and `make demo`; over two hours with BASE
	.ci/bench-build.py --base "$(BASE)" $(ARGS)

bench-setup: ## operate/three-regions.md: commands, files and lines from one region to a drill, and the outage of a service behind nginx
	EXEQUATUR_FIGURES=$(CURDIR)/target/bench-setup.json .ci/test.sh --long gateways::setup
	@cat target/bench-setup.json
