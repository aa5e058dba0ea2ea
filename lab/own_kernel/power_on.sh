#!/bin/sh
# PID 1 of the node's namespaces: create the disks at the first start, connect the links, and run the node's kernel.
# The exit status 133 asks the lab to start the node again.
set -eu

if [ ! -e /disks/system ]; then
  truncate -s 8G /disks/system /disks/btrfs /disks/nas
  # initramfs.sh creates the volume pve/root around this file system. LVM's first extent starts at 1 MiB.
  mount --bind / /mnt
  mkfs.ext4 -q -m 0 -b 4096 -d /mnt -E offset=1048576,assume_storage_prezeroed=1 /disks/system 768M
  umount /mnt
  mkfs.btrfs -q /disks/btrfs
  mkfs.ext4 -q -E assume_storage_prezeroed=1 /disks/nas
fi

# The kernel takes over the MAC address of each link.
for link in 0 1; do
  set -- "$@" "vec$link:transport=tap,ifname=tap$link,gro=1,mac=$(cat "/sys/class/net/eth$link/address")"
  ip -batch - <<EOF
link set eth$link address 02:00:00:00:00:0$link
tuntap add tap$link mode tap
link add bridge$link type bridge
link set eth$link master bridge$link up
link set tap$link master bridge$link up
link set bridge$link up
EOF
done
# The third link carries only the commands of lab.exec, so that they still work when the other links are cut.
ip tuntap add tap2 mode tap
ip address add 10.0.2.2/24 dev tap2
ip link set tap2 up

tcc -shared -nostdlib -o /run/xstate.so /usr/lib/pvelab/xstate.c
# Each system call switches between two processes, which is several times slower if they are on different CPUs.
cpu=$(sed -n 's/^Cpus_allowed_list:.*[^0-9]//p' /proc/self/status)
# The built-in watchdog driver is disabled, because it would take /dev/watchdog from softdog.
LD_PRELOAD=/run/xstate.so TMPDIR=/dev/shm taskset --cpu-list "$cpu" \
  linux.uml mem=768M uml_dir=/run con=null con0=null,fd:1 ssl=null "$@" \
  vec2:transport=tap,ifname=tap2,gro=1 \
  ubdat=/disks/system ubdbt=/disks/btrfs ubdct=/disks/nas initcall_blacklist=harddog_miscdev_init \
  rootfstype=hostfs rw init=/usr/lib/pvelab/initramfs.sh
[ ! -e /run/reset ] || exit 133
