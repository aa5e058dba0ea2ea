# Arm the rollback timer, or postpone it. The timer survives a reboot.
#
# $1           seconds until the timer fires
# FOLDER       the directory that stage_conf.sh has filled
# UNIT, UNITS  the name of the timer and its service, and the directory of their unit files

set -eu
umask 022
[ -r "$FOLDER/script" ]
systemctl stop "$UNIT.timer" 2>/dev/null || true
deadline=$(($(date +%s) + $1))
cat >"$UNITS/$UNIT.service" <<END
[Unit]
Description=Roll back corosync.conf if a change has partitioned the cluster
After=corosync.service pve-cluster.service

[Service]
ExecStart=/bin/sh $FOLDER/script

[Install]
WantedBy=multi-user.target
END
cat >"$UNITS/$UNIT.timer" <<END
[Unit]
Description=Rollback timer for an unverified corosync.conf change

[Timer]
OnCalendar=@$deadline
OnActiveSec=$1
AccuracySec=100ms

[Install]
WantedBy=timers.target
END
read -r up _ </proc/uptime
echo "$(cat /proc/sys/kernel/random/boot_id) $((${up%%.*} + $1))" >"$FOLDER/due"
echo "$deadline" >"$FOLDER/deadline"
sync "$UNITS/$UNIT.service" "$UNITS/$UNIT.timer" "$FOLDER/due" "$FOLDER/deadline" "$UNITS" "$FOLDER"
systemctl daemon-reload
systemctl -q enable "$UNIT.timer" "$UNIT.service"
systemctl start "$UNIT.timer"
