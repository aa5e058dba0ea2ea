# Hold the disks of a node's replicated guests after a failure, until it is known what has become of the guests.
#
# `zfs recv -F`, `zfs rollback -r` and `zfs destroy -r` all fail on a volume whose newest snapshot is held. The file
# held/VMID is written before the snapshot and deleted after it, so no hold is forgotten after a power cut.
#
# $1               boot, stop, tick, watch, release VMID ACTION REASON, release-all, block VMID REASON,
#                  suspend VMID SID, or log ACTION VMID TEXT
# PROGRAM          the path of pvefleet
# DIRECTORY        the guard's files
# RUNTIME          a file in /run that is as new as the last membership that was noticed
# TAG              the name of the holds, the start of the snapshots' names, and the start of the units' names
# BOOT_SECONDS     how long a boot waits for the holds
# WATCH_SECONDS    how long imports are watched after a membership change
# Functions: list_processes
# shellcheck disable=SC2013,SC2015 # The lists have single words, and each "A && B || C" means just that.

umask 077
export LC_ALL=C
mkdir -p "$DIRECTORY/held" && cd "$DIRECTORY" || exit

log() {
  # The line break in front ends a line that a power cut has left incomplete.
  [ -z "$(tail -c 1 journal 2>/dev/null)" ] || echo >>journal
  echo "$(date +%s) $*" >>journal && sync journal
  echo "$*"
}
mark() { grep -qx "$2" "held/$1" 2>/dev/null || { echo "$2" >>"held/$1" && sync "held/$1" held; }; }
has_mark() { grep -qx "$2" "held/$1" 2>/dev/null; }
guests() { for file in held/*; do [ ! -e "$file" ] || echo "${file#held/}"; done; }
is_owned() { [ -e "/etc/pve/local/qemu-server/$1.conf" ] || [ -e "/etc/pve/local/lxc/$1.conf" ]; }
is_running() { pgrep -f "^[^ ]*(kvm -id|lxc-start .*-n) $1( |\$)" >/dev/null; }
is_quorate() { grep -qs '"quorate": *1' /etc/pve/.members; }
locked() { (flock -w 60 9 && "$@") 9>>lock; }

snapshot_and_hold() { zfs snapshot "$@" && zfs hold "$TAG" "$@"; }
hold() {
  # Hold all disks of the guests in $@, with two calls for each storage if nothing fails.
  suffix=$TAG-$(date +%s)-$$ pattern=$(echo "$@" | tr ' ' '|') failed=' ' found=' '
  for root in $(awk '/^[a-z]/ { type = $1 } type == "zfspool:" && $1 == "pool" { print $2 }' /etc/pve/storage.cfg | sort -u); do
    disks=$(zfs list -H -o name -d 1 "$root" 2>/dev/null | grep -E "^$root/(vm|subvol)-($pattern)-[^/]*\$" |
      grep -vE -- '-[0-9]+-(state-|cloudinit$)')
    [ -n "$disks" ] || continue
    for disk in $disks; do
      vmid=${disk##*/} && vmid=${vmid#*-} && vmid=${vmid%%-*}
      echo "root $root" >>"held/$vmid" && found="$found$vmid "
    done
    sync held/* held
    # shellcheck disable=SC2046,SC2086 # The names of datasets have no spaces.
    snapshot_and_hold $(printf "%s@$suffix " $disks) && continue
    for disk in $disks; do
      vmid=${disk##*/} && vmid=${vmid#*-} && vmid=${vmid%%-*}
      snapshot_and_hold "$disk@$suffix-alone" || failed="$failed$vmid "
    done
  done
  for vmid; do
    case $failed in *" $vmid "*)
      has_mark "$vmid" failed || { mark "$vmid" failed && log failed "$vmid" "ZFS has refused a snapshot or a hold"; }
      continue
    esac
    case $found in *" $vmid "*) mark "$vmid" protected && log held "$vmid" ;; esac
  done
}
hold_again() { has_mark "$1" protected || hold "$1"; }
hold_after_failure() {
  [ -e /etc/pve/local/ ] || { log failed 0 "/etc/pve was not mounted at the boot, so no disk is held"; return; }
  set --
  for vmid in $(sed -n 's/^local: *\([0-9][0-9]*\)-.*/\1/p' /etc/pve/replication.cfg 2>/dev/null | sort -u); do
    is_owned "$vmid" && ! grep -qs '^template: *1' /etc/pve/local/*/"$vmid.conf" || continue
    [ -z "$only_ha" ] || grep -qsE "^(vm|ct): *$vmid\$" /etc/pve/ha/resources.cfg || continue
    # The guest may have run since an earlier hold, which then protects nothing.
    touch "held/$vmid" && sed -i '/^protected$/d' "held/$vmid" && set -- "$@" "$vmid"
  done
  [ $# = 0 ] || hold "$@"
}

release() {
  [ -e "held/$1" ] || return 0
  for root in $(sed -n 's/^root //p' "held/$1" | sort -u); do
    snapshots=$(zfs list -H -o name -t snapshot -r "$root") || return
    # A failed receive renames a held snapshot to recv-*.
    for snapshot in $(echo "$snapshots" | grep -E "(vm|subvol)-$1-[^/]*@($TAG|recv)-"); do
      # A receive that began before a salvage has followed the volume to its new name.
      case $snapshot in */salvage-*)
        ! zfs list "${snapshot%@*}/%recv" >/dev/null 2>&1 || return
        has_mark "$1" "kept ${snapshot%@*}" || { log kept "$1" "${snapshot%@*}" && mark "$1" "kept ${snapshot%@*}"; }
      esac
      if zfs holds -H "$snapshot" | cut -f 2 | grep -qx "$TAG"; then
        zfs release "$TAG" "$snapshot" || return
      else
        case $snapshot in *@recv-*) continue ;; esac
      fi
      zfs destroy "$snapshot" 2>/dev/null || ! zfs list "$snapshot" >/dev/null 2>&1 || return
    done
  done
  for sid in $(sed -n 's/^failback //p' "held/$1"); do
    if grep -qsE "^${sid%:*}: *$1\$" /etc/pve/ha/resources.cfg; then
      ha-manager set "$sid" --failback 1 && log failback-on "$1" || return
    fi
  done
  if grep -q '^root ' "held/$1" && ! grep -q '^kept ' "held/$1"; then log "$2" "$1" "$3"; fi
  rm "held/$1" && sync held
}

