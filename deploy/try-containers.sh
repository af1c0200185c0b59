#!/usr/bin/env bash
# Builds the image, starts the three nodes of compose.yaml, waits until all are healthy, and takes them down again.
# Without a running container engine it prints a message and exits: `make test` checks the files' syntax in any case.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

for engine in docker podman; do
    if "$engine" info >/dev/null 2>&1 && "$engine" compose version >/dev/null 2>&1; then
        # A separate project name, because the volumes are removed at the end, and must not be those of a cluster in use.
        compose=("$engine" compose --project-name covey-try)
        trap '"${compose[@]}" down --volumes --timeout 60' EXIT
        "${compose[@]}" up --build --wait --wait-timeout 120
        "${compose[@]}" exec -T covey-1 covey status
        exit 0
    fi
done
echo "no running docker or podman with compose here; nothing was built" >&2
exit 1
