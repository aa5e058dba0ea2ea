# Remove a guest's lock if it is one of the given locks and no task is using the guest.
# The exit status is not 0 if a lock could not be removed.
#
# A task appears in the task list before it sets a lock. So if there is no task, the lock has no holder, and a task that
# starts later fails on the old lock. Console sessions are tasks too, but change nothing. One backup task can cover many
# guests: on a VM it holds only the lock "backup", and on a container also the locks for its own snapshot, vzdump.
# A manual mount, fstrim or import sets a lock without a task. The new guest of a clone operation is locked like a guest
# that is being created.
#
# $1             qm or pct
# $2             the directory of the configuration, below /etc/pve/local
# $3             the VMID
# $4 ...         the locks that may be removed
# CONSOLE_TASKS  the types of the console tasks, separated by "|"
# REFUSED        the exit status of a refusal
# If the calling script has set $own_snapshot to an incomplete snapshot, the lock belongs to that snapshot.
# Functions: live_tasks

set -u
program=$1 directory=$2 id=$3
shift 3
conf=/etc/pve/local/$directory/$id.conf
lock=$(sed -n '/^\[/q; s/^lock: //p' "$conf")
refuse() { echo "$1"; exit "$REFUSED"; }
for removable_lock; do
  [ "$removable_lock" = "$lock" ] || continue
  tasks=$(live_tasks) || refuse "the list of running tasks could not be read"
  tasks=$(echo "$tasks" | grep -vE ":($CONSOLE_TASKS):")
  many=no
  case $lock in
  backup) many=yes ;;
  snapshot*)
    ! grep -q '^\[vzdump]' "$conf" || many=yes
    [ -z "${own_snapshot:-}" ] ||
      [ -z "$(sed -n "/^\[$own_snapshot]/,/^\[/s/^snapstate: //p" "$conf")" ] || many=no ;;
  mounted)
    ! mountpoint -q "/var/lib/lxc/$id/rootfs" || refuse "CT $id is mounted; unmount it first: pct unmount $id" ;;
  clone) many=clone ;;
  create)
    many=clone
    ! pgrep -f "qm importovf $id( |\$)" >/dev/null || refuse "qm importovf is still running for VM $id" ;;
  fstrim)
    ! pgrep -f "pct fstrim $id( |\$)" >/dev/null || refuse "pct fstrim is still running for CT $id" ;;
  esac
  case $many:$lock:$tasks in
  *":$id:"* | yes:*:vzdump::* | clone:*:qmclone:* | clone:*:vzclone:*) refuse "a task is still using guest $id" ;;
  esac
  "$program" unlock "$id"
done
