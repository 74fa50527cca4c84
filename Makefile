# `make help` lists the targets. The first run needs the network to install everything else.

PYTHON ?= python3
VENV := .venv/bin
SERVICES := $(PYTHON) tools/services.py
FOR_TESTS := $(SERVICES) run --no-fsync
# Options for pytest, for example: make test TESTS="tests/unit -k cron". With them, `make test` also chooses from the tiers rest and long.
TESTS ?=
# Number of parallel tests. It can exceed the number of cores, because most tests wait for servers and clocks.
WORKERS ?= 4
PARALLEL = -n $(WORKERS) --dist loadgroup --no-loadscope-reorder --time-report
# Cases of the protocol model, for example: make model CASES="code-2". Default: the short ones.
CASES ?=
# Names of mutations. Default: all.
MUTANTS ?=
# A benchmark in bench/ and its options, for example: make bench BENCH="pipeline --rounds 3". Default: all.
BENCH ?=
BENCH_NAME := $(if $(wildcard bench/$(firstword $(BENCH)).py),$(firstword $(BENCH)),all)

# Write bytecode even if the environment disables it, as containers often do: the tests start thousands of processes.
export PYTHONDONTWRITEBYTECODE :=

.DEFAULT_GOAL := help
.PHONY: help python tools programs setup upgrade up down demo chaos replays fuzz crossings handlers test test-rest test-all coverage test-latest test-lowest test-oldest-celery test-newest-postgres test-mysql test-rabbitmq4 docs release reference screenshots model mutants bench lint view format clean

##@ Every day

demo: python ## watch real jobs survive killed processes for half a minute; needs no servers (STACK=postgres: on Postgres alone, STACK=servers: with RabbitMQ)
	@$(SERVICES) demo "$(STACK)"

test: setup ## run the quick unit tests, and each feature once on Postgres and RabbitMQ (with TESTS="options for pytest", it also chooses from the tiers rest and long)
	@$(FOR_TESTS) -- $(VENV)/pytest $(PARALLEL) $(or $(TESTS),--tiers=core)

# A whole run first checks for all its programs, because the set-up takes minutes.
test-rest: $(if $(TESTS),,programs) setup ## run the other tests of CI, which also need MariaDB, PgBouncer and a browser
	@$(FOR_TESTS) -- $(VENV)/pytest $(PARALLEL) --tiers=rest $(TESTS)

##@ Work on the code

setup: python ## create .venv, install PostgreSQL and RabbitMQ
	@$(SERVICES) setup

up: setup ## start servers, two schedulers and two workers in the background, print their URLs
	@$(VENV)/python tools/stack.py up

down: python ## stop what `make up` started
	@$(PYTHON) tools/stack.py down

