"""A transient systemd timer that reverts a change unless it is stopped in time. It does not survive a reboot."""

# A detached task may include this text, so it must not contain a dollar sign followed by a brace.
ARM_REVERT_TIMER = """\
arm_revert_timer() {
  local unit="$1" seconds="$2"
  shift 2
  systemctl stop "$unit.timer" "$unit.service" >/dev/null 2>&1 || true
  systemd-run --quiet --collect --unit="$unit" --on-active="$seconds" --timer-property=AccuracySec=100ms "$@" &&
    systemctl is-active --quiet "$unit.timer"
}
"""
"""Defines ``arm_revert_timer UNIT SECONDS COMMAND...``, which replaces the timer of an earlier attempt.

The function fails unless the new timer is active. ``systemctl stop UNIT.timer`` cancels the revert.
"""
