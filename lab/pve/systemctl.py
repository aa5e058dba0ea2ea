"""Emulate the `systemctl` verbs that operators and testinfra use, with systemd's exit codes."""

from __future__ import annotations

import fnmatch
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import client, journal, unitfiles
from .properties import format_timestamp, properties

VALUE_OPTIONS = (
    "-p",
    "--property",
    "-t",
    "--type",
    "--state",
    "-n",
    "--lines",
    "-o",
    "--output",
    "-s",
    "--signal",
    "--root",
)
JOBS = ("start", "stop", "restart", "reload", "try-restart", "reload-or-restart", "try-reload-or-restart")


class Options:
    """A command line, split into positional arguments, options with values, and flags."""

    def __init__(self, argv: list[str]) -> None:
        self.words: list[str] = []
        self.values: dict[str, list[str]] = {}
        self.flags: set[str] = set()
        rest = iter(argv)
        for arg in rest:
            name, separator, value = arg.partition("=")
            if arg == "--":
                self.words += rest
            elif separator and name.startswith("-"):
                self.values.setdefault(name, []).append(value)
            elif arg in VALUE_OPTIONS:
                self.values.setdefault(arg, []).append(next(rest, ""))
            elif arg[:2] in ("-p", "-n", "-t", "-o") and len(arg) > 2 and arg[1] != "-":
                self.values.setdefault(arg[:2], []).append(arg[2:])
            elif arg.startswith("-") and arg != "-":
                self.flags.add(arg)
            else:
                self.words.append(arg)

    def list(self, *names: str) -> list[str]:
        """Return the comma-separated values of these options."""
        return [part for name in names for value in self.values.get(name, []) for part in value.split(",") if part]

    def flag(self, *names: str) -> bool:
        """Return whether one of these flags is set."""
        return any(name in self.flags for name in names)


def main(argv: list[str]) -> int:
    """Run one systemctl command."""
    options = Options(argv)
    verb, *names = options.words or ["list-units"]
    units = [unitfiles.canonical(name) for name in names]
    if options.flag("--version") or verb == "--version":
        print("systemd 257 (257.9-1~deb13u1)")
        return 0
    if verb in (*JOBS, "reset-failed", "status") and any("*" in unit for unit in units):
        units = _expand(units)
        if not units:
            return 0
    if verb in JOBS:
        ordered = unitfiles.in_order(units) if verb == "start" else units
        return max((_run_job(verb, unit, options) for unit in ordered), default=1)
    if verb in ("is-active", "is-failed"):
        return _is_active_or_failed(verb, units, options)
    table = {
        "is-enabled": _is_enabled,
        "enable": _enable,
        "disable": _enable,
        "mask": _mask,
        "unmask": _mask,
        "status": _status,
        "show": _show,
        "list-units": _list_units,
        "list-timers": _list_timers,
        "list-unit-files": _list_unit_files,
        "cat": _cat,
        "reset-failed": _reset_failed,
        "is-system-running": _is_system_running,
        "daemon-reload": _do_nothing,
        "daemon-reexec": _do_nothing,
        "poweroff": _shutdown,
        "reboot": _shutdown,
        "halt": _shutdown,
        "shutdown": _shutdown,
        "kill": _kill,
    }
    if verb not in table:
        print(f"Unknown command verb '{verb}'.", file=sys.stderr)
        return 1
    return table[verb](verb, units, options)


def _expand(units: list[str]) -> list[str]:
    """Replace each pattern by the loaded units that match it."""
    loaded = sorted(state["name"] for state in client.ask({"op": "list"})["units"])
    return [name for unit in units for name in (fnmatch.filter(loaded, unit) if "*" in unit else [unit])]


def _refuses_manual(verb: str, unit: str) -> bool:
    file = unitfiles.read(unit)
    keys = {"start": ("Start",), "stop": ("Stop",), "reload": ()}.get(verb, ("Start", "Stop"))
    return file is not None and any("true" in file.all("Unit", f"RefuseManual{key}") for key in keys)


