# Replace /etc/pve/corosync.conf with a single rename, while holding Proxmox VE's own lock.
#
# $1            the SHA-256 digests of the contents that may be replaced, separated by spaces
# $2            the seconds that the rollback timer must have left; 0 if no timer is armed
# stdin         the new content
# FOLDER, UNIT  the directory and the unit name of the rollback timer
# REFUSED       the exit status if nothing was changed
# Needs LOCK_FUNCTIONS.

set -u
umask 077
cluster_conf=/etc/pve/corosync.conf
refuse() { echo "$1"; exit "$REFUSED"; }
content=$(mktemp) || refuse "cannot create a temporary file; check the free disk space"
trap 'release; rm -f "$content"' EXIT
trap 'exit 1' HUP INT TERM
cat >"$content"
take() {
  # Use a separate process that survives if this one is killed: a lock without a recorded mtime could not be released.
  # shellcheck disable=SC2016,SC2154 # LOCK_FUNCTIONS sets lock and mine.
  timeout 10 sh -c 'mkdir "$1" 2>/dev/null && stat -c %Y "$1" >"$2"' take "$lock" "$mine"
}
tries=15
# First release a lock left behind by an earlier attempt that was killed.
until release && take; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || refuse "corosync.conf is locked by another process"
  # Request expiry of a stale lock, as Proxmox VE does.
  timeout 5 touch -d @0 "$lock" 2>/dev/null
  sleep 1
done
case " $1 " in
*" $(timeout 5 sha256sum <"$cluster_conf" | cut -d ' ' -f 1) "*) ;;
*) refuse "$cluster_conf has changed since the plan was made" ;;
esac
if [ "$2" -gt 0 ]; then
  systemctl is-active --quiet "$UNIT.timer" || refuse "the corosync.conf rollback timer is not armed"
  [ "$(($(cat "$FOLDER/deadline") - $(date +%s)))" -ge "$2" ] ||
    refuse "the rollback timer would fire before the corosync.conf change can be verified"
fi
# shellcheck disable=SC2015
timeout 5 cp "$content" "$cluster_conf.new" && timeout 5 cmp -s "$content" "$cluster_conf.new" ||
  refuse "/etc/pve is not writable"
timeout 30 mv -T "$cluster_conf.new" "$cluster_conf"
