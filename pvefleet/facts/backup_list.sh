# List the newest backups on the backup storages that are assigned to this node.
#
# The storages are listed in parallel, so that any number of hung storages costs one timeout. The listings are written
# to files, because an unkillable process would keep a pipe open.
#
# CACHE            the directory in which to keep the listings; empty to list every time
# LIST_SECONDS     the timeout for a storage, before it is scaled by the node's load
# SERVER_SECONDS   the same for a backup server
# SINGLE_READ      the command that reads a file in /etc/pve
# ASSIGN_STORAGES  the awk program that decides which node lists each storage
# KEEP_NEWEST      the awk program that selects the newest backups
# USABLE_ROWS      the Python program that converts a backup server's listing
# Functions: there, read_online_members (sets $online)

echo "zone $(unset TZ; date +%z)"
cd /etc/pve || exit 3
own=$(readlink local) && own=${own#nodes/} && [ -n "$own" ] || exit 3
online=
read_online_members
config=$(there . storage.cfg; $SINGLE_READ if=storage.cfg) || exit 3
# shellcheck disable=SC2086,SC2116 # joins the lines
plan=$(printf '%s\n' "$config" |
  awk -v own="$own" -v online="$(echo $online)" -v details=1 "$ASSIGN_STORAGES") || exit 3
work=${_answers:?}backup-list.d
mkdir "$work" && cd "$work" || exit 3
list() {
  began=$(date +%s) seconds=$LIST_SECONDS
  if [ "$2" = pbs ]; then
    seconds=$SERVER_SECONDS
    timeout -k 1 $((seconds * ${slowdown:-1})) \
      pvesh get "/nodes/$own/storage/$1/content" --content backup --output-format json >"$1.json" 2>"$1.error" &&
      python3 -IS -c "$USABLE_ROWS" <"$1.json" >"$1.rows" 2>/dev/null
  else
    timeout -k 1 $((seconds * ${slowdown:-1})) pvesm list "$1" --content backup >"$1.rows" 2>"$1.error"
  fi
  case $? in
  0) awk "$KEEP_NEWEST" "$1.rows" && echo "listed $1 $began" && return ;;
  124 | 137) echo "pvesm list timed out" >"$1.error" ;;
  esac
  printf 'unread %s\nerror %s %s\n' "$1" "$1" "$(head -n 1 "$1.error")"
}
is_cached() {
  [ -n "$CACHE" ] && [ -s "$CACHE/$1" ] || return
  minutes=60
  ! grep -q '^unread ' "$CACHE/$1" || minutes=15
  [ -n "$(find "$CACHE/$1" -mmin "-$minutes")" ]
}
refresh() {
  list "$@" >"$1.out"
  [ -z "$CACHE" ] || { mkdir -p "$CACHE" && cp "$1.out" "$CACHE/.$1.$$" && mv "$CACHE/.$1.$$" "$CACHE/$1"; }
}
names=
while read -r action name type _; do
  if [ "$action" != list ]; then echo "$action $name"
  elif is_cached "$name"; then cat "$CACHE/$name"
  else names="$names $name.out"; refresh "$name" "$type" </dev/null &
  fi
done <<EOF
$plan
EOF
wait
# shellcheck disable=SC2086
[ -z "$names" ] || cat $names
