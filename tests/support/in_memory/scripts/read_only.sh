#!/bin/sh
# Stands for a program that writes files, on a node without quorum: refuse if the last argument is in /etc/pve.
program=${0##*/}
for path; do :; done
case $path in /*) ;; *) path=$PWD/$path ;; esac
case $path in "${STAGE_NODE%/nodes/*}"/pve/* | "$STAGE_NODE"/local/*)
  [ "$program $1" != "rm -f" ] || [ -e "$path" ] || exit 0
  echo "$program: '$path': Permission denied" >&2
  exit 1 ;;
esac
PATH=/usr/bin:/bin exec "$program" "$@"
