# List the backups on the backup storages that this node may use, and the state of each backup server's secrets.
#
# The storages are listed in parallel, so that any number of hung storages costs one timeout. The listings are written
# to files, because an unkillable process would keep a pipe open. vzdump names its files in the node's own time zone.
#
# SOURCE           the name of the source
# VMIDS            the guests whose snapshots a backup server lists; empty for all guests
# ONCE             "shared": only one node lists a shared storage, and the others do not access it
#                  "servers": only one node lists a backup server, and the others ask it for an unused VMID
# REDUCE           the Python program that shortens a listing; empty to print all of it
# CACHE            the directory in which to keep the listings; empty to list every time
# LIST_SECONDS     the timeout for a storage, before it is scaled by the node's load
# SERVER_SECONDS   the same for a backup server
# SINGLE_READ      the command that reads a file in /etc/pve
# ASSIGN_STORAGES  the awk program that decides which node lists each storage
# Functions: there, read_online_members (sets $online)

unset TZ
unused_vmid=999999999
cd /etc/pve || exit 3
own=$(readlink local) && own=${own#nodes/} && [ -n "$own" ] || exit 3
config=$(there . storage.cfg; $SINGLE_READ if=storage.cfg) || exit 3
online=
read_online_members
# shellcheck disable=SC2086,SC2116 # joins the lines
online=$(echo ${online:-$own})
[ "$ONCE" = shared ] && listers=$online || listers=$own
plan=$(printf '%s\n' "$config" | awk -v own="$own" -v listers="$listers" "$ASSIGN_STORAGES") || exit 3
work=${_answers:?}$SOURCE.d
mkdir "$work" && cd "$work" || exit 3
secrets() {
  file=/etc/pve/priv/storage/$1
  [ -e "$file.pw" ] || echo no-password
  printf '%s\n' "$config" | awk -v name="$1" '/^[a-z]/ { here = $2 == name }
    here && $1 == "encryption-key" { print "expects-key" }'
  [ ! -e "$file.enc" ] || echo "key $(sed -n 's/.*"fingerprint" *: *"\([0-9a-fA-F:]*\)".*/\1/p' "$file.enc")"
}
list() {
  echo "storage $1 $2 $3"
  echo "time $(date +%s)"
  seconds=$LIST_SECONDS filters=all
  if [ "$2" = pbs ]; then
    secrets "$1"
    seconds=$SERVER_SECONDS filters=${VMIDS:-all}
    [ "$ONCE" != servers ] || [ "${online%% *}" = "$own" ] || filters=$unused_vmid
  fi
  # shellcheck disable=SC2016,SC2086
  timeout -k 1 $((seconds * ${slowdown:-1})) sh -c 'for vmid; do
    [ "$vmid" = all ] && filter= || filter="--vmid $vmid"
    pvesh get "/nodes/localhost/storage/$0/content" --content backup --output-format json $filter >"$0.$vmid" || exit
  done' "$1" $filters >"$1.error" 2>&1
  case $? in
  0) for vmid in $filters; do print_content "$vmid" <"$1.$vmid"; done ;;
  124 | 137) echo "error the listing timed out" ;;
  *) echo "error $(grep -v '^Use of uninit' "$1.error" | head -n 1)" ;;
  esac
}
print_content() {
  if [ "$1" = "$unused_vmid" ]; then echo delegated
  elif [ -z "$REDUCE" ]; then printf 'content %s\n' "$(tail -n 1)"
  else python3 -IS -c "$REDUCE" 2>/dev/null || echo "error the output of pvesh could not be parsed"
  fi
}
is_cached() {
  [ -n "$CACHE" ] && [ -s "$CACHE/$1.out" ] || return
  minutes=60
  ! grep -q '^error ' "$CACHE/$1.out" || minutes=15
  [ -n "$(find "$CACHE/$1.out" -mmin "-$minutes")" ]
}
refresh() {
  list "$@" >"$1.out"
  [ -z "$CACHE" ] || { mkdir -p "$CACHE" && cp "$1.out" "$CACHE/.$1.$$" && mv "$CACHE/.$1.$$" "$CACHE/$1.out"; }
}
outputs=
while read -r action name type shared; do
  case $action in
  disabled) echo "disabled $name" ;;
  delegated) [ "$ONCE" != shared ] || echo "delegated $name" ;;
  list)
    if is_cached "$name"; then outputs="$outputs $CACHE/$name.out"
    else outputs="$outputs $name.out"; refresh "$name" "$type" "$shared" </dev/null &
    fi ;;
  esac
done <<EOF
$plan
EOF
wait
# shellcheck disable=SC2086
[ -z "$outputs" ] || cat $outputs
