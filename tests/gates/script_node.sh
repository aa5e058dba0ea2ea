# The node on which script_sandbox.py runs a script, and the functions that script_guards.txt uses.
#
# The node is pve01. It is quorate, and pve02 is offline. Native programs are stubs that record their command line and
# succeed. A ZFS dataset is a directory below /zfs. No stub waits, and the clock stands still.
# shellcheck disable=SC2016 # The code of a stub is expanded when the stub runs.
# shellcheck disable=SC2034 # The table uses the variables.

if [ ! -d /host/bin ] || [ ! -e /case ]; then echo "this file runs only in the sandbox" >&2; exit 1; fi
node_path=/usr/local/sbin:/usr/bin PATH=/usr/bin
now=1800000000 tasks=/var/lib/pvefleet/tasks fallback=/var/lib/pvefleet/fallback
locks=/etc/pve/priv/lock nodes=/etc/pve/nodes

prepare_node() {
  mkdir -p $nodes/pve01/qemu-server $nodes/pve01/lxc $nodes/pve02/qemu-server $nodes/pve02/lxc $locks $tasks \
    /etc/pve/ha /etc/pve/firewall /etc/corosync /etc/systemd/system/timers.target.wants /var/lib/corosync \
    /var/log/pve/tasks /run/qemu-server /tmp /zfs/rpool/data /stage
  ln -s nodes/pve01 /etc/pve/local
  for file in /calls /output /input /stage/quorate /stage/commands /stage/sleeps; do : >$file; done
  pve02_online 0
  for program in corosync corosync-cfgtool ha-manager journalctl logger pct pvecm pvefleet pvesm pvesr qm qmrestore \
    ssh sync systemd-run; do stub $program :; done
  stub uname 'echo pve01'
  stub date 'echo $now'
  stub sleep 'count_sleep'
  stub timeout '[ "$1" != -k ] || shift 2; shift; PATH=$node_path; exec "$@"'
  stub flock '[ "$1" != -w ] || { shift 2; set -- -n "$@"; }; exec flock "$@"'
  stub dd 'for argument; do case $argument in if=*) exec cat "${argument#if=}" ;; esac; done'
  stub pgrep 'grep -E "$2" /stage/commands'
  stub mountpoint '[ -e "$2/.mounted" ]'
  stub systemctl '[ "$1" != is-active ] || [ ! -e "/stage/inactive-$3" ]'
  stub stat '[ "$2 $3" = "%A /etc/pve/local" ] || exec stat "$@"; is_quorate && echo lrwxr-xr-x || echo lr-xr-xr-x'
  stub corosync-quorumtool '[ "$1" != -e ] || gains_quorum; is_quorate && echo "Quorate: Yes"'
  stub zfs 'emulate_zfs "$@"'
  stub perl 'ls /zfs/rpool/data | sed -n "s/^vm-/local-zfs:&/p"' # Lists the volumes for a restore.
}
run_script() {
  chmod +x /usr/local/sbin/*
  PATH=$node_path sh -c 'echo $$ >/stage/pid; exec "$@"' sh sh -c "$(cat /script)" script "$@" </input >>/output 2>&1
  exit_status=$?
  [ $exit_status -ne 137 ] || echo "the script did not stop waiting" >&2
}
count_sleep() {
  # The code of "later" runs during the tenth sleep. A script that never stops waiting fails the test.
  printf x >>/stage/sleeps
  read -r sleeps </stage/sleeps
  # shellcheck source=/dev/null
  [ ${#sleeps} -ne 10 ] || [ ! -e /stage/later ] || . /stage/later
  [ ${#sleeps} -lt 200 ] || kill -9 "$(cat /stage/pid)"
}
emulate_zfs() {
  case $1 in
  list) shift 4; for dataset; do [ -d "/zfs/$dataset" ] && echo "$dataset" || return; done ;;
  rename) [ ! -e "/zfs/$3" ] && [ ! -e "/zfs/$2/busy" ] && mv "/zfs/$2" "/zfs/$3" ;;
  esac
}

# The state of the node.
stub() { printf '#!/bin/sh\n. /node.sh\necho "${0##*/} $*" >>/calls\n%s\n' "$2" >"/usr/local/sbin/$1"; }
later() { echo "$1" >/stage/later; }
waits_time_out() { stub date 'called sleep && echo $((now + 3600)) || echo $now'; }
write() { mkdir -p "${1%/*}/" && (shift; printf '%s\n' "$@") >"$1"; }
vm_config() { config=$nodes/$1/qemu-server/$2.conf; shift 2; write "$config" "$@"; }
volume() { mkdir -p "/zfs/rpool/data/$1"; }
is_quorate() { [ -e /stage/quorate ]; }
gains_quorum() { : >/stage/quorate; }
loses_quorum() { rm /stage/quorate; }
pmxcfs_stops() { rm -r /etc/pve; mkdir /etc/pve; }
unit_is_inactive() { : >"/stage/inactive-$1"; }
pve02_online() { echo "\"pve02\": { \"id\": 2, \"online\": $1, \"ip\": \"192.0.2.2\"}" >/etc/pve/.members; }
ha_resource() { write /etc/pve/ha/resources.cfg "vm: $1" "	state $2"; }
file_is_locked() { exec 7>>"$1"; flock 7; }
lease() { printf '%s\t%s\toperator\n' "$1" "$2" >/var/lib/pvefleet/lease; }
conf() { write "$1" "config_version: $2" "${3:-}"; }
both_confs() { conf /etc/corosync/corosync.conf "$@"; conf /etc/pve/corosync.conf "$@"; }
members_run() {
  # members_run VERSION ID...: these nodes are members and run this version of corosync.conf.
  version=$1
  shift
  for id; do
    printf 'runtime.members.%s.%s\n' "$id" 'status (str) = joined' "$id" "config_version (u64) = $version"
  done >/stage/members
}
rollback_is_due() {
  # rollback_is_due UPTIME DUE: both are seconds since the boot.
  echo "$1.00 0" >/stage/uptime
  echo "$(cat /proc/sys/kernel/random/boot_id) $2" >$fallback/due
}
task_runs() {
  # task_runs TYPE ID: the task's worker is the first process of the sandbox.
  printf 'UPID:pve01:00000001:%08X:00000000:%s:%s:root@pam: 0\n' "$(cut -d ' ' -f 22 /proc/1/stat)" "$1" "$2" \
    >/var/log/pve/tasks/active
}
process_runs() {
  # process_runs NAME ARGUMENT...: start a process with this command line, and leave its ID in $!.
  echo "$*" >>/stage/commands
  program=/stage/$1
  shift
  [ -p /stage/ready ] || mkfifo /stage/ready /stage/never
  write "$program" '#!/bin/sh' 'echo >/stage/ready' 'read -r _ </stage/never'
  chmod +x "$program"
  "$program" "$@" &
  read -r _ </stage/ready
}
vm_runs() { process_runs kvm -id "$1"; echo $! >"/run/qemu-server/$1.pid"; }
container_runs() {
  # LXC listens on an abstract socket, which belongs to the sandbox's network namespace.
  mkfifo /stage/listening
  perl -MSocket -e 'socket(S, AF_UNIX, SOCK_STREAM, 0) && bind(S, pack_sockaddr_un("\0$ARGV[0]")) or die $!;
    open(F, ">", "/stage/listening"); print F "\n"; close F; sleep' "/var/lib/lxc/$1/command" &
  read -r _ </stage/listening
}

# What the script has done.
called() { grep -q -- "^$1" /calls; }
called_at_once() { called "$1" && ! called sleep; }
printed() { grep -qF -- "$1" /output; }
succeeded() { [ "$exit_status" = 0 ]; }
contains() { grep -qsF -- "$2" "$1"; }
has_volume() { [ -d "/zfs/rpool/data/$1" ]; }
