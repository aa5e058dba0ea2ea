#!/bin/sh
# Pack the temporary Debian system in which this script runs as /out/initramfs. /mnt has the output of build_kernel.sh.
set -eu

release=$(ls /mnt/modules)
mkdir -p /out /modules /opt/storage_vm
cp /mnt/vmlinuz /mnt/zfs-version /out/
mv /server.py /protocol.py /opt/storage_vm/
chmod 755 /init

# The modules are stored unpacked and numbered in loading order, because decompression is slow under emulation.
ln -s /mnt/modules /usr/lib/modules
number=10
for module in $(modprobe -S "$release" --show-depends -a virtio_pci virtio_blk virtio_net dm_mod zfs |
  awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
  number=$((number + 1))
  python3 -c 'import lzma, sys; sys.stdout.buffer.write(lzma.open(sys.argv[1]).read())' "$module" \
    >"/modules/$number-$(basename "$module" .xz)"
done
rm /usr/lib/modules

# udev only has to create the links in /dev/zvol.
find /usr/lib/udev/rules.d -name '*.rules' ! -name '*zvol*' -delete

cd /
find init modules opt bin sbin lib lib64 etc usr/bin usr/sbin usr/lib usr/lib64 usr/libexec usr/share/zfs \
  ! -path 'usr/lib/udev/hwdb*' ! -path '*/gconv/*' ! -path 'usr/lib/apt/*' |
  { printf '%s\n' usr usr/share dev proc sys run tmp root && cat; } | busybox cpio -o -H newc >/out/initramfs