lint: tools view ## run ruff, mypy and the import contracts
	@$(VENV)/ruff check .
	@$(VENV)/ruff format --check .
	@MYPYPATH=.rota/lint $(VENV)/mypy -p rota
	@MYPYPATH=.rota/lint:tools $(VENV)/mypy compose/demo tools/*.py tools/servers tools/docs_site
	@MYPYPATH=.rota/lint:tools:compose/demo $(VENV)/mypy tests/chaos/run.py
	@MYPYPATH=.rota/lint:tools:bench $(VENV)/mypy bench/*.py
	@PYTHONPATH=.rota/lint $(VENV)/lint-imports

format: tools ## format the code and apply ruff's safe fixes
	@$(VENV)/ruff format .
	@$(VENV)/ruff check --fix .

clean: python ## stop all processes, remove .venv, .rota and all build files
	@$(PYTHON) tools/stack.py clean
	@rm -rf .venv build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +

help: ## list these targets
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
	  /^[a-z0-9-]+:.*## / { printf "  %-21s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Test more thoroughly

test-all: $(if $(TESTS),,programs) setup ## run the tests of CI, the long ones, and those that repeat checks with more seeds, stores and combinations
	@$(FOR_TESTS) -- $(VENV)/pytest $(PARALLEL) --tiers=core,rest,long,repeat $(TESTS)

coverage: $(if $(TESTS),,programs) setup ## run the tests of CI, and list the source that none reaches in build/coverage
	@$(FOR_TESTS) -- $(VENV)/python tools/measure_coverage.py $(PARALLEL) $(TESTS)

replays: setup ## run random async handlers on workers that are killed (MINUTES=2 SEED=)
	@$(VENV)/python tests/chaos/replays.py $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED))

chaos: setup ## run jobs while processes, servers and connections fail (SECONDS=120 JOBS= SIGNALS= SEED= FAULTS=kill_worker,cut,... RABBITMQ=4 STACK=embedded|postgres POOLER=1)
	@$(VENV)/python tests/chaos/$(if $(filter embedded,$(STACK)),embedded,run).py $(if $(SECONDS),--seconds $(SECONDS)) $(if $(JOBS),--jobs $(JOBS)) $(if $(SIGNALS),--signals $(SIGNALS)) \
	  $(if $(SEED),--seed $(SEED)) $(if $(FAULTS),--faults $(FAULTS)) $(if $(filter 4,$(RABBITMQ)),--rabbitmq4) \
	  $(if $(filter postgres,$(STACK)),--postgres-alone) $(if $(POOLER),--pooler)

fuzz: setup ## send hostile inputs to every interface while valid jobs run (N=10000 SEED=)
	@$(VENV)/python tests/fuzz/run.py $(if $(N),-n $(N)) $(if $(SEED),--seed $(SEED))

crossings: setup ## test random combinations of features on a virtual clock, with new seeds (MINUTES=2 SEED= STORE=sqlite|postgres)
	@$(if $(filter sqlite,$(STORE)),,$(SERVICES) run --) $(VENV)/python tests/crossings/run.py $(if $(MINUTES),--minutes $(MINUTES)) \
	  $(if $(SEED),--seed $(SEED)) $(if $(STORE),--store $(STORE))

handlers: setup ## check that randomly generated handlers commit what the documentation says, with new seeds (ROUNDS=20 SEED=)
	@ROTA_HANDLERS_ROUNDS=$(or $(ROUNDS),20) ROTA_HANDLERS_SEED=$(or $(SEED),$$(date +%s)) \
	  $(FOR_TESTS) -- $(VENV)/pytest -n 3 --tiers=core,rest,long,repeat tests/handlers tests/store/writes/test_sqlalchemy_statements.py

model: python ## check a model of the protocol under every order of steps and crashes (CASES="names", see tests/model)
	@$(PYTHON) -B tests/model/cases.py $(CASES)

mutants: setup ## introduce deliberate bugs one by one and check that the tests fail (MUTANTS="names")
	@$(FOR_TESTS) -- $(VENV)/python tests/mutants/run.py $(MUTANTS)

##@ Test with other versions

test-latest: tools ## run all tests with the newest dependencies instead of the locked ones
	@$(SERVICES) setup --latest
	@$(FOR_TESTS) -- .rota/latest/bin/pytest $(PARALLEL) $(TESTS)

test-lowest: python ## run all tests with the lowest versions that pyproject.toml allows
	@$(SERVICES) setup --lowest
	@$(FOR_TESTS) -- .rota/lowest/bin/pytest $(PARALLEL) $(TESTS)

test-oldest-celery: python ## run the tests of Celery's tasks with the oldest Celery that pyproject.toml allows
	@$(SERVICES) setup --oldest-celery
	@$(FOR_TESTS) -- .rota/oldest-celery/bin/pytest $(PARALLEL) tests/*/celery_tasks/test_celery*.py tests/integration/django_projects/test_django_project.py -k celery $(TESTS)

test-newest-postgres: setup ## run all tests with the newest PostgreSQL of conda-forge
	@$(FOR_TESTS) --newest-postgres -- $(VENV)/pytest $(PARALLEL) $(TESTS)

test-mysql: setup ## run the MariaDB tests against MySQL 8.4 from conda-forge
	@$(FOR_TESTS) --mysql -- $(VENV)/pytest $(PARALLEL) -k "mariadb or mysql" $(TESTS)

test-rabbitmq4: setup ## run the tests that use the broker with RabbitMQ 4
	@$(FOR_TESTS) --rabbitmq4 -- $(VENV)/pytest $(PARALLEL) tests/broker tests/integration tests/field $(TESTS)

##@ Document, measure and release

docs: tools ## build the documentation site in build/site
	@$(VENV)/python tools/docs_site/build.py build/site
	@echo "open build/site/index.html"

reference: tools ## write the pages of docs/reference that are generated from the code
	@$(VENV)/python tools/reference.py

screenshots: setup ## take the screenshots of the console for the README
	@PYTHONPATH="$(CURDIR)/bench" $(SERVICES) run -- $(VENV)/python tools/screenshots/take.py

bench: setup ## run the benchmarks of docs/explanation/performance.md (BENCH="pipeline --rounds 3" runs only bench/pipeline.py)
	@$(SERVICES) run -- $(VENV)/python bench/$(BENCH_NAME).py $(if $(filter $(BENCH_NAME),$(firstword $(BENCH))),$(wordlist 2,99,$(BENCH)),$(BENCH))

upgrade: setup ## lock and install the newest versions that pyproject.toml allows
	@# Without the constraint, uv prefers the newest dateutil to the newest Celery, which does not allow it.
	@echo 'celery>=5.7' | UV_CUSTOM_COMPILE_COMMAND="make upgrade" $(VENV)/uv pip compile -q --upgrade --universal -c - \
	  --generate-hashes --no-emit-index-url --extra dev pyproject.toml -o requirements-dev.txt
	@$(SERVICES) setup

release: setup ## build the wheel and sdist in dist, check them, and try them on each installed Python (publishes nothing)
	@$(VENV)/python tools/release.py dist --install

# Steps that other targets depend on. `make help` does not list them.

python:
	@command -v $(PYTHON) >/dev/null \
	  || { echo "Python is missing: install Python 3.15 or newer" >&2; exit 3; }

tools: python
	@$(SERVICES) tools

programs: python
	@$(SERVICES) programs

# Lay out the package as if it were installed, because type checkers do not follow the editable install.
view: python
	@$(PYTHON) tools/package_view.py .rota/lint
