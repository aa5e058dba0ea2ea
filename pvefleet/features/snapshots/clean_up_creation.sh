# Remove the lock and the incomplete snapshot that a failed `qm snapshot` or `pct snapshot` has left.
#
# Proxmox VE finishes a snapshot by writing the guest's configuration. If quorum was lost meanwhile, that write fails
# and leaves the lock and a snapshot that is on all disks but never becomes complete. Only this task knows that both are
# its own: nothing else can use a locked guest or a name that is taken. It therefore removes them as soon as /etc/pve is
# writable again, even if pvefleet no longer follows the task. The task keeps its failure, and a run that follows it
# retries. The deletion can fail too and leave a lock of its own, which is removed regardless of the result.
#
# $1              the directory of the configuration, below /etc/pve/local
# $2 ...          the failed command: PROGRAM snapshot VMID NAME ...
# PMXCFS_TIMEOUT  the seconds to wait for /etc/pve to become writable
# The task passes the exit status of the failed command in $said, and its log as standard output.
# Functions: unlock

directory=$1 program=$2 id=$4 own_snapshot=$5 status=${said:?}
error=$(tail -n 1 "/proc/$$/fd/1")
case $error in *"'/etc/pve/"*) ;; *) exit "$status" ;; esac
is_incomplete() {
  [ -n "$(sed -n "/^\[$own_snapshot]/,/^\[/s/^snapstate: //p" "/etc/pve/local/$directory/$id.conf")" ]
}
timeout=$PMXCFS_TIMEOUT tries=0 max_tries=5
end=$(($(date +%s) + timeout))
while [ ! -L /etc/pve/local ] || is_incomplete; do
  if [ -L /etc/pve/local ] && unlock "$program" "$directory" "$id" snapshot snapshot-delete; then
    [ "$tries" -lt "$max_tries" ] || break
    ! "$program" delsnapshot "$id" "$own_snapshot" || break
    tries=$((tries + 1))
  else
    [ "$(date +%s)" -lt "$end" ] || break
  fi
  sleep $((1 + 5 * tries))
done
echo "$error"
exit "$status"
