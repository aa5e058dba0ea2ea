# shellcheck shell=sh
# Functions that capture the calls of programs on a node. record.py appends the sources to run.
#
# $1        the output directory
# slowdown  the factor for the timeouts inside the sources; 1 by default
# PROGRAMS  the programs whose calls are captured

captures=${1:?usage: sh SCRIPT DIRECTORY}
mkdir -p "$captures" && captures=$(cd "$captures" && pwd) && work=$(mktemp -d) && mkdir "$work/bin" || exit
trap 'rm -rf "$work"' EXIT
export LC_ALL=C.UTF-8 TZ=UTC slowdown="${slowdown:-1}" NODE_PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
PATH=$NODE_PATH

cat >"$work/capture" <<'END'
#!/bin/sh
PATH=$NODE_PATH program=${0##*/} number=1
line=$program
for argument; do
  case $argument in
  '' | *[!A-Za-z0-9_@%+=:,./-]*) argument=$(printf "'%s'" "$argument" | sed -z "s/'/'\\\\''/g; s/^'\\\\'//; s/\\\\''\$//") ;;
  esac
  line="$line $argument"
done
set -C
until { printf '%s\n' "$line" >"$CAPTURE_TO/$program-$number.cmd"; } 2>/dev/null; do
  [ "$number" -lt 1000 ] || exit 126
  number=$((number + 1))
done
file=$CAPTURE_TO/$program-$number
"$program" "$@" >"$file.out" 2>"$file.err"
status=$?
cat "$file.out"
cat "$file.err" >&2
[ -s "$file.err" ] || rm "$file.err"
[ "$status" = 0 ] || echo "$status" >"$file.rc"
exit "$status"
END
chmod +x "$work/capture"
for program in $PROGRAMS; do
  ! command -v "$program" >/dev/null || ln -s ../capture "$work/bin/$program"
done

# Run the shell text $2. Save its calls in the directory $1, and its own output there as "answer".
record() {
  mkdir -p "$captures/$1"
  CAPTURE_TO=$captures/$1 PATH=$work/bin:$PATH _answers=$work/ timeout 150 sh -c "_source() {
$2
}
_source" </dev/null >"$captures/$1/answer" 2>"$captures/$1/answer-errors"
  echo $? >"$captures/$1/answer-status"
}
