#!/usr/bin/env bash
# Cargo as the Makefile calls it: with ccache if it is there, with the RocksDB of rocksdb.sh unless ROCKSDB_LIB_DIR names another,
# and with tests compiled by rustc.sh unless RUSTC_WRAPPER names another. Cargo alone works too, and takes much longer.
set -euo pipefail
deploy="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"

if command -v ccache >/dev/null; then export CC="ccache gcc" CXX="ccache g++"; fi
if [ -z "${ROCKSDB_LIB_DIR:-}" ] && [ "$(uname -sm)" = "Linux x86_64" ]; then
    ROCKSDB_LIB_DIR="$("$deploy/rocksdb.sh")"
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
fi
if [[ "${1:-}" = test && "$*" != *--release* ]]; then export RUSTC_WRAPPER="${RUSTC_WRAPPER:-$deploy/rustc.sh}"; fi
exec cargo "$@"
