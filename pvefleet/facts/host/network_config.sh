# Print the options that define the interfaces, from the current and the pending network configuration.
#
# Other options never leave the node, because hooks and wireless settings may contain secrets.
# "#in" names the file of the following lines.
#
# CONFIG_FILE   the current configuration
# PENDING_FILE  the configuration with the changes that were not applied yet
# shellcheck disable=SC2162 # `read` without -r joins continued lines.

show() {
  [ -f "$1" ] && [ ${#2} -lt 5 ] || return 0
  echo "#in $1"
  while read key value || [ -n "$key" ]; do
    case $value in *[[:blank:]]'#'*) value="${value%%[[:blank:]]#*} #" ;; esac
    case $key in
    source) for file in $value; do show "$file" "$2+"; done; echo "#in $1" ;;
    source-directory)
      # shellcheck disable=SC2231 # the value may be a pattern
      for file in $value/*; do case ${file##*/} in *[!A-Za-z0-9_-]*) ;; *) show "$file" "$2+" ;; esac; done
      echo "#in $1" ;;
    auto | allow-* | iface | vlan | mapping | address | slaves | bridge[-_]ports | bond[-_]slaves | bond[-_]ports | \
    ovs[-_]type | ovs[-_]ports | ovs[-_]bonds | ovs[-_]bridge | vlan[-_]raw[-_]device | link[-_]type | vxlan[-_]id | \
    bond[-_]master | tunnel[-_]mode | vrf[-_]table) printf '%s %s\n' "$key" "$value" ;;
    esac
  done <"$1" || exit
}
[ -d /etc/network ] || exit 0
cd /etc/network || exit
[ ! -f "$CONFIG_FILE" ] || { echo '#current'; show "$CONFIG_FILE" ''; }
[ -f "$PENDING_FILE" ] || exit 0
cmp -s "$CONFIG_FILE" "$PENDING_FILE" || { echo '#pending'; show "$PENDING_FILE" ''; }
