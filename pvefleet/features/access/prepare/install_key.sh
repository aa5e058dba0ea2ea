# Add a key to a user's local key file, make sshd read that file first, and arm a timer that reverts sshd's setting.
#
# $1              the user
# $2              the new value of AuthorizedKeysFile
# stdin           the public key
# KEYS_DIR, KEYS  the directory of the local key files, and their name as sshd lists it
# DROP_IN         the sshd configuration file to write
# RESTORE         shell code that restores the previous DROP_IN
# REVERT_UNIT, REVERT_SECONDS  the name and the delay of the timer
# Needs arm_revert_timer.

set -eu
user=$1 files=$2
key=$(cat)
key_file=$KEYS_DIR/authorized_keys.$user
undo() { eval "$RESTORE"; }
umask 022
mkdir -p "$KEYS_DIR" /etc/ssh/sshd_config.d
umask 077
new_keys=$(mktemp "$KEYS_DIR/.new.XXXXXX")
[ ! -e "$key_file" ] || cat "$key_file" >"$new_keys"
grep -qxF "$key" "$new_keys" || printf '%s\n' "$key" >>"$new_keys"
sync "$new_keys"
mv "$new_keys" "$key_file"
rm -f "$DROP_IN.before"
[ ! -e "$DROP_IN" ] || cp -p "$DROP_IN" "$DROP_IN.before"
umask 022
printf '# Kept by pvefleet: logins work although /etc/pve does not.\nAuthorizedKeysFile %s\n' "$files" >"$DROP_IN.new"
sync "$DROP_IN.new"
mv "$DROP_IN.new" "$DROP_IN"
if ! output=$(sshd -t 2>&1); then undo; echo "sshd -t: $output" >&2; exit 3; fi
first_file=$(sshd -T -C user="$user",host=localhost,addr=127.0.0.1 | sed -n 's/^authorizedkeysfile \([^ ]*\).*/\1/p')
if [ "$first_file" != "$KEYS" ]; then
  undo
  echo "$DROP_IN has no effect: sshd_config has no Include before AuthorizedKeysFile," \
    "or a Match block overrides the setting" >&2
  exit 3
fi
if ! arm_revert_timer "$REVERT_UNIT" "$REVERT_SECONDS" /bin/sh -c "$RESTORE; systemctl reload ssh"; then
  undo; echo "could not start the automatic revert timer" >&2; exit 3
fi
systemctl reload ssh
