# Add keys to the cluster-wide authorized_keys, unless they are already there.
#
# $1...        the lines to add
# SINGLE_READ  the command that reads a file in /etc/pve

set -u
umask 077
file=/etc/pve/priv/authorized_keys
# Read the complete file, unless it does not exist: a key that is dropped is locked out of every node.
# shellcheck disable=SC2086 # SINGLE_READ is a command with arguments.
read_keys() { timeout 5 $SINGLE_READ if="$file" 2>/dev/null; }
before=$(read_keys) || timeout 5 test ! -e "$file" || exit 1
# A newly created file can appear empty for up to a second.
if [ -z "$before" ] && timeout 5 test -e "$file"; then sleep 1.1; before=$(read_keys) || exit 1; fi
after=$before
for line in "$@"; do
  key=$(printf %s "$line" | cut -d ' ' -f 1-2)
  case $after in *"$key"*) ;; *) after="${after:+$after
}$line" ;; esac
done
[ "$after" != "$before" ] || exit 0
printf '%s\n' "$after" >"$file.pvefleet" && timeout 5 mv -T "$file.pvefleet" "$file" && exit
rm -f "$file.pvefleet"
exit 1
