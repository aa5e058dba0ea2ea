# Move guest configurations between nodes. A failure is recorded for its guest and does not stop the others.
#
# A node that has rejoined keeps its remaining guests. The membership is checked again before each move: a node needs
# seconds between rejoining and starting its guests, while the move follows the check immediately.
#
# $1            the node that must still be offline, or empty
# $2...         six arguments for each guest: the source node, the target node, the path of the configuration below a
#               node's directory, the suffix of the guest's task records, its HA resource ID or an empty string, and
#               "OPTION: VOLUME" for each disk that gets another volume
# FOLDER        the directory of the task records
# MOVE_SECONDS  the timeout of each move
# REFUSED       the exit status if the node has rejoined before the first move
# Needs RECORD_FUNCTION and held.

set -u
cd /etc/pve/nodes || exit
offline_node=$1 moved=
shift
is_offline() {
  [ -z "$offline_node" ] ||
    timeout 5 grep -q "\"$offline_node\": *{ *\"id\": *[0-9]*, *\"online\": *0[ ,}]" ../.members
}
# This comes before the move, so that the guest is never on its new node with the volumes of the other node.
attach() {
  [ -n "$disks" ] || return 0
  # shellcheck disable=SC2016 # The program is awk's.
  timeout "$MOVE_SECONDS" awk -v disks="$disks" '
    BEGIN { for (n = split(disks, word); n > 0; n -= 2) volume[word[n - 1]] = word[n] }
    /^\[/ { is_section = 1 }
    !is_section && ($1 in volume) { sub(/^[^,]*/, $1 " " volume[$1]) }
    { print }' "$from" >"$from.tmp.$$" && mv -f "$from.tmp.$$" "$from"
}
while [ $# -ge 6 ]; do
  from=$1/$3 to=$2/$3 name=$4 sid=$5 disks=$6
  shift 6
  [ -e "$from" ] || continue
  # Skip a guest whose disks were not rolled back successfully.
  [ ! -e "$FOLDER/back-$name" ] || continue
  if ! is_offline; then
    echo "$offline_node has rejoined the cluster"
    [ -n "$moved" ] || exit "$REFUSED"
    exit 1
  fi
  if held "$sid"; then
    echo "HA still manages $sid, so $from was not moved"
    [ -e "$FOLDER/take-$name/exit" ] ||
      { note "take-$name" && echo "HA still manages $sid" >"$FOLDER/take-$name/log"; }
    echo 1 >"$FOLDER/take-$name/exit"
    failed=1
    continue
  fi
  # mv -n also exits with 0 if it has moved nothing, so check the result.
  output=$({ attach && timeout "$MOVE_SECONDS" mv -n "$from" "$to"; } 2>&1)
  moved=yes
  [ ! -e "$to" ] || continue
  echo "could not move $from${output:+: $output}"
  note "take-$name" && echo "could not move the configuration file${output:+: $output}" >"$FOLDER/take-$name/log"
  echo 1 >"$FOLDER/take-$name/exit"
  failed=1
done
exit "${failed:-0}"
