# Remove a node from the corosync nodelist, even if the remaining members lack quorum.
#
# pvecm delnode needs quorum, and its reload recalculates expected votes from the new nodelist. If more nodes are down,
# quorum is lost again immediately. Proxmox VE then cannot release its corosync.conf lock, which blocks the next delnode
# for two minutes. The script therefore lowers expected votes again right afterwards and releases the lock. It
# identifies the lock by its mtime; without quorum, no other process can have acquired it.
#
# $1       the node's name in the cluster
# $2       the expected votes to set whenever this node lacks quorum; 0 never changes them
# REFUSED  the exit status if nothing was changed
# Needs LOCK_FUNCTIONS.

set -u
umask 077
name=$1 votes=$2
writable() { [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }
read_only() { [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lr-xr-xr-x ]; }
# shellcheck disable=SC2154 # LOCK_FUNCTIONS sets lock.
locked() { timeout 5 test -d "$lock"; }
listed() { timeout 5 grep -q "^[[:space:]]*name:[[:space:]]*$name\$" /etc/pve/corosync.conf; }
regain_quorum() {
  # If requested and the node is not quorate, lower expected votes to the votes that are present.
  [ "$votes" -gt 0 ] || return 0
  timeout 5 corosync-quorumtool -s >/dev/null 2>&1 || timeout 5 corosync-quorumtool -e "$votes"
  tries=40
  until writable; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || return 0
    sleep 0.5
  done
}
regain_quorum
# Release a lock left behind by an earlier delnode that was killed.
release
tries=130
while locked && [ "$tries" -gt 0 ]; do
  # Another process holds the lock. Request expiry of a stale lock, as Proxmox VE does.
  timeout 5 touch -d @0 "$lock" 2>/dev/null
  tries=$((tries - 1))
  sleep 1
done
pvecm delnode "$name"
status=$?
if [ "$status" -ne 0 ] && [ "$votes" -eq 0 ] && listed; then exit "$REFUSED"; fi
# shellcheck disable=SC2154 # LOCK_FUNCTIONS sets mine.
if locked && read_only; then timeout 5 stat -c %Y "$lock" >"$mine"; fi
regain_quorum
release
exit "$status"
