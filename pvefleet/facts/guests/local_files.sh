# List the ISO images and snippets on the non-shared directory storages.
#
# The storage "local" exists even if storage.cfg does not define it.
#
# SINGLE_READ      the command that reads a file in /etc/pve
# DIRECTORY_TYPES  the types of storage that are a directory of the node

config=
[ ! -e /etc/pve/storage.cfg ] || config=$($SINGLE_READ if=/etc/pve/storage.cfg) || exit
printf '%s\n' "$config" | awk -v types=" $DIRECTORY_TYPES " '
  function flush() {
    if (id != "" && listed && path != "") print id, path "/" dirs["iso"], path "/" dirs["snippets"]
    id = path = ""; dirs["iso"] = "template/iso"; dirs["snippets"] = "snippets"
  }
  /^[^ \t#]+:/ { flush(); id = $2; defined[id]; listed = index(types, " " substr($1, 1, length($1) - 1) " ") }
  $1 == "path" { path = $2 }
  ($1 == "shared" || $1 == "disable") && $2 != "0" { listed = 0 }
  $1 == "content-dirs" {
    for (n = split($2, pairs, ","); n; n--) { split(pairs[n], pair, "="); dirs[pair[1]] = pair[2] }
  }
  END { flush(); if (!("local" in defined)) { id = "local"; path = "/var/lib/vz"; listed = 1; flush() } }
' | while read -r storage iso snippets; do
  for content in "iso $iso" "snippets $snippets"; do
    volume="$storage:${content%% *}/%f\n" directory=${content#* }
    [ ! -d "$directory" ] || find -L "$directory" -maxdepth 1 -type f \
      \( -perm /111 -printf "executable $volume" -o -printf "file $volume" \) || exit
  done
  echo "storage $storage"
done
