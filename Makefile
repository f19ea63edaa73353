# `make demo` shows Quorate at work, `make test` runs the tests.
# The first target that needs .venv creates it (scripts/make-venv).

VENV ?= .venv
PYTHON ?=
# Tests wait for half of their time, so more parts run at once than there are processors.
PROCESSES ?= $(shell echo $$(($$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 2)))
MINUTES ?= 30
bin := $(VENV)/bin
# docs/internals/testing.md describes the checks.
check := $(bin)/python -m tests.checks
CHECK_FLAGS = $(PARTS) --processes $(PROCESSES) $(if $(RESUME),--resume)

# Tests and the demo start many processes. Without saved bytecode, each would compile all sources.
unexport PYTHONDONTWRITEBYTECODE
# If the user has set PYTHONDONTWRITEBYTECODE, pip compiles the libraries in advance. Otherwise each
# `quorate` command would compile them again.
export COMPILE_LIBRARIES := $(PYTHONDONTWRITEBYTECODE)

.DEFAULT_GOAL := help
.PHONY: help demo test test-slow test-long test-systems search check docs reference bench picture compiled wheel lock release clean

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

demo: $(VENV)/.for-use ## Run three nodes and two workers, submit tasks and kill the leader
	@$(bin)/quorate up --nodes 3 --workers 2 --demo $(DEMO_FLAGS)

test: $(VENV)/.for-development ## Run the quick tests, in about a minute
	@$(check) quick $(CHECK_FLAGS)

test-slow: ## Run the rest of the gate in .venv, or PARTS='celery django'
test-long: ## Run everything else, in about two hours, or PARTS='cover planted-bugs'; RESUME=1 continues
test-systems: ## Run the tests on Wine, an imitation of macOS and a real kubelet
test-slow test-long test-systems: test-%: $(VENV)/.for-development
	@scripts/install-programs '$(VENV)' $*
	@PATH="$$PATH:$(abspath $(VENV))/programs" UV='$(abspath $(bin))/uv' \
		QUORATE_TEST_STRICT=1 QUORATE_TEST_DOCKER=1 QUORATE_TEST_BROWSER=1 \
		scripts/docker-engine $(check) $* $(CHECK_FLAGS)

search: $(VENV)/.for-development ## Look for bugs with new seeds for MINUTES=30, and keep each failure for replay
	@scripts/install-programs '$(VENV)'
	@$(bin)/python -m tests.search --minutes $(MINUTES) $(SEARCH_FLAGS)

check: $(VENV)/.for-development ## Check lint rules, formatting, the rules of the source and types
	@$(bin)/ruff check .
	@$(bin)/ruff format --check .
	@$(bin)/python -m pytest --suite=scan --quiet
	@$(bin)/mypy
	@if [ -x $(bin)/biome ]; then $(bin)/biome check --error-on-warnings; fi

docs: $(VENV)/.for-development ## Build the manual as a site with search, in build/manual/site
	@$(bin)/python -m scripts.manual $(if $(MERMAID),--mermaid '$(MERMAID)')

reference: $(VENV)/.for-development ## Generate the clients' typed options, and the tables and the API in docs/reference
	@$(bin)/python -m scripts.typed_options
	@$(bin)/python -m scripts.manual.reference

bench: $(VENV)/.for-development ## Measure how fast tasks are submitted and run, and compare with the targets
	@scripts/timed 'make bench' $(bin)/python benchmarks/tasks.py --json \
		--only submit_sdk_64_per_second drain_tasks_per_second

picture: $(VENV)/.for-development ## Take the README's picture of the dashboard, in eleven minutes
	@$(bin)/python -m scripts.showcase --picture docs/images/dashboard.png

compiled: $(VENV)/.for-development ## Compile the busiest modules; needs a C compiler
	@scripts/make-venv '$(VENV)' '.[dev]' '$(PYTHON)' compiled

wheel: $(VENV)/.for-use ## Build a compiled wheel in dist/, which installs without a compiler
	@QUORATE_COMPILED=$${QUORATE_COMPILED:-auto} $(bin)/python -m pip wheel --quiet --no-deps --wheel-dir dist .
	@ls dist/*.whl

lock: $(VENV)/.for-use ## Bring the lock files in line with pyproject.toml; UPGRADE=1 takes the newest versions
	@$(bin)/python -m pip install --quiet --disable-pip-version-check uv hatchling
	@scripts/lock '$(VENV)' $(if $(UPGRADE),--upgrade)

release: $(VENV)/.for-development ## Build and try all artefacts, and record the fixtures; publishes nothing
	@scripts/docker-engine scripts/release '$(VENV)' $(STEPS)

clean: ## Remove .venv, build, dist and all caches
	rm -rf $(VENV) build dist .mypy_cache .pytest_cache .ruff_cache .hypothesis .coverage
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# With the stamp files, .venv is rebuilt only when the dependencies change. A PYTHON given on the
# command line is checked every time, so that a wrong one is not silently ignored.
$(VENV)/.for-use: pyproject.toml | $(if $(PYTHON),asked-python)
	@scripts/make-venv '$(VENV)' . '$(PYTHON)'
	@touch $@

$(VENV)/.for-development: pyproject.toml .ci/requirements.txt | $(if $(PYTHON),asked-python)
	@scripts/make-venv '$(VENV)' '.[dev]' '$(PYTHON)'
	@touch $@ $(VENV)/.for-use

.PHONY: asked-python
asked-python:
	@scripts/find-python '$(PYTHON)' > /dev/null
