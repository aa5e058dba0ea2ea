# Remove a former member's SSH keys from /etc/pve, and its directory unless that contains guest configurations.
#
# $1           the node's name in the cluster
# SINGLE_READ  the command that reads a file in /etc/pve

set -u
umask 077
name=$1 directory=/etc/pve/nodes/$1
if [ -d "$directory" ]; then
  guests=$(find "$directory" -name '*.conf' '(' -path '*/qemu-server/*' -o -path '*/lxc/*' ')') || exit 1
  if [ -z "$guests" ]; then
    # rmdir fails on a non-empty directory, which protects a guest configuration that has appeared since the check.
    for guest_directory in "$directory/qemu-server" "$directory/lxc"; do
      [ ! -d "$guest_directory" ] ||
        { find "$guest_directory" -type f ! -name '*.conf' -delete; rmdir "$guest_directory"; } || exit 1
    done
    rm -r "$directory"
  else
    echo "$directory was kept because it contains guest configurations"
  fi
fi
without() {
  # without FILE PROGRAM: filter FILE through an awk program. FILE is replaced atomically, or left unchanged.
  [ -f "$1" ] || return 0
  # shellcheck disable=SC2086 # SINGLE_READ is a command with arguments.
  content=$(timeout 5 $SINGLE_READ if="$1") && [ -n "$content" ] || return 1
  # shellcheck disable=SC2015
  printf '%s\n' "$content" | awk -v name="$name" "$2" >"$1.pvefleet" && [ -s "$1.pvefleet" ] ||
    { rm -f "$1.pvefleet"; return 1; }
  if cmp -s "$1" "$1.pvefleet"; then rm -f "$1.pvefleet"; else mv -T "$1.pvefleet" "$1"; fi
}
# shellcheck disable=SC2016
without /etc/pve/priv/authorized_keys '$(NF) != "root@" name'
# The IP address of the node has a separate line with the same key. Keep that line if a cloned node shares the key.
# shellcheck disable=SC2016
without /etc/pve/priv/known_hosts '
  function own(all,   names, i) {
    split(all, names, ",")
    for (i in names) if (tolower(names[i]) == tolower(name)) return 1
    return 0
  }
  { line[NR] = $0; who[NR] = $1; key[NR] = $2 " " $3 }
  own($1) { gone[$2 " " $3] = 1; next }
  $1 !~ /^[0-9A-Fa-f]*[.:][0-9A-Fa-f.:]*$/ { shared[$2 " " $3] = 1 }
  END {
    for (i = 1; i <= NR; i++)
      if (!own(who[i]) && !(gone[key[i]] && !shared[key[i]])) { print line[i]; left = 1 }
    if (!left) print ""
  }'
