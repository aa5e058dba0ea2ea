# Print this node's QDevice state. Then probe the QNetd server, and query it over SSH.
#
# The output of ssh may include a login banner, so every line that the server prints begins with "server".
#
# $1                 the address of the server; empty to print only the node's state
# PORT               the port of the server
# KEY_TRANSFER_FILE  the file that an interrupted setup leaves

set -u
export LC_ALL=C.UTF-8
server=$1
if command -v corosync-qdevice-net-certutil >/dev/null; then echo installed; fi
if [ -e /etc/corosync/qdevice/net/nssdb ] || [ -e "$KEY_TRANSFER_FILE" ]; then echo leftovers; fi
if systemctl is-active --quiet corosync-qdevice; then echo runs; fi
[ -n "$server" ] || exit 0
if ip -o addr show | grep -qF " $server/"; then echo is-server; fi
# shellcheck disable=SC2016
if timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$server" "$PORT" 2>/dev/null; then echo reaches; fi
if output=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=5 "root@$server" /bin/sh -s 2>&1 <<'END'
echo "server name $(uname -n)"
if command -v corosync-qnetd >/dev/null; then echo "server installed"; fi
if systemctl is-active --quiet corosync-qnetd; then echo "server runs"; fi
sort -u /sys/class/net/*/address | grep -v "^00:00:00:00:00:00" | sed "s/^/server card /"
for file in /etc/corosync/qnetd/nssdb/cluster-*.crt; do
  [ ! -e "$file" ] || echo "server signed $(basename "$file" .crt | sed "s/^cluster-//")"
done
corosync-qnetd-tool -l 2>/dev/null | sed "s/^/server said /"
exit 0
END
); then
  printf '%s\n' "$output"
  printf '%s\n' "$output" | sed -n 's/^server card //p' |
    timeout 5 grep -rilFf - --include='*.conf' /etc/pve/nodes | sed -n 's,.*/\([0-9]*\)\.conf$,guest \1,p'
else
  echo "refused $(printf '%s\n' "$output" | grep . | tail -n 1)"
fi
