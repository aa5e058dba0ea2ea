"""Progress lines for the restore or verification of an archive whose native program prints none."""

# tar and the decompressors print no progress, so the position in the open archive is reported in the format of vma.
SHELL_FUNCTIONS = """\
report_progress() {
  began=$(date +%s)
  while sleep 3 >/dev/null 2>&1 && kill -0 $$; do
    for pid in $(pgrep -x 'zstd|gzip|lzop|bzip2|tar|vma|cstream'); do
      fd=$(find "/proc/$pid/fd" -lname "*/${1##*/}" -printf %f -quit)
      [ -n "$fd" ] && read -r _ bytes <"/proc/$pid/fdinfo/$fd" || continue
      echo "progress $((bytes * 100 / $2))% (read $bytes bytes, duration $(($(date +%s) - began)) sec)"
      break
    done
  done 2>/dev/null
}
reporter=
start_progress() { [ "$2" = 0 ] || { report_progress "$@" & reporter=$!; }; }
stop_progress() { [ -z "$reporter" ] || kill "$reporter" 2>/dev/null; }
"""
"""``start_progress VOLID BYTES`` reports on the archive until ``stop_progress``. With 0 bytes, it reports nothing."""
