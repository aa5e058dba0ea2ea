#!/bin/sh
# Build the OpenZFS modules for Debian's kernel, and collect the kernel and its modules in /out.
# This script runs inside a temporary Debian system that has the kernel, its headers and DKMS.
set -eu

release=$(ls /usr/lib/modules)

# Debug information takes much of the build time, and the lab does not use it.
sed -i '/^CONFIG_DEBUG_INFO/d' "/usr/src/linux-headers-$release/include/config/auto.conf"

apt-get install --yes zfs-dkms
modinfo -k "$release" zfs >/dev/null 2>&1 || dkms autoinstall -k "$release"

mkdir /out
modinfo -k "$release" -F version zfs >/out/zfs-version
cp "/boot/vmlinuz-$release" /out/vmlinuz
rm -f "/usr/lib/modules/$release/build" "/usr/lib/modules/$release/source"
cp -a /usr/lib/modules /out/modules
