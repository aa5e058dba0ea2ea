# Print the directories in /etc/pve/nodes, and each line of the configuration that names a node. It has no arguments.
#
# A line is sent only if it is a header or a list of nodes. Of any other line, only the number and the names are sent.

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
/^[^ \t#]/ && FILENAME !~ /fw$/ { section = "" }
FILENAME !~ /^(priv|datacenter|user)/ && match($0, /^\[[A-Za-z0-9_. -]+\]|^[a-z-]+: *[A-Za-z0-9_.:-]+$/) {
  if (/^\[/ || FILENAME !~ /fw$/) section = substr($0, 1, RLENGTH)
}
{ text = FILENAME ~ /^priv.*keys$/ ? $(NF) : FILENAME ~ /^priv/ ? $1 : $0 }
text !~ known { next }
FILENAME ~ /^priv/ { is_allowed = FILENAME ~ /hosts$/ || text ~ "^root@(" names ")$" }
FILENAME !~ /^priv/ { is_allowed = text == section || /^[ \t]+(nodes?|target|source) +[A-Za-z0-9:,; -]+$/ }
!is_allowed {
  found = ""
  for (n = split(text, words, /[^A-Za-z0-9-]+/); n; n--) if (words[n] ~ "^(" names ")$") found = " " words[n] found
  text = "line " FNR " names" found
}
{ print "line " FILENAME "\t" section "\t" text }' "$@"
