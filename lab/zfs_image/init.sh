#!/bin/sh
# PID 1 of a storage VM: import or create the pool, then serve requests. The kernel command line sets $create.
set -eu
export PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 DM_DISABLE_UDEV=1

mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
ln -s /proc/self/fd /dev/fd
for module in /modules/*; do
  case $module in
    *-zfs.ko) insmod "$module" zfs_arc_max=134217728 ;;
    *) insmod "$module" ;;
  esac
done
/usr/lib/systemd/systemd-udevd --daemon --resolve-names=never

# The pool is on a device-mapper device, so that `dmsetup wipe_table disk0` can suspend the pool reversibly.
echo "0 $(cat /sys/block/vda/size) linear /dev/vda 0" >/run/disk0.table
dmsetup create disk0 /run/disk0.table
if [ "${create:-0}" = 1 ]; then
  zpool create -f -o ashift=12 -O compression=on -O relatime=on rpool /dev/mapper/disk0
  zfs create rpool/data
else
  zpool import -f -d /dev/mapper/disk0 rpool
fi
mkdir -p /dev/zvol

# The address is the default of QEMU's user-mode network, which is isolated from every other network.
busybox ip address add 10.0.2.15/24 dev eth0
busybox ip link set eth0 up
cd /opt
python3 -S -m storage_vm.server
