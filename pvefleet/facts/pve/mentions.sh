# Print the directories in /etc/pve/nodes, and each line of the configuration that names a node. It has no arguments.
#
# Only the comment of an authorized key and the host names of a known_hosts line are sent; neither is secret.

cd /etc/pve || exit 3
directories=$(ls nodes) || exit 3
for name in $directories; do echo "folder $name"; done
names=$(sed -n 's/^[[:space:]]*name:[[:space:]]*//p' corosync.conf 2>/dev/null)
set --
for file in *.cfg ha/*.cfg sdn/*.cfg mapping/*.cfg vzdump.cron ceph.conf priv/authorized_keys priv/known_hosts \
  nodes/*/host.fw; do
  [ ! -f "$file" ] || set -- "$@" "$file"
done
# Thousands of guests may have a firewall file each, so these are added in one step.
case $(echo firewall/*.fw) in *"*"*) ;; *) set -- "$@" firewall/*.fw ;; esac
[ $# -gt 0 ] && [ -n "$directories" ] || exit 0
# shellcheck disable=SC2016,SC2086,SC2116 # echo joins the lines
exec awk -v names="$(echo $names $directories)" '
BEGIN { gsub(/ /, "|", names); known = "(^|[^A-Za-z0-9-])(" names ")($|[^A-Za-z0-9-])" }
FNR == 1 { section = "" }
/^[^ \t#]/ && (/^\[/ || FILENAME !~ /fw$/) { section = $0 }
{
  text = $0
  if (FILENAME ~ /^priv/) { text = FILENAME ~ /keys$/ ? $(NF) : $1; section = "" }
}
text ~ known { print "line " FILENAME "\t" section "\t" text }' "$@"
