# `make demo` and `make test` install what they need into a virtual environment.
VENV := .venv
BIN := $(VENV)/bin
PY := $(BIN)/python
SECONDS_ := $(or $(SECONDS),60)
# More than the two cores of CI: tests of the cockpit and of daemons wait half of the time.
PROCESSES := 5
# The quick tests wait less, and each process needs a quarter of a minute to collect them.
QUICK_PROCESSES := 3
# After the end of a process, pytest-xdist would give the test that hangs to one new process after the other.
PYTEST = -m pytest -q --dist loadgroup --no-loadscope-reorder --max-worker-restart=0 --durations=10 --junitxml=build/durations/$(patsubst .%,%,$@).xml
SUBMAKE = $(MAKE) --no-print-directory
# Many containers set it. Each of the thousands of processes of the tests would then compile its modules again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help install demo test test-slow test-newest test-wine check servers programs format bench figures reference docs simulate mutants chaos faults screens versions clean
.PHONY: .quick-servers .hosts-tests .libraries-tests .slow-tests
.DEFAULT_GOAL := help

help:  ## List the targets
	@grep -E '^[a-z-]+:.*##' Makefile | sed 's/:[^#]*## /\t/' | expand -t 14

# With bytecode: the programs are then run outside of make, where Python may be unable to write it.
$(VENV)/.installed: pyproject.toml .ci/venv flowctl/versions.txt flowctl/__init__.py
	@bash .ci/venv $(VENV) '.[postgres,uv]' --compile-bytecode
	@$(PY) -m compileall -q flowctl agentd schedulerd
	@touch $@

$(VENV)/.installed-dev: pyproject.toml .ci/venv flowctl/versions.txt flowctl/__init__.py
	@bash .ci/venv $(VENV) '.[dev]'
	@touch $@ $(VENV)/.installed

install: $(VENV)/.installed  ## Create .venv with flowctl, agentd and schedulerd

demo: $(VENV)/.installed  ## Run an example flow, recipes/codestats
	@$(BIN)/flowctl run recipes/codestats

servers:  ## Install what `make test` needs: RabbitMQ, Postgres, git and openssl
	@sh .ci/servers quick

programs:  ## Install what `make test-slow` needs: also podman, sshd, Chromium and more
	@sh .ci/servers slow

# Tests that lack a program are left out, and listed at the end; in CI they fail.
test:  ## Run the checks and the quick tests
	@sh .ci/python >/dev/null
	@$(SUBMAKE) --jobs=2 $(VENV)/.installed-dev .quick-servers
	@$(SUBMAKE) --jobs=2 check $(VENV)/.compiled
	$(PY) $(PYTEST) -n $(QUICK_PROCESSES) --part quick

.quick-servers:
	@sh .ci/servers quick || true

# Otherwise each process of the first run would compile all tests and what they import.
# Errors are ignored here, because the run of the tests reports them.
$(VENV)/.compiled: $(VENV)/.installed-dev
	@echo "Compiling the tests ..."
	@$(PY) -m pytest --collect-only >/dev/null 2>&1 || true
	@touch $@

check: $(VENV)/.installed-dev  ## Check format, lint, import rules and types
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	@report=$$($(BIN)/lint-imports --no-logo 2>&1) || { echo "$$report"; exit 1; }; echo "$$report" | grep '^Contracts:'
	$(BIN)/mypy
	$(PY) -m tests.laptops.linux_only

PART := slow
PARALLEL_PARTS = $(filter-out hosts libraries,$(PART))
test-slow: $(VENV)/.installed-dev  ## Run the other tests of CI (PART="kills ssh" selects parts; see tests/README.md)
	@$(SUBMAKE) --keep-going $(patsubst %,.%-tests,$(filter hosts libraries,$(PART))) $(if $(PARALLEL_PARTS),.slow-tests)

# In one process, because these tests measure times.
.hosts-tests:
	@sh .ci/servers hosts
	$(PY) -m tests.bare_hosts.downloads
	$(PY) -m pytest -v -s tests/bare_hosts

.libraries-tests:
	@sh .ci/servers libraries
	@sh .ci/libraries $(VENV) $(VENV)-libraries
	sh tests/faults/isolated $(PY) -m pytest -q -s tests/libraries

.slow-tests:
	@sh .ci/servers slow || true
	$(PY) $(PYTEST) -n $(PROCESSES) $(addprefix --part ,$(PARALLEL_PARTS))

NEWEST := $(VENV)-newest
NEWEST_PYTEST = SERVER_PROGRAMS=$(CURDIR)/$(NEWEST)-programs $(NEWEST)/bin/python -m pytest -q -n $(PROCESSES) --dist loadfile
NEWEST_ACCEPTANCE := $(patsubst %,tests/acceptance/test_%.py,accounts administration backups broker_limits canvas client idle stranded_calls)
NEWEST_TESTS := $(NEWEST_ACCEPTANCE) tests/conformance

