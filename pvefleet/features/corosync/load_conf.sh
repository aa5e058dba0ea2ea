# Replace the node's own corosync.conf with a single rename, and reload corosync. This needs no quorum.
#
# $1            "apply" needs an armed rollback timer; "revert" needs a node without quorum
# $2            the SHA-256 digests of the old and the new content, separated by a space
# stdin         the new content
# UNIT          the unit name of the rollback timer

set -eu
umask 022
local_conf=/etc/corosync/corosync.conf
refuse() { echo "$1" >&2; exit 1; }
if [ "$1" = apply ]; then
  systemctl is-active --quiet "$UNIT.timer" || refuse "the corosync.conf rollback timer is not armed"
elif timeout 5 corosync-quorumtool -s >/dev/null; then
  refuse "the node is quorate, and could lose quorum without the new link"
fi
is_expected() { printf '%s\n' "$2" | grep -qw "$(sha256sum <"$1" | cut -d ' ' -f 1)"; }
is_expected "$local_conf" "$2" || refuse "$local_conf has changed since the plan was made"
cat >"$local_conf.load"
is_expected "$local_conf.load" "$2" || { rm "$local_conf.load"; refuse "corosync.conf was not transferred completely"; }
sync "$local_conf.load"
mv -T "$local_conf.load" "$local_conf"
sync /etc/corosync
corosync-cfgtool -R
