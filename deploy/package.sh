#!/usr/bin/env bash
# Builds the Debian package for a `covey` binary, with the systemd unit and its settings, and prints its path:
#     deploy/package.sh target/release/covey target
# Installation does not start the node, which must be configured first. An upgrade does not restart it, because nodes restart one
# at a time. Removing the package stops the node and leaves its data.
set -euo pipefail
umask 022

if [ $# -lt 2 ]; then
    echo "usage: $0 BINARY DIRECTORY [DPKG-SHLIBDEPS OPTIONS]" >&2
    exit 2
fi
program="$(realpath "$1")"
folder="$(realpath "$2")"
cd "$(dirname "${BASH_SOURCE[0]}")/.."
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
root="$work/debian/covey"

install -D -m 755 --strip "$program" "$root/usr/bin/covey"
install -D -m 644 deploy/covey.service "$root/lib/systemd/system/covey.service"
install -D -m 640 deploy/covey.env "$root/etc/covey/covey.env"
install -D -m 644 LICENSE "$root/usr/share/doc/covey/copyright"
install -d "$root/usr/share/bash-completion/completions" "$root/DEBIAN"
"$program" completion bash >"$root/usr/share/bash-completion/completions/covey"

echo /etc/covey/covey.env >"$root/DEBIAN/conffiles"
install -m 755 /dev/stdin "$root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
install -m 755 /dev/stdin "$root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then systemctl disable --now covey.service; fi
END

# dpkg-shlibdeps must run in a package source tree.
touch "$work/debian/control"
libraries="$(cd "$work" && dpkg-shlibdeps "${@:3}" -O "$root/usr/bin/covey" | sed 's/^shlibs:Depends=//')"
version="$("$program" --version | cut -d ' ' -f 2)"
architecture="$(dpkg --print-architecture)"
cat >"$root/DEBIAN/control" <<END
Package: covey
Version: $version
Architecture: $architecture
Maintainer: The Covey project
Installed-Size: $(du -sk "$root" | cut -f 1)
Depends: $libraries
Section: database
Priority: optional
Description: feature store, model registry, trainer, model server and drift monitor
 One program that is the node of a replicated cluster and its command line.
END

package="$folder/covey_${version}_$architecture.deb"
dpkg-deb --root-owner-group -Zzstd --build "$root" "$package" >&2
echo "$package"
