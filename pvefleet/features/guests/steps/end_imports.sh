# End the matching imports and the receives into the given datasets, and wait until they are gone.
#
# The datasets of the imports' children are added, because an import may have chosen another name. A rollback or destroy
# that has already started is left to finish. import_commands.py explains the order of the signals.
#
# $1              the pattern of the imports
# $2 ...          the datasets
# PROGRAM_PREFIX  the pattern for what precedes a program's name in a command line
# WAIT_SECONDS    the timeout
# Functions: list_processes (its fragment sets $proc)
# shellcheck disable=SC1007 # "name= other=" assigns empty values.

pattern=$1
shift
datasets=" $* " waited=0
matching() { printf '%s\n' "$processes" | grep -E "^[0-9]+ $1"; }
while :; do
  processes=$(list_processes) || { echo "could not list the processes"; exit 1; }
  imports=$(matching "$pattern" | cut -d ' ' -f 1 | tr '\n' ' ')
  receives= pending=${imports:+pvesm import}
  while read -r pid command; do
    # shellcheck disable=SC2015
    [ -n "$pid" ] && read -r _ _ _ parent _ 2>/dev/null <"${proc:?}/$pid/stat" || continue
    dataset=${command##* }
    dataset=${dataset%@*}
    case " $imports" in *" $parent "*) datasets="$datasets$dataset " ;; esac
    case $datasets in *" $dataset "*) pending=$command ;; *) continue ;; esac
    case $command in *"zfs rec"*) receives="$receives $pid" ;; esac
  done <<END
$(matching "${PROGRAM_PREFIX}zfs (recv|receive|(rollback|destroy) -r --) ")
END
  for pid in $imports; do kill -STOP "$pid" 2>/dev/null; done
  for pid in $receives $imports; do kill -9 "$pid" 2>/dev/null && echo "ended process $pid"; done
  if [ -z "$pending" ] && [ -n "${datasets#  }" ]; then
    # shellcheck disable=SC2046,SC2086
    pending=$(zfs list -H -o name $(printf '%s/%%recv ' $datasets) 2>/dev/null)
  fi
  [ -n "$pending" ] || exit 0
  [ "$waited" -lt "$WAIT_SECONDS" ] || { echo "still present after $waited s: $pending"; exit 1; }
  waited=$((waited + 1))
  sleep 1
done
