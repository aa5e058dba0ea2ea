# Print the state of each disk, and query its SMART health without waking it.
#
# Only SATA, SAS and NVMe disks are queried, which leaves out RAID controllers, SAN LUNs and virtual SCSI disks.
# A container sees the disks of its host in /sys, but has no device files for them.
# Three things would wake a disk despite "-n standby": smartctl's detection of the device type, a USB bridge that cannot
# report the power mode, and opening a disk that the kernel has suspended.
# With native NVMe multipath, "device" is the subsystem, which has no state but links to its controllers.
#
# A query restarts the standby timer of some hard disks. The last answer is therefore reused while the disk has no I/O,
# for up to 6 hours. The longest standby timer of an ATA disk is 5.5 hours.
#
# MARKER_PREFIX  the start of the paths of the saved answers
# Functions: probe (sets $answer)
# shellcheck disable=SC1007 # "name= other=" assigns empty values.
# shellcheck disable=SC2094 # The variables have the names of the files that they are read from.

unsaved= answer=
IFS=. read -r now _ </proc/uptime
query() {
  saved=${MARKER_PREFIX}smart.$name rotational= io=
  read -r rotational <queue/rotational
  read -r io <stat
  if read -r expires saved_io <"$saved.io" && [ "$saved_io" = "$io" ] && [ "$now" -lt "$expires" ] &&
    grep -q '"smart_status"' "$saved"; then
    probe "$name" sed '/^@probe /d' "$saved"
  else
    probe "$name" smartctl -j -H -A -n standby "$@" "/dev/$name"
    [ "$rotational" = 1 ] && true >"$saved" && echo "$((now + 6 * 3600)) $io" >"$saved.io" &&
      unsaved="$unsaved $answer=$saved"
  fi
}
save_answers() {
  wait
  for pair in $unsaved; do cp "${pair%%=*}" "${pair#*=}"; done
}
for link in /sys/block/sd* /sys/block/nvme*; do
  name=${link##*/} states= vendor= model= power= removable= size= transport=pcie
  cd -P "$link" || continue
  case $PWD in */session[0-9]*/* | */rport-* | */nvme*c[0-9]*n[0-9]*) continue ;; esac
  for device in device device/nvme[0-9]*; do
    read -r state <"$device/state" && states=${states:+$states,}$state
    read -r transport <"$device/transport"
  done
  case $states/$PWD in /*/nvme-subsystem/*) states=removed ;; esac
  read -r removable <removable
  read -r size <size
  read -r vendor <device/vendor
  read -r model <device/model
  read -r power <device/power/runtime_status
  case $removable/$states/$size in 1/offline/* | 1/*/0) continue ;; esac
  echo "$name ${states:-unknown}"
  case ,$states, in ,, | *,running,* | *,live,*) ;; *) continue ;; esac
  case $model in QEMU* | VBOX* | VMware* | Virtual*) continue ;; esac
  # shellcheck disable=SC2015
  [ "$transport" = pcie ] && [ -e "/dev/$name" ] || continue
  case $name/$vendor/$PWD in
  */usb[0-9]*) echo "skipped $name usb"; continue ;;
  nvme*) options='-d nvme' ;;
  "$name"/ATA/*) options='-d sat -i -l selftest' ;;
  */end_device-*) options='-d scsi' ;;
  *) echo "skipped $name raid"; continue ;;
  esac
  # shellcheck disable=SC2086
  if [ "$power" = suspended ]; then echo "skipped $name asleep"
  elif ! command -v smartctl >/dev/null; then echo "skipped $name no-smartctl"
  else query $options
  fi
done 2>/dev/null
save_answers
