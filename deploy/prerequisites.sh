#!/usr/bin/env bash
# Checks that Covey can be built on this machine. As root, it installs what is missing; as any other user, it names the missing
# packages and how to get Rust, and fails. If nothing is missing, it changes nothing.
#
# Options add further prerequisites:
#   --rocksdb  a prebuilt RocksDB for development builds, if conda-forge is available
#   --python   Python's venv module
#   --tests    Python 3.11 or newer, which is only checked
#   --nextest  cargo-nextest
#   --jepsen   network and clock fault injection tools, venv and curl
#   --faketime libfaketime, for the tests of expiring records
#   --browser  Chromium
#   --node     Node.js
#   --helm     Helm, if conda-forge is available
#   --kubernetes the Kubernetes control plane, kubectl, etcd and Helm from conda-forge, and iproute2
#   --minio    the MinIO server and client, from conda-forge
#   --azurite  the Azure Storage emulator, from npm; needs --node
#   --java     Java 17 or newer, for Spark and Debezium
#   --postgres the PostgreSQL server, which the tests start themselves
#   --tansu    the Tansu broker, built with Cargo
#   --bench    etcd, Redis, libfaketime and the other benchmark baselines
#   --featuretools  featuretools and the datasets of its benchmark
#   --monitoring    Evidently and NannyML
set -euo pipefail

here="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
rust_wanted="$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$here/Cargo.toml")"
rustup_url="https://static.rust-lang.org/rustup/rustup-init.sh"
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
helm_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/helm"
kubernetes_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/kubernetes"
minio_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/minio"
azurite_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/azurite"
nextest_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/nextest"
tansu_prefix="${XDG_CACHE_HOME:-$HOME/.cache}/covey/tansu"
tansu_wanted=0.6.0

has() { command -v "$1" >/dev/null 2>&1; }

say() { printf '%s\n' "$*" >&2; }

options=" $* "

wants() { [[ $options == *" $1 "* ]]; }

any_file() { compgen -G "$1" >/dev/null; }

has_faketime() { any_file '/usr/lib/*/faketime/libfaketimeMT.so.1'; }

has_venv() { python3 -c 'import ensurepip, venv' >/dev/null 2>&1; }

lacks_browser() { wants --browser && ! { has chromium || has chromium-browser || has google-chrome; }; }

lacks_node() { wants --node && ! { has node && has npm; }; }

# RocksDB's bindings are generated at build time, which loads libclang and reads the compiler's own headers.
has_libclang() {
    [ -z "${LIBCLANG_PATH:-}" ] || return 0
    { any_file '/usr/lib/llvm-*/lib/libclang[-.]*so*' || any_file '/usr/lib*/libclang[-.]*so*'; } &&
        { any_file '/usr/lib/llvm-*/lib/clang/*/include/stddef.h' || any_file '/usr/lib*/clang/*/include/stddef.h'; }
}

# librdkafka needs OpenSSL, which pkg-config locates.
has_openssl() { [ -n "${OPENSSL_DIR:-}${OPENSSL_LIB_DIR:-}" ] || pkg-config --exists openssl 2>/dev/null; }

# True when version $1 is at least version $2.
at_least() { [ "$(printf '%s\n%s\n' "$2" "$1" | sort -V | head -n 1)" = "$2" ]; }

has_java() {
    local found
    found="$("${JAVA_HOME:+$JAVA_HOME/bin/}java" -version 2>&1 | sed -n 's/.* version "\([0-9]*\).*/\1/p' | head -n 1 || true)"
    [ "${found:-0}" -ge 17 ]
}

has_postgres() { any_file '/usr/lib/postgresql/*/bin/initdb' || has initdb; }

rust_found() { if has cargo; then cargo --version 2>/dev/null | cut -d ' ' -f 2 || true; fi; }

rust_is_ready() {
    local found
    found="$(rust_found)"
    [ -n "$found" ] && at_least "$found" "$rust_wanted"
}

