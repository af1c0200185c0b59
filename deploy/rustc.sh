#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles tests without optimisation. Cargo knows one level for a package, its library and its tests alike.
# Optimising the tests takes many times longer than running them; the libraries that they call stay as the profile says.
for argument in "$@"; do
    if [ "$argument" = --test ]; then exec "$@" -C opt-level=0; fi
done
exec "$@"
