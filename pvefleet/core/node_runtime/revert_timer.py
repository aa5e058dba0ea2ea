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

FIRED = "fired"
"""The file in a run's directory on a node in which the run's latest timer records that it has fired."""
_BASE = "/var/lib/pvefleet"

FIRED_PATH = f"""\
fired_path() {{
  [ ! -s {_BASE}/lease ] || echo "{_BASE}/runs/$(cut -f 1 {_BASE}/lease)/{FIRED}"
}}
"""
"""Defines ``fired_path``, which prints the path of :data:`FIRED` for the run that holds the lease, if one does."""

RECORD_FIRED = f"""\
record_fired() {{
  [ -z "$1" ] || echo "$2 $3 $(cut -f 2 {_BASE}/lease 2>/dev/null)" >"$1"
}}
"""
"""Defines ``record_fired PATH STEP OUTCOME``, which also records the epoch of the lease.

STEP is the ID of the step that would have cancelled the timer. ``model/runs/fired_timers.py`` lists the outcomes.
"""

_REVERT_AND_RECORD = f"""\
{RECORD_FIRED}path=$1 step=$2 outcome=$3
shift 3
"$@" && record_fired "$path" "$step" "$outcome"
"""

ARM_RUN_TIMER = f"""\
{ARM_REVERT_TIMER}{FIRED_PATH}arm_run_timer() {{
  local step="$1" outcome="$2" unit="$3" seconds="$4" path
  shift 4
  path=$(fired_path)
  rm -f "$path"
  arm_revert_timer "$unit" "$seconds" /bin/sh -c '{_REVERT_AND_RECORD}' "$unit" "$path" "$step" "$outcome" "$@"
}}
"""
"""Defines ``arm_run_timer STEP OUTCOME UNIT SECONDS COMMAND...``, a revert timer that the reports of its run show."""
