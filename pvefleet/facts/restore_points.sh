# List every backup on the backup storages that this node may use, and the state of each backup server's secrets.
#
# The storages are listed in parallel, so that any number of hung storages costs one timeout. The listings are written
# to files, because an unkillable process would keep a pipe open. vzdump names its files in the node's own time zone.
# A backup server reads the manifest of every snapshot that it lists, so VMIDS and ONCE limit its work.
#
# VMIDS            the guests whose snapshots a backup server lists; empty for all guests
# ONCE             if not empty, only one node lists a backup server, and the others ask it for an unused VMID
# LIST_SECONDS     the timeout for a storage, before it is scaled by the node's load
# SERVER_SECONDS   the same for a backup server
# SINGLE_READ      the command that reads a file in /etc/pve
# ASSIGN_STORAGES  the awk program that prints the backup storages
# Functions: there, read_online_members (sets $online)

unset TZ
unused_vmid=999999999
cd /etc/pve || exit 3
own=$(readlink local) && own=${own#nodes/} && [ -n "$own" ] || exit 3
config=$(there . storage.cfg; $SINGLE_READ if=storage.cfg) || exit 3
plan=$(printf '%s\n' "$config" | awk -v own="$own" -v details=1 "$ASSIGN_STORAGES") || exit 3
online=
read_online_members
lister=$(printf '%s\n' "$online" | head -n 1)
work=${_answers:?}restore-points.d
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
  seconds=$LIST_SECONDS filters=all
  if [ "$2" = pbs ]; then
    secrets "$1"
    seconds=$SERVER_SECONDS filters=${VMIDS:-all}
    [ -z "$ONCE" ] || [ "${lister:-$own}" = "$own" ] || filters=$unused_vmid
  fi
  # shellcheck disable=SC2016,SC2086
  timeout -k 1 $((seconds * ${slowdown:-1})) sh -c 'for vmid; do
    [ "$vmid" = all ] && filter= || filter="--vmid $vmid"
    json=$(pvesh get "$0" --content backup --output-format json $filter) || exit
    printf "content %s\n" "$(printf "%s\n" "$json" | tail -n 1)"
  done' "/nodes/$own/storage/$1/content" $filters >"$1.json" 2>"$1.error"
  case $? in
  0) if [ "$filters" = "$unused_vmid" ]; then echo delegated; else cat "$1.json"; fi ;;
  124 | 137) echo "error the listing timed out" ;;
  *) echo "error $(grep -v '^Use of uninit' "$1.error" | head -n 1)" ;;
  esac
}
outputs=
while read -r action name type shared; do
  case $action in
  disabled) echo "disabled $name" ;;
  list) outputs="$outputs $name.out"; list "$name" "${type:-dir}" "${shared:-0}" >"$name.out" </dev/null & ;;
  esac
done <<EOF
$plan
EOF
wait
# shellcheck disable=SC2086
[ -z "$outputs" ] || cat $outputs
