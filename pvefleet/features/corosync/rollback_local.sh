# The part of rollback.sh for a link that was added to the local files of a cluster without quorum.
#
# The previous links are dead, so a quorate node keeps the new file. Any other node returns to the exact file in
# /etc/pve. A higher version would differ from the read-only /etc/pve, and from the nodes that never got the change.
# shellcheck disable=SC2154 # rollback.sh sets the variables.

holds() { timeout 5 cmp -s "$FOLDER/$2" "$1"; }
roll_back_local_file() {
  ! holds "$local_conf" revert || finish unchanged "not needed, the configuration was not changed"
  # A node that has just booted needs time to find the other nodes.
  until all_members_run "$new_version" && writable; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || break
    sleep 1
  done
  holds "$local_conf" new || finish superseded "not needed, another configuration is in place"
  holds "$cluster_conf" revert || finish kept "not done, /etc/pve is unreadable or no longer has the previous file"
  if all_members_run "$new_version"; then
    # Otherwise, the next edit of /etc/pve/corosync.conf would drop the only working link.
    timeout 5 cp "$FOLDER/new" "$cluster_conf.new.$(uname -n)" &&
      timeout 30 mv -T "$cluster_conf.new.$(uname -n)" "$cluster_conf"
  fi
  timeout 5 corosync-quorumtool -s >/dev/null 2>&1
  # 1 means that corosync is not running, and 2 that the node is not quorate. A timeout proves neither.
  case $? in
  [12]) ;;
  *) finish kept "not done, this node could lose quorum without version $new_version" ;;
  esac
  record restoring
  (umask 022; cp "$FOLDER/revert" "$local_conf.pvefleet") && sync "$local_conf.pvefleet" &&
    mv -T "$local_conf.pvefleet" "$local_conf" || exit 1
  timeout 20 corosync-cfgtool -R >/dev/null 2>&1 || log "the corosync reload failed"
  finish restored "the new link has not restored quorum, restored the previous configuration"
}
