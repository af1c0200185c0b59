#!/usr/bin/env bash
# Compiles the RocksDB of `librocksdb-sys` for Linux, unless that was done, and prints the folder of librocksdb.a.
# The crate compiles 340 files one by one, each with the same headers. Here they are compiled in groups, as in RocksDB's own unity build,
# in a quarter of the time. The sources are the crate's, except for crc32c.cc; the level of optimisation is that of RocksDB's releases.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

files_in_group=35
# A compiler takes up to 2 GiB for a group.
jobs_max=4
flags=(
    # For programs only: with -fPIC, the compiler inlines no function that another library could replace.
    -std=c++20 -O2 -w -fPIE -ffunction-sections -fdata-sections -include cstdint
    # Covey reads none of the counters that RocksDB keeps for each thread, at every step of an iterator.
    -DNPERF_CONTEXT -DNIOSTATS_CONTEXT
    -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
)

packages="$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)")"
source_of() { grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"/]*" <<<"$packages" | cut -d '"' -f 4; }
rocksdb="$(source_of librocksdb-sys)"
lz4="$(source_of lz4-sys)"
crc32c="$PWD/deploy/crc32c.cc"

# Another version, other flags or another crc32c.cc give another folder, which makes cargo link anew.
folder="$(realpath -m "${CARGO_TARGET_DIR:-target}")/rocksdb/${rocksdb##*+}-$(cksum <<<"${rocksdb##*/} ${flags[*]} $(<"$crc32c")" | cut -d ' ' -f 1)"
mkdir -p "$folder"
cd "$folder"
exec 3>lock
flock 3

if [ ! -e librocksdb.a ]; then
    echo "   Compiling RocksDB ${rocksdb##*+}" >&2
    rm -f group*
    cp "$crc32c" covey-crc32c.cc
    # The crate has its own build_version.cc, beside the folder of the others.
    sed -E -e 's|^util/build_version.cc|../build_version.cc|' -e 's|^util/crc32c.cc|covey-crc32c.cc|' \
        -e 's|^(.+)$|#include "\1"|' "$rocksdb/rocksdb_lib_sources.txt" |
        split --lines "$files_in_group" --additional-suffix .cc - group-
    for headers in "$rocksdb"/rocksdb/{include,.,third-party/gtest-1.8.1/fused-src} "$lz4/liblz4/lib"; do flags+=(-I "$headers"); done
    read -r -a compiler <<<"${CXX:-g++}"
    printf '%s\n' group-*.cc | xargs -n 1 -P "$(($(nproc) < jobs_max ? $(nproc) : jobs_max))" "${compiler[@]}" "${flags[@]}" -c >&2
    ar rcs groups.a group-*.o
    mv groups.a librocksdb.a
    rm group*
fi
echo "$folder"