# The pooled run omits the tests that do not use Postgres.
test-newest: programs $(VENV)/.installed-dev  ## Test with the newest Python, RabbitMQ and Postgres of conda-forge; needs micromamba
	@sh .ci/newest $(NEWEST)
	@status=0; \
	POSTGRES_ACCESS=owner $(NEWEST_PYTEST) $(NEWEST_TESTS) tests/acceptance/test_user_code.py \
		tests/integration/test_connection_limits.py tests/integration/test_managed_broker.py || status=1; \
	$(NEWEST_PYTEST) tests/integration/test_rabbit_nodes.py tests/integration/test_rabbit_consumers.py \
		tests/integration/test_stale_standby.py || status=1; \
	POSTGRES_ACCESS=pooled $(NEWEST_PYTEST) $(NEWEST_TESTS) -k 'not test_broker_ and not sqlite and not [embedded' || status=1; \
	for celery in celery==5.3.0 celery; do \
		CELERY_REQUIREMENT=$$celery $(PY) -m pytest -q tests/acceptance/test_celery_effects.py || status=1; \
	done; \
	exit $$status

test-wine: $(VENV)/.installed-dev servers  ## Run tests/laptops with Python for Windows; needs Wine and micromamba
	@bash .ci/wine $(VENV) $(VENV)-wine $(PY) -m pytest -v -m "" tests/laptops -k "not test_git_"

bench: $(VENV)/.installed-dev  ## Measure flowctl and other systems (BENCH=race ROUNDS=3 JSON=FILE)
	@sh .ci/servers bench
	@sh .ci/bench-folder $(VENV) build/bench
	cd build/bench && venv/bin/python -m tests.bench $(BENCH) $(if $(SECONDS),--seconds $(SECONDS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(CALLS),--calls $(CALLS)) $(if $(BACKLOG),--backlog $(BACKLOG)) $(if $(ROWS),--rows $(ROWS)) $(if $(UNUSED),--unused $(UNUSED)) $(if $(ENDURANCE),--endurance $(ENDURANCE)) $(if $(JSON),--json $(abspath $(JSON)))

figures: $(VENV)/.installed-dev  ## Write the tables of docs/speed.md and README.md from docs/speed.json
	$(PY) -m tests.bench report $(or $(JSON),docs/speed.json)

reference: $(VENV)/.installed-dev  ## Write the commands, Python interface, recipe keys and settings into docs/reference
	$(PY) -m tests.reference

docs: $(VENV)/.installed  ## Build the manual as a site with search, in build/docs
	$(BIN)/uv tool run -q --with mkdocs-material==9.8.3 mkdocs==1.6.1 build -f .ci/mkdocs.yml
	@echo "To read it: python3 -m http.server --bind 127.0.0.1 -d build/docs"

COUNTS_OF_FLOWS = $(strip $(foreach name,FLOWS HISTORIES DISTURBANCES WORKERS GUARDS EXTENSIONS DAEMONS,$(if $($(name)),$(name))))
simulate: $(VENV)/.installed-dev servers  ## Check generated flows with new seeds (MINUTES=20 SEED=N, or ONLY="workers 7" for one flow)
	$(if $(COUNTS_OF_FLOWS),$(error make simulate takes a time and no counts: replace $(COUNTS_OF_FLOWS) by MINUTES=N, or by ONLY="KIND SEED" for one flow))
	PYTHONHASHSEED=0 $(PY) -m tests.simulation $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

mutants: $(VENV)/.installed-dev  ## Count the drawn changes of the engine that the simulation and the tests notice (CHANGES=40 SEED=N ONLY="3 17" TESTS=PATH SLOW=1)
	$(PY) -m tests.mutants --changes $(or $(CHANGES),40) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY)) $(if $(TESTS),--tests $(TESTS)) $(if $(filter-out 0,$(SLOW)),--slow)

chaos: $(VENV)/.installed-dev servers  ## Run the crash tests (SECONDS=60 SEED=N)
	$(PY) -m tests.chaos --seconds $(SECONDS_) $(if $(SEED),--seed $(SEED),) $(CHAOS)

faults: $(VENV)/.installed-dev  ## Try partitions, full disks, clock jumps and failovers, as root (FAULTS="-k clock")
	@sh .ci/servers faults
	sh tests/faults/isolated $(PY) -m pytest -v -s tests/faults $(FAULTS)

screens: $(VENV)/.installed-dev  ## Update the pictures of the cockpit
	rm -f tests/tui/pictures/*.svg
	FLOWCTL_PICTURES=write $(PY) -m pytest -q tests/tui/test_tui_pictures.py tests/tui/test_tui_versions.py
	$(PY) -m tests.screens

versions:  ## Update the tested versions of packages; run the tests before you commit them
	@VERSIONS=new bash .ci/venv $(VENV) '.[dev]'
	@$(BIN)/uv pip freeze -q --python $(PY) --exclude-editable | grep -vE '^(pip|setuptools)==' > flowctl/versions.txt
	@printf 'openapi-python-client\nschemathesis\n' | $(BIN)/uv pip compile -q --upgrade --no-header --no-annotate - -o .ci/api-tools.txt
	@git --no-pager diff --stat -- .ci flowctl/versions.txt

format: $(VENV)/.installed-dev  ## Format the code
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

clean:  ## Remove generated files
	rm -rf $(VENV) $(VENV)-servers $(VENV)-libraries $(VENV)-wine $(NEWEST) $(NEWEST)-programs build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