def _run_job(verb: str, unit: str, options: Options) -> int:
    operation = verb
    if _refuses_manual(verb, unit):
        reason = f"unit {unit} may be requested by dependency only (it is configured to refuse manual start/stop)"
        print(f"Failed to {verb} {unit}: Operation refused, {reason}.", file=sys.stderr)
        print(f"See system logs and 'systemctl status {unit}' for details.", file=sys.stderr)
        return 4
    if verb.startswith("try-"):
        state = client.ask({"op": "show", "unit": unit})["unit"]
        if state is None or state["active"] != "active":
            return 0
        operation = verb.removeprefix("try-")
    if operation == "reload-or-restart":
        file = unitfiles.read(unit)
        state = client.ask({"op": "show", "unit": unit})["unit"]
        can_reload = file is not None and file.all("Service", "ExecReload") and state and state["active"] == "active"
        operation = "reload" if can_reload else "restart"
    if unitfiles.enablement(unit) == "masked" and operation in ("start", "restart"):
        print(f"Failed to {verb} {unit}: Unit {unit} is masked.", file=sys.stderr)
        return 1
    answer = client.ask({"op": operation, "unit": unit, "wait": not options.flag("--no-block")})
    if answer.get("missing"):
        # systemctl reports an unknown unit as "not loaded" for stop, and as "not found" for other jobs.
        tail = "not loaded" if operation == "stop" else "not found"
        print(f"Failed to {verb} {unit}: Unit {unit} {tail}.", file=sys.stderr)
        return 5
    if "failed" not in answer:
        return 0
    if answer["failed"] == "reload":
        print(f"Failed to {verb} {unit}: Job type reload is not applicable for unit {unit}.", file=sys.stderr)
        return 1
    if answer["failed"] == "dependency":
        print(f"A dependency job for {unit} failed. See 'journalctl -xe' for details.", file=sys.stderr)
        return 1
    cause = {
        "exit-code": "the control process exited with error code",
        "timeout": "a timeout was exceeded",
        "signal": "a fatal signal was delivered to the control process",
        "exec": "the control process exited with error code",
        "start-limit-hit": "start of the service was attempted too often",
        "protocol": "the service did not take the steps required by its unit configuration",
    }.get(answer["failed"], "the control process exited with error code")
    print(f"Job for {unit} failed because {cause}.", file=sys.stderr)
    print(f'See "systemctl status {unit}" and "journalctl -xeu {unit}" for details.', file=sys.stderr)
    return 1


def _states(units: list[str]) -> list[dict[str, Any] | None]:
    return [client.ask({"op": "show", "unit": unit})["unit"] for unit in units]


def _is_active_or_failed(verb: str, units: list[str], options: Options) -> int:
    states = _states(units)
    active_states = [state["active"] if state else "inactive" for state in states]
    if not options.flag("-q", "--quiet"):
        print("\n".join(active_states))
    if verb == "is-failed":
        return 0 if "failed" in active_states else 1
    if "active" in active_states or "reloading" in active_states:
        return 0
    return 4 if all(state is None for state in states) else 3


def _is_enabled(_verb: str, units: list[str], options: Options) -> int:
    worst = 0
    for unit in units:
        state = unitfiles.enablement(unit)
        if not state:
            print(f"Failed to get unit file state for {unit}: No such file or directory", file=sys.stderr)
            worst = max(worst, 4)
            continue
        if not options.flag("-q", "--quiet"):
            print(state)
        worst = max(worst, 0 if state in ("enabled", "static", "alias") else 1)
    return worst