missing_packages() {
    if ! { has gcc && has g++ && has make; }; then echo build-essential; fi
    has_libclang || echo libclang-dev
    has_openssl || echo libssl-dev
    has pkg-config || echo pkg-config
    if wants --python; then has_venv || echo python3-venv; fi
    if wants --java; then has_java || echo default-jre-headless; fi
    if wants --postgres; then has_postgres || echo postgresql; fi
    if wants --kubernetes; then has ip || echo iproute2; fi
    if wants --faketime; then has_faketime || echo libfaketime; fi
    if wants --bench; then
        has etcd || echo etcd-server
        has redis-server || echo redis-server
        has zstd || echo zstd
        has_faketime || echo libfaketime
        has_venv || echo python3-venv
    fi
    if wants --jepsen; then
        has_venv || echo python3-venv
        has curl || echo curl
    fi
    if wants --jepsen && [ "$(id -u)" -eq 0 ]; then
        has ip || echo iproute2
        has iptables || echo iptables
        has_faketime || echo libfaketime
    fi
    if ! rust_is_ready && ! has rustup; then
        has curl || echo curl
        [ -e /etc/ssl/certs/ca-certificates.crt ] || echo ca-certificates
    fi
}

# Chromium and Node.js are optional: without them, the web UI and single sign-on tests are skipped.
wanted_packages() {
    missing_packages
    if lacks_browser; then echo chromium; fi
    if lacks_node; then printf '%s\n' nodejs npm; fi
}

install_packages() {
    local packages
    mapfile -t packages < <(wanted_packages)
    [ "${#packages[@]}" -gt 0 ] || return 0
    if ! has apt-get; then
        [ -z "$(missing_packages)" ] || stop_and_name_what_is_missing
        return 0
    fi
    say "installing: ${packages[*]}"
    export DEBIAN_FRONTEND=noninteractive
    apt-get update -qq </dev/null
    apt-get install -y -qq --no-install-recommends "${packages[@]}" </dev/null >&2
}

# The exit codes of the installers are ignored; the installed version is checked afterwards.
install_rust() {
    rust_is_ready && return 0
    if has rustup; then
        say "updating Rust to $rust_wanted or newer"
        rustup update stable </dev/null || true
    else
        say "installing Rust $rust_wanted with rustup"
        curl --proto '=https' --tlsv1.2 -fsSL "$rustup_url" |
            sh -s -- -y --quiet --no-modify-path --profile minimal --component clippy,rustfmt --default-toolchain "$rust_wanted" || true
    fi
    hash -r
    rust_is_ready || stop_and_name_what_is_missing
}

# Installs conda-forge packages in the prefix $1. Fails, leaving nothing behind, if there is no installer or no such package.
install_from_conda() {
    local installer
    installer="$(command -v micromamba || command -v mamba || command -v conda)" || return 1
    say "installing ${*:2} in $1"
    rm -rf "$1"
    "$installer" create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}" </dev/null >&2 && return 0
    rm -rf "$1"
    return 1
}

# storage/rocksdb-sys/build.rs looks for the library in this prefix. A target directory that has the source build keeps using it.
install_rocksdb() {
    local root version
    if [ "${COVEY_ROCKSDB:-}" = source ] || [ "$(uname)" != Linux ]; then return 0; fi
    root="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/target}/rocksdb")"
    version="$(sed -n 's/^version = ".*+\(.*\)"$/\1/p' "$here/storage/rocksdb-sys/Cargo.toml")"
    if [ -e "$root/prebuilt/lib/librocksdb.so.$version" ] || any_file "$root/*/librocksdb.a"; then return 0; fi
    install_from_conda "$root/prebuilt" "rocksdb=$version=*_default" ||
        say "RocksDB is compiled from source, which takes several minutes. A prebuilt one needs micromamba, mamba or conda, and conda-forge."
}

# Debian has no Helm package. The Makefile adds this prefix to the PATH.
install_helm() {
    if has helm || [ -x "$helm_prefix/bin/helm" ]; then return 0; fi
    install_from_conda "$helm_prefix" kubernetes-helm=4 || say "The Helm chart tests are skipped without Helm."
}

# Installs the conda-forge packages $3... in the prefix $1, unless it or the PATH has all the commands in $2. Exits if that fails.
require_from_conda() {
    local name missing=()
    for name in $2; do PATH="$1/bin:$PATH" has "$name" || missing+=("$name"); done
    if [ "${#missing[@]}" -eq 0 ] || install_from_conda "$1" "${@:3}"; then return 0; fi
    say "These commands are missing: ${missing[*]}"
    say "Put them on the PATH, or install micromamba, mamba or conda, which gets them from conda-forge: ${*:3}"
    exit 1
}

# Debian 12 has neither a Kubernetes control plane nor MinIO. The Makefile adds these prefixes to the PATH of their tests.
install_kubernetes() {
    require_from_conda "$kubernetes_prefix" "kube-apiserver kube-controller-manager kube-scheduler kubectl etcd" \
        kubernetes-server=1.34 kubernetes-client=1.34 etcd
    require_from_conda "$helm_prefix" helm kubernetes-helm=4
}

