# Covey's everyday commands. `make` alone lists them.

TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
COVEY := $(TARGET_DIR)/debug/covey
RELEASE := $(TARGET_DIR)/release/covey
export PATH := $(or $(CARGO_HOME),$(HOME)/.cargo)/bin:$(PATH):$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/covey/helm/bin

WORKSPACE := --workspace --locked

# The number of simulated worlds of `make sim`, and the first seed.
SEEDS ?= 1000
FIRST ?= 1

.PHONY: help
help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /  make \1\t/p' $(MAKEFILE_LIST) | expand -t 24

.PHONY: demo
demo: release ## build Covey and run the flights example on three nodes of this machine
	@$(RELEASE) demo

.PHONY: test
test: python-environment ## run every test, and list those that lack a prerequisite as skipped
	@COVEY_PARITY_PYTHON=$(PYTHON)/environment/bin/python deploy/test.sh $(WORKSPACE) --no-fail-fast
	@$(MAKE) --no-print-directory python-check

.PHONY: check
check: prerequisites ## check style, docs, licences and deploy files; writes nothing
	@cargo fmt --all --check
	@cargo clippy $(WORKSPACE) --all-targets -- -D warnings
	@RUSTDOCFLAGS="-D warnings" cargo doc $(WORKSPACE) --no-deps
	@cargo test $(WORKSPACE) --test tidy
	@if cargo deny --version >/dev/null 2>&1; then cargo deny check licenses bans sources; fi
	@for script in .ci/run deploy/*.sh; do bash -n "$$script" || exit 1; done

.PHONY: fix
fix: prerequisites ## format, and apply what clippy can mend by itself
	@cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	@cargo fmt --all

.PHONY: reference
reference: build ## regenerate the CLI, configuration and metrics references
	@python3 python/tools/reference.py $(COVEY)

.PHONY: bench
bench: release ## run every benchmark in a release build; prints tables and writes bench-results/*.json
	@deploy/prerequisites.sh --bench
	@$(RELEASE) bench --all --output-dir bench-results

# As root, the nodes run in network namespaces with every fault; otherwise on loopback with the faults that need neither, and the
# output says so.
JEPSEN = $(TARGET_DIR)/debug/covey-jepsen
JEPSEN_DISK = $(if $(filter 0,$(shell id -u)),volatile,directory)
JEPSEN_OUTPUT = jepsen-results/$(shell date -u +%Y%m%dT%H%M%SZ)
JEPSEN_COMMIT = $(shell git rev-parse --short=8 HEAD)$(shell git diff --quiet HEAD -- . ':!jepsen-tests/results.json' || echo -dirty)
JEPSEN_RESULTS = --results jepsen-tests/results.json --commit $(JEPSEN_COMMIT)

.PHONY: jepsen
jepsen: build ## break a real cluster in every way for ten minutes, and check what clients were told
	@deploy/prerequisites.sh --jepsen
	@$(JEPSEN) run --seconds 600 --disk $(JEPSEN_DISK) --output $(JEPSEN_OUTPUT) $(JEPSEN_RESULTS)

.PHONY: jepsen-long
jepsen-long: build ## the same in runs of five minutes, each with a new seed, for HOURS=1 or more
	@deploy/prerequisites.sh --jepsen
	@$(JEPSEN) soak --hours $(or $(HOURS),1) --seconds 300 --disk $(JEPSEN_DISK) --output $(JEPSEN_OUTPUT) \
		$(JEPSEN_RESULTS)

.PHONY: jepsen-bugs
jepsen-bugs: prerequisites ## put each planted bug back into real nodes and tell how soon it is found
	@deploy/prerequisites.sh --jepsen
	@cargo build $(WORKSPACE) --features covey/planted-bugs
	@$(JEPSEN) bugs --seconds 40 --disk $(JEPSEN_DISK) --output $(JEPSEN_OUTPUT)

.PHONY: sim
sim: build ## run SEEDS simulated worlds from seed FIRST on, with faults, against every promise
	@$(TARGET_DIR)/debug/covey-sim many --first $(FIRST) --seeds $(SEEDS)

.PHONY: sim-bugs
sim-bugs: prerequisites ## put each planted bug back and tell how many seeds it takes to find it
	@cargo build $(WORKSPACE) --bin covey-sim --features covey-sim/planted-bugs
	@$(TARGET_DIR)/debug/covey-sim bugs --seeds $(SEEDS)

# Python and its libraries are kept, in the versions of formats/tests/parity/requirements.txt; models are trained anew.
PARITY = $(abspath $(TARGET_DIR))/parity
PARITY_WANTED = formats/tests/parity/requirements.txt

.PHONY: parity
parity: prerequisites ## train models with XGBoost, LightGBM, CatBoost and scikit-learn, and compare every answer with theirs
	@deploy/prerequisites.sh --jepsen
	@cmp -s $(PARITY_WANTED) $(PARITY)/installed.txt || { \
		python3 -m venv --clear $(PARITY)/environment && \
		$(PARITY)/environment/bin/python -m pip install --quiet --disable-pip-version-check -r $(PARITY_WANTED) && \
		cp $(PARITY_WANTED) $(PARITY)/installed.txt; }
	@PYTHONDONTWRITEBYTECODE=1 $(PARITY)/environment/bin/python formats/tests/parity/all_models.py $(PARITY)/models
	@COVEY_PARITY_DIR=$(PARITY)/models cargo test $(WORKSPACE) --test parity every_model -- --nocapture
	@COVEY_PARITY_PYTHON=$(PARITY)/environment/bin/python cargo test $(WORKSPACE) --test exported themselves -- --ignored --nocapture

# The Python package takes the program along. Its tools are kept beside the build; the tests use the wheel as users install it.
PYTHON = $(abspath $(TARGET_DIR))/python
PYTHON_WANTED = python/tests/requirements.txt
PIP = $(PYTHON)/environment/bin/python -m pip --quiet --disable-pip-version-check

.PHONY: wheel
wheel: release ## build the Python package with the server inside, for this platform, in python/dist
	@deploy/prerequisites.sh --jepsen
	@test -e $(PYTHON)/environment || python3 -m venv $(PYTHON)/environment
	@strip -o $(PYTHON)/covey $(RELEASE)
	@rm -rf python/dist
	@COVEY_BINARY=$(PYTHON)/covey $(PIP) wheel --no-deps --wheel-dir python/dist ./python
	@ls python/dist/*.whl

.PHONY: python-bench
python-bench: wheel ## measure how fast data frames travel, beside Feast's SDK and Parquet files
	@deploy/prerequisites.sh --bench
	@$(PIP) install --force-reinstall --no-deps python/dist/*.whl
	@$(PIP) install python/dist/*.whl pandas
	@for system in covey parquet; do $(PYTHON)/environment/bin/python python/benchmarks/frames.py $$system || exit 1; done
	@$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/covey/peers/feast/bin/python python/benchmarks/frames.py feast --rows 50000 --vectors 10000

.PHONY: python-test
python-test: build ## test the Python package with a real node
	@$(MAKE) --no-print-directory python-check

.PHONY: python-environment
python-environment:
	@deploy/prerequisites.sh --jepsen
	@cmp -s $(PYTHON_WANTED) $(PYTHON)/installed.txt || { \
		python3 -m venv --clear $(PYTHON)/environment && \
		$(PIP) install -r $(PYTHON_WANTED) && \
		cp $(PYTHON_WANTED) $(PYTHON)/installed.txt; }

# Uses the most recently built binary.
.PHONY: python-check
python-check: python-environment
	@strip -o $(PYTHON)/covey $(COVEY)
	@rm -rf $(PYTHON)/wheel
	@COVEY_BINARY=$(PYTHON)/covey $(PIP) wheel --no-deps --wheel-dir $(PYTHON)/wheel ./python
	@$(PIP) install --force-reinstall --no-deps $(PYTHON)/wheel/*.whl
	@$(PIP) install $(PYTHON)/wheel/*.whl
	@cd python && for tool in "ruff check" "ruff format --check" mypy pytest; do \
		$(PYTHON)/environment/bin/python -m $$tool || exit 1; done

# What is found is written to the tmp folder of the build, one file for each kind.
SECONDS ?= 60

.PHONY: fuzz
fuzz: prerequisites ## change model files at random for SECONDS=60 a format, and read them
	@COVEY_FUZZ_SECONDS=$(SECONDS) cargo test $(WORKSPACE) --test hostile fuzz:: -- --nocapture --test-threads=1

.PHONY: deb
deb: release ## build the Debian package in the folder of the build
	@deploy/package.sh $(RELEASE) $(TARGET_DIR)

.PHONY: dist
dist: wheel ## build the wheel, the Debian package and a tarball from one compile, with checksums, in dist/
	@rm -rf dist && mkdir dist
	@cp python/dist/*.whl dist
	@deploy/package.sh $(RELEASE) dist >/dev/null
	@tar --create --gzip --owner 0 --group 0 --file "dist/covey-$$($(RELEASE) --version | cut -d ' ' -f 2)-linux-$$(uname -m).tar.gz" \
		LICENSE README.md --directory $(PYTHON) covey
	@cd dist && sha256sum covey* >SHA256SUMS && cat SHA256SUMS

.PHONY: containers
containers: ## build the image and try three nodes, where docker or podman is there
	@deploy/try-containers.sh

.PHONY: build
build: prerequisites ## build covey, covey-jepsen and covey-sim
	@cargo build $(WORKSPACE)

.PHONY: release
release: prerequisites ## build the optimized covey binary that the demo, benchmarks and packages use
	@cargo build --release --locked --package covey

.PHONY: prerequisites
prerequisites: ## install what the build needs (as root), or name it and stop
	@deploy/prerequisites.sh