def _enable(verb: str, units: list[str], options: Options) -> int:
    for name in units:
        unit = unitfiles.read(name)
        if unit is None or unit.path is None:
            print(f"Failed to {verb} unit: Unit {name} does not exist", file=sys.stderr)
            return 1
        script = name.removesuffix(".service")
        if Path("/etc/init.d", script).exists():
            install = "/usr/lib/systemd/systemd-sysv-install"
            print(f"Synchronizing state of {name} with SysV service script with {install}.", file=sys.stderr)
            print(f"Executing: {install} {verb} {script}", file=sys.stderr)
        for link in unitfiles.links(unit):
            if verb == "enable" and not link.is_symlink():
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(unit.path)
                arrow = "→" if "UTF-8" in (os.environ.get("LC_ALL") or os.environ.get("LANG", "")) else "->"
                print(f"Created symlink '{link}' {arrow} '{unit.path}'.", file=sys.stderr)
            elif verb == "disable" and link.is_symlink():
                link.unlink()
                print(f"Removed '{link}'.", file=sys.stderr)
    if options.flag("--now"):
        return max((_run_job("start" if verb == "enable" else "stop", name, options) for name in units), default=0)
    return 0


def _mask(verb: str, units: list[str], _options: Options) -> int:
    for name in units:
        link = unitfiles.ENABLE_DIR / name
        if verb == "mask" and not link.exists():
            link.symlink_to("/dev/null")
            print(f"Created symlink '{link}' → '/dev/null'.", file=sys.stderr)
        elif verb == "unmask" and link.is_symlink() and str(link.readlink()) == "/dev/null":
            link.unlink()
            print(f"Removed '{link}'.", file=sys.stderr)
    return 0


def _status(_verb: str, units: list[str], options: Options) -> int:
    worst = 0
    for number, unit in enumerate(units):
        state = client.ask({"op": "show", "unit": unit})["unit"]
        if state is None:
            print(f"Unit {unit} could not be found.", file=sys.stderr)
            worst = max(worst, 4)
            continue
        if number:
            print()
        _print_status(state, options)
        worst = max(worst, 0 if state["active"] in ("active", "reloading") else 3)
    return worst


def _print_status(state: dict[str, Any], options: Options) -> None:
    mark = {"active": "●", "failed": "×", "activating": "●", "deactivating": "●"}.get(state["active"], "○")
    title = f" - {state['description']}" if state["description"] != state["name"] else ""
    print(f"{mark} {state['name']}{title}")
    if state["transient"]:
        print(f"     Loaded: loaded (/run/systemd/transient/{state['name']}; transient)")
    else:
        enabled = unitfiles.enablement(state["name"])
        print(f"     Loaded: loaded ({state['path']}; {enabled}; preset: enabled)")
    detail = f"(Result: {state['result']})" if state["active"] == "failed" else f"({state['sub']})"
    since = format_timestamp(state["started_at"] if state["active"] == "active" else state["ended_at"])
    print(f"     Active: {state['active']} {detail}{f' since {since}' if since else ''}")
    if state.get("next_at"):
        print(f"    Trigger: {format_timestamp(state['next_at'])}\n   Triggers: ● {state['target']}")
    elif state.get("main_pid"):
        print(f"   Main PID: {state['main_pid']} ({_comm(state['main_pid'])})")
    elif state.get("last_pid"):
        code = f"code={state['exit_code']}, status={state['exit_status']}"
        print(f"   Main PID: {state['last_pid']} ({code}{'/SUCCESS' if state['exit_status'] == 0 else ''})")
    lines = int((options.list("-n", "--lines") or ["10"])[0])
    records = journal.read((state["name"].removesuffix(".service"),))[-lines:] if lines else []
    if records:
        from .journalctl import format_record

        print()
        print("\n".join(format_record(record) for record in records))


def _comm(pid: int) -> str:
    try:
        with open(f"/proc/{pid}/comm") as file:  # noqa: PTH123 - reading one line does not need pathlib
            return file.read().strip()
    except OSError:
        return "n/a"


def _show(_verb: str, units: list[str], options: Options) -> int:
    wanted = options.list("-p", "--property", "-P")
    for number, unit in enumerate(units):
        if number:
            print()
        values = properties(unit, client.ask({"op": "show", "unit": unit})["unit"])
        for key in [key for key in values if key in wanted] if wanted else values:
            print(values[key] if options.flag("--value") or "-P" in options.values else f"{key}={values[key]}")
    return 0


