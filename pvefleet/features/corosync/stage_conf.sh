# Store a new corosync.conf, its rollback file and the rollback script on a node, and validate the new file.
#
# $1         the config_version of the new file
# $2         the node IDs of all members
# $3         the number of connections that each member has to the others after a successful change
# stdin      the new file, a line with SEPARATOR, and the rollback file
# FOLDER     the directory to create or replace
# ROLLBACK   the text of rollback.sh
# Needs fired_path and test_conf.

set -eu
umask 077
staging=$FOLDER.new
rm -rf "$staging"
mkdir -p "$staging"
cat >"$staging/both"
sed "/^$SEPARATOR\$/,\$d" "$staging/both" >"$staging/new"
sed "1,/^$SEPARATOR\$/d" "$staging/both" >"$staging/revert"
rm "$staging/both"
printf 'version %s\nids %s\nlinks %s\n' "$1" "$2" "$3" >"$staging/plan"
fired_path >"$staging/fired-path"
rm -f "$(fired_path)"
printf '#!/bin/sh\n# %s\n%s' "Restores the previous corosync.conf if a change has partitioned this cluster." \
  "$ROLLBACK" >"$staging/script"
if test_conf "$staging/new" >"$staging/output" 2>&1; then
  echo ok >"$staging/test"
else
  mv "$staging/output" "$staging/test"
fi
[ -s "$staging/test" ] || echo refused >"$staging/test"
rm -f "$staging/output"
sync "$staging"/* "$staging"
rm -rf "$FOLDER"
mv -T "$staging" "$FOLDER"
sync "${FOLDER%/*}"