install_minio() { require_from_conda "$minio_prefix" "minio mc" minio-server minio-client; }

# Azurite 3.37 needs Node.js 22.
install_azurite() {
    if [ -x "$azurite_prefix/node_modules/.bin/azurite-blob" ]; then return 0; fi
    npm install --prefix "$azurite_prefix" --ignore-scripts --no-audit --no-fund --loglevel error azurite@3.35.0
}

# Debian 12 has no nextest package. The Makefile adds this prefix to the PATH.
install_nextest() {
    local wanted found
    wanted="$(sed -n 's/^nextest-version = "\(.*\)"$/\1/p' "$here/.config/nextest.toml")"
    found="$(PATH="$nextest_prefix/bin:$PATH" cargo nextest --version 2>/dev/null | sed -n '1s/^[^ ]* \([^ ]*\).*/\1/p' || true)"
    if at_least "${found:-0}" "$wanted"; then return 0; fi
    if install_from_conda "$nextest_prefix" "cargo-nextest=$wanted"; then return 0; fi
    say "compiling cargo-nextest $wanted"
    # An unoptimized build compiles faster, and the runner mostly waits.
    cargo install --locked --debug --force --root "$nextest_prefix" "cargo-nextest@$wanted" </dev/null
}

# Debian and conda-forge have no Kafka broker. Cargo does nothing if this version is installed.
install_tansu() {
    cargo install --locked --root "$tansu_prefix" --features libsql "tansu@$tansu_wanted" </dev/null
}

# Other servers, from PyPI. Each has an environment of its own, because they need different versions of the same libraries. Covey is
# not compared with one that cannot be installed.
install_peer() {
    local wanted="$here/deploy/bench/$1.txt" folder="${XDG_CACHE_HOME:-$HOME/.cache}/covey/peers/$1"
    cmp -s "$wanted" "$folder/installed.txt" && return 0
    say "installing $1 in $folder"
    if python3 -m venv --clear "$folder" &&
        "$folder/bin/pip" install --quiet --disable-pip-version-check -r "$wanted" </dev/null >&2; then
        cp "$wanted" "$folder/installed.txt"
    else
        rm -rf "$folder"
        say "$1 could not be installed"
    fi
}

stop_and_name_what_is_missing() {
    local packages found
    mapfile -t packages < <(missing_packages)
    found="$(rust_found)"
    say "Covey cannot be built here yet."
    if [ "${#packages[@]}" -gt 0 ]; then
        say ""
        say "Install these packages (Debian's names), as root:"
        say "    apt-get install -y ${packages[*]}"
    fi
    if ! rust_is_ready; then
        say ""
        say "Get Rust $rust_wanted or newer (found: ${found:-none}):"
        if has rustup; then
            say "    rustup update stable && rustup default stable"
        else
            say "    curl --proto '=https' --tlsv1.2 -sSf $rustup_url | sh -s -- -y --default-toolchain $rust_wanted"
        fi
    fi
    say ""
    say "Then run the same make target again."
    exit 1
}

main() {
    if [ "$(id -u)" -eq 0 ]; then
        install_packages
        install_rust
    elif [ -n "$(missing_packages)" ] || ! rust_is_ready; then
        stop_and_name_what_is_missing
    fi
    if wants --tests && ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))'; then
        say "The tests need Python 3.11 or newer as python3 (found: $(python3 --version))."
        exit 1
    fi
    if lacks_browser; then say "The web UI tests are skipped without Chromium. As root: apt-get install -y chromium"; fi
    if lacks_node; then say "The single sign-on tests are skipped without Node.js. As root: apt-get install -y nodejs npm"; fi
    if wants --rocksdb; then install_rocksdb; fi
    if wants --helm; then install_helm; fi
    if wants --kubernetes; then install_kubernetes; fi
    if wants --minio; then install_minio; fi
    if wants --azurite; then install_azurite; fi
    if wants --nextest; then install_nextest; fi
    if wants --tansu; then install_tansu; fi
    if wants --featuretools; then install_peer featuretools; fi
    if wants --bench; then
        install_peer mlserver
        install_peer feast
        install_peer mlflow
        install_peer trees
        install_peer join
        install_peer history
        install_peer use-cases
    fi
    if wants --bench || wants --monitoring; then
        install_peer evidently
        install_peer nannyml
    fi
}

main