def _list_units(_verb: str, patterns: list[str], options: Options) -> int:
    states = client.ask({"op": "list"})["units"]
    kinds = options.list("-t", "--type")
    wanted = options.list("--state") or (["failed"] if options.flag("--failed") else [])
    rows = []
    for state in sorted(states, key=lambda state: state["name"]):
        if kinds and state["name"].rpartition(".")[2] not in kinds:
            continue
        if patterns and not any(fnmatch.fnmatchcase(state["name"], pattern) for pattern in patterns):
            continue
        if wanted and not {state["active"], state["sub"]} & set(wanted):
            continue
        if not wanted and not options.flag("-a", "--all") and state["active"] == "inactive":
            continue
        rows.append((state["name"], "loaded", state["active"], state["sub"], state["description"]))
    _table(("UNIT", "LOAD", "ACTIVE", "SUB", "DESCRIPTION"), rows, options)
    if not options.flag("--no-legend", "--plain-legend"):
        print(f"\n{len(rows)} loaded units listed.")
    return 0


def _table(header: tuple[str, ...], rows: Sequence[tuple[str, ...]], options: Options) -> None:
    lines = rows if options.flag("--no-legend") else [header, *rows]
    widths = [max((len(row[column]) for row in lines), default=0) for column in range(len(header))]
    for row in lines:
        margin = "" if options.flag("--plain") or header[0] != "UNIT" else "● " if row[2] == "failed" else "  "
        print(margin + " ".join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip())


def _list_timers(_verb: str, _patterns: list[str], options: Options) -> int:
    timers = [
        state for state in client.ask({"op": "list"})["units"] if "target" in state and state["active"] == "active"
    ]
    rows = [(format_timestamp(state["next_at"] or 0.0) or "-", state["name"], state["target"]) for state in timers]
    _table(("NEXT", "UNIT", "ACTIVATES"), rows, options)
    if not options.flag("--no-legend"):
        print(f"\n{len(rows)} timers listed.")
    return 0


def _list_unit_files(_verb: str, patterns: list[str], options: Options) -> int:
    names = sorted({path.name for directory in unitfiles.UNIT_DIRS for path in directory.glob("*.service")})
    chosen = [name for name in names if not patterns or any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)]
    _table(
        ("UNIT FILE", "STATE", "PRESET"), [(name, unitfiles.enablement(name), "enabled") for name in chosen], options
    )
    return 0 if chosen else 1


def _cat(_verb: str, units: list[str], _options: Options) -> int:
    for name in units:
        path = unitfiles.find(name)
        if path is None:
            print(f"No files found for {name}.", file=sys.stderr)
            return 1
        print(f"# {path.resolve()}\n{path.read_text()}", end="")
    return 0


def _reset_failed(_verb: str, units: list[str], _options: Options) -> int:
    for name in units or [""]:
        if client.ask({"op": "reset-failed", "unit": name}).get("missing"):
            print(f"Failed to reset failed state of unit {name}: Unit {name} not loaded.", file=sys.stderr)
            return 1
    return 0


def _is_system_running(_verb: str, _units: list[str], _options: Options) -> int:
    failed = any(state["active"] == "failed" for state in client.ask({"op": "list"})["units"])
    print("degraded" if failed else "running")
    return 1 if failed else 0


def _kill(_verb: str, units: list[str], options: Options) -> int:
    import signal

    from . import process

    name = (options.list("-s", "--signal") or ["TERM"])[0].removeprefix("SIG")
    number = int(name) if name.isdigit() else signal.Signals[f"SIG{name}"]
    for state in _states(units):
        if state is None or not state.get("main_pid"):
            print("Failed to kill unit: No process to kill", file=sys.stderr)
            return 1
        main = state["main_pid"]
        process.kill([main] if options.list("--kill-whom") == ["main"] else process.unit_processes(main), number)
    return 0


def _do_nothing(_verb: str, _units: list[str], _options: Options) -> int:
    return 0


def _shutdown(verb: str, _units: list[str], options: Options) -> int:
    how = "reboot" if verb == "reboot" or options.flag("-r", "--reboot") else "poweroff"
    client.ask({"op": "shutdown", "how": how})
    return 0
