# Have HA move a guest. Resend a lost command, and quote the CRM if it refuses.
#
# Run this script on the master node, because it reads the CRM's journal.
#
# $1              "migrate" or "relocate"
# $2              the resource ID
# $3              the target node's name in the cluster
# ATTEMPTS        how often the command is sent
# ACCEPT_SECONDS  the time that the CRM has to accept the command each time
# REFUSED         the exit status if the guest is not being moved

verb=$1 sid=$2 node=$3
rejected="command '$verb $sid $node' error"
for _ in $(seq "$ATTEMPTS"); do
  since=$(date +%s) tries=$ACCEPT_SECONDS
  ha-manager crm-command "$verb" "$sid" "$node"
  while [ "$tries" -gt 0 ]; do
    log_lines=$(journalctl -q --no-pager -o cat -u pve-ha-crm --since "@$since" | grep -e "${sid}[' ]")
    case $log_lines in
    # The CRM writes its new state to disk a moment after logging it.
    *" to 'migrate'"* | *" to 'relocate'"*) sleep 2; exit 0 ;;
    # An affinity rule can move the guest before the command arrives.
    *"already on target node"*) exit 0 ;;
    *"command error"* | *"$rejected"* | *ignor*)
      printf '%s\n' "$log_lines" | grep -F -e "command error" -e "$rejected" -e ignor | tail -n 1
      exit "$REFUSED"
      ;;
    esac
    tries=$((tries - 1))
    sleep 1
  done
done
echo "the CRM did not move $sid although the command was sent $ATTEMPTS times"
exit "$REFUSED"
