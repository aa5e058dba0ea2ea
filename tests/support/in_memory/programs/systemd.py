"""``systemctl``, ``systemd-run`` and ``journalctl``."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from pathlib import Path

from lab.pve.cfs import CommandError
from pvefleet.facts.runs.detached import UNIT
from pvefleet.features.corosync.sources import fallback
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.node import COROSYNC, CRM, QDEVICE, SERVICES
from tests.support.in_memory.programs import certificates, power, units
from tests.support.in_memory.tasks import Task

_STOP_TIMEOUT = 90
_RESTARTS = ("restart", "reload-or-restart", "try-restart")


def systemctl(call: Call) -> Work:
    stage, node = call.stage, call.node
    verb, *names = (argument.removesuffix(".service") for argument in call.argv[1:] if not argument.startswith("-"))
    is_now = "--now" in call.argv
    match verb:
        case "is-active":
            states = [_state(call, unit) for unit in names]
            output = "" if {"-q", "--quiet"} & set(call.argv) else "\n".join(states)
            if "active" not in states:
                raise CommandError(output, 3)
            return output
        case "list-units":
            return "\n".join(f"{unit} loaded active waiting" for unit in node.units if unit.endswith(".timer"))
        case "reset-failed" | "is-system-running" | "daemon-reload" | "daemon-reexec":
            return ""
        case "reload" if names == ["pveproxy"]:
            certificates.reload_proxy(call.world, call.name)
            return ""
        case "reboot" | "poweroff":
            stage.call_later(0, partial(stage.spawn, call.name, power.shut_down(stage, call.name, verb)))
            return ""
    is_known = (unit in SERVICES or unit.startswith("pvefleet-") or unit.endswith(".scope") for unit in names)
    if verb not in ("start", "stop", "enable", "disable", *_RESTARTS) or not all(is_known):
        return None
    for unit in names:
        if verb == "try-restart" and _state(call, unit) != "active":
            continue
        dependents = [QDEVICE] if unit == COROSYNC and call.world.is_active(call.name, QDEVICE) else []
        if verb in ("enable", "disable") and unit in SERVICES:
            (node.disabled_units.discard if verb == "enable" else node.disabled_units.add)(unit)
        if verb in ("stop", *_RESTARTS) or (verb == "disable" and is_now):
            yield from _stop(call, unit)
        if verb in ("start", *_RESTARTS) or (verb == "enable" and is_now):
            if _state(call, unit) == "deactivating":
                yield from _stop(call, unit)
            for started in (unit, *dependents):
                units.start(stage, call.name, started) if started in SERVICES else node.units.update({unit: "active"})
    return ""


def _state(call: Call, unit: str) -> str:
    if unit.startswith(UNIT):
        return "active" if call.stage.tasks.find(call.name, unit.removeprefix(UNIT)) else "inactive"
    return call.world.unit_state(call.name, unit)


def _stop(call: Call, unit: str) -> Work:
    if unit.endswith(".scope"):
        call.node.unconfigured_vms.remove(int(unit.removesuffix(".scope")))
    elif task := call.stage.tasks.find(call.name, unit.removeprefix(UNIT)):
        call.stage.tasks.kill(task)
    elif unit not in SERVICES:
        call.node.units.pop(unit, None)
    elif _state(call, unit) != "deactivating":
        units.stop(call.stage, call.name, unit)
    for waited in range(_STOP_TIMEOUT + 1) if "--no-block" not in call.argv else ():
        if _state(call, unit) != "deactivating":
            break
        if waited == _STOP_TIMEOUT:
            raise CommandError(f"{unit} is still stopping", 124)
        yield 1.0
    return ""


def systemd_run(call: Call) -> str | None:
    """Start a timer, or a detached task of pvefleet."""
    stage, argv = call.stage, call.argv[1:]
    options = {}
    while argv[0].startswith("--"):
        key, _, options[key] = argv.pop(0).partition("=")
    unit = options.get("--unit", "")
    if "--on-active" in options:
        timer = f"{unit or f'run-{len(stage.commands_run)}'}.timer"
        due = stage.now + float(options["--on-active"])
        call.node.units[timer], stage.timers[call.name, timer] = "active", due
        stage.call_later(due - stage.now, partial(_fire, Call(stage, call.name, argv), timer, due))
        return ""
    if not unit.startswith(UNIT):
        return None
    # The unit's command is a script that redirects the output. Its arguments are a name, the folder, and the input.
    folder, source = (Path(stage.shell.localize(call.name, path)) for path in argv[4:6])
    stdin = os.open(source, os.O_RDONLY | os.O_NONBLOCK) if source.is_fifo() else None
    stage.tasks.start(task := Task(call.name, folder, argv[6:]))
    if stdin is not None:
        stage.call_later(0, partial(os.close, stdin))
    task.log_file.touch()
    return ""


def _fire(call: Call, timer: str, due: float) -> None:
    """Run the command of a timer, unless the timer was stopped or armed again."""
    stage = call.stage
    if call.node.is_powered and timer in call.node.units and stage.timers[call.name, timer] == due:
        del call.node.units[timer]
        with suppress(CommandError):
            stage.wait_for(call.name, stage.execute(call))
        if "fallback" in call.node.outputs:
            stage.read_source(call.name, fallback.SOURCES[0])


def journalctl(call: Call) -> str:
    """Only the CRM has a journal."""
    return "\n".join(call.stage.ha.journal) if CRM in call.argv else ""
