#!/bin/sh
# The first process of the node's kernel: activate pve/root, and start systemd there.
# Like an initramfs, this script has a temporary root, which is that of power_on.sh.
set -eu
export PATH=/usr/sbin:/usr/bin

mount -t proc proc /proc
# After a reboot or a watchdog reset, User-Mode Linux executes itself again, but its links then stay dead.
if [ -e /run/booted ]; then
  touch /run/reset
  echo o >/proc/sysrq-trigger
  sleep 60
fi
touch /run/booted

mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /run
modprobe -a dm-thin-pool dm-snapshot
# The udev rules of the booted system accept only volumes that udev has seen being activated.
/usr/lib/systemd/systemd-udevd --daemon --resolve-names=never
if ! pvs /dev/ubda >/dev/null 2>&1; then
  vgcreate pve /dev/ubda
  lvcreate --name root --size 768M --zero n --wipesignatures n pve
fi
lvchange --activate y pve/root
udevadm control --exit

mount /dev/pve/root /mnt
# Each system call is slow in this kernel, so the node reports that it is busy. See lab/load.py.
for file in loadavg pressure/cpu; do
  [ ! -e "/proc/$file" ] || mount --bind "/mnt/etc/pvelab/load/$file" "/proc/$file"
done
for directory in dev proc sys run; do
  mount --move "/$directory" "/mnt/$directory"
done
cd /mnt
mount --move . /
exec chroot . /sbin/init
