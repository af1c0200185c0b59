#!/usr/bin/env bash
# Usage: with-tansu.sh TANSU COMMAND...
# Runs a command while a Tansu broker with SQLite storage listens on loopback, at the address in COVEY_TEST_KAFKA_BROKERS.
set -euo pipefail

tansu="$(realpath "$1")"
shift
directory="$(mktemp -d)"
address="127.0.0.1:$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')"

# Tansu resolves the database path against its working directory.
(cd "$directory" && exec "$tansu" broker --listener-url "tcp://$address" --advertised-listener-url "tcp://$address" \
    --storage-engine sqlite://tansu.db >tansu.log 2>&1) &
broker=$!
trap 'kill -KILL "$broker" 2>/dev/null || true; wait; rm -rf "$directory"' EXIT

# Tansu 0.6 cannot return Snappy batches to any client.
export COVEY_TEST_KAFKA_CODECS="none gzip lz4 zstd"
# Kafka clients retry until the broker listens.
if ! COVEY_TEST_KAFKA_BROKERS="$address" "$@"; then
    tail -n 20 "$directory/tansu.log" >&2
    exit 1
fi
