#!/usr/bin/env bash
# Usage: test.sh FILTERSET [CARGO OPTIONS]
# Runs the tests of a nextest filterset, including every one whose prerequisite this machine has.
#
# The test harness cannot skip a test at run time. Such a test is therefore marked `#[ignore = "needs NAME"]` and fails if it runs
# without its prerequisite. This script runs it if `has_NAME` succeeds, and otherwise reports it as skipped.
# `#[ignore = "subprocess"]` marks an entry point that only another test starts.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

has_avx512_vbmi() { grep -w avx512vbmi /proc/cpuinfo; }

# Like a node, uses the first engine that is installed.
has_containers() { if command -v docker; then docker info; else podman info; fi; }

has_model_libraries() { [ -n "${COVEY_PARITY_PYTHON:-}" ]; }

has_mounts() { unshare --mount mount -t tmpfs tmpfs /tmp; }

has_namespaces() { unshare --mount --net sh -c 'ip link add type bridge && ip link add type veth && iptables -w -P FORWARD DROP'; }

has_releases() { deploy/releases.sh path; }

# Prints the name and the reason of each ignored test.
ignored_tests() {
    find . -name target -prune -o -name '*.rs' -exec awk -F '"' '
        /^ *#\[ignore = "/ { reason = $2 }
        reason && match($0, /fn [a-z0-9_]+\(/) { print substr($0, RSTART + 3, RLENGTH - 4), reason; reason = "" }' {} + | sort
}

filter="($1)" report=""
shift
selected="$(cargo nextest list --cargo-quiet --run-ignored only --message-format oneline --filterset "$filter" "$@")"
while read -r name kind prerequisite; do
    grep --quiet --word-regexp "$name" <<<"$selected" || continue
    if [ "$kind" = needs ]; then
        if "has_$prerequisite" </dev/null >/dev/null 2>&1; then continue; fi
        if [ "$prerequisite" = releases ]; then prerequisite+=': run `make released-binaries`'; fi
        report+="skipped: $name (needs $prerequisite)"$'\n'
    fi
    filter+=" & not test(/(^|::)$name\$/)"
done < <(ignored_tests)

# Cluster tests often wait, so one more test than cores keeps the CPUs busy.
export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$(($(nproc) + 1))}"

status=0
cargo nextest run --run-ignored all --filterset "$filter" "$@" || status=$?
printf '%s' "$report"
exit "$status"
