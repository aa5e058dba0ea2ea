# Check that a volume exists. The name of a logical volume is /dev/GROUP/NAME, and any other name is a ZFS dataset.

exists() {
  case $1 in
  /dev/*)
    local path="${1#/dev/}"
    lvs --reportformat json -o lv_name "${path%/*}" 2>/dev/null | grep -qF "\"${path#*/}\""
    ;;
  *) zfs list -H -o name "$1" >/dev/null 2>&1 ;;
  esac
}
