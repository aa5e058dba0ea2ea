#!/bin/sh
# Stands for a native program: send the command line to the test process, and run its reply. See shell.py.
call=${STAGE_REQUESTS%/*}/$$
# Another native program writes this input, and the test process answers only one call at a time.
[ "${0##*/} ${2-}" != "pvenode account" ] || { cat >"$call.input"; exec <"$call.input"; /bin/rm "$call.input"; }
printf '%s\0' "${0##*/}" "$@" >"$call.argv"
/usr/bin/mkfifo "$call"
echo $$ >"$STAGE_REQUESTS"
. "$call"
