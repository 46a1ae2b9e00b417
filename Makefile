# `make demo` and `make test` install what they need into a virtual environment.
VENV := .venv
BIN := $(VENV)/bin
PY := $(BIN)/python
SECONDS_ := $(or $(SECONDS),60)
# CI has two cores; tests of the cockpit and of daemons wait half of the time.
PROCESSES := 4
# Where PYTHONDONTWRITEBYTECODE is set, each process would compile edited files again.
COMPILE = @$(PY) -m compileall -q flowctl agentd schedulerd

.PHONY: help demo test test-fast test-lowest test-newest test-servers check format bench figures reference chaos faults install screens servers versions clean
.DEFAULT_GOAL := help

help:  ## List the targets
	@grep -E '^[a-z-]+:.*##' Makefile | sed 's/:[^#]*## /\t/' | expand -t 14

$(VENV)/.installed: pyproject.toml .ci/venv .ci/versions.txt flowctl/__init__.py
	@sh .ci/venv $(VENV) '.[postgres,uv]'
	@touch $@

$(VENV)/.installed-dev: pyproject.toml .ci/venv .ci/versions.txt flowctl/__init__.py
	@sh .ci/venv $(VENV) '.[dev]'
	@touch $@ $(VENV)/.installed

install: $(VENV)/.installed  ## Create .venv with flowctl, agentd and schedulerd

servers:
	@sh .ci/servers

demo: $(VENV)/.installed  ## Run an example flow, recipes/codestats
	@$(BIN)/flowctl run recipes/codestats

check: $(VENV)/.installed-dev  ## Check format, lint, types and import rules; run the tests without servers
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-logo 2>/dev/null || $(BIN)/lint-imports
	$(BIN)/mypy
	$(BIN)/mypy tests/unit/authoring/typed_usage.py
	$(COMPILE)
	$(PY) -m pytest -q -n $(PROCESSES) tests/unit tests/properties tests/golden tests/house tests/tui

test-fast: $(VENV)/.installed-dev  ## Run only the tests without servers
	$(PY) -m pytest -q -n 2 tests/unit tests/properties tests/golden tests/house

$(VENV)-lowest/.installed: pyproject.toml .ci/venv
	@VERSIONS=lowest sh .ci/venv $(VENV)-lowest '.[dev]'
	@touch $@

test-lowest: $(VENV)-lowest/.installed  ## Run the unit tests with the oldest supported packages
	$(VENV)-lowest/bin/python -m pytest -q -n $(PROCESSES) tests/unit

NEWEST := $(VENV)-newest
# Under Python 3.15, hypothesis warns of its own random generator.
NEWEST_PYTEST = SERVER_PROGRAMS=$(CURDIR)/$(NEWEST)-programs $(NEWEST)/bin/python -m pytest -q -n $(PROCESSES) --dist loadfile \
	-W 'ignore:It looks like `register_random`'
NEWEST_ACCEPTANCE := $(patsubst %,tests/acceptance/test_%.py,accounts administration backups broker_limits canvas client idle)
NEWEST_TESTS := $(NEWEST_ACCEPTANCE) tests/conformance

# The second run omits the tests that do not use Postgres.
test-newest: servers  ## Test with the newest Python, RabbitMQ and Postgres of conda-forge; needs micromamba
	@sh .ci/newest $(NEWEST)
	@status=0; \
	POSTGRES_ACCESS=owner $(NEWEST_PYTEST) $(NEWEST_TESTS) tests/acceptance/test_user_code.py \
		tests/integration/test_connection_limits.py tests/integration/test_managed_broker.py || status=1; \
	POSTGRES_ACCESS=pooled $(NEWEST_PYTEST) $(NEWEST_TESTS) -k 'not test_broker_ and not sqlite and not [embedded' || status=1; \
	exit $$status

test-servers: $(VENV)/.installed-dev servers  ## The tests with daemons, servers and containers
	$(COMPILE)
	$(PY) -m pytest -q -n $(PROCESSES) --dist loadfile --no-loadscope-reorder tests/chaos tests/acceptance tests/integration tests/conformance

# Two runs at a time, as each waits now and then. The tests with servers wait most and take longest, so they
# go first; `nice` gives the others the time that is left. The output of the others comes at their end.
# Without --assume-old, make 4.3 can miss the end of `servers` and then starts its tests after the others.
test: $(VENV)/.installed-dev servers  ## Run everything that CI runs
	@$(MAKE) --no-print-directory --keep-going --jobs=2 --assume-old=servers test-servers test-without-servers

test-without-servers:
	@log=$$(mktemp); status=0; \
	for part in $(VENV)-lowest/.installed check test-lowest; do nice -n 5 $(MAKE) --no-print-directory PROCESSES=3 $$part || status=1; done >$$log 2>&1; \
	cat $$log; rm $$log; exit $$status

bench: $(VENV)/.installed-dev servers  ## Measure flowctl and other systems (BENCH=race ROUNDS=3 JSON=FILE)
	@sh .ci/servers bench
	@sh .ci/bench-folder $(VENV) build/bench
	cd build/bench && venv/bin/python -m tests.bench $(BENCH) $(if $(SECONDS),--seconds $(SECONDS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(CALLS),--calls $(CALLS)) $(if $(BACKLOG),--backlog $(BACKLOG)) $(if $(ROWS),--rows $(ROWS)) $(if $(UNUSED),--unused $(UNUSED)) $(if $(ENDURANCE),--endurance $(ENDURANCE)) $(if $(JSON),--json $(abspath $(JSON)))

figures: $(VENV)/.installed-dev  ## Write the tables of docs/speed.md and README.md from docs/speed.json
	$(PY) -m tests.bench report $(or $(JSON),docs/speed.json)

reference: $(VENV)/.installed-dev  ## Write the commands, recipe keys and settings into docs/reference
	$(PY) -m tests.reference

chaos: $(VENV)/.installed-dev servers  ## Run the crash tests (SECONDS=60 SEED=N)
	$(PY) -m tests.chaos --seconds $(SECONDS_) $(if $(SEED),--seed $(SEED),) $(CHAOS)

faults: $(VENV)/.installed-dev  ## Try partitions, full disks, clock jumps and failovers, as root (FAULTS="-k clock")
	@sh .ci/servers faults
	sh tests/faults/isolated $(PY) -m pytest -v -s tests/faults $(FAULTS)

screens: $(VENV)/.installed-dev  ## Update the pictures of the cockpit
	rm -f tests/tui/pictures/*.svg
	FLOWCTL_PICTURES=write $(PY) -m pytest -q tests/tui/test_tui_pictures.py tests/tui/test_tui_versions.py
	$(PY) -m tests.screens

versions:  ## Update the package versions in .ci; run the tests before you commit them
	@VERSIONS=new sh .ci/venv $(VENV) '.[dev]'
	@$(BIN)/uv pip freeze -q --python $(PY) --exclude-editable | grep -vE '^(pip|setuptools|uv)==' > .ci/versions.txt
	@printf 'openapi-python-client\nschemathesis\n' | $(BIN)/uv pip compile -q --upgrade --no-header --no-annotate - -o .ci/api-tools.txt
	@git --no-pager diff --stat -- .ci

format: $(VENV)/.installed-dev  ## Format the code
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

clean:  ## Remove generated files
	rm -rf $(VENV) $(VENV)-lowest $(NEWEST) $(NEWEST)-programs build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
