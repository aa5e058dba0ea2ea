# Restore the previous corosync.conf if a change has partitioned the cluster. The rollback timer runs this script.
#
# The script first checks whether a rollback is needed. A partitioned cluster has no quorum and a read-only /etc/pve, so
# the old content, with a version above that of the change, goes into the node's local file first, and into /etc/pve
# once that is writable. All nodes hold identical rollback files, so it does not matter which node writes first.
#
# FOLDER       the directory that stage_conf.sh and arm_rollback.sh have filled
# UNIT, UNITS  the name of the timer and its service, and the directory of their unit files
# Needs LOCK_FUNCTIONS, record_fired and rollback_local.sh.

set -u
export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
local_conf=/etc/corosync/corosync.conf cluster_conf=/etc/pve/corosync.conf
[ -r "$FOLDER/deadline" ] || exit 0
exec 9>>"$FOLDER/busy"
flock -n 9 || exit 0
read -r up _ </proc/uptime
up=${up%%.*}
left=$(($(cat "$FOLDER/deadline") - $(date +%s)))
# The clock may have been changed by an hour or by years. Prefer the uptime, which cannot be set.
read -r boot due 2>/dev/null <"$FOLDER/due" && [ "$boot" = "$(cat /proc/sys/kernel/random/boot_id)" ] &&
  left=$((due - up))
[ "$left" -le 2 ] || exit 0
[ "$left" -le 0 ] || sleep "$left"
while read -r key value; do
  case $key in version) new_version=$value ;; ids) ids=$value ;; links) links=$value ;; esac
done <"$FOLDER/plan"
revert_version=$((new_version + 1))
log() { logger -t pvefleet -- "corosync.conf rollback: $1"; }
record() { record_fired "$(cat "$FOLDER/fired-path")" "cancel/$new_version" "$1"; }
finish() {
  # finish OUTCOME MESSAGE
  record "$1"
  log "$2"
  release
  systemctl disable "$UNIT.timer" "$UNIT.service" >/dev/null 2>&1
  rm -f "$UNITS/$UNIT.timer" "$UNITS/$UNIT.service"
  rm -rf "$FOLDER"
  systemctl daemon-reload
  systemctl --no-block stop "$UNIT.timer"
  exit 0
}
version_in() {
  timeout 5 sed -n 's/^[[:space:]]*config_version:[[:space:]]*\([0-9][0-9]*\).*/\1/p' "$1" 2>/dev/null | head -n 1
}
quorate() { timeout 5 corosync-quorumtool -s 2>/dev/null | grep -q '^Quorate:[[:space:]]*Yes'; }
writable() { [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }
members_run() {
  # members_run VERSION: succeed if this node is quorate and every member runs VERSION.
  quorate || return 1
  members=$(timeout 5 corosync-cmapctl runtime.members. 2>/dev/null) || return 1
  joined=0
  for id in $ids; do
    printf '%s\n' "$members" | grep -q "^runtime\.members\.$id\.status (str) = joined" || continue
    printf '%s\n' "$members" | grep -q "^runtime\.members\.$id\.config_version (u64) = $1\$" || return 1
    joined=$((joined + 1))
  done
}
all_members_run() {
  # all_members_run VERSION: like members_run, but all previous members must also be present.
  members_run "$1" && [ "$joined" -eq "$(echo "$ids" | wc -w)" ]
}
is_superseded() {
  # is_superseded FILE: succeed if another change has been written to FILE. One version must never have two contents.
  file_version=$(version_in "$1")
  [ "${file_version:-0}" -gt "$revert_version" ] ||
    { [ "${file_version:-0}" -eq "$revert_version" ] && ! timeout 5 cmp -s "$FOLDER/revert" "$1"; }
}
linked() { [ "$(timeout 5 corosync-cfgtool -s 2>/dev/null | grep -c ':[[:space:]]*connected$')" -eq "$links" ]; }
write_back() {
  [ "$(version_in "$cluster_conf")" -lt "$revert_version" ] 2>/dev/null || return 0
  timeout 5 cp "$FOLDER/revert" "$cluster_conf.new.$(uname -n)" &&
    timeout 30 mv -T "$cluster_conf.new.$(uname -n)" "$cluster_conf"
}
# A node that has just booted, or that fires late because it was off, needs time to find the other nodes.
tries=5 wait_seconds=600
if [ "$up" -lt 180 ] || [ "$left" -lt -10 ]; then tries=40; fi
# Only a change without quorum has a rollback file with a lower version.
if [ "$new_version" -gt "$(version_in "$FOLDER/revert")" ]; then roll_back_local_file; fi
while :; do
  version=$(version_in "$local_conf")
  version=${version:-0}
  for file in "$local_conf" "$cluster_conf"; do
    ! is_superseded "$file" || finish superseded "not needed, a newer configuration is in place (version $file_version)"
  done
  if [ "$version" -ge "$new_version" ]; then
    # Another node may have restored the previous configuration already.
    case $version in "$revert_version") outcome=restored ;; *) outcome=kept ;; esac
    all_members_run "$version" && { [ "$version" -eq "$revert_version" ] || linked; } &&
      [ "$(version_in "$cluster_conf")" = "$version" ] &&
      finish "$outcome" "not needed, all nodes are connected and running version $version"
  elif members_run "$version"; then
    # Any offline node is offline for another reason, and could not rejoin if it missed a new version.
    finish unchanged "not needed, the configuration was not changed (version $version)"
  elif [ "$wait_seconds" -gt 0 ] && ! quorate && systemctl is-active --quiet corosync; then
    # This node was isolated before the change reached it, if there was one. Wait for the other nodes to return.
    wait_seconds=$((wait_seconds - 1)) tries=$((tries + 1))
  fi
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || break
  sleep 1
done
record restoring
log "the cluster is not fully connected, restoring the previous configuration as version $revert_version"
if ! { writable && write_back; } || ! cmp -s "$FOLDER/revert" "$local_conf"; then
  if ! cmp -s "$FOLDER/revert" "$local_conf"; then
    (umask 022; cp "$FOLDER/revert" "$local_conf.pvefleet") && sync "$local_conf.pvefleet" &&
      mv -T "$local_conf.pvefleet" "$local_conf"
  fi
  timeout 20 corosync-cfgtool -R >/dev/null 2>&1 || log "the corosync reload failed"
fi
tries=15
until quorate; do
  tries=$((tries - 1))
  if [ "$tries" -le 0 ]; then
    log "not quorate after the reload, restarting corosync"
    systemctl reset-failed corosync 2>/dev/null
    timeout 60 systemctl restart corosync
    break
  fi
  sleep 1
done
tries=600
until writable && write_back; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || { log "still not quorate, manual intervention required on this node"; exit 1; }
  sleep 1
done
# pmxcfs reloads corosync only if the writing node's local file changes, so other members may still run the change.
tries=5
until members_run "$revert_version"; do
  [ "$tries" -gt 0 ] ||
    finish restored "restored the previous configuration, but not all members are running version $revert_version"
  tries=$((tries - 1))
  timeout 20 corosync-cfgtool -R >/dev/null 2>&1
  sleep 2
done
finish restored "restored the previous configuration as version $revert_version"
