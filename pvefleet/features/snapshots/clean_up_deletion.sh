# Remove the lock that a failed deletion of a snapshot has left, and repeat the deletion where that can succeed.
#
# The lock blocks backups and starts until it is removed. A partly deleted snapshot needs no lock. A lock that existed
# before belongs to another task and is kept.
#
# If a replication job lacks its own snapshot, Proxmox VE deletes no snapshot until the job has run. The plan runs the
# job first if it detects this. The script covers the other cases: disks that were not read, or a job that was created
# or a rollback that was done after planning. Each replication run rewrites the job's log. The script waits 180 s for
# that run to start, not to end, which covers the scheduler's one-minute cycle and other jobs. During that run the guest
# is locked, and the run that follows this task retries later.
#
# Proxmox VE destroys a disk's snapshot before it removes the disk from the configuration. If that write fails, every
# later deletion fails on the missing snapshot. Only this task knows that it destroyed the snapshot itself, so it
# finishes the deletion, with force if necessary.
#
# $1              the directory of the configuration, below /etc/pve/local
# $2              the replication jobs that may be run, separated by spaces
# $3 ...          the failed command: PROGRAM delsnapshot VMID NAME ...
# JOB_LOG_PREFIX  the path of a replication log, without the ID of the job
# PMXCFS_TIMEOUT  the seconds to wait for /etc/pve to become writable
# The task passes the exit status of the failed command in $said, and its log as standard output.
# Functions: unlock

directory=$1 jobs=$2 program=$3 id=$5 own_snapshot=$6 status=${said:?}
shift 2
error=$(tail -n 1 "/proc/$$/fd/1")
job=${error#*"needed by replication job '"} job=${job%%"'"*}
case "$error: $jobs " in *"run replication first:"*" $job "*)
  log=$JOB_LOG_PREFIX$job
  before=$(stat -c %y "$log") end=$(($(date +%s) + 180))
  pvesr schedule-now "$job"
  while [ "$(stat -c %y "$log")" = "$before" ] && [ "$(date +%s)" -lt "$end" ]; do sleep 1; done
  "$@" && exit
  status=$? error=$(tail -n 1 "/proc/$$/fd/1")
  case $error in
  *"run replication first") error="$error$(sed -n '$s/.* end replication job with error//p' "$log")" ;;
  esac ;;
esac
timeout=$PMXCFS_TIMEOUT attempt=first
end=$(($(date +%s) + timeout))
while :; do
  case $error in *"is locked"* | *"migration lock"*) exit "$status" ;; esac
  until [ -L /etc/pve/local ] && unlock "$program" "$directory" "$id" snapshot-delete; do
    [ "$(date +%s)" -lt "$end" ] || break 2
    sleep 1
  done
  state=$(sed -n "/^\[$own_snapshot]/,/^\[/s/^snapstate: //p" "/etc/pve/local/$directory/$id.conf")
  case $attempt:$state:$error in
  first:delete:*"'/etc/pve/"*) attempt=second ;;
  second:delete:*"could not find any snapshots to destroy"*) attempt=forced && set -- "$@" --force 1 ;;
  *) break ;;
  esac
  "$@" && exit
  status=$? error=$(tail -n 1 "/proc/$$/fd/1")
done
echo "$error"
exit "$status"
