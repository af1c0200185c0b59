#!/usr/bin/env bash
# Finds and builds the binaries of earlier releases, for the tests and benchmarks that run one.
#     deploy/releases.sh path [COMMIT...]    prints the path of each compressed binary, and fails if one is missing
#     deploy/releases.sh build [COMMIT...]   builds each missing binary from its commit
# A COMMIT is the name of a directory in compat/. The default is all of them.
#
# A binary is COMMIT/covey.zst in the directory COVEY_RELEASES, or else in the cache that `build` fills. A relative COVEY_RELEASES
# starts at the repository root.
set -euo pipefail
cache="$(realpath --canonicalize-missing "${XDG_CACHE_HOME:-$HOME/.cache}/covey/releases")"
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"

supplied="${COVEY_RELEASES:-}"
# The default directory has x86-64 binaries.
if [ -z "$supplied" ] && [ "$(uname -m)" = x86_64 ]; then supplied=../shared/compat; fi

say() { printf '%s\n' "$*" >&2; }

fail() {
    say "$*"
    exit 1
}

find_binary() {
    local directory
    for directory in ${supplied:+"$supplied"} "$cache"; do
        if [ -f "$directory/$1/covey.zst" ]; then
            realpath "$directory/$1/covey.zst"
            return 0
        fi
    done
    return 1
}

require_commit() {
    if git cat-file -e "$1^{commit}" 2>/dev/null; then return 0; fi
    if [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" = true ]; then
        fail "This shallow clone lacks commit $1. Run \`git fetch --unshallow\`, or set COVEY_RELEASES."
    fi
    fail "Commit $1 is not in this directory's Git history. Use a full clone, or set COVEY_RELEASES."
}

# Each release has a target directory of its own: Cargo compares file times, so in a shared one it could reuse the crates of another
# release. After a failure the directory remains, and the next run continues from it.
build() (
    local commit=$1 work="$cache/$1/source" packages
    mkdir -p "$cache/$commit"
    exec 3>"$cache/$commit/lock"
    flock 3
    if find_binary "$commit" >/dev/null; then return 0; fi

    # The selection with which the commit's own Containerfile builds it.
    case $commit in
    77fd508 | 338050b) packages=(--workspace) ;;
    *) packages=(--package covey) ;;
    esac
    say "building release $commit in $work"
    mkdir -p "$work"
    git archive "$commit" | tar --extract --no-same-owner --directory "$work"
    cd "$work"
    CARGO_TARGET_DIR="$work/target" cargo build --release --locked "${packages[@]}" 3>&-
    strip -o covey target/release/covey
    ./covey --version >&2
    zstd --quiet --force covey
    mv covey.zst ..
    cd ..
    rm -rf "$work"
)

action="${1:-}"
if [[ $action != path && $action != build ]]; then
    say "usage: deploy/releases.sh path|build [COMMIT...]"
    exit 2
fi
shift

releases=(compat/*/)
releases=("${releases[@]#compat/}")
releases=("${releases[@]%/}")
if [ $# -eq 0 ]; then set -- "${releases[@]}"; fi

missing=()
for commit; do
    [[ " ${releases[*]} " == *" $commit "* ]] || fail "\`$commit\` is not a release. The releases are: ${releases[*]}"
    find_binary "$commit" >/dev/null || missing+=("$commit")
done

if [ "${#missing[@]}" -gt 0 ]; then
    if [ "$action" = path ]; then
        fail "needs released binaries: run \`make released-binaries RELEASES='${missing[*]}'\`, or set COVEY_RELEASES"
    fi
    for commit in "${missing[@]}"; do require_commit "$commit"; done
    command -v zstd >/dev/null || fail "Compressing the binaries needs zstd. As root: apt-get install -y zstd"
    deploy/prerequisites.sh
    for commit in "${missing[@]}"; do build "$commit"; done
fi
for commit; do find_binary "$commit"; done