has_new_membership() {
  for ring in /var/lib/corosync/ringid_*; do
    [ -e "$ring" ] && { [ ! -e "$RUNTIME" ] || [ "$ring" -nt "$RUNTIME" ]; } && return
  done
  return 1
}
start_watch() { systemd-run --quiet --collect --unit "$TAG-watch" /bin/sh "$0" watch 2>/dev/null; }
watch() {
  until=0 has_failed='' next=0
  while now=$(date +%s); do
    if has_new_membership; then
      touch "$RUNTIME" && until=$((now + ${WATCH_SECONDS:?})) next=0
    fi
    is_due=''
    for vmid in $(guests); do
      # This needs no Python, so that even a broken pvefleet leaves no snapshot to grow under a running guest.
      if is_owned "$vmid" && is_running "$vmid"; then
        locked release "$vmid" released "the guest is running on this node" && continue
      elif is_owned "$vmid" && ! has_mark "$vmid" protected && [ "$now" -ge "$next" ]; then
        locked hold_again "$vmid" # Its pool may have been imported late.
      fi
      has_mark "$vmid" blocked && [ "$now" -lt "$next" ] || is_due=yes
    done
    if [ "$now" -lt "$until" ] || [ -n "$has_failed" ]; then
      has_failed=''
      ! list_processes | grep -q 'pvesm import' || is_due=yes
    elif [ -z "$(guests)" ]; then
      return
    fi
    if [ -n "$is_due" ] && is_quorate; then
      output=$(timeout 600 "$PROGRAM" node.record --guard 2>&1) || { has_failed=yes && echo "$output"; }
      next=$(($(date +%s) + 60))
    elif [ "$now" -ge "$next" ]; then
      next=$((now + 60))
    fi
    if [ "$now" -lt "$until" ]; then sleep 3; else sleep 20; fi
  done
}

verb=$1
shift
case $verb in
boot)
  # After a clean shutdown with the policy "failover", HA recovers the guests too.
  only_ha=''
  if rm clean 2>/dev/null && sync .; then
    timeout 2 grep -qs '"mode": *"shutdown"' /etc/pve/local/lrm_status || exit 0
    only_ha=yes
  fi
  [ ! -e off ] || exit 0
  # The boot goes on without slow holds. They still come in time if they are there before the first replication.
  { locked hold_after_failure; [ -z "$(guests)" ] || start_watch; } &
  timeout "$BOOT_SECONDS" tail --pid $! -s 0.05 -f /dev/null || :
  ;;
stop) touch clean && sync . ;;
tick)
  # The unit runs before corosync. If the mark is still there, the unit has not run at this boot.
  [ ! -e clean ] || ! is_quorate || rm clean
  [ ! -e off ] && { has_new_membership || [ -n "$(guests)" ]; } && start_watch || :
  ;;
watch) watch ;;
release) locked release "$@" ;;
release-all) for vmid in $(guests); do locked release "$vmid" released "the guard was turned off" || exit; done ;;
block) has_mark "$1" blocked || { mark "$1" blocked && log blocked "$@"; } ;;
suspend) mark "$1" "failback $2" && ha-manager set "$2" --failback 0 && log failback-off "$1" ;;
log) log "$@" ;;
esac
