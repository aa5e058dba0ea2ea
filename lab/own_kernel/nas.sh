#!/bin/sh
# The lab's NFS server. It runs in the node's kernel, but has its own network namespace, mount table and disk.
# Usage: nas start|hang|resume|unexport
set -eu

case $1 in
  start)
    modprobe nfsd
    ip netns add nas
    ip link add storage0 type veth peer name eth0 netns nas
    ip address add 10.79.0.1/24 dev storage0
    ip link set storage0 up
    ip netns exec nas sh -eu <<'EOF'
ip address add 10.79.0.9/24 dev eth0
ip link set eth0 up
ip link set lo up
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib/nfs
mount -t nfsd nfsd /proc/fs/nfsd
mount --mkdir /dev/ubdc /export
mkdir /run/rpcbind /var/lib/nfs/v4recovery
touch /var/lib/nfs/etab
exportfs -o rw,no_root_squash,no_subtree_check 10.79.0.1:/export
rpcbind
rpc.mountd
rpc.nfsd --grace-time 10 2
EOF
    ;;
  hang) ip -netns nas route replace blackhole 10.79.0.1 ;;
  resume) ip -netns nas route flush 10.79.0.1 ;;
  unexport) nsenter --target "$(pgrep -x rpc.mountd)" --mount --net exportfs -ua ;;
  *) echo "usage: nas start|hang|resume|unexport" >&2 && exit 2 ;;
esac
